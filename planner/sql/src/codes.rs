//! The error codes of this crate. They are stable: scripts rely on them.

pub use conveyor_model::codes::*;

/// An aggregate is misplaced or called wrongly, or a column is neither grouped nor aggregated. (input)
pub const AGGREGATE: &str = "aggregate";
/// A column name in the SQL does not identify exactly one column. (input)
pub const AMBIGUOUS_COLUMN: &str = "ambiguous-column";
/// The SQL planner failed internally on an expression. Rephrase it. (input)
pub const INTERNAL: &str = "internal";
/// A constant in the expression does not fit its type. (input)
pub const INVALID_CONSTANT: &str = "invalid-constant";
/// The SQL planner rejects the expression. (input)
pub(crate) const INVALID_EXPRESSION: &str = "invalid-expression";
/// The query exceeds its memory limit. Select fewer columns or rows. (exhausted)
pub const MEMORY_EXHAUSTED: &str = "memory-exhausted";
/// The SQL must be exactly one `SELECT`. (input)
pub const NOT_A_SELECT: &str = "not-a-select";
/// The server does not run this SQL. Simplify it, or use `conveyorctl dlq`. (input)
pub(crate) const SQL_RESTRICTED: &str = "sql-restricted";
/// An expression cannot contain a query. Use a lookup. (input)
pub const SUBQUERY: &str = "subquery";
/// The SQL text or a name is too long. (input)
pub(crate) const TOO_LONG: &str = "too-long";
/// The expression has too many operators. Use `IN`, or split the step. (input)
pub(crate) const TOO_MANY_OPERATORS: &str = "too-many-operators";
/// The SQL function is unknown. If a column is meant, put it in double quotes. (input)
pub const UNKNOWN_FUNCTION: &str = "unknown-function";
/// The SQL names a table that does not exist. (input)
pub const UNKNOWN_TABLE: &str = "unknown-table";
/// This SQL construct is not supported here. (input)
pub const UNSUPPORTED: &str = "unsupported";
