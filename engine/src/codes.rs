//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_model::codes::*;
pub(crate) use conveyor_operators::codes::{KERNEL_FAILED, LATE, RESULT_OUTDATED, STATE_NOT_WRITTEN};

pub(crate) const COALESCE: &str = "coalesce";
pub(crate) const COMPUTE_RUNTIME: &str = "compute-runtime";
pub(crate) const EDGE_COLUMN: &str = "edge-column";
pub(crate) const EDGE_CONDITION: &str = "edge-condition";
pub(crate) const EDGE_FILTER: &str = "edge-filter";
pub(crate) const EDGE_SCHEMA: &str = "edge-schema";
pub(crate) const EVENT_TIME_AHEAD: &str = "event-time-ahead";
pub(crate) const LATER_RUN_REFUSED: &str = "later-run-refused";
pub(crate) const LATE_ROWS: &str = "late-rows";
pub(crate) const MANIFEST_UNNAMED: &str = "manifest-unnamed";
pub(crate) const NO_EXCHANGE: &str = "no-exchange";
pub(crate) const PARTITION: &str = "partition";
pub(crate) const PLAN_BROKEN: &str = "plan-broken";
pub(crate) const PLAN_FORMAT: &str = "plan-format";
pub(crate) const PUBLISH_PANICKED: &str = "publish-panicked";
pub(crate) const ROW_FAILED: &str = "row-failed";
pub(crate) const SINK_REFUSED: &str = "sink-refused";
pub(crate) const SINK_SILENT: &str = "sink-silent";
pub(crate) const STATE_LOST: &str = "state-lost";
pub(crate) const TASK_PANICKED: &str = "task-panicked";
pub(crate) const TASK_UNPLACED: &str = "task-unplaced";
pub(crate) const TRANSFORM_ANSWER: &str = "transform-answer";
pub(crate) const VALUES_DROPPED: &str = "values-dropped";
