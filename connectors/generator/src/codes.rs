//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_model::codes::*;

/// The generated columns do not form a batch. (failed)
pub(crate) const GENERATOR_FAILED: &str = "generator-failed";
/// The generator has no such kind of data. (input)
pub(crate) const GENERATOR_KIND: &str = "generator-kind";
/// A job's generator would never end. Set `rows` or `mode: streaming`. (input)
pub(crate) const ROWS_MISSING: &str = "rows-missing";
