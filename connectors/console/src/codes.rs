//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) const PRINT_FAILED: &str = "print-failed";
