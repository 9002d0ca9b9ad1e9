//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_model::codes::*;
pub use conveyor_sql::codes::MEMORY_EXHAUSTED;
pub(crate) use conveyor_sql::codes::{
    AGGREGATE, INTERNAL, NOT_A_SELECT, SUBQUERY, UNKNOWN_FUNCTION, UNKNOWN_TABLE, UNSUPPORTED,
};

pub(crate) const DIVISION_BY_ZERO: &str = "division-by-zero";
pub(crate) const EXPRESSION_FAILED: &str = "expression-failed";
pub(crate) const INVALID_PATTERN: &str = "invalid-pattern";
pub(crate) const NOT_BOOLEAN: &str = "not-boolean";
pub(crate) const NOT_STATELESS: &str = "not-stateless";
/// The code of a number that does not fit its type.
pub const OVERFLOW: &str = "overflow";
pub(crate) const PLACEHOLDER: &str = "placeholder";
/// The code of a query that fails on a value.
pub const QUERY_FAILED: &str = "query-failed";
pub(crate) const READ_ONLY: &str = "read-only";
pub(crate) const SELECT_FAILED: &str = "select-failed";
pub(crate) const TABLE_READ_TWICE: &str = "table-read-twice";
pub(crate) const TOO_MANY_ROWS: &str = "too-many-rows";
pub(crate) const UNNEST: &str = "unnest";
pub(crate) const VALUE_TOO_LARGE: &str = "value-too-large";
