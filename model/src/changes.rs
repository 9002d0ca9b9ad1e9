//! The columns of a change stream. A source declares one with [`ReplicaSource::reads_changes`](crate::replica::ReplicaSource::reads_changes).

/// `insert`, `update`, `delete`, `truncate`, or `create`, which announces a table.
pub const CHANGE: &str = "_change";
/// `schema.table`.
pub const TABLE: &str = "_table";
/// The order in which to apply the changes.
pub const SEQ: &str = "_seq";
/// The commit's position in the source's log; null in a snapshot.
pub const LSN: &str = "_lsn";
/// The time of the commit; null in a snapshot.
pub const TIME: &str = "_time";
/// The columns whose value is unknown.
pub const MISSING: &str = "_missing";
