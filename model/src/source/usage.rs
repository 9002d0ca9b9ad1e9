//! What a pipeline does with the rows of a source.

use std::sync::Arc;

use arrow_array::RecordBatch;

use crate::changes::Migration;
use crate::facts::Upserts;

/// Finds the first event time among rows, in microseconds since 1970.
pub type FirstEventTime = Arc<dyn Fn(&RecordBatch) -> Option<i64> + Send + Sync>;

/// What the steps and sinks do with a source's rows. The default allows no shortcut and asks for nothing.
#[derive(Clone, Default)]
pub struct Usage {
    /// The key columns by which sinks apply the source's changes to tables, if any does. Empty if they are unknown.
    pub applied_by: Option<Vec<String>>,
    /// What all sinks of its separate tables need after `ALTER TABLE`.
    pub migration: Migration,
    /// Set if `table` steps hold the [tables](crate::results::SourceTable) in the source's schema. It names those whose rows they
    /// lack, which the source must read again before the next checkpoint.
    pub missing_tables: Option<Vec<String>>,
    /// Rows may be delivered again, because the job only upserts them. A [plain query](crate::runs::Queries) is then asked again if
    /// it was read to its end, or if it cannot be resumed. Its rows get new identities.
    pub allows_repeats: bool,
    /// For a source of files: set if the pipeline only upserts the rows.
    pub upserts: Option<Upserts>,
    /// The pipeline is a rebuild, so no later run has to recognize this input.
    pub is_rebuild: bool,
    /// The rows are the versions of an as-of join, which has not started yet. A source of a table's changes may then treat its backlog
    /// as a [snapshot](super::Source::is_in_snapshot), in which the order of event times means nothing.
    pub feeds_versions: bool,
    /// The means to compute [`unopened_event_time_us`](super::Source::unopened_event_time_us), if the source has an event time.
    pub first_event_time: Option<FirstEventTime>,
}
