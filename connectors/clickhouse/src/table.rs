//! A table as the catalog describes it.

use std::collections::BTreeSet;

use conveyor_model::{Error, Result};
use serde::Deserialize;

use crate::client::Client;
use crate::codes;
use crate::sql::{TableName, call, split, unquoted};

/// Orders the rows of a key.
pub(crate) const VERSION: &str = "_version";
/// Is 1 if the row's key was deleted.
pub(crate) const DELETED: &str = "_deleted";

/// Identifies the insert that has added a row.
pub(crate) const INSERT: &str = "_insert";

#[derive(Deserialize)]
pub(crate) struct Column {
    pub(crate) name: String,
    pub(crate) kind: String,
    pub(crate) comment: String,
    pub(crate) is_computed: bool,
    pub(crate) is_readable: bool,
    pub(crate) is_in_partition_key: bool,
    pub(crate) has_default: bool,
    /// The expression of that default.
    pub(crate) default: String,
}

#[derive(Deserialize)]
pub(crate) struct Table {
    /// The engine with its keys and settings.
    storage: String,
    sorting_key: String,
    pub(crate) comment: String,
    pub(crate) uuid: String,
    pub(crate) statement: String,
    /// The database and name of each materialized view that it feeds.
    pub(crate) views: Vec<(String, String)>,
    /// The local table behind a `Distributed` one.
    #[serde(skip)]
    shard: Option<Box<Table>>,
    #[serde(skip)]
    pub(crate) columns: Vec<Column>,
}

impl Table {
    pub(crate) async fn describe(client: &Client, name: &TableName) -> Result<Option<Self>> {
        let Some(mut table) = Self::read(client, name).await? else { return Ok(None) };
        if table.is_distributed()
            && let Some(shard) = table.target(name)?
        {
            table.shard = Self::read(client, &shard).await?.map(Box::new);
        }
        Ok(Some(table))
    }

    async fn read(client: &Client, name: &TableName) -> Result<Option<Self>> {
        let table = format!(
            "SELECT engine_full, sorting_key, comment, uuid, create_table_query, arrayZip(dependencies_database, dependencies_table) FROM system.tables WHERE {}",
            name.condition("name")
        );
        let columns = format!(
            "SELECT name, type, comment, toBool(default_kind IN ('MATERIALIZED', 'ALIAS')), toBool(default_kind != 'EPHEMERAL'), toBool(is_in_partition_key), toBool(default_kind != ''), default_expression FROM system.columns WHERE {} ORDER BY position",
            name.condition("table")
        );
        let Some(table) = client.rows::<Self>(&table).await?.pop() else { return Ok(None) };
        Ok(Some(Self { columns: client.rows(&columns).await?, ..table }))
    }

    pub(crate) fn column(&self, name: &str) -> Option<&Column> {
        self.columns.iter().find(|column| column.name == name)
    }

    /// The engine's name and arguments.
    pub(crate) fn engine(&self) -> (&str, Vec<&str>) {
        call(split(&self.storage, ' ').first().unwrap_or(&""))
    }

    /// The table whose engine stores its rows.
    pub(crate) fn stored(&self) -> &Self {
        self.shard.as_deref().unwrap_or(self)
    }

    pub(crate) fn is_distributed(&self) -> bool {
        self.engine().0 == "Distributed"
    }

    pub(crate) fn is_replicated(&self) -> bool {
        ["Replicated", "Shared"].iter().any(|family| self.engine().0.starts_with(family))
    }

    /// Whether merges leave its rows as they were inserted.
    pub(crate) fn keeps_rows(&self) -> bool {
        ["MergeTree", "ReplicatedMergeTree", "SharedMergeTree"].contains(&self.engine().0)
    }

    /// Whether it removes or moves rows by their age.
    pub(crate) fn has_ttl(&self) -> bool {
        split(&self.storage, ' ').contains(&"TTL")
    }

    pub(crate) fn marks_inserts(&self) -> bool {
        self.column(INSERT).is_some_and(|column| column.is_computed && column.kind == "UInt64")
    }

    /// The columns that decide a row's shard; `None` if that is random.
    pub(crate) fn sharding_columns(&self) -> Option<Vec<&str>> {
        let Some(key) = self.engine().1.get(3).copied().filter(|_| self.is_distributed()) else {
            return Some(Vec::new());
        };
        let words = Vec::from_iter(key.split(|c: char| !c.is_alphanumeric() && c != '_'));
        let names = self.columns.iter().map(|column| column.name.as_str());
        let used = Vec::from_iter(
            names.filter(|name| words.contains(name) || key.contains(&crate::sql::quoted(name))),
        );
        (!used.is_empty()).then_some(used)
    }

    /// Whether it replaces rows by a version column of its own, or else by their order, so that the sink adds no version.
    pub(crate) fn has_own_versions(&self) -> bool {
        self.stored().replaces() && self.version().is_none_or(|column| column.name != VERSION)
    }

    pub(crate) fn replaces(&self) -> bool {
        self.engine().0.ends_with("ReplacingMergeTree")
    }

    /// The table that has the rows of a materialized view with this name, or of a `Distributed` table.
    pub(crate) fn target(&self, name: &TableName) -> Result<Option<TableName>> {
        Ok(Some(match (&split(&self.statement, ' ')[..], self.engine()) {
            ([_, "MATERIALIZED", _, _, "TO", target, ..], _) if *target != "INNER" => {
                TableName::parse(target)?
            }
            ([_, "MATERIALIZED", ..], _) => {
                TableName { name: format!(".inner_id.{}", self.uuid), ..name.clone() }
            }
            (_, ("Distributed", arguments)) if let [_, database, table, ..] = arguments[..] => {
                TableName { database: Some(unquoted(database)), name: unquoted(table) }
            }
            _ => return Ok(None),
        }))
    }

    /// The column that decides which row of a key it keeps.
    pub(crate) fn version(&self) -> Option<&Column> {
        self.stored()
            .engine()
            .1
            .into_iter()
            .find_map(|name| self.column(&unquoted(name)))
            .filter(|_| self.stored().replaces())
    }

    /// The comment of a table that a rebuild has created with these columns.
    pub(crate) fn columns_mark(&self) -> String {
        conveyor_connector_sdk::replace::mark(self.columns.iter().map(|column| (&column.name, &column.kind)))
    }

    /// Whether that is the comment of the table, or of one of its columns, where it outlasts a comment of users.
    pub(crate) fn has_columns_mark(&self) -> bool {
        let mark = self.columns_mark();
        self.comment == mark || self.columns.iter().any(|column| column.comment == mark)
    }

    /// A setting that the table overrides.
    pub(crate) fn setting(&self, name: &str) -> Option<u64> {
        let words = split(&self.storage, ' ');
        unquoted(words.windows(3).find(|words| words[0] == name)?[2].trim_end_matches(',')).parse().ok()
    }

    /// The definitions of its columns, indexes, projections and constraints.
    fn elements(&self) -> Vec<&str> {
        let list = split(&self.statement, ' ').into_iter().find(|word| word.starts_with('('));
        list.map(|all| call(all).1).unwrap_or_default()
    }

    /// Whether it has an index, a projection, a constraint or a TTL. The sink creates none of them for a rebuild.
    pub(crate) fn has_additions(&self) -> bool {
        let is_added = |element: &&str| {
            ["INDEX ", "PROJECTION ", "CONSTRAINT "].iter().any(|word| element.starts_with(word))
        };
        self.has_ttl() || self.elements().iter().any(is_added)
    }

    /// The conditions of its `CHECK` constraints.
    pub(crate) fn checks(&self) -> Vec<String> {
        let condition = |element| match &split(element, ' ')[..] {
            ["CONSTRAINT", _, "CHECK", words @ ..] => Some(words.join(" ")),
            _ => None,
        };
        self.elements().into_iter().filter_map(condition).collect()
    }

    pub(crate) fn key(&self) -> Vec<String> {
        let key = &self.stored().sorting_key;
        split(key.strip_prefix('(').and_then(|key| key.strip_suffix(')')).unwrap_or(key), ',')
            .into_iter()
            .map(unquoted)
            .collect()
    }

    /// Why it would not keep exactly the newest row of each key, or all rows if there is no key.
    pub(crate) fn fault(&self, key: &[String], deletes: bool) -> Option<String> {
        if let Some(shard) = &self.shard {
            let is_by_key = self
                .sharding_columns()
                .is_some_and(|all| all.iter().all(|name| key.iter().any(|of| of == name)));
            return if is_by_key {
                shard.fault(key, deletes)
            } else {
                Some("its sharding key can send the rows of one key to different shards".to_owned())
            };
        }
        let (arguments, is_own) = (self.engine().1, !deletes && self.has_own_versions());
        let has_versions =
            is_own || arguments.ends_with(&[VERSION, DELETED]) || !deletes && arguments.ends_with(&[VERSION]);
        let partitioning =
            self.columns.iter().find(|column| column.is_in_partition_key && !key.contains(&column.name));
        Some(if !is_own && self.column(VERSION).is_none_or(|column| column.kind != "UInt64") {
            format!("it lacks the column `{VERSION} UInt64`")
        } else if key.is_empty() {
            return self.replaces().then(|| "it replaces rows, and these have no key".to_owned());
        } else if !self.replaces() || !has_versions {
            format!("its engine is not `ReplacingMergeTree({VERSION}, {DELETED})`")
        } else if deletes && self.checks().iter().any(|condition| !condition.contains(DELETED)) {
            format!("a delete has only its key, so each constraint must begin with `CHECK {DELETED} OR`")
        } else if BTreeSet::from_iter(&self.key()) != BTreeSet::from_iter(key) {
            format!("it is ordered by `{}`, and the key is `{}`", self.sorting_key, key.join(", "))
        } else {
            format!("its partitions depend on `{}`, which is not in the key", partitioning?.name)
        })
    }
}

pub(crate) fn unfit(table: &TableName, why: impl std::fmt::Display) -> Error {
    Error::bad_input(codes::CLICKHOUSE_TABLE, format!("the table {table} cannot be written: {why}"))
        .help("alter the table, adapt the rows in a step, or let the sink create a new table")
}
