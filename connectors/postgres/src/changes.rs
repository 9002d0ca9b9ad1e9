//! Change data capture (CDC): a snapshot of tables, followed by their changes.
//!
//! At every position, the delivered rows add up to the *copied part* of each table as of the position's LSN.
//! A snapshot extends that part; the stream advances the LSN and skips changes outside it. An interrupted
//! snapshot therefore resumes in a new one, once the stream has caught the copied part up to it.

mod batch;
mod pgoutput;
mod relation;
mod replication;
mod setup;
mod snapshot;
mod stream;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use arrow::array::{ArrayRef, Int64Array};
use arrow::datatypes::FieldRef;
use conveyor_connector_sdk::settings::Settings;
use conveyor_model::dead_letter::RowError;
use conveyor_model::plan::Mode;
use conveyor_model::{Error, Result};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

pub(super) use self::setup::{advance, probe};
use self::snapshot::Snapshot;
use super::catalog::Table;
use super::connection::Connection;
use super::rows::Untyped;
use super::source::Feed;
use super::sql::TableName;
use super::types::{Builtin, Type};
use crate::codes;

/// `insert`, `update`, `delete` or `truncate`.
pub(super) const CHANGE: &str = "_change";
pub(super) const TABLE: &str = "_table";
const SEQ: &str = "_seq";
const LSN: &str = "_lsn";
const TIME: &str = "_time";
/// Names of the columns whose value is not known.
pub(super) const MISSING: &str = "_missing";
/// Columns that the plan does not have, as a JSON object.
pub(super) const EXTRA: &str = "_extra";

/// The columns that the source adds to those of the tables.
pub(super) const ADDED: [(&str, Builtin); 7] = [
    (CHANGE, Builtin::TEXT),
    (TABLE, Builtin::TEXT),
    (SEQ, Builtin::INT8),
    (LSN, Builtin::INT8),
    (TIME, Builtin::TIMESTAMPTZ),
    (MISSING, Builtin::TEXT),
    (EXTRA, Builtin::JSONB),
];

/// Whether a column is one of the [`ADDED`].
pub(super) fn is_added(column: &str) -> bool {
    ADDED.iter().any(|(name, _)| *name == column)
}

/// Settings of `mode: changes`, the required one first.
#[derive(Clone, Settings)]
#[setting(operational)]
pub(super) struct Settings {
    /// With `mode: changes`: the tables, as `schema.table`.
    pub(super) tables: Vec<String>,
    /// With `mode: changes`: first reads the existing rows of each table, as inserts.
    #[setting(default = true)]
    snapshot: bool,
    /// With `mode: changes`: name of the replication slot. By default it is derived from the names of the pipeline and the source.
    slot: Option<String>,
    /// With `mode: changes`: an existing publication of the tables. By default one is created with the name of the slot.
    publication: Option<String>,
    /// With `mode: changes`: what to do when a table's columns change: stop (`halt`), continue with new columns in `_extra` (`evolve`),
    /// or turn its changes into dead letters (`dlq`).
    #[setting(default = "halt", alters_rows)]
    schema_changes: SchemaChanges,
    /// With `mode: changes`: what to do when an update omits a large unchanged (TOAST) value: read it from the table (`fetch`), stop
    /// (`halt`), or make a dead letter (`dlq`).
    #[setting(default = "fetch", alters_rows)]
    toast: Toast,
    /// With `mode: changes`: how often the slot advances while the tables do not change.
    #[setting(default = "10s")]
    heartbeat: Duration,
}

#[derive(Clone, Copy, PartialEq, Settings)]
enum SchemaChanges {
    Halt,
    Evolve,
    Dlq,
}

#[derive(Clone, Copy, PartialEq, Settings)]
enum Toast {
    Fetch,
    Halt,
    Dlq,
}

impl Settings {
    /// The columns of all tables.
    pub(super) async fn columns(&self, connection: &Connection) -> Result<Vec<(String, Type)>> {
        let tables = self.tables(connection).await?;
        let columns: Vec<_> =
            tables.iter().flat_map(Table::replicated).map(|c| (c.name.clone(), c.base)).collect();
        match columns.iter().find(|(name, _)| is_added(name)) {
            Some((name, _)) => Err(Error::bad_input(
                codes::POSTGRES_SETTINGS,
                format!("a table has a column `{name}`, which the source adds itself"),
            )
            .help("rename the column, or read the table with `mode: query`")),
            None => Ok(columns),
        }
    }

    /// The fields that follow them.
    pub(super) fn added_fields(&self) -> Vec<FieldRef> {
        let wanted = ADDED
            .into_iter()
            .filter(|(name, _)| *name != EXTRA || self.schema_changes == SchemaChanges::Evolve);
        wanted.map(|(name, kind)| Arc::new(Type::of(&kind, -1).field(name))).collect()
    }

    async fn tables(&self, connection: &Connection) -> Result<Vec<Table>> {
        let (mut tables, mut seen) = (Vec::new(), BTreeSet::new());
        for name in &self.tables {
            let table = Table::get(connection, &TableName::parse(name)?).await?;
            if seen.insert(table.oid) {
                tables.push(table);
            }
        }
        Ok(tables)
    }
}

/// Warnings about behaviour that a user may not expect.
pub(super) fn warnings(mode: Mode) -> Vec<String> {
    let warning = "the replication slot remains after the job and makes the server retain its WAL: drop it when it is no longer \
     needed (docs/systems/postgres.md), or copy tables once with `mode: query`";
    Vec::from_iter((mode == Mode::Job).then(|| warning.to_owned()))
}

/// The dead letter of an update that lacks values.
pub(super) fn missing(columns: &str) -> RowError {
    RowError::new(
        codes::POSTGRES_VALUE_MISSING,
        format!(
            "the server has not sent the large unchanged value of {columns}: to replay the record, add the value and remove `_missing`"
        ),
    )
}

/// How far the tables are read.
#[derive(Debug, Default, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Progress {
    /// The server's system identifier; empty before the first start.
    system: String,
    slot: String,
    /// Transactions whose commit record starts before this LSN have been read.
    pub(super) lsn: u64,
    /// Changes already read from the transaction whose commit record starts at `lsn`.
    skip: u64,
    /// Where a job ends.
    until: Option<u64>,
    tables: BTreeMap<String, Followed>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Followed {
    oid: u32,
    copied: Copied,
    /// The columns as they were last accepted.
    columns: BTreeMap<String, Type>,
    /// The column number that each name last referred to.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    numbers: BTreeMap<String, i16>,
}

impl Followed {
    /// Records which column each name currently refers to.
    fn number(&mut self, table: &Table) {
        self.numbers.extend(table.replicated().map(|column| (column.name.clone(), column.number)));
    }
}

/// The part of a table that snapshots have delivered.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Copied {
    Nothing,
    /// Rows for which the expressions `order` are at most `values`.
    UpTo {
        order: Vec<String>,
        values: Vec<String>,
    },
    All,
}

impl Progress {
    fn of(&mut self, table: &Table) -> &mut Followed {
        let new = || Followed {
            oid: table.oid,
            copied: Copied::Nothing,
            columns: BTreeMap::new(),
            numbers: BTreeMap::new(),
        };
        self.tables.entry(table.name.to_string()).or_insert_with(new)
    }

    /// Records that everything before `lsn` has been read.
    fn reach(&mut self, lsn: u64) {
        if lsn > self.lsn {
            (self.lsn, self.skip) = (lsn, 0);
        }
    }
}

/// State that stays constant across restarts of reading.
struct Session<'a> {
    settings: &'a Settings,
    connection: Connection,
    tables: Vec<Table>,
    slot: String,
    publication: String,
    /// The tables' columns that the plan has.
    columns: Vec<String>,
    confirmed: watch::Receiver<u64>,
}

/// Reads from a position. `confirmed` is the LSN up to which the pipeline has committed.
pub(super) async fn read(
    settings: &Settings,
    feed: &mut Feed,
    mut at: Progress,
    confirmed: watch::Receiver<u64>,
) -> Result<()> {
    let saved = at.clone();
    let session = Session::open(settings, feed, &mut at, confirmed).await?;
    if at != saved {
        feed.send(Untyped::default(), &at).await?;
    }
    if at.tables.values().any(|table| table.copied != Copied::All) {
        let snapshot = Snapshot::take(&session).await?;
        if at.tables.values().any(|table| table.copied != Copied::Nothing) {
            stream::follow(&session, feed, &mut at, snapshot.lsn).await?;
        }
        at.reach(snapshot.lsn);
        for table in &session.tables {
            snapshot.copy(table, &session.columns, feed, &mut at).await?;
        }
    }
    let until = at.until.unwrap_or(u64::MAX);
    stream::follow(&session, feed, &mut at, until).await?;
    feed.send(Untyped::default(), &at).await
}

/// Numbers rows and hands them over.
async fn send(feed: &mut Feed, mut rows: Untyped, at: &Progress) -> Result<()> {
    let numbers: ArrayRef = Arc::new(Int64Array::from_iter_values((feed.rows as i64..).take(rows.rows)));
    rows.columns.push((SEQ.to_owned(), numbers));
    feed.send(rows, at).await
}
