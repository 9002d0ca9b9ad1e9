//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_model::codes::*;

pub(crate) const COLUMN_TWICE: &str = "column-twice";
pub(crate) const CSV_COLUMNS: &str = "csv-columns";
pub(crate) const CSV_OPEN: &str = "csv-open";
pub(crate) const CSV_QUOTE: &str = "csv-quote";
pub(crate) const DECODE_BATCH: &str = "decode-batch";
pub(crate) const DECODE_COLUMN: &str = "decode-column";
pub(crate) const ENCODE_COLUMN: &str = "encode-column";
pub(crate) const FILTER_FAILED: &str = "filter-failed";
pub(crate) const INVALID_UTF8: &str = "invalid-utf8";
pub(crate) const JSON_DEPTH: &str = "json-depth";
pub(crate) const JSON_KEY_TWICE: &str = "json-key-twice";
pub(crate) const JSON_NAN: &str = "json-nan";
pub(crate) const JSON_NUMBER_RANGE: &str = "json-number-range";
pub(crate) const JSON_TYPE: &str = "json-type";
pub(crate) const LINE_BREAK: &str = "line-break";
pub(crate) const MISSING_COLUMN: &str = "missing-column";
pub(crate) const NULL_VALUE: &str = "null-value";
pub(crate) const PREDICATE_TYPE: &str = "predicate-type";
pub(crate) const ROWS_WITHOUT_PLACE: &str = "rows-without-place";
pub(crate) const SCHEMA_UNKNOWN: &str = "schema-unknown";
pub(crate) const TEXT_VALUE: &str = "text-value";
pub(crate) const TEXT_YEAR: &str = "text-year";
pub(crate) const VALUES_DROPPED: &str = "values-dropped";
