//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_model::codes::*;

/// Text for a date could begin with the day or with the month. Parse it in the source or in a step. (row)
pub(crate) const POSTGRES_AMBIGUOUS_DATE: &str = "postgres-ambiguous-date";
/// PostgreSQL is temporarily unavailable, or has no free session. (unavailable)
pub(crate) const POSTGRES_BUSY: &str = "postgres-busy";
/// The kind of change is unknown, or a partial update has no row to apply to. (row)
pub(crate) const POSTGRES_CHANGE: &str = "postgres-change";
/// Columns cannot be converted for PostgreSQL. (failed)
pub(crate) const POSTGRES_COLUMNS: &str = "postgres-columns";
/// The copy lacks rows that were set aside. Move them to their tables, and repeat the command. (input)
pub(crate) const POSTGRES_COPY_INCOMPLETE: &str = "postgres-copy-incomplete";
/// A `numeric` of a result has more digits than it is read with. Declare its type in `schema`. (input)
pub(crate) const POSTGRES_DIGITS: &str = "postgres-digits";
/// A row has text that is not valid UTF-8. Correct it in the table. (input, row)
pub(crate) const POSTGRES_ENCODING: &str = "postgres-encoding";
/// PostgreSQL could not be read before `retryTimeout` expired. (failed)
pub(crate) const POSTGRES_GIVEN_UP: &str = "postgres-given-up";
/// The column cannot hold the value exactly. Round or cast it, or widen the column. (row)
pub(crate) const POSTGRES_INEXACT: &str = "postgres-inexact";
/// The database lost written epochs in a restore or failover. Write all rows again with `--reset`. (corrupt)
pub(crate) const POSTGRES_LEDGER_BEHIND: &str = "postgres-ledger-behind";
/// PostgreSQL refuses the login. Check `url`, `password` and `pg_hba.conf`. (input)
pub(crate) const POSTGRES_LOGIN: &str = "postgres-login";
/// PostgreSQL no longer accepts the login. Renew the password. (unavailable)
pub(crate) const POSTGRES_LOGIN_EXPIRED: &str = "postgres-login-expired";
/// A lookup row cannot be read. Correct it, or leave it out with `query`. (input)
pub(crate) const POSTGRES_LOOKUP_VALUE: &str = "postgres-lookup-value";
/// The named column does not exist. (input)
pub(crate) const POSTGRES_NO_COLUMN: &str = "postgres-no-column";
/// PostgreSQL asks for a password. Set `password`. (input)
pub(crate) const POSTGRES_NO_PASSWORD: &str = "postgres-no-password";
/// The connection pooler does not support replication. Point `url` at PostgreSQL itself. (input)
pub(crate) const POSTGRES_NO_REPLICATION: &str = "postgres-no-replication";
/// No table has this name. Check the name and its quotes, or create or restore the table. (input, row)
pub(crate) const POSTGRES_NO_TABLE: &str = "postgres-no-table";
/// A key column is null, so it identifies no row. (row)
pub(crate) const POSTGRES_NULL_KEY: &str = "postgres-null-key";
/// `url` names another host or database than before. (input)
pub(crate) const POSTGRES_OTHER_DATABASE: &str = "postgres-other-database";
/// The saved position is not in this server's WAL. Check `url`, or empty the targets and use `--reset`. (input)
pub(crate) const POSTGRES_OTHER_SERVER: &str = "postgres-other-server";
/// The saved position has an unsupported format. Use the release that wrote it. (corrupt)
pub(crate) const POSTGRES_POSITION: &str = "postgres-position";
/// The server's response is unreadable. Check that `url` names PostgreSQL 13 or newer. (failed)
pub(crate) const POSTGRES_PROTOCOL: &str = "postgres-protocol";
/// The publication is missing, or does not publish a table as the source needs. (input)
pub(crate) const POSTGRES_PUBLICATION: &str = "postgres-publication";
/// The query's new rows cannot be told from those already read. `--reset` reads all again. (input)
pub(crate) const POSTGRES_QUERY_CHANGED: &str = "postgres-query-changed";
/// The task that reads PostgreSQL panicked. (failed)
pub(crate) const POSTGRES_READER: &str = "postgres-reader";
/// A destination table is gone, or cannot follow the source's definition. (input)
pub(crate) const POSTGRES_REBUILD: &str = "postgres-rebuild";
/// The table refuses a row at commit. Change the table, or set `setAsideRefused: true`. (input)
pub(crate) const POSTGRES_REFUSED_AT_COMMIT: &str = "postgres-refused-at-commit";
/// The table has no usable replica identity. Give it a primary key and `REPLICA IDENTITY DEFAULT`. (input)
pub(crate) const POSTGRES_REPLICA_IDENTITY: &str = "postgres-replica-identity";
/// The table has had newer changes than the replayed row. Purge it, or set `replayOverwrites: true`. (row)
pub(crate) const POSTGRES_REPLAY_ORDER: &str = "postgres-replay-order";
/// The PostgreSQL user lacks a privilege. Grant it. (input)
pub(crate) const POSTGRES_RIGHTS: &str = "postgres-rights";
/// PostgreSQL refuses the row. (row)
pub(crate) const POSTGRES_ROW_REFUSED: &str = "postgres-row-refused";
/// The table's columns changed. Run or apply the manifest again, or set `schemaChanges: evolve`. (input, row)
pub(crate) const POSTGRES_SCHEMA_CHANGED: &str = "postgres-schema-changed";
/// The PostgreSQL connector's settings are invalid, or do not fit the database or rows. (input)
pub(crate) const POSTGRES_SETTINGS: &str = "postgres-settings";
/// The slot is ahead of the saved position. Use the newest data directory, or empty the targets and use `--reset`. (conflict)
pub(crate) const POSTGRES_SLOT_AHEAD: &str = "postgres-slot-ahead";
/// The slot or its WAL is gone, so changes are lost. Empty the targets, and use `--reset`. (input)
pub(crate) const POSTGRES_SLOT_GONE: &str = "postgres-slot-gone";
/// Another process reads the slot. Stop it, or give this source its own `slot`. (unavailable)
pub(crate) const POSTGRES_SLOT_IN_USE: &str = "postgres-slot-in-use";
/// The server is a standby. Point `url` at the primary. (input)
pub(crate) const POSTGRES_STANDBY: &str = "postgres-standby";
/// PostgreSQL refuses a statement. (input)
pub(crate) const POSTGRES_STATEMENT: &str = "postgres-statement";
/// A table was altered while it was read. (unavailable)
pub(crate) const POSTGRES_TABLE_ALTERED: &str = "postgres-table-altered";
/// The rows do not fit the table's columns or key. Adapt them, or alter the table. (input, row)
pub(crate) const POSTGRES_TABLE_MISFIT: &str = "postgres-table-misfit";
/// A source table was replaced or redefined. Empty its targets, and copy it again. (input)
pub(crate) const POSTGRES_TABLE_REPLACED: &str = "postgres-table-replaced";
/// PostgreSQL did not answer in time. Look for long transactions, or raise `timeout`. (unavailable)
pub(crate) const POSTGRES_TIMEOUT: &str = "postgres-timeout";
/// TLS or channel binding with PostgreSQL failed. Check `tls`, `sslmode` and the server's settings. (input)
pub(crate) const POSTGRES_TLS: &str = "postgres-tls";
/// Too few replication slots are free. Raise `max_replication_slots`, or drop unused ones. (input)
pub(crate) const POSTGRES_TOO_FEW_SLOTS: &str = "postgres-too-few-slots";
/// A truncation is not applied, because it could delete newer rows from other Kafka partitions. (row)
pub(crate) const POSTGRES_TRUNCATION_ORDER: &str = "postgres-truncation-order";
/// PostgreSQL cannot be reached. Check `url`. (unavailable)
pub(crate) const POSTGRES_UNREACHABLE: &str = "postgres-unreachable";
/// A table may have changes that PostgreSQL does not send, as when it is unlogged. (input)
pub(crate) const POSTGRES_UNSENT_CHANGES: &str = "postgres-unsent-changes";
/// `url` is not a usable PostgreSQL connection string. (input)
pub(crate) const POSTGRES_URL: &str = "postgres-url";
/// A value does not fit its column's type, or a record is not a JSON object. (row)
pub(crate) const POSTGRES_VALUE: &str = "postgres-value";
/// PostgreSQL did not send a large unchanged value. Set `toast: fetch`, or add it to the dead letter. (input, row)
pub(crate) const POSTGRES_VALUE_MISSING: &str = "postgres-value-missing";
/// The server is older than PostgreSQL 13. (input)
pub(crate) const POSTGRES_VERSION: &str = "postgres-version";
/// Logical replication is off. Set `wal_level = logical`, and restart PostgreSQL. (input)
pub(crate) const POSTGRES_WAL_LEVEL: &str = "postgres-wal-level";
