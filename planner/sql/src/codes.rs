//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_model::codes::*;

pub const AGGREGATE: &str = "aggregate";
pub(crate) const AMBIGUOUS_COLUMN: &str = "ambiguous-column";
pub(crate) const EXPR_PLANNING: &str = "expr-planning";
pub const INTERNAL: &str = "internal";
pub(crate) const INVALID_CONSTANT: &str = "invalid-constant";
pub(crate) const INVALID_EXPRESSION: &str = "invalid-expression";
/// The code of a query that exceeds its memory limit.
pub const MEMORY_EXHAUSTED: &str = "memory-exhausted";
pub const NOT_A_SELECT: &str = "not-a-select";
pub(crate) const NOT_DETERMINISTIC: &str = "not-deterministic";
pub(crate) const SQL_RESTRICTED: &str = "sql-restricted";
pub const SUBQUERY: &str = "subquery";
pub(crate) const TOO_LONG: &str = "too-long";
pub(crate) const TOO_MANY_OPERATORS: &str = "too-many-operators";
pub const UNKNOWN_FUNCTION: &str = "unknown-function";
pub const UNKNOWN_TABLE: &str = "unknown-table";
pub const UNSUPPORTED: &str = "unsupported";
