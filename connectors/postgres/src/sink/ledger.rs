//! The sink's own tables in the database: the ledger, and rows rejected too late to become dead letters.

use arrow::array::{Array, RecordBatch};
use conveyor_connector_sdk::lineage;
use conveyor_connector_sdk::staged::Entry;
use conveyor_model::dead_letter::RowError;
use conveyor_model::hash::fnv1a;
use conveyor_model::{Epoch, Error, PipelineId, Result};
use serde_json::Value;

use super::{Settings, many};
use crate::codes;
use crate::connection::Connection;
use crate::sql::{TableName, list, literal, nullable};
use crate::types::{Builtin, Type, declaration};
use crate::values::texts;

/// One sink's row in the ledger.
pub(super) struct Ledger {
    pub(super) table: TableName,
    pub(super) refused: TableName,
    /// Target, pipeline and sink as values in SQL.
    key: String,
    /// Key of the advisory lock shared by all sinks of the target.
    lock: i64,
    creates_schema: bool,
    sets_aside: bool,
}

impl Ledger {
    pub(super) fn new(settings: &Settings, pipeline: &PipelineId, sink: &str) -> Self {
        let table = settings.ledger.clone();
        let key = list([&settings.table.to_string(), &pipeline.to_string(), sink].map(literal));
        Self {
            refused: table.sibling(&format!("{:.55}_refused", table.name)),
            lock: lock(&settings.table),
            creates_schema: settings.has_many() && settings.create,
            sets_aside: settings.set_aside_refused,
            table,
            key,
        }
    }

    /// The [lineage] of the sink's table.
    pub(super) fn of_lineage(settings: &Settings) -> Self {
        Self::new(settings, &lineage::pipeline(), lineage::SINK)
    }

    /// Begins a transaction that excludes other dry runs and commits on the target, and reads the entry. The
    /// lock also waits for a commit whose client has lost its connection.
    pub(super) async fn begin(&self, connection: &Connection) -> Result<Entry> {
        connection
            .run(&format!(
                "BEGIN ISOLATION LEVEL READ COMMITTED; SET CONSTRAINTS ALL IMMEDIATE; SELECT pg_advisory_xact_lock({})",
                self.lock
            ))
            .await?;
        self.read(connection).await
    }

    /// The currently committed entry.
    pub(super) async fn read(&self, connection: &Connection) -> Result<Entry> {
        if !connection.is(&self.table.exists()).await? {
            return Ok(Entry::default());
        }
        Ok(connection
            .records(&format!("SELECT * {}", self.ours(&self.table)))
            .await?
            .pop()
            .unwrap_or_default())
    }

    /// The other sinks of the pipeline that have written to `target`, if that has rows.
    pub(super) async fn other_sinks(
        &self,
        connection: &Connection,
        target: &TableName,
    ) -> Result<Vec<String>> {
        let (ledger, key) = (self.table.sql(), &self.key);
        if !connection.is(&format!("{} AND {}", self.table.exists(), target.exists())).await? {
            return Ok(Vec::new());
        }
        let query = format!(
            "SELECT sink FROM {ledger}, (VALUES ({key})) AS ours (t, p, s) \
             WHERE target = t AND pipeline = p AND sink <> s AND epoch IS NOT NULL AND EXISTS (SELECT FROM {})",
            target.sql()
        );
        Ok(connection.rows(&query).await?.iter().filter_map(|row| row.get(0).map(str::to_owned)).collect())
    }

    /// Creates the two tables if missing. Only then is the permission to create required.
    pub(super) async fn create(&self, connection: &Connection) -> Result<()> {
        if connection.is(&format!("{} AND {}", self.table.exists(), self.refused.exists())).await? {
            return Ok(());
        }
        if self.creates_schema {
            many::create::schema(connection, &self.table.schema).await?;
        }
        let (ledger, refused, lock) = (self.table.sql(), self.refused.sql(), lock(&self.table));
        let create = format!(
            "SELECT pg_advisory_xact_lock({lock});
            CREATE TABLE IF NOT EXISTS {ledger} (target text, pipeline text, sink text, format integer NOT NULL, life text NOT NULL,
                incarnation bigint NOT NULL, start text NOT NULL, epoch bigint, PRIMARY KEY (target, pipeline, sink));
            CREATE TABLE IF NOT EXISTS {refused} (target text, pipeline text, sink text, epoch bigint, reason text, data json,
                id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY)"
        );
        Ok(connection.run(&create).await?)
    }

    /// Writes the entry and commits the transaction.
    pub(super) async fn commit(&self, connection: &Connection, entry: &Entry) -> Result<()> {
        Ok(connection.run(&format!("{}; COMMIT", self.upsert(entry))).await?)
    }

    /// The statement that writes the entry.
    pub(super) fn upsert(&self, entry: &Entry) -> String {
        let epoch = nullable(entry.epoch.map(|epoch| epoch.0.to_string()).as_deref());
        let values = format!(
            "{}, {}, {}, {}, {epoch}",
            entry.format,
            literal(&entry.life),
            entry.incarnation.0,
            literal(&entry.start)
        );
        format!(
            "INSERT INTO {} VALUES ({}, {values})
            ON CONFLICT (target, pipeline, sink) DO UPDATE SET (format, life, incarnation, start, epoch) = ({values})",
            self.table.sql(),
            self.key
        )
    }

    /// No-op statements that fail if the user may not write to the tables.
    pub(super) fn try_rights(&self) -> String {
        let (ledger, refused) = (self.table.sql(), self.refused.sql());
        format!(
            "INSERT INTO {ledger} SELECT WHERE false; UPDATE {ledger} SET epoch = epoch WHERE false; INSERT INTO {refused} SELECT WHERE false"
        )
    }

    /// Instructions for removing the entry.
    pub(super) fn release(&self) -> String {
        format!("run `DELETE {}`", self.ours(&self.table))
    }

    /// Stores rejected rows as JSON objects of strings. Without `setAsideRefused`, they fail the commit.
    pub(super) async fn set_aside(
        &self,
        connection: &Connection,
        epoch: Epoch,
        rows: &RecordBatch,
        refused: &[(usize, RowError)],
    ) -> Result<()> {
        if let Some((_, why)) = refused.first().filter(|_| !self.sets_aside) {
            let message =
                format!("a checkpoint is not written, and the destination keeps its rows: {}", why.message);
            return Err(Error::bad_input(codes::POSTGRES_REFUSED_AT_COMMIT, message).in_split(&connection.server.place).help(format!(
                "change the table so that it accepts the row, and run the pipeline again: it continues here. With \
                 `setAsideRefused: true` in the sink, it continues without such rows, and keeps them in {}",
                self.refused
            )));
        }
        let mut columns = Vec::new();
        for (field, array) in rows.schema_ref().fields().iter().zip(rows.columns()) {
            let is_array = declaration(field).is_some_and(|kind| kind.ends_with("[]"));
            let kind = Type::of(if is_array { &Builtin::TEXT_ARRAY } else { &Builtin::TEXT }, -1);
            columns.push((field.name(), texts(array, kind)?));
        }
        let values = list(refused.iter().map(|(row, error)| {
            let data: Value =
                columns.iter().map(|(name, of)| (*name, of.is_valid(*row).then(|| of.value(*row)))).collect();
            format!(
                "({}, {}, {}, {})",
                self.key,
                epoch.0,
                literal(&error.message),
                literal(&data.to_string())
            )
        }));
        Ok(connection.run(&format!("INSERT INTO {} VALUES {values}", self.refused.sql())).await?)
    }

    /// A short summary of the stored rejected rows, if there are any.
    pub(super) async fn refused_so_far(&self, connection: &Connection) -> Result<Option<String>> {
        let count =
            connection.value(&format!("SELECT nullif(count(*), 0) {}", self.ours(&self.refused))).await?;
        Ok(count
            .map(|count| format!("{count} rows that were refused at their commit are in {}", self.refused)))
    }

    fn ours(&self, table: &TableName) -> String {
        format!("FROM {} WHERE (target, pipeline, sink) = ({})", table.sql(), self.key)
    }
}

fn lock(table: &TableName) -> i64 {
    (fnv1a(format!("conveyor {table}")) >> 1) as i64
}
