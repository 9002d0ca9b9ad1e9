//! The error codes of this crate. They are stable: scripts rely on them.

/// The rows cannot be shown as a table. (failed)
pub(crate) const PRINT_FAILED: &str = "print-failed";
