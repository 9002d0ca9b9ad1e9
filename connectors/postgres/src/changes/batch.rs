//! Collects changes into a batch, querying the server for what the stream does not provide.

use std::sync::Arc;
use std::time::Duration;

use arrow::array::{ArrayRef, Int64Array, StringViewArray, TimestampMicrosecondArray};
use conveyor_model::{Error, Result};
use serde_json::Value;

use super::pgoutput::{Cell, Transaction};
use super::relation::Relation;
use super::{CHANGE, EXTRA, LSN, MISSING, Session, TABLE, TIME, Toast, snapshot};
use crate::catalog::Table;
use crate::codes;
use crate::connection::Connection;
use crate::rows::{BATCH_BYTES, Texts, Untyped};
use crate::sql::{joined, list, names, nullable, quoted};

/// Maximum changes per batch whose large values are fetched, since their size is not known in advance.
const FETCHED: usize = 32;

/// One row of the source.
pub(super) struct Change<'a> {
    /// The value of [`CHANGE`].
    pub(super) kind: &'static str,
    pub(super) transaction: Transaction,
    pub(super) relation: Arc<Relation<'a>>,
    /// None for a truncation.
    pub(super) cells: Vec<Cell>,
}

impl Change<'_> {
    fn text(&self, column: usize) -> Option<&str> {
        self.cells.get(column)?.text()
    }

    fn name(&self, column: usize) -> &str {
        &self.relation.columns[column].name
    }

    /// The columns that are needed and have no value.
    fn lacking(&self) -> impl Iterator<Item = usize> {
        self.relation.needed.iter().copied().filter(|at| matches!(self.cells.get(*at), Some(Cell::Unchanged)))
    }

    fn missing(&self) -> Option<String> {
        self.lacking().next().map(|_| list(self.lacking().map(|at| self.name(at))))
    }

    fn extra(&self) -> Option<String> {
        let extra = &self.relation.extra;
        extra
            .first()
            .map(|_| extra.iter().map(|at| (self.name(*at), self.text(*at))).collect::<Value>().to_string())
    }
}

/// Changes that have been read but not yet delivered.
#[derive(Default)]
pub(super) struct Pending<'a> {
    changes: Vec<Change<'a>>,
    /// Size of the messages since the first change, which the cells keep in memory.
    bytes: usize,
    incomplete: usize,
}

impl<'a> Pending<'a> {
    pub(super) fn push(&mut self, change: Change<'a>) {
        self.incomplete += usize::from(change.lacking().next().is_some());
        self.bytes += size_of_val(&change.cells[..]);
        self.changes.push(change);
    }

    /// Counts a message that has been read.
    pub(super) fn count(&mut self, bytes: usize) {
        self.bytes += if self.is_empty() { 0 } else { bytes };
    }

    pub(super) fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    pub(super) fn is_full(&self, batch_rows: usize) -> bool {
        self.changes.len() >= batch_rows || self.bytes >= BATCH_BYTES || self.incomplete >= FETCHED
    }

    /// The rows to deliver.
    pub(super) async fn into_rows(mut self, session: &Session<'_>) -> Result<Untyped> {
        for table in &session.tables {
            self.keep_copied(&session.connection, table).await?;
        }
        let toast = session.settings.toast;
        if self.incomplete > 0 && toast == Toast::Fetch {
            self.await_visible(&session.connection).await?;
            self.fetch(&session.connection).await?;
        }
        let mut rows = self.columns(&session.columns);
        for (row, change) in self.changes.iter().enumerate() {
            let missing = change.missing().filter(|_| toast != Toast::Fetch);
            if let (Some(columns), Toast::Halt) = (&missing, toast) {
                let table = &change.relation.name;
                return Err(Error::bad_input(
                    codes::POSTGRES_VALUE_MISSING,
                    format!("an update of `{table}` lacks the large unchanged value of {columns}"),
                )
                .help(format!(
                    "continue with `toast: fetch` or `toast: dlq`; after `ALTER TABLE {table} REPLICA IDENTITY \
                     FULL` updates have all values"
                )));
            }
            let error = change.relation.error.clone().or(missing.as_deref().map(super::missing));
            rows.errors.extend(error.map(|error| (row, error)));
        }
        Ok(rows)
    }

    fn columns(&self, planned: &[String]) -> Untyped {
        let (all, mut texts) = (|| self.changes.iter(), Texts::new(planned.len()));
        for change in all() {
            texts.push(|at| change.text(change.relation.planned[at]?));
        }
        let times = TimestampMicrosecondArray::from_iter_values(all().map(|c| c.transaction.time_us));
        let added: [(&str, ArrayRef); 6] = [
            (CHANGE, Arc::new(StringViewArray::from_iter_values(all().map(|c| c.kind)))),
            (TABLE, Arc::new(StringViewArray::from_iter_values(all().map(|c| &c.relation.name)))),
            (LSN, Arc::new(Int64Array::from_iter_values(all().map(|c| c.transaction.lsn as i64)))),
            (TIME, Arc::new(times.with_timezone("UTC"))),
            (MISSING, Arc::new(all().map(Change::missing).collect::<StringViewArray>())),
            (EXTRA, Arc::new(all().map(Change::extra).collect::<StringViewArray>())),
        ];
        let mut rows = texts.take(planned);
        rows.columns.extend(added.map(|(name, array)| (name.to_owned(), array)));
        rows
    }

    /// Drops changes to rows that a snapshot has yet to deliver. The server compares keys, with collations.
    async fn keep_copied(&mut self, connection: &Connection, table: &Table) -> Result<()> {
        let is_open = |c: &Change<'_>| {
            c.relation.remaining.is_some() && c.relation.table.oid == table.oid && !c.cells.is_empty()
        };
        let Some(remaining) =
            self.changes.iter().find(|c| is_open(c)).and_then(|c| c.relation.remaining.as_ref())
        else {
            return Ok(());
        };
        let columns = snapshot::ordering_columns(table);
        let values =
            list(self.changes.iter().enumerate().filter(|(_, c)| is_open(c)).map(|(number, change)| {
                let value = |name: &String| {
                    change.text(change.relation.columns.iter().position(|c| c.name == *name)?)
                };
                format!("({number}, {})", list(columns.iter().map(|name| nullable(value(name)))))
            }));
        let typed = list(
            columns
                .iter()
                .filter_map(|name| table.column(name))
                .map(|c| format!("{0}::{1} AS {0}", quoted(&c.name), c.sql)),
        );
        let query = format!(
            "SELECT _seq FROM (SELECT _seq, {typed} FROM (VALUES {values}) texts (_seq, {})) typed WHERE {remaining} ORDER BY 1",
            names(&columns)
        );
        let dropped = connection.rows(&query).await?;
        let mut dropped = dropped.iter().filter_map(|row| row.get(0)?.parse::<usize>().ok()).peekable();
        let mut numbers = 0..;
        self.changes.retain(|_| numbers.next().and_then(|number| dropped.next_if_eq(&number)).is_none());
        Ok(())
    }

    /// A commit is logged before its rows are visible, long before if it awaits a standby. Its locks go last.
    async fn await_visible(&self, connection: &Connection) -> Result<()> {
        let xids =
            list(self.changes.iter().filter(|c| c.lacking().next().is_some()).map(|c| c.transaction.xid));
        let unseen = format!(
            "EXISTS (SELECT FROM pg_locks WHERE mode = 'ExclusiveLock' AND transactionid = ANY ('{{{xids}}}'::xid[]))"
        );
        let visible = async {
            while connection.is(&unseen).await? {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            Ok(())
        };
        connection.server.answer(visible).await?
    }

    /// Fetches missing values from the table. They stay missing if the row is gone; a delete will follow.
    async fn fetch(&mut self, connection: &Connection) -> Result<()> {
        let select = |(number, change): (usize, &Change<'_>)| {
            change.lacking().next().and(change.relation.key.first())?;
            let key = change
                .relation
                .key
                .iter()
                .map(|at| format!("{} = {}", quoted(change.name(*at)), nullable(change.text(*at))));
            let columns = names(change.lacking().map(|at| change.name(at)));
            Some(format!(
                "SELECT {number}, {columns} FROM {} WHERE {}",
                change.relation.table.only(),
                joined(key, " AND ")
            ))
        };
        let selects = joined(self.changes.iter().enumerate().filter_map(select), "; ");
        let rows = connection.rows(&selects).await.map_err(|fault| match fault.state() {
            "42703" => Error::from(fault).help("an update lacks a large value whose column has since been dropped or renamed: continue with `toast: \
             dlq`"),
            _ => fault.into(),
        })?;
        for row in rows {
            let Some(change) =
                row.get(0).and_then(|number| self.changes.get_mut(number.parse::<usize>().ok()?))
            else {
                continue;
            };
            let lacking: Vec<usize> = change.lacking().collect();
            for (from, to) in (1..).zip(lacking) {
                change.cells[to] =
                    row.get::<usize>(from).map_or(Cell::Null, |text| Cell::Text(text.to_owned().into()));
            }
        }
        Ok(())
    }
}
