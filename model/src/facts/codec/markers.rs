//! Every marker, by the field that holds it. The public ones were released, and are re-exported at their old paths.

// Keys of `Plan::schemas`. No schema's name begins with `OPTION`. What follows it is the setting as a manifest has it.

pub(super) const OPTION: char = '#';
pub(super) const REBUILD: &str = "#laterRuns: rebuild";
pub(super) const RESET_REPLACES: &str = "#onReset: replace";
pub(super) const REFUSES_REDELIVERY: &str = "#onRedelivery: error";
pub(super) const STRICT_SOURCES: &str = "#dlq.strictSources";
pub(super) const RATIO_OF_STEP: &str = "#dlq.ratioOf: step";
pub(super) const DUCKDB: &str = "#dialect: duckdb";
pub(super) const POSTGRES: &str = "#dialect: postgres";
pub(super) const RUN_START: &str = "#now()";
pub(super) const ZONE: &str = "#timeZone: ";
pub(super) const FRAMES: &str = "#frames";
pub(super) const TRASH_KEEP: &str = "#trash.keep: ";
pub(super) const PARAMETERS: &str = "#params: ";

// Entries of `Forget::steps`.

pub(super) const REFILL: &str = "#refill ";
pub(super) const ABANDONED: &str = "#abandoned:";

/// The entry of [`Forget::steps`](crate::plan::Forget::steps) that allows dropping the last checkpoint of a removed sink.
pub fn abandoned(sink: &str) -> String {
    format!("{ABANDONED}{sink}")
}

// Entries of `Omitted::members_of`.

/// In [`Omitted::members_of`](crate::dropped::Omitted::members_of): the planner has listed all that no sink needs.
pub const COMPLETE: &str = "#complete";

// Suffixes of the names of edges, and of the operator ids of dead letters.

/// Ends the name of an edge that carries its sender's dead letters to the sink of `dlq.sink`.
pub const DEAD_LETTERS: &str = "#dead-letters";
/// Ends the name of an edge to the right input of a join.
pub const RIGHT: &str = "#right";
/// Follows the name of an edge into an `aggregate` to name the edge of combined rows that accompanies it.
pub const PARTIAL: &str = "#partial";
/// Ends the names of the edges into the sinks of an SQL script.
pub const SCRIPT: &str = "#script";
/// The suffix that [`Edge::branch`](crate::plan::Edge::branch) appends to an edge's name.
pub const BRANCH: &str = ".when";
pub(super) const EITHER_INPUT: &str = "#either";

// Keys of `TaskAck::state`.

/// Begins the keys whose objects hold a sink's staged rows.
pub const STAGED_ROWS: &str = "staged-rows:";
/// Begins the keys whose objects hold the rows of a sink's open files.
pub const HELD_ROWS: &str = "#held-rows:";
/// Begins the key that marks a checkpoint as a copy of a savepoint. The savepoint's epoch follows.
pub const RESTORED: &str = "#restored:";
/// Begins a key of such a copy that names a replay which the rollback undoes.
pub(super) const UNDONE_REPLAY: &str = "#undone-replay:";
/// Begins the key of an inbox, in records and in the state of an ack.
pub const INBOX: &str = "#inbox:";
/// What stands for the step's id among a source task's states.
pub const SOURCE_RECORDS: &str = "source-records:";
/// In the state of a sink's ack: the sink receives a full result.
pub const FULL_RESULT: &str = "#full-result";
pub(super) const KEPT_LEFT: &str = "#kept-left";
pub(super) const KEPT_RIGHT: &str = "#kept-right";
pub(super) const LATER_RUN: &str = "#later-run";
pub(super) const WHOLE_AFTER: &str = "#whole-after-";
pub(super) const WRITTEN: &str = "#written-";

// Keys of `TaskAck::positions`, and of a position.

pub(super) const HOLDS_MESSAGES: &str = "holdsMessages";
/// Begins the id of a [`RecordsSplit`](crate::facts::RecordsSplit). The number of the subtask follows.
pub const RECORDS_POSITION: &str = "requires-a-newer-version-of-conveyor#";

// Keys among the error codes that a task reports.

/// Before the id of a step: the rows that have reached it.
pub const REACHED: &str = "#reached ";
/// Before the id of a step: the rows that have failed in it.
pub const FAILED: &str = "#failed ";
pub(super) const LEFT_OUT: &str = "#left-out";
pub(super) const REPAIRED: &str = "#repaired";
pub(super) const RECOMPUTED: &str = "#recomputed";

// Keys of `Manifest::totals`.

pub(super) const RUN: &str = "#run";
pub(super) const STEP_COUNTS: &str = "#step ";
pub(super) const NODE_COUNTS: &str = "#node ";
pub(super) const MISSING_ROWS: &str = "#missing ";

// Keys of a connector's settings.

pub(super) const KEEPS_OTHER_FIELDS: &str = "#otherFields";

// Keys of a schema's metadata.

/// The key of [`SchemaFact::TEXT_COLUMNS`](crate::facts::SchemaFact::TEXT_COLUMNS), a JSON object.
pub const AS_TEXT: &str = "conveyor.as-text";
pub(super) const CATALOG: &str = "conveyor.database-catalog";
pub(super) const ROWS_DIALECT: &str = "conveyor.sql-dialect";
pub(super) const ROW_LINEAGE: &str = "conveyor.row-lineage";
pub(super) const RECORD_EDITS: &str = "conveyor.record-edits";
pub(super) const EMPTY_COLUMNS: &str = "conveyor.empty-columns";
pub(super) const ALTERABLE: &str = "conveyor.alterable";
/// The key of [`SchemaFact::DATABASE_ZONE`](crate::facts::SchemaFact::DATABASE_ZONE).
pub const TIME_ZONE: &str = "conveyor.time-zone";
/// The key of [`SchemaFact::TABLE_KEYS`](crate::facts::SchemaFact::TABLE_KEYS), a JSON list.
pub const KEYS: &str = "conveyor.keys";
/// The key of [`SchemaFact::FEEDS_ONLY_TABLES`](crate::facts::SchemaFact::FEEDS_ONLY_TABLES).
pub const ONLY_TABLES: &str = "conveyor.only-tables";
/// The key of [`SchemaFact::KEEPS_REJECTED`](crate::facts::SchemaFact::KEEPS_REJECTED).
pub const MARKS_REJECTED: &str = "conveyor.marks-rejected";
/// The key of [`SchemaFact::CODE_HASH`](crate::facts::SchemaFact::CODE_HASH).
pub const CODE: &str = "conveyor.code";
/// The key of [`SchemaFact::OUTSIDE_COLUMNS`](crate::facts::SchemaFact::OUTSIDE_COLUMNS), one name a line.
pub const ELSEWHERE: &str = "conveyor.elsewhere";
pub(super) const HAS_MESSAGES: &str = "conveyor.messages";
pub(super) const KEEPS_MESSAGE: &str = "conveyor.keeps-message";
pub(super) const TABLES: &str = "conveyor.tables";
pub(super) const STATISTICS: &str = "conveyor.statistics";
pub(super) const REQUIRED: &str = "conveyor.required";
pub(super) const LOCAL_TIMES: &str = "conveyor.conditions.local-times";
pub(super) const ZONE_LABELS: &str = "conveyor.zone-labels";

// The metadata of the column `_change`.

/// The key of a [`ResultKind`](crate::facts::ResultKind).
pub const RESULT: &str = "conveyor.result";
/// The value of [`RESULT`] if the rows update and delete by key, and are not a log of whole rows.
pub const BY_KEY: &str = "by-key";
