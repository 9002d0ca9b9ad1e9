//! The sink's settings.

use conveyor_connector_sdk::replace::Existing;
use conveyor_connector_sdk::settings::{Settings, invalid};
use conveyor_connector_sdk::tables::PLACEHOLDER;
use conveyor_model::Result;
use serde_json::Value;

use crate::client::Server;
use crate::sql::TableName;

/// Writes to a ClickHouse table: appends rows, upserts them by key, or applies CDC changes.
#[derive(Settings)]
#[setting(connector = "clickhouse", since = 4, validate = Self::validate)]
pub(crate) struct Config {
    #[setting(flatten)]
    pub(super) server: Server,
    /// The table, as `database.table`. `{_table}` or `database.{_table}` copies each table of the source.
    #[setting(operational)]
    pub(super) table: String,
    /// `upsert` replaces the row with the same key. `changes` also deletes and truncates, as `_change` says.
    #[setting(default = "append")]
    pub(super) mode: WriteMode,
    /// Makes the job a rebuild that replaces all rows of the table, or of the partitions that get rows, also those of other writers.
    #[setting(operational)]
    pub(super) existing: Option<Existing>,
    /// The sorting key of a created table, and the key of `upsert` and `changes`. For `upsert`, by default the table's sorting key.
    #[setting(default)]
    pub(super) key: Vec<String>,
    /// Creates missing databases and tables, and adds new columns to those. With `{_table}`, also alters tables as those of the source are altered.
    #[setting(default = true, operational)]
    pub(super) create: bool,
    /// Where a column cannot hold null: writes the default of a number, text or time, and an empty array, map or tuple. Otherwise the row becomes a dead letter.
    #[setting(default = false)]
    pub(super) null_as_default: bool,
    /// Reads a time without a zone in the zone of its column, as in `DateTime('Europe/Berlin')`. With `false`, it counts as UTC.
    #[setting(default = false, shown_default = "true", edition2(default = true))]
    pub(super) use_column_zone: bool,
    /// The table that records which checkpoints are written. By default `conveyor_ledger` in the database of `table`.
    #[setting(operational)]
    ledger: Option<String>,
    /// The id from a `clickhouse-in-doubt` error, if the rows of that insert have arrived.
    #[setting(operational)]
    pub(super) skip_insert: Option<String>,
    /// The id from such an error, if none of its rows has arrived.
    #[setting(operational)]
    pub(super) resend_insert: Option<String>,
    /// With `upsert` and `changes`: writes a replayed row although the table may have a newer one. By default it stays a dead letter.
    #[setting(default = false, operational)]
    pub(super) replay_overwrites: bool,
    /// The engine adds it: the rows come from one source, in one order.
    #[setting(hidden, default = false)]
    pub(super) ordered: bool,
    /// The engine adds it: the `tables` of that source.
    #[setting(hidden, default)]
    pub(super) listed: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Settings)]
pub(super) enum WriteMode {
    Append,
    Upsert,
    Changes,
}

impl Config {
    fn validate(&mut self, _: &Value) -> Result<()> {
        if self.existing.is_some() && self.mode != WriteMode::Append {
            return Err(invalid("`existing` applies only to `mode: append`").help("remove one of the two"));
        }

        if self.has_many() && (self.mode != WriteMode::Changes || !self.key.is_empty()) {
            return Err(invalid("`{_table}` needs `mode: changes`, and takes no `key`")
                .help("set the mode; each table keeps its own key"));
        }
        // A sorting key often has more columns, and an update of one would leave the old row.
        if self.mode == WriteMode::Changes && !self.has_many() && self.key.is_empty() {
            return Err(
                invalid("`mode: changes` needs `key`").help("name the columns of the source's primary key")
            );
        }
        if self.name()?.database.is_some_and(|database| database.contains(PLACEHOLDER)) {
            return Err(invalid("`{_table}` cannot be part of a database's name")
                .help("write `'{_table}'` or `'DATABASE.{_table}'`"));
        }
        self.ledger().and(self.server.url()).map(drop)
    }

    pub(super) fn has_many(&self) -> bool {
        self.table.contains(PLACEHOLDER)
    }

    pub(super) fn name(&self) -> Result<TableName> {
        TableName::parse(&self.table)
    }

    /// The table for one of the source. Unless `table` names a database, its schema becomes that.
    pub(super) fn copy_of(&self, schema: &str, table: &str) -> Result<TableName> {
        let TableName { database, name } = self.name()?;
        Ok(TableName {
            database: database.or(self.has_many().then(|| schema.to_owned())),
            name: name.replace(PLACEHOLDER, table),
        })
    }

    pub(super) fn ledger(&self) -> Result<TableName> {
        self.ledger.as_deref().map_or_else(
            || Ok(TableName { name: "conveyor_ledger".to_owned(), ..self.name()? }),
            TableName::parse,
        )
    }
}
