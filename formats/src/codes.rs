//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_model::codes::*;

/// Two columns have, or would be written with, the same name. Rename one. (input)
pub(crate) const COLUMN_TWICE: &str = "column-twice";
/// A CSV record has the wrong number of values. Check `delimiter`, `quote` and `skipLines`. (input, row)
pub(crate) const CSV_COLUMNS: &str = "csv-columns";
/// A quoted CSV value continues past its line. The decoder handles this internally. (row)
pub(crate) const CSV_OPEN: &str = "csv-open";
/// A CSV value has malformed quotes, or needs quotes that the format lacks. (row)
pub(crate) const CSV_QUOTE: &str = "csv-quote";
/// The decoded columns do not form a batch. (failed)
pub(crate) const DECODE_BATCH: &str = "decode-batch";
/// A column cannot be built from its decoded values. (failed)
pub(crate) const DECODE_COLUMN: &str = "decode-column";
/// A column cannot be converted for text output. (failed)
pub(crate) const ENCODE_COLUMN: &str = "encode-column";
/// Rows cannot be filtered. (failed)
pub(crate) const FILTER_FAILED: &str = "filter-failed";
/// A key or value is not valid UTF-8. (row)
pub(crate) const INVALID_UTF8: &str = "invalid-utf8";
/// A JSON value is nested too deeply. (input, row)
pub(crate) const JSON_DEPTH: &str = "json-depth";
/// A key appears twice in a JSON object. (row)
pub(crate) const JSON_KEY_TWICE: &str = "json-key-twice";
/// JSON cannot hold NaN or an infinite number. (row)
pub(crate) const JSON_NAN: &str = "json-nan";
/// A JSON number does not fit its column's type. (row)
pub(crate) const JSON_NUMBER_RANGE: &str = "json-number-range";
/// A JSON value has another type than its column. (row)
pub(crate) const JSON_TYPE: &str = "json-type";
/// Text to be written as one line contains a line break. (row)
pub(crate) const LINE_BREAK: &str = "line-break";
/// The rows lack a declared column. (input)
pub(crate) const MISSING_COLUMN: &str = "missing-column";
/// A column that must not be null contains a null. (input)
pub(crate) const NULL_VALUE: &str = "null-value";
/// A condition does not fit its column's type. (input)
pub(crate) const PREDICATE_TYPE: &str = "predicate-type";
/// A reader lost track of its rows. (failed)
pub(crate) const ROWS_WITHOUT_PLACE: &str = "rows-without-place";
/// There is no usable record to infer columns from. Check the format, or declare `schema`. (input)
pub(crate) const SCHEMA_UNKNOWN: &str = "schema-unknown";
/// The value cannot be written as text. (row)
pub(crate) const TEXT_VALUE: &str = "text-value";
/// A date outside the years 0000 to 9999 cannot be written as text. (row)
pub(crate) const TEXT_YEAR: &str = "text-year";
/// Records have values that the inferred schema lacks. Declare them in `schema`, or set `dropUnknown: true`. (input, row)
pub(crate) const VALUES_DROPPED: &str = "values-dropped";
