//! The sink's settings.

use std::collections::BTreeMap;
use std::time::Duration;

use conveyor_connector_sdk::replace::Existing;
use conveyor_connector_sdk::settings::{Settings, invalid};
use conveyor_connector_sdk::tables::PLACEHOLDER;
use conveyor_model::Result;
use serde_json::Value;

use crate::catalog::Connection;
use crate::rest::TableName;
use crate::spec::partition::Transform;

/// Writes to an Iceberg table exactly once: appends rows, upserts them by key, or applies CDC changes.
#[derive(Settings)]
#[setting(connector = "iceberg", since = 4, validate = Self::validate)]
pub(crate) struct Config {
    /// The table, as `namespace.table`; it is created if it is missing. `namespace.{_table}` or `{_table}` copies each table of the source.
    #[setting(operational)]
    pub(super) table: String,
    /// `upsert` replaces the row with the same key. `changes` also deletes and truncates, as `_change` says.
    #[setting(default = "append")]
    pub(super) mode: WriteMode,
    /// Makes the job a rebuild that replaces all rows of the table, or of the partitions that get rows, also those of other writers.
    #[setting(operational)]
    pub(super) existing: Option<Existing>,
    /// The columns that identify a row in `upsert` and `changes`. By default the table's identifier fields.
    #[setting(default)]
    pub(super) key: Vec<String>,
    /// Hidden partitions: columns, `year(c)`, `month(c)`, `day(c)`, `hour(c)`, `bucket(N, c)` and `truncate(N, c)`. By default the table's.
    #[setting(default, operational)]
    partition_by: Vec<String>,
    /// `evolve` adds columns and widens their types. `halt` never alters a table.
    #[setting(default = "evolve", operational)]
    pub(super) schema_changes: SchemaChanges,
    /// The format version of a created table. Version 3 has deletion vectors and nanoseconds, but fewer readers.
    #[setting(default = 2, min = 2, max = 3, operational)]
    pub(super) format_version: u32,
    /// The properties of a created table.
    #[setting(default, operational)]
    pub(super) properties: BTreeMap<String, String>,
    /// The folder in which created tables get theirs, if the catalog does not choose one.
    #[setting(operational)]
    pub(super) location: Option<String>,
    /// What the sink does after its commits.
    #[setting(default, operational)]
    pub(super) maintenance: Maintenance,
    /// With `changes`: accepts a table that has rows at the start, although the changes may never delete them.
    #[setting(default = false, operational)]
    pub(super) keep_existing_rows: bool,
    /// With `upsert` and `changes`: writes a replayed row although the table may have a newer one. By default it stays a dead letter.
    #[setting(default = false, operational)]
    pub(super) replay_overwrites: bool,
    #[setting(flatten)]
    pub(super) connection: Connection,
    /// The engine adds it: the rows come from one source, in one order.
    #[setting(hidden, default = false)]
    pub(super) ordered: bool,
    /// The engine adds it: the changes of each table begin with a snapshot of it.
    #[setting(hidden, default = false)]
    pub(super) snapshots: bool,
}

#[derive(Clone, Copy, PartialEq, Settings)]
pub(super) enum WriteMode {
    Append,
    Upsert,
    Changes,
}

#[derive(Clone, Copy, PartialEq, Settings)]
pub(super) enum SchemaChanges {
    Evolve,
    Halt,
}

/// Table maintenance. It is off by default on S3 Tables, which does its own.
#[derive(Default, Settings)]
pub(super) struct Maintenance {
    /// Rewrites small files, and those with many deleted rows.
    compact: Option<bool>,
    /// Expires old snapshots, and deletes the files that only they list. By default only with `keepSnapshots`, or if the table has
    /// `history.expire.max-snapshot-age-ms`, as those do that the sink creates.
    expire: Option<bool>,
    /// The age at which a snapshot expires. By default that of the table's properties, or else five days.
    pub(super) keep_snapshots: Option<Duration>,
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
        if self.mode == WriteMode::Append && !self.key.is_empty() {
            return Err(
                invalid("`key` has no effect on appended rows").help("set `mode: upsert`, or remove it")
            );
        }
        if self.name()?.namespace.iter().any(|part| part.contains(PLACEHOLDER)) {
            return Err(invalid("`{_table}` cannot be part of a namespace")
                .help("write `'{_table}'` or `'NAMESPACE.{_table}'`"));
        }
        if self.connection.catalog.is_metadata_file() {
            return Err(invalid("a metadata file can only be read")
                .help("set `catalog.path` to a folder, or use `catalog.url`"));
        }
        if self.location.is_some() && self.connection.catalog.path.is_some() {
            return Err(invalid("`location` has no effect with `catalog.path`").help("remove it"));
        }
        self.partitions().and(self.connection.catalog.check())
    }

    pub(super) fn has_many(&self) -> bool {
        self.table.contains(PLACEHOLDER)
    }

    pub(super) fn name(&self) -> Result<TableName> {
        if self.has_many() { TableName::parse(&self.table) } else { TableName::qualified(&self.table) }
    }

    /// The table for one of the source. Unless `table` names a namespace, its schema becomes that.
    pub(super) fn copy_of(&self, schema: &str, table: &str) -> Result<TableName> {
        let TableName { namespace, name } = self.name()?;
        Ok(TableName {
            namespace: if namespace.is_empty() { vec![schema.to_owned()] } else { namespace },
            name: name.replace(PLACEHOLDER, table),
        })
    }

    pub(super) fn compacts(&self) -> bool {
        self.maintenance.compact.unwrap_or(!self.connection.catalog.maintains_tables())
    }

    /// `is_requested` says whether the table's own properties ask for expiry.
    pub(super) fn expires(&self, is_requested: bool) -> bool {
        let is_requested = is_requested || self.maintenance.keep_snapshots.is_some();
        self.maintenance.expire.unwrap_or(is_requested && !self.connection.catalog.maintains_tables())
    }

    /// The transform and the column of each entry of `partitionBy`.
    pub(super) fn partitions(&self) -> Result<Vec<(Transform, &str)>> {
        self.partition_by.iter().map(|text| partition(text)).collect()
    }
}

fn partition(text: &str) -> Result<(Transform, &str)> {
    let Some((name, arguments)) = text.trim().strip_suffix(')').and_then(|call| call.split_once('(')) else {
        return Ok((Transform::Identity, text));
    };
    let name = name.trim().to_lowercase();
    let (transform, column) = match arguments.split_once(',') {
        Some((number, column)) => (format!("{name}[{}]", number.trim()), column),
        None => (name.trim_end_matches('s').to_owned(), arguments),
    };
    match transform.into() {
        Transform::Other(_) => Err(invalid(format!("`{text}` in `partitionBy` is no transform")).help(
            "write a column, `year(c)`, `month(c)`, `day(c)`, `hour(c)`, `'bucket(16, c)'` or `'truncate(4, c)'`; a comma needs the quotes",
        )),
        known => Ok((known, column.trim())),
    }
}
