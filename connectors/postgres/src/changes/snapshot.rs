//! Snapshots tables at one LSN, in an order that allows resuming.

use std::sync::Arc;

use arrow::array::{Array, AsArray, StringViewArray};
use conveyor_connector_sdk::tables::CREATE;
use conveyor_model::{Error, Result};
use tokio_postgres::SimpleQueryRow;

use super::many::{Described, Many, Packer, unique};
use super::reload::Reload;
use super::replication::{Replication, parse_lsn};
use super::slot::check_free;
use super::{
    ALL_ROWS, CHANGE, COPY_AGAIN, Copied, Followed, Progress, Session, TABLE, name_invalid_text,
    planned_columns,
};
use crate::catalog::Table;
use crate::codes;
use crate::connection::Connection;
use crate::layout::Phase;
use crate::rows::{Texts, Untyped};
use crate::source::Feed;
use crate::sql::{digest, list, literal, quoted};

const BEGIN: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY";

/// A transaction that sees exactly what was committed before `lsn`.
pub(super) struct Snapshot {
    connection: Connection,
    pub(super) lsn: u64,
}

/// The key of a table or, failing that, of its partitions.
pub(super) fn key_of(table: &Table) -> &[String] {
    match table.key() {
        [] => &table.partition_keys.common,
        key => key,
    }
}

/// The columns that order a table's rows: its key, or else all.
pub(super) fn ordering_columns(table: &Table) -> Vec<String> {
    match key_of(table) {
        [] => table.replicated().map(|column| column.name.clone()).collect(),
        key => key.to_vec(),
    }
}

/// The expressions that order them.
fn order_of(table: &Table) -> Vec<String> {
    match key_of(table) {
        [] => vec![digest(&ordering_columns(table))],
        key => key.iter().map(|name| quoted(name)).collect(),
    }
}

/// The SQL condition for rows that have yet to be copied.
pub(super) fn remaining(table: &Table, copied: &Copied) -> Result<String> {
    match copied {
        Copied::Nothing => Ok("true".to_owned()),
        Copied::All => Ok("false".to_owned()),
        Copied::UpTo { order, values } if *order == order_of(table) => {
            Ok(format!("({}) > ({})", list(order), list(values.iter().map(|value| literal(value)))))
        }
        Copied::UpTo { .. } => Err(Error::bad_input(
            codes::POSTGRES_TABLE_REPLACED,
            format!("the key of `{}` has changed while its snapshot was interrupted", table.name),
        )
        .help(COPY_AGAIN)),
    }
}

impl Snapshot {
    /// Only creating a slot ties a snapshot to an LSN, so a temporary one is created for that.
    pub(super) async fn take(session: &Session<'_>, at: &Progress) -> Result<Self> {
        let server = &session.connection.server;
        check_free(&session.connection, 1).await?;
        let (connection, mut exporter) = (Connection::open(server).await?, Replication::open(server).await?);
        let [process] = exporter.command("SELECT pg_backend_pid()").await?;
        let create = format!(
            "CREATE_REPLICATION_SLOT conveyor_snapshot_{process} TEMPORARY LOGICAL pgoutput EXPORT_SNAPSHOT"
        );
        let [_slot, lsn, name] = exporter.command(&create).await?;
        connection.run(&format!("{BEGIN}; SET TRANSACTION SNAPSHOT {}; {ALL_ROWS}", literal(&name))).await?;
        let snapshot = Self { connection, lsn: parse_lsn(&lsn)? };
        if let Some(many) = &session.many {
            let oids =
                at.tables.values().filter(|table| table.needs_snapshot()).map(|table| table.oid).collect();
            many.check(&snapshot.connection, &oids).await?;
            many.check_labels(&snapshot.connection).await?;
            return Ok(snapshot);
        }
        if let Some(reload) = &session.reload {
            for table in
                session.tables.iter().filter(|table| at.tables[&table.name.to_string()].needs_snapshot())
            {
                snapshot.lock(table).await?;
            }
            return reload.check(&session.connection).await.map(|()| snapshot);
        }
        for table in &session.tables {
            snapshot.lock(table).await?;
            let is_same = |now: Table| {
                (now.oid, &now.columns, &now.indexes) == (table.oid, &table.columns, &table.indexes)
            };
            if !Table::find(&snapshot.connection, &table.name).await?.is_some_and(is_same) {
                return Err(altered(table));
            }
        }
        Ok(snapshot)
    }

    /// A snapshot that no stream can continue.
    pub(super) async fn now(connection: Connection) -> Result<Self> {
        connection.run(&format!("{BEGIN}; {ALL_ROWS}")).await?;
        Ok(Self { connection, lsn: 0 })
    }

    /// A table that was rewritten or replaced between snapshot and lock would look empty.
    async fn lock(&self, table: &Table) -> Result<()> {
        let (oid, only, name) = (table.oid, table.only(), literal(&table.name.sql()));
        // Unlike `LOCK`, a query needs permission for only one column.
        let query = format!(
            "SELECT FROM {only} LIMIT 0; SELECT WHERE {name}::regclass::oid <> {oid} OR EXISTS (SELECT FROM pg_class
                WHERE oid = ANY ({oid}::oid || ARRAY(SELECT relid::oid FROM pg_partition_tree({oid}::oid)))
                    AND relfilenode <> pg_relation_filenode(oid))"
        );
        self.connection.rows(&query).await?.is_empty().then_some(()).ok_or_else(|| altered(table))
    }

    /// Delivers the rest of each table. Separate tables are locked one at a time.
    pub(super) async fn copy_all(
        &self,
        tables: &[Table],
        many: Option<&Many>,
        feed: &mut Feed,
        at: &mut Progress,
    ) -> Result<()> {
        self.connection.run("SAVEPOINT unlocked").await?;
        for table in tables {
            if !at.of(table).needs_snapshot() {
                continue;
            }
            if at.of(table).outdated {
                at.of(table).discard();
            }
            if many.is_some() {
                self.connection.run("ROLLBACK TO unlocked").await?;
                self.lock(table).await?;
                unique::check(&self.connection, table, "true").await?;
            }
            if at.of(table).copied == Copied::Nothing {
                at.of(table).announced = many.map(|many| many.version(table));
            }
            let copied = self.copy(table, many.map(|many| &many.described[&table.oid]), feed, at).await;
            copied.map_err(|error| name_invalid_text(error, &table.name.to_string()))?;
        }
        Ok(())
    }

    /// Delivers the tables that `table` steps lack, in any order. After a failure, a table starts again with a truncate.
    pub(super) async fn reload_all(
        &self,
        tables: &[Table],
        reload: &Reload,
        feed: &mut Feed,
        at: &mut Progress,
    ) -> Result<()> {
        for table in tables {
            if at.of(table).needs_snapshot() {
                let read = self.reload(table, reload.prefix(table), feed, at).await;
                read.map_err(|error| name_invalid_text(error, &table.name.to_string()))?;
            }
        }
        Ok(())
    }

    async fn reload(&self, table: &Table, prefix: &str, feed: &mut Feed, at: &mut Progress) -> Result<()> {
        let mut framing = Framing::default();
        if std::mem::replace(&mut at.of(table).again, true) {
            let mut truncate = Untyped { rows: 1, ..Untyped::default() };
            for (name, value) in [(CHANGE, "truncate".to_owned()), (TABLE, table.name.to_string())] {
                truncate
                    .columns
                    .push((name.to_owned(), Arc::new(StringViewArray::from_iter_values([value]))));
            }
            super::send(feed, truncate, at).await?;
        }
        let columns = Vec::from_iter(table.replicated().map(|column| format!("{prefix}{}", column.name)));
        let (selected, filter) = (
            list(table.replicated().map(|column| quoted(&column.name))),
            table.published.filter.as_deref().unwrap_or("true"),
        );
        let mut rows = self
            .connection
            .stream(&format!("SELECT {selected} FROM {} WHERE {filter}", table.only()))
            .await?;
        let mut texts = Texts::new(columns.len());
        while let Some(row) = rows.next().await? {
            texts.push(|at| row.get(at));
            if texts.is_full(feed.batch_rows()) {
                super::send(feed, inserts(table, None, &mut framing, texts.take(&columns)), at).await?;
            }
        }
        (at.of(table).copied, at.of(table).again) = (Copied::All, false);
        super::send(feed, inserts(table, None, &mut framing, texts.take(&columns)), at).await
    }

    async fn copy(
        &self,
        table: &Table,
        described: Option<&Described>,
        feed: &mut Feed,
        at: &mut Progress,
    ) -> Result<()> {
        let (followed, planned) = (at.of(table), planned_columns(feed));
        followed.number(table);
        let wanted =
            || table.replicated().filter(|column| described.is_some() || planned.contains(&column.name));
        let mut framing = Framing::default();
        if described.is_some() {
            framing = Framing::new(followed);
        } else if followed.again {
            framing.are_updates = true;
        } else {
            followed.columns = wanted().map(|column| (column.name.clone(), column.declared)).collect();
        }
        let (columns, order): (Vec<_>, _) =
            (wanted().map(|column| column.name.clone()).collect(), order_of(table));
        let selected = list(order.iter().cloned().chain(columns.iter().map(|name| quoted(name))));
        let (from, remaining) = (table.only(), remaining(table, &followed.copied)?);
        let filter = table.published.filter.as_deref().unwrap_or("true");
        let query = format!(
            "SELECT {selected} FROM {from} WHERE {remaining} AND ({filter}) ORDER BY {}",
            list(1..=order.len())
        );
        let mut rows = self.connection.stream(&query).await?;
        let place = |row: &SimpleQueryRow| -> Vec<_> {
            (0..order.len()).filter_map(|at| row.get(at)).map(str::to_owned).collect()
        };
        let (mut texts, mut next) = (Texts::new(columns.len()), rows.next().await?);
        while let Some(row) = next {
            // The server writes the current label, whatever the snapshot.
            if described.is_some_and(|described| !described.knows_labels(|at| row.get(order.len() + at))) {
                return Err(altered(table));
            }
            texts.push(|at| row.get(order.len() + at));
            next = rows.next().await?;
            // In a table without a key, a position cannot fall between equal rows.
            if texts.is_full(feed.batch_rows())
                && next.as_ref().is_some_and(|next| place(next) != place(&row))
            {
                at.of(table).copied = Copied::UpTo { order: order.clone(), values: place(&row) };
                super::send(feed, inserts(table, described, &mut framing, texts.take(&columns)), at).await?;
            }
        }
        at.of(table).copied = Copied::All;
        at.of(table).renamed.clear();
        at.of(table).upserts = false;
        framing.after =
            std::mem::take(&mut at.of(table).again).then_some(Phase::End).filter(|_| described.is_some());
        super::send(feed, inserts(table, described, &mut framing, texts.take(&columns)), at).await
    }
}

fn altered(table: &Table) -> Error {
    let message = format!("the table `{}` was altered while its snapshot began", table.name);
    Error::unavailable(codes::POSTGRES_TABLE_ALTERED, message)
}

/// Sends a `create` for each separate table whose targets have an older definition. Returns whether there is one.
pub(super) async fn announce(
    session: &Session<'_>,
    feed: &mut Feed,
    at: &mut Progress,
    phase: Phase,
) -> Result<bool> {
    let Some(many) = session.many.as_ref() else { return Ok(false) };
    let mut any = false;
    for table in &session.tables {
        let (followed, version) = (at.of(table), Some(many.version(table)));
        if followed.copied != Copied::Nothing && !followed.outdated && followed.announced != version {
            if phase == Phase::Altered {
                // The definition must not be newer than the decision against a new snapshot.
                many.check(&session.connection, &[table.oid].into()).await?;
                many.check_labels(&session.connection).await?;
            }
            followed.shape.iter_mut().filter(|_| phase == Phase::Settled).for_each(|shape| shape.settle());
            (followed.announced, any) = (version.filter(|_| phase == Phase::Settled), true);
            let mut framing = Framing { after: Some(phase), ..Framing::default() };
            super::send(
                feed,
                inserts(table, Some(&many.described[&table.oid]), &mut framing, Untyped::default()),
                at,
            )
            .await?;
        }
    }
    Ok(any)
}

/// The changes without values around the rows of a separate table.
#[derive(Default)]
struct Framing {
    before: Vec<(&'static str, Option<Phase>)>,
    /// That of the rows.
    phase: Option<Phase>,
    /// That of a final `create`.
    after: Option<Phase>,
    /// The rows have merged columns, and replace those that the targets have.
    are_updates: bool,
}

impl Framing {
    /// [`Followed::again`] stays set until the snapshot ends.
    fn new(followed: &Followed) -> Self {
        let before = match followed.again {
            _ if followed.copied != Copied::Nothing => Vec::new(),
            false => vec![(CREATE, Some(Phase::First))],
            true if followed.upserts => Vec::new(),
            true => vec![(CREATE, Some(Phase::Begin)), ("truncate", Some(Phase::Begin))],
        };
        Self { before, phase: followed.again.then_some(Phase::Rebuild), ..Self::default() }
    }
}

/// Turns a table's rows into changes.
fn inserts(
    table: &Table,
    described: Option<&Described>,
    framing: &mut Framing,
    mut rows: Untyped,
) -> Untyped {
    let before = std::mem::take(&mut framing.before);
    let kind = if framing.are_updates { "update" } else { "insert" };
    let changes = before.iter().map(|(change, _)| *change).chain(std::iter::repeat_n(kind, rows.rows));
    let changes = StringViewArray::from_iter_values(changes.chain(framing.after.map(|_| CREATE)));
    if let Some(described) = described {
        let mut packer = Packer::new(changes.len());
        for (_, phase) in before {
            packer.push(described, phase, []);
        }
        let columns: Vec<_> =
            rows.columns.iter().map(|(name, texts)| (name.as_str(), texts.as_string_view())).collect();
        for row in 0..rows.rows {
            packer.push(
                described,
                framing.phase,
                columns.iter().map(|(name, texts)| (*name, texts.is_valid(row).then(|| texts.value(row)))),
            );
        }
        if framing.after.is_some() {
            packer.push(described, framing.after, []);
        }
        rows = packer.finish();
    }
    let name = described.map_or_else(|| table.name.to_string(), |described| described.name.clone());
    let one = StringViewArray::from_iter_values([name]);
    let names = arrow::compute::take(&one, &arrow::array::UInt8Array::from(vec![0; rows.rows]), None)
        .expect("it has that row");
    rows.columns.push((CHANGE.to_owned(), Arc::new(changes)));
    rows.columns.push((TABLE.to_owned(), names));
    rows
}
