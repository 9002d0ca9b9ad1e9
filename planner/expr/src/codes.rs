//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_model::codes::*;

pub(crate) const AGGREGATE: &str = "aggregate";
pub(crate) const AMBIGUOUS_COLUMN: &str = "ambiguous-column";
pub(crate) const DIVISION_BY_ZERO: &str = "division-by-zero";
pub(crate) const EXPR_PLANNING: &str = "expr-planning";
pub(crate) const EXPRESSION_FAILED: &str = "expression-failed";
pub(crate) const INTERNAL: &str = "internal";
pub(crate) const INVALID_CONSTANT: &str = "invalid-constant";
pub(crate) const INVALID_EXPRESSION: &str = "invalid-expression";
pub(crate) const INVALID_PATTERN: &str = "invalid-pattern";
/// The code of a query that exceeds its memory limit.
pub const MEMORY_EXHAUSTED: &str = "memory-exhausted";
pub(crate) const NOT_A_SELECT: &str = "not-a-select";
pub(crate) const NOT_BOOLEAN: &str = "not-boolean";
pub(crate) const NOT_DETERMINISTIC: &str = "not-deterministic";
pub(crate) const NOT_STATELESS: &str = "not-stateless";
/// The code of a number that does not fit its type.
pub const OVERFLOW: &str = "overflow";
pub(crate) const PLACEHOLDER: &str = "placeholder";
/// The code of a query that fails on a value.
pub const QUERY_FAILED: &str = "query-failed";
pub(crate) const READ_ONLY: &str = "read-only";
pub(crate) const SELECT_FAILED: &str = "select-failed";
pub(crate) const SQL_RESTRICTED: &str = "sql-restricted";
pub(crate) const SUBQUERY: &str = "subquery";
pub(crate) const TABLE_READ_TWICE: &str = "table-read-twice";
pub(crate) const TOO_LONG: &str = "too-long";
pub(crate) const TOO_MANY_OPERATORS: &str = "too-many-operators";
pub(crate) const TOO_MANY_ROWS: &str = "too-many-rows";
pub(crate) const UNKNOWN_FUNCTION: &str = "unknown-function";
pub(crate) const UNKNOWN_TABLE: &str = "unknown-table";
pub(crate) const UNNEST: &str = "unnest";
pub(crate) const UNSUPPORTED: &str = "unsupported";
pub(crate) const VALUE_TOO_LARGE: &str = "value-too-large";
