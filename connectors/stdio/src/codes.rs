//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_model::codes::*;

/// The source cannot read standard input. (failed)
pub(crate) const STDIN_FAILED: &str = "stdin-failed";
