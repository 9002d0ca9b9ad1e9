//! The reserved strings in schemas and positions, by the field that holds them.

// Keys of `TaskAck::positions`, and of a position.

pub(super) const HOLDS_MESSAGES: &str = "holdsMessages";
pub(super) const RECORDS_POSITION: &str = "requires-a-newer-version-of-conveyor#";

// Keys of a connector's settings.

pub(super) const KEEPS_OTHER_FIELDS: &str = "#otherFields";

// Keys of a schema's metadata.

pub(super) const AS_TEXT: &str = "conveyor.as-text";
pub(super) const CATALOG: &str = "conveyor.database-catalog";
pub(super) const ROWS_DIALECT: &str = "conveyor.sql-dialect";
pub(super) const ROW_LINEAGE: &str = "conveyor.row-lineage";
pub(super) const RECORD_EDITS: &str = "conveyor.record-edits";
pub(super) const EMPTY_COLUMNS: &str = "conveyor.empty-columns";
pub(super) const ALTERABLE: &str = "conveyor.alterable";
pub(super) const TIME_ZONE: &str = "conveyor.time-zone";
pub(super) const KEYS: &str = "conveyor.keys";
pub(super) const ONLY_TABLES: &str = "conveyor.only-tables";
pub(super) const MARKS_REJECTED: &str = "conveyor.marks-rejected";
pub(super) const CODE: &str = "conveyor.code";
pub(super) const ELSEWHERE: &str = "conveyor.elsewhere";
pub(super) const HAS_MESSAGES: &str = "conveyor.messages";
pub(super) const KEEPS_MESSAGE: &str = "conveyor.keeps-message";
pub(super) const TABLES: &str = "conveyor.tables";
pub(super) const STATISTICS: &str = "conveyor.statistics";
pub(super) const REQUIRED: &str = "conveyor.required";
pub(super) const LOCAL_TIMES: &str = "conveyor.conditions.local-times";
pub(super) const ZONE_LABELS: &str = "conveyor.zone-labels";

// The metadata of the column `_change`.

pub(super) const RESULT: &str = "conveyor.result";
pub(super) const BY_KEY: &str = "by-key";
