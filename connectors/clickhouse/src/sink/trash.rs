//! The trash of the sink: a table for each entry, next to the ledger. Its comment is the record (ADR 55).
//!
//! An entry is complete before the sink's table loses a row. It shares the parts of a local `MergeTree` through hard links.

use std::collections::BTreeMap;

use async_trait::async_trait;
use conveyor_connector_sdk::settings::ConnectorSettings as _;
use conveyor_connector_sdk::trash::{self, Policy, TABLE_PREFIX, TableRecord, TableTrash};
use conveyor_model::Result;
use conveyor_model::trash::Trash;
use serde_json::Value;

use super::config::Config;
use super::{ddl, hidden};
use crate::client::{Client, is_access_denied};
use crate::sql::{TableName, literal};
use crate::table::Table;

/// The trash in the database of a sink's ledger.
pub(super) struct DatabaseTrash {
    client: Client,
    ledger: TableName,
    server: Value,
}

pub(super) fn open(config: &Value) -> Result<Box<dyn Trash>> {
    let config = Config::from_config(config)?;
    Ok(trash::open(DatabaseTrash::new(config.server.client()?, &config)?))
}

impl DatabaseTrash {
    pub(super) fn new(client: Client, config: &Config) -> Result<Self> {
        Ok(Self { client, ledger: config.ledger()?, server: config.server.identity() })
    }

    fn table_of(&self, id: &str) -> TableName {
        TableName { name: format!("{TABLE_PREFIX}{id}"), ..self.ledger.clone() }
    }

    /// The SQL that returns the rows of an entry.
    pub(super) fn query(&self, record: &TableRecord) -> String {
        format!("SELECT * FROM {}", self.table_of(&record.removal.id).plain())
    }

    /// Copies all rows of a table to a new entry. Returns it, unless there are none or the policy lets them go.
    pub(super) async fn keep(
        &self,
        policy: Policy,
        mut record: TableRecord,
        name: &TableName,
        table: &Table,
    ) -> Result<Option<TableRecord>> {
        let copied = self.copy(&mut record, name, table).await;
        self.finish(policy, record, copied).await
    }

    /// The same for some partitions of a local `MergeTree`, each with the number of its rows.
    pub(super) async fn keep_partitions(
        &self,
        policy: Policy,
        mut record: TableRecord,
        (name, table): (&TableName, &Table),
        partitions: &BTreeMap<String, u64>,
    ) -> Result<Option<TableRecord>> {
        record.rows = partitions.values().sum();
        let copied = self.attach(&record, (name, table), partitions).await;
        self.finish(policy, record, copied).await
    }

    async fn finish(
        &self,
        policy: Policy,
        record: TableRecord,
        copied: Result<()>,
    ) -> Result<Option<TableRecord>> {
        let Err(error) = copied else {
            return Ok(Some(record).filter(|record| record.rows > 0));
        };
        // A copy that stays has its record, and expires.
        drop(self.purge(&record.removal.id).await);
        if !is_access_denied(&error) {
            return Err(error);
        }
        let remedy = "grant SELECT on the table, and CREATE TABLE, ALTER, INSERT and DROP TABLE on the database of the ledger";
        policy.proceed_without(&record, "the user lacks a grant", remedy).map(|()| None)
    }

    async fn copy(&self, record: &mut TableRecord, name: &TableName, table: &Table) -> Result<()> {
        record.rows = ddl::count(&self.client, name).await?;
        if record.rows == 0 {
            return Ok(());
        }
        if !table.is_replicated() && table.engine().0.ends_with("MergeTree") {
            return self.attach(record, (name, table), &ddl::partitions(&self.client, name).await?).await;
        }
        hidden::check_none(&self.client, name).await?;
        let trash = self.table_of(&record.removal.id);
        let create =
            format!("CREATE TABLE {trash} ENGINE = MergeTree ORDER BY tuple() EMPTY AS SELECT * FROM {name}");
        let insert = format!("INSERT INTO {trash} SELECT * FROM {name}");
        ddl::run(&self.client, &[create, self.comment(record), insert]).await
    }

    async fn attach(
        &self,
        record: &TableRecord,
        (name, table): (&TableName, &Table),
        partitions: &BTreeMap<String, u64>,
    ) -> Result<()> {
        let trash = self.table_of(&record.removal.id);
        let mut statements = vec![format!("CREATE TABLE {trash} AS {name}"), self.comment(record)];
        statements.extend(table.has_ttl().then(|| format!("ALTER TABLE {trash} REMOVE TTL")));
        for id in partitions.keys() {
            statements.push(format!("ALTER TABLE {trash} ATTACH PARTITION ID {} FROM {name}", literal(id)));
        }
        ddl::run(&self.client, &statements).await
    }

    /// The statement that stores the record of an entry.
    fn comment(&self, record: &TableRecord) -> String {
        format!(
            "ALTER TABLE {} MODIFY COMMENT {}",
            self.table_of(&record.removal.id),
            literal(&record.to_text())
        )
    }
}

#[async_trait]
impl TableTrash for DatabaseTrash {
    fn place(&self) -> String {
        let database = self.ledger.database.as_deref().or(self.server[1].as_str()).unwrap_or("default");
        format!("{}, database {database}", self.server[0].as_str().unwrap_or_default())
    }

    async fn records(&self) -> Result<Vec<(TableRecord, String)>> {
        let tables = format!(
            "SELECT name, comment FROM system.tables WHERE database = {} AND startsWith(name, {})",
            self.ledger.database_value(),
            literal(TABLE_PREFIX)
        );
        let mut all = Vec::new();
        for (name, comment) in self.client.rows::<(String, String)>(&tables).await? {
            // A user who has renamed an entry wants to keep it.
            if let Some(record) = TableRecord::parse(&comment).filter(|record| record.table_name() == name) {
                let query = self.query(&record);
                all.push((record, query));
            }
        }
        Ok(all)
    }

    async fn purge(&self, id: &str) -> Result<()> {
        ddl::run(&self.client, &[format!("DROP TABLE IF EXISTS {}", self.table_of(id))]).await
    }
}
