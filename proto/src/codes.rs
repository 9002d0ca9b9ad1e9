//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_model::codes::*;

/// Another process sent a malformed message. Check that the releases are compatible. (failed)
pub(crate) const PEER_MALFORMED: &str = "peer-malformed";
/// A record of the log is damaged. (corrupt)
pub(crate) const PROTO_MALFORMED: &str = "proto-malformed";
