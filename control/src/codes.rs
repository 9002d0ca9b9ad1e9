//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_model::codes::*;

/// A corrected dead letter is incomplete, does not fit its columns, or cannot be stored. (input, failed)
pub(crate) const CORRECTION_UNFIT: &str = "correction-unfit";
/// The corrections cannot be read or matched to dead letters. Start from `dlq show -o ndjson`. (input)
pub(crate) const CORRECTIONS: &str = "corrections";
/// Dead letters cannot be selected. (failed)
pub(crate) const FILTER_LETTERS: &str = "filter-letters";
/// The log refused the plan. (failed)
pub(crate) const PLAN_REFUSED: &str = "plan-refused";
/// The predicate exceeds the length limit. (input)
pub(crate) const PREDICATE_TOO_LONG: &str = "predicate-too-long";
/// The condition of a purge reads a field that some selected dead letters have not kept. (input)
pub(crate) const PURGE_FIELD: &str = "purge-field";
#[cfg(not(feature = "query"))]
/// This build has no SQL over dead letters. Use `dlq show`, or build with default features. (input)
pub(crate) const QUERY_NOT_BUILT: &str = "query-not-built";
/// The dead letters lack required columns. Use a manifest that does not need them, or read the source again. (input)
pub(crate) const REPLAY_COLUMNS: &str = "replay-columns";
/// A replay cannot be planned, or its plan is damaged. (failed)
pub(crate) const REPLAY_CONFIG: &str = "replay-config";
/// The store failed, or another process took over the dead letters. Repeat the request. (conflict)
pub(crate) const REPLAY_FENCED: &str = "replay-fenced";
/// A replay's working files cannot be written or read. (failed)
pub(crate) const REPLAY_FILE: &str = "replay-file";
/// The dead letters would pass a step that no longer holds their state. (input)
pub(crate) const REPLAY_INTO_STATE: &str = "replay-into-state";
/// The log refused to forget a replay. (failed)
pub(crate) const REPLAY_LOG: &str = "replay-log";
/// A replay mixes raw records and typed rows. (failed)
pub(crate) const REPLAY_MIXED: &str = "replay-mixed";
/// Another replay claimed some of these dead letters. Replay again for the rest. (conflict)
pub(crate) const REPLAY_OVERLAPS: &str = "replay-overlaps";
/// A replay or purge of the pipeline's dead letters is in progress. (conflict)
pub(crate) const REPLAY_RUNNING: &str = "replay-running";
/// The sink takes no second writer until the job ends. Replay then. (input)
pub(crate) const REPLAY_TOO_EARLY: &str = "replay-too-early";
/// Dead letters no longer fit the step's input. Correct them, or leave them out. (input, failed)
pub(crate) const REPLAY_TYPE: &str = "replay-type";
/// The state cannot be copied for the replay. Free space in the data directory or `TMPDIR`. (failed)
pub(crate) const REPLAY_STATE: &str = "replay-state";
/// The replay stopped early. Run it again to resume. (failed)
pub(crate) const REPLAY_UNFINISHED: &str = "replay-unfinished";
/// An export has failed or was interrupted, so its output is incomplete. Start it again. (failed, unavailable)
pub(crate) const EXPORT_FAILED: &str = "export-failed";
/// Too many requests of this kind are in progress. Try again later. (exhausted)
pub(crate) const ROWS_BUSY: &str = "rows-busy";
/// A request for rows ended in a panic. See the process's log. (failed)
pub(crate) const ROWS_CRASHED: &str = "rows-crashed";
/// A sidecar cannot read a router's request for rows. Run the same release on both. (failed)
pub(crate) const ROWS_REQUEST: &str = "rows-request";
/// A request for rows took too long; a started change continues. `conveyorctl dlq` has no time limit. (input, unavailable)
pub(crate) const ROWS_TOO_SLOW: &str = "rows-too-slow";
/// The dead letters' step is not in the manifest. Give it its earlier `name`, or purge them. (input)
pub(crate) const STEP_GONE: &str = "step-gone";
/// This machine lacks the cluster's store folder. Use the dashboard, or run where it is mounted. (input)
pub(crate) const STORE_ELSEWHERE: &str = "store-elsewhere";
/// The pipeline has no dead letters with this life id. (input)
pub(crate) const UNKNOWN_LIFE: &str = "unknown-life";
/// The data directory cannot be created. Give another with `--data-dir`. (input)
pub(crate) const UNWRITABLE_DATA_DIR: &str = "unwritable-data-dir";
