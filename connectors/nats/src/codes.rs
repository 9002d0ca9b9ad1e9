//! The error codes of this crate. They are stable: scripts rely on them.

/// Unread messages were removed, or the stream is no longer the one that was read. (input)
pub(crate) const NATS_DATA_LOSS: &str = "nats-data-loss";
/// NATS refused the login or a request, or the stream or consumer cannot be used. (input)
pub(crate) const NATS_REFUSED: &str = "nats-refused";
/// NATS cannot be reached, or a stream does not answer. (unavailable)
pub(crate) const NATS_UNAVAILABLE: &str = "nats-unavailable";
