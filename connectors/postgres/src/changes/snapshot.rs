//! Snapshots tables at one LSN, in an order that allows resuming.

use std::sync::Arc;

use arrow::array::StringViewArray;
use conveyor_model::{Error, Kind, Result};
use tokio_postgres::SimpleQueryRow;

use super::replication::{Replication, parse_lsn};
use super::slot::check_free;
use super::{ALL_ROWS, CHANGE, COPY_AGAIN, Copied, Progress, Session, TABLE};
use crate::catalog::Table;
use crate::codes;
use crate::connection::Connection;
use crate::rows::Texts;
use crate::source::Feed;
use crate::sql::{digest, list, literal, quoted};

/// A transaction that sees exactly what was committed before `lsn`.
pub(super) struct Snapshot {
    connection: Connection,
    pub(super) lsn: u64,
}

/// The key of a table or, failing that, of its partitions.
fn key_of(table: &Table) -> &[String] {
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
    pub(super) async fn take(session: &Session<'_>) -> Result<Self> {
        let server = &session.connection.server;
        check_free(&session.connection, 1).await?;
        let (connection, mut exporter) = (Connection::open(server).await?, Replication::open(server).await?);
        let [process] = exporter.command("SELECT pg_backend_pid()").await?;
        let create = format!(
            "CREATE_REPLICATION_SLOT conveyor_snapshot_{process} TEMPORARY LOGICAL pgoutput EXPORT_SNAPSHOT"
        );
        let [_slot, lsn, name] = exporter.command(&create).await?;
        let begin = format!(
            "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SET TRANSACTION SNAPSHOT {}; {ALL_ROWS}; LOCK {} IN ACCESS SHARE MODE",
            literal(&name),
            list(session.tables.iter().map(Table::only))
        );
        connection.run(&begin).await?;
        for table in &session.tables {
            // A table that was rewritten between snapshot and lock would look empty.
            let rewritten = format!(
                "EXISTS (SELECT FROM pg_class WHERE (oid = {0} OR oid IN (SELECT relid FROM pg_partition_tree({0}::oid)))
                    AND relfilenode <> pg_relation_filenode(oid))",
                table.oid
            );
            let is_same = |now: Table| {
                (now.oid, &now.columns, &now.indexes) == (table.oid, &table.columns, &table.indexes)
            };
            if connection.is(&rewritten).await?
                || !Table::find(&connection, &table.name).await?.is_some_and(is_same)
            {
                let message = format!("the table `{}` was altered while its snapshot began", table.name);
                return Err(Error::new(Kind::Unavailable, codes::POSTGRES_TABLE_ALTERED, message));
            }
        }
        Ok(Self { connection, lsn: parse_lsn(&lsn)? })
    }

    /// Delivers the rest of a table, with its `planned` columns.
    pub(super) async fn copy(
        &self,
        table: &Table,
        planned: &[String],
        feed: &mut Feed,
        at: &mut Progress,
    ) -> Result<()> {
        let followed = at.of(table);
        if followed.copied == Copied::All {
            return Ok(());
        }
        followed.number(table);
        let wanted = || table.replicated().filter(|column| planned.contains(&column.name));
        followed.columns = wanted().map(|column| (column.name.clone(), column.declared)).collect();
        let (columns, order): (Vec<_>, _) =
            (wanted().map(|column| column.name.clone()).collect(), order_of(table));
        let selected = list(order.iter().cloned().chain(columns.iter().map(|name| quoted(name))));
        let (from, remaining) = (table.only(), remaining(table, &followed.copied)?);
        let query =
            format!("SELECT {selected} FROM {from} WHERE {remaining} ORDER BY {}", list(1..=order.len()));
        let mut rows = self.connection.stream(&query).await?;
        let place = |row: &SimpleQueryRow| -> Vec<_> {
            (0..order.len()).filter_map(|at| row.get(at)).map(str::to_owned).collect()
        };
        let (mut texts, mut next) = (Texts::new(columns.len()), rows.next().await?);
        while let Some(row) = next {
            texts.push(|at| row.get(order.len() + at));
            next = rows.next().await?;
            // In a table without a key, a position cannot fall between equal rows.
            if texts.is_full(feed.batch_rows())
                && next.as_ref().is_some_and(|next| place(next) != place(&row))
            {
                at.of(table).copied = Copied::UpTo { order: order.clone(), values: place(&row) };
                send(table, &mut texts, &columns, feed, at).await?;
            }
        }
        at.of(table).copied = Copied::All;
        send(table, &mut texts, &columns, feed, at).await
    }
}

async fn send(
    table: &Table,
    texts: &mut Texts,
    columns: &[String],
    feed: &mut Feed,
    at: &Progress,
) -> Result<()> {
    let mut rows = texts.take(columns);
    for (name, value) in [(CHANGE, "insert"), (TABLE, &table.name.to_string())] {
        let same = StringViewArray::from_iter_values(std::iter::repeat_n(value, rows.rows));
        rows.columns.push((name.to_owned(), Arc::new(same)));
    }
    super::send(feed, rows, at).await
}
