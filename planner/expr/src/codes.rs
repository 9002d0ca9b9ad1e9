//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_model::codes::*;
pub use conveyor_sql::codes::MEMORY_EXHAUSTED;
pub use conveyor_sql::codes::UNSUPPORTED;
pub(crate) use conveyor_sql::codes::{AGGREGATE, INTERNAL, SUBQUERY, UNKNOWN_FUNCTION};
#[cfg(feature = "query")]
pub(crate) use conveyor_sql::codes::{NOT_A_SELECT, UNKNOWN_TABLE};

/// An expression divides by zero. (row)
pub(crate) const DIVISION_BY_ZERO: &str = "division-by-zero";
/// A function or operator failed for this row. (row)
pub(crate) const EXPRESSION_FAILED: &str = "expression-failed";
/// A regular expression in SQL is invalid. (input)
pub(crate) const INVALID_PATTERN: &str = "invalid-pattern";
/// A condition does not evaluate to true or false. (input)
pub(crate) const NOT_BOOLEAN: &str = "not-boolean";
/// A `sql` step does not support this construct. Rank rows with `top`, and join them with `join`. (input)
pub(crate) const NOT_STATELESS: &str = "not-stateless";
/// An arithmetic result does not fit its type. (row)
pub const OVERFLOW: &str = "overflow";
/// An SQL placeholder has no value. (input)
pub(crate) const PLACEHOLDER: &str = "placeholder";
/// The SQL query failed. (failed)
pub const QUERY_FAILED: &str = "query-failed";
/// Only read-only queries are allowed. (input)
pub(crate) const READ_ONLY: &str = "read-only";
/// The result of a `SELECT` cannot be assembled. (failed)
pub(crate) const SELECT_FAILED: &str = "select-failed";
/// The query reads a table twice. Use `CASE` or window functions instead. (input)
pub(crate) const TABLE_READ_TWICE: &str = "table-read-twice";
/// A batch would have 2^32 rows or more. Make batches or lists smaller. (exhausted)
pub(crate) const TOO_MANY_ROWS: &str = "too-many-rows";
/// `UNNEST` cannot be used in a row expression. Use a `flatten` step. (input)
pub(crate) const UNNEST: &str = "unnest";
/// An expression would produce a value that exceeds the size limit. (input, row)
pub const VALUE_TOO_LARGE: &str = "value-too-large";
