//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_model::codes::*;

#[cfg(feature = "failpoints")]
/// An armed crash point has injected a failure for a test. (unavailable)
pub(crate) const CRASH_POINT: &str = "crash-point";
/// A change would lose the rows of files that are still open. Drain the pipeline first. (input)
pub(crate) const FILES_OPEN: &str = "files-open";
/// A checkpoint manifest does not match the log. (corrupt)
pub(crate) const MANIFEST_MISMATCH: &str = "manifest-mismatch";
/// All processes that ran the pipeline's tasks are gone. (failed)
pub(crate) const MEMBERS_GONE: &str = "members-gone";
/// A row has failed before a join, an aggregate or a window, so nothing was replaced. Fix the row, or allow that. (failed)
pub(crate) const RESULT_INCOMPLETE: &str = "result-incomplete";
/// Row counts do not add up, so the epoch is not committed. Report this bug. (failed)
pub(crate) const ROWS_NOT_CONSERVED: &str = "rows-not-conserved";
/// Another data directory or cluster owns this pipeline in the store. Use that one, or another store. (conflict)
pub(crate) const STORE_TAKEN: &str = "store-taken";
