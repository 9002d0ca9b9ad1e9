//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_model::codes::*;

#[cfg(feature = "failpoints")]
pub(crate) const CRASH_POINT: &str = "crash-point";
pub(crate) const MANIFEST_MISMATCH: &str = "manifest-mismatch";
pub(crate) const MEMBERS_GONE: &str = "members-gone";
pub(crate) const RESET_LOSES_ROWS: &str = "reset-loses-rows";
pub(crate) const ROWS_NOT_CONSERVED: &str = "rows-not-conserved";
pub(crate) const STORE_TAKEN: &str = "store-taken";
