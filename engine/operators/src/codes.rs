//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_model::codes::*;

/// A `table` step cannot tell which rows a change means. Check its `key`, `_change` and `_table`. (input)
pub(crate) const CHANGE_UNCLEAR: &str = "change-unclear";
/// The delimiter must be one ASCII character other than a quote or line break. (input)
pub(crate) const CSV_DELIMITER: &str = "csv-delimiter";
/// `dedupe` holds too many keys. Raise `maxKeys`, or expire them sooner with `within`. (exhausted)
pub(crate) const DEDUPE_KEYS: &str = "dedupe-keys";
/// The event-time column is missing, has the wrong type, or is out of range. (input)
pub(crate) const EVENT_TIME_COLUMN: &str = "event-time-column";
/// The row's event time is null. (row)
pub(crate) const EVENT_TIME_NULL: &str = "event-time-null";
/// The event time or a window bound is beyond the range of timestamps. (row)
pub(crate) const EVENT_TIME_RANGE: &str = "event-time-range";
/// The event time is not a timestamp or date. Cast it first. (input)
pub(crate) const EVENT_TIME_TYPE: &str = "event-time-type";
/// A file has appeared while an interrupted rebuild was resuming. Run it again. (failed)
pub(crate) const INPUT_GREW: &str = "input-grew";
/// A batch cannot be computed. (failed)
pub const KERNEL_FAILED: &str = "kernel-failed";
/// A key column does not exist. (input)
pub(crate) const KEY_COLUMN_MISSING: &str = "key-column-missing";
/// The key columns cannot be encoded. (failed)
pub(crate) const KEY_ENCODE: &str = "key-encode";
/// Columns of these types cannot be compared or used as a key. (input)
pub(crate) const KEY_TYPE: &str = "key-type";
/// Pairs and keys cannot be distinguished. Give two different separators without quotes. (input)
pub(crate) const KEY_VALUE_SEPARATORS: &str = "key-value-separators";
/// The row's event time is too far behind the watermark or newer rows. (row)
pub const LATE: &str = "late";
/// The pipeline cannot combine or separate the rows of this run and earlier ones. `--reset` starts over. (input)
pub const LATER_RUN_REFUSED: &str = "later-run-refused";
/// The lookup table lacks a required column. (input)
pub(crate) const LOOKUP_COLUMN_MISSING: &str = "lookup-column-missing";
/// Several lookup rows share a key. Make it unique, extend `on`, or set `onMany: all`. (input)
pub(crate) const LOOKUP_DUPLICATE_KEY: &str = "lookup-duplicate-key";
/// The keys of the rows and the lookup have incomparable types. Cast one. (input)
pub(crate) const LOOKUP_KEY_TYPE: &str = "lookup-key-type";
/// No lookup row has this key. Add one, or change `onMiss`. (failed, row)
pub(crate) const LOOKUP_MISS: &str = "lookup-miss";
/// The plan has no such lookup table. (input)
pub(crate) const LOOKUP_MISSING: &str = "lookup-missing";
/// A refreshed lookup table cannot be indexed. (failed)
pub(crate) const LOOKUP_REFRESH: &str = "lookup-refresh";
/// The parts of a lookup table have different columns. (failed)
pub(crate) const LOOKUP_SCHEMA: &str = "lookup-schema";
/// A lookup was cancelled, or failed for a key. (failed)
pub(crate) const LOOKUP_STOPPED: &str = "lookup-stopped";
/// The lookup table has more rows than can be indexed. Make it smaller. (exhausted)
pub(crate) const LOOKUP_TOO_LARGE: &str = "lookup-too-large";
/// The mask cannot tokenize without a secret `key`. (input)
pub(crate) const MASK_KEY_MISSING: &str = "mask-key-missing";
/// The masked column has no text form. Use `nullify`, or convert it first. (input)
pub(crate) const MASK_TYPE: &str = "mask-type";
/// The column is not a list. (input)
pub(crate) const NOT_A_LIST: &str = "not-a-list";
/// The `parse` step cannot read the text as CSV. (row)
pub(crate) const PARSE_CSV: &str = "parse-csv";
/// The `parse` step cannot read the text as a JSON object. (row)
pub(crate) const PARSE_JSON: &str = "parse-json";
/// The `parse` step cannot read the text as key-value pairs. (row)
pub(crate) const PARSE_KEY_VALUE: &str = "parse-key-value";
/// The text does not match the pattern of `parse`. (row)
pub(crate) const PARSE_REGEX: &str = "parse-regex";
/// The rate must be a number above zero. (input)
pub(crate) const RATE_LIMIT: &str = "rate-limit";
/// The pattern lacks a required named group. (input)
pub(crate) const REGEX_GROUP_MISSING: &str = "regex-group-missing";
/// The pattern is not a valid regular expression. (input)
pub(crate) const REGEX_SYNTAX: &str = "regex-syntax";
/// New rows outdate results that the sink cannot take back. Upsert by a stable key, or use `existing: replace`. (input)
pub const RESULT_OUTDATED: &str = "result-outdated";
/// A service did not answer, so the pipeline stopped without a last commit. (unavailable)
pub(crate) const SERVICE_SILENT: &str = "service-silent";
/// The saved state does not fit the step. Run the earlier plan, or rename the step to discard it. (input)
pub(crate) const STATE_FORM: &str = "state-form";
/// A subtask's state exceeds `maxBytes`. Raise it or `parallelism`, or shorten the windows. (failed)
pub(crate) const STATE_FULL: &str = "state-full";
/// The state cannot be saved. (input, failed)
pub const STATE_NOT_WRITTEN: &str = "state-not-written";
/// Keys cannot be spilled to disk. Free some space, or add memory. (failed)
pub(crate) const STATE_ON_DISK: &str = "state-on-disk";
/// A row violates a validation rule. Fix the data, or change `onFail`. (failed, row)
pub(crate) const VALIDATE_FAILED: &str = "validate-failed";
