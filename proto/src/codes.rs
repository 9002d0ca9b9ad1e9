//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_model::codes::*;

pub(crate) const PEER_MALFORMED: &str = "peer-malformed";
pub(crate) const PROTO_MALFORMED: &str = "proto-malformed";
