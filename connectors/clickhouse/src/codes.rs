//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_model::codes::*;

/// The change or replayed row cannot be applied safely. (row)
pub(crate) const CLICKHOUSE_CHANGE: &str = "clickhouse-change";
/// Rows cannot be converted for or from ClickHouse. (failed)
pub(crate) const CLICKHOUSE_DATA: &str = "clickhouse-data";
/// The server cannot tell whether an interrupted insert has arrived. Look for its rows, and set `skipInsert` or `resendInsert`. (input)
pub(crate) const CLICKHOUSE_IN_DOUBT: &str = "clickhouse-in-doubt";
/// Rows have appeared or disappeared behind the position of an incremental query. (input)
pub(crate) const CLICKHOUSE_LATE_ROWS: &str = "clickhouse-late-rows";
/// The server has lost checkpoints that were written to it. (input)
pub(crate) const CLICKHOUSE_LEDGER_BEHIND: &str = "clickhouse-ledger-behind";
/// The table or database does not exist. (input)
pub(crate) const CLICKHOUSE_NO_TABLE: &str = "clickhouse-no-table";
/// ClickHouse refused the login or a statement. (input)
pub(crate) const CLICKHOUSE_REFUSED: &str = "clickhouse-refused";
/// An interrupted query no longer begins with the rows that were read. (input)
pub(crate) const CLICKHOUSE_RESULT_CHANGED: &str = "clickhouse-result-changed";
/// The table does not fit the rows, the mode or the guarantee. (input)
pub(crate) const CLICKHOUSE_TABLE: &str = "clickhouse-table";
/// ClickHouse cannot be reached, or is overloaded. (unavailable)
pub(crate) const CLICKHOUSE_UNAVAILABLE: &str = "clickhouse-unavailable";
/// The column's type cannot hold the value exactly. (row)
pub(crate) const CLICKHOUSE_VALUE: &str = "clickhouse-value";
