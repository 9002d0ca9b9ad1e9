//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_model::codes::*;

pub(crate) const DEFAULT_CHANGED: &str = "default-changed";
pub(crate) const INSTANCE_UNFINISHED: &str = "instance-unfinished";
pub const PIPELINE_DISABLED: &str = "pipeline-disabled";
pub(crate) const RELATIVE_PATH: &str = "relative-path";
pub(crate) const ROWS_AGAIN: &str = "rows-again";
