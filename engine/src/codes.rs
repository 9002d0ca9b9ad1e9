//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_model::codes::*;
pub(crate) use conveyor_operators::codes::{LATE, LATER_RUN_REFUSED, RESULT_OUTDATED, STATE_NOT_WRITTEN};

/// A change failed before `table`, or the target rejected a row of its result, so an outdated row would stay. (input)
pub(crate) const CHANGE_LOST: &str = "change-lost";
/// Batches of one step have different columns. (failed)
pub(crate) const COALESCE: &str = "coalesce";
/// The compute threads cannot be started. (failed)
pub(crate) const COMPUTE_RUNTIME: &str = "compute-runtime";
/// An edge sends a column that does not exist. (input)
pub(crate) const EDGE_COLUMN: &str = "edge-column";
/// The condition of an edge cannot be used. (input)
pub(crate) const EDGE_CONDITION: &str = "edge-condition";
/// Rows cannot be selected for an edge. (failed)
pub(crate) const EDGE_FILTER: &str = "edge-filter";
/// Rows do not have the columns that their edge declares. (failed)
pub(crate) const EDGE_SCHEMA: &str = "edge-schema";
/// The event time is later than `maxAhead` allows. (row)
pub(crate) const EVENT_TIME_AHEAD: &str = "event-time-ahead";
/// A Python step has failed on all its first rows, or on a call that cannot be split. (failed)
pub(crate) const FUNCTION_FAILED: &str = "function-failed";
/// A group or the whole input of a Python step is larger than `maxInputBytes`. (exhausted)
pub(crate) const FUNCTION_INPUT: &str = "function-input";
/// Late rows cannot be selected. (failed)
pub(crate) const LATE_ROWS: &str = "late-rows";
/// A committed epoch names no checkpoint manifest. (failed)
pub(crate) const MANIFEST_UNNAMED: &str = "manifest-unnamed";
/// A task is placed elsewhere, but this process has no edges to others. (failed)
pub(crate) const NO_EXCHANGE: &str = "no-exchange";
/// Rows cannot be partitioned by key. (failed)
pub(crate) const PARTITION: &str = "partition";
/// A node of the plan lacks its sink. (failed)
pub(crate) const PLAN_BROKEN: &str = "plan-broken";
/// The plan has an unsupported format version. Run or apply the manifest again. (input)
pub(crate) const PLAN_FORMAT: &str = "plan-format";
/// Publishing an epoch ended in a panic. (failed)
pub(crate) const PUBLISH_PANICKED: &str = "publish-panicked";
/// The state that a replayed row waited for was edited or closed meanwhile. Replay it again. (row)
pub const REPLAY_MISSED: &str = "replay-missed";
/// A row failed while dead letters are off. Fix the data, or set `dlq.enabled`. (input)
pub(crate) const ROW_FAILED: &str = "row-failed";
/// The rows that a sink rejected cannot be selected. (failed)
pub(crate) const SINK_REFUSED: &str = "sink-refused";
/// The sink has not answered for minutes. Check its target. (unavailable)
pub(crate) const SINK_SILENT: &str = "sink-silent";
/// State changes that were to be saved are missing. (failed)
pub(crate) const STATE_LOST: &str = "state-lost";
/// A task or service call ended in a panic. Report this bug. (failed)
pub(crate) const TASK_PANICKED: &str = "task-panicked";
/// No process runs one of the pipeline's tasks. (failed)
pub(crate) const TASK_UNPLACED: &str = "task-unplaced";
/// A transform's answer names unsent or failed rows. Report this connector bug. (failed)
pub(crate) const TRANSFORM_ANSWER: &str = "transform-answer";
/// Records have values that the inferred schema lacks. Declare them in `schema`, or set `dropUnknown: true`. (input, row)
pub(crate) const VALUES_DROPPED: &str = "values-dropped";
