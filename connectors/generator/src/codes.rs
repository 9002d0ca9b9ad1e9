//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_model::codes::*;

pub(crate) const GENERATOR_FAILED: &str = "generator-failed";
pub(crate) const GENERATOR_KIND: &str = "generator-kind";
pub(crate) const ROWS_MISSING: &str = "rows-missing";
