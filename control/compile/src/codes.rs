//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_model::codes::*;

/// A reset reads rows again without the corrections with which they were replayed. (warning)
pub(crate) const CORRECTIONS_LOST: &str = "corrections-lost";
/// The job read its input with another parameter default. Run it once with the previous default. (input)
pub(crate) const DEFAULT_CHANGED: &str = "default-changed";
/// An earlier release has stored data with other defaults than the manifest has now. Add the settings that the error lists. (input)
pub(crate) const DEFAULTS_CHANGED: &str = "defaults-changed";
/// An edit does not apply to the rows that were read before it. `--reset` reads them again. (warning)
pub(crate) const EDITED: &str = "edited";
/// The job has not finished with other parameter values. If it has stopped, run it with them again. (warning)
pub(crate) const INSTANCE_UNFINISHED: &str = "instance-unfinished";
/// A rebuild has the name of an incremental pipeline that writes elsewhere. Rename the rebuild. (input)
pub(crate) const NAME_OF_JOB: &str = "name-of-job";
/// The pipeline is skipped because it has `enabled: false`. (input)
pub const PIPELINE_DISABLED: &str = "pipeline-disabled";
/// A relative path depends on where the cluster's processes run. Use a shared absolute path or an object store. (warning)
pub(crate) const RELATIVE_PATH: &str = "relative-path";
/// An edit would leave a result that follows changes wrong. Undo it, or reset the pipeline. (input)
pub(crate) const RESET_REQUIRED: &str = "reset-required";
/// The restore of a savepoint was interrupted. Repeat it. (input)
pub(crate) const RESTORE_UNFINISHED: &str = "restore-unfinished";
/// The pipeline would repeat rows that the target has. Use the earlier state, remove them, or change the target. (input)
pub(crate) const ROWS_AGAIN: &str = "rows-again";
/// Earlier rows stay in the target after a reset, so they would be duplicated. (warning)
pub(crate) const ROWS_STAY: &str = "rows-stay";
/// The manifest replaces an unfinished run that has other values. `apply --wait` waits for that run first. (warning)
pub const RUN_UNFINISHED: &str = "run-unfinished";
/// A removed sink does not answer, so the rows of its last checkpoint may be dropped. (warning)
pub(crate) const SINK_ABANDONED: &str = "sink-abandoned";
/// A target does not answer, and rows could be lost or doubled without its answer. Repeat the command. (unavailable)
pub(crate) const TARGET_UNCHECKED: &str = "target-unchecked";
