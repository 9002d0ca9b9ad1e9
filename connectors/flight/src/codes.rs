//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_model::codes::*;

/// This process does not serve Arrow Flight. Use `conveyorctl run` or a cluster. (input)
pub(crate) const NO_FLIGHT_SERVICE: &str = "no-flight-service";
/// A producer's name must have 1 to 128 letters, digits or characters from `._-@:`. (input)
pub(crate) const PRODUCER_NAME: &str = "producer-name";
/// A client's batch has too many rows, lacks columns, or cannot be converted. (input, failed)
pub(crate) const ROWS_UNFIT: &str = "rows-unfit";
/// The producer skipped a batch number. Resend from the expected batch. (input)
pub(crate) const SEQUENCE_GAP: &str = "sequence-gap";
/// The producer reused a batch number. Continue after the one from `last-sequence`. (input)
pub(crate) const SEQUENCE_REUSED: &str = "sequence-reused";
/// A producer's first batch must have the number 1. (input)
pub(crate) const SEQUENCE_WRONG: &str = "sequence-wrong";
/// The source no longer accepts rows here. Ask `GetFlightInfo`, and resend unacknowledged rows. (unavailable)
pub(crate) const SOURCE_ENDED: &str = "source-ended";
/// The source has seen too many producer names. Reuse an earlier one. (exhausted)
pub(crate) const TOO_MANY_PRODUCERS: &str = "too-many-producers";
