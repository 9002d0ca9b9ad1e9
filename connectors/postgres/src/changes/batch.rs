//! Collects changes into a batch, querying the server for what the stream does not provide.

mod shared_keys;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use arrow::array::{ArrayRef, Int64Array, StringViewArray, TimestampMicrosecondArray};
use conveyor_model::dead_letter::RowError;
use conveyor_model::{Error, Result};
use serde_json::Value;

use super::many::{Many, Packer};
use super::pgoutput::{Cell, Transaction};
use super::relation::Relation;
use super::{
    ALL_ROWS, CHANGE, EXTRA, LSN, MISSING, Session, TABLE, TIME, Toast, name_invalid_text, snapshot,
};
use crate::catalog::Table;
use crate::codes;
use crate::connection::Connection;
use crate::layout::Phase;
use crate::rows::{BATCH_BYTES, Texts, Untyped};
use crate::sql::{joined, list, literal, names, nullable, quoted};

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

    /// Whether its row can be looked up in the table.
    fn can_fetch(&self) -> bool {
        let is_known = |at: &usize| matches!(self.cells.get(*at), Some(Cell::Null | Cell::Text(_)));
        !self.relation.lookup.is_empty() && self.relation.lookup.iter().all(is_known)
    }

    /// The columns to read from the table.
    fn to_fetch(&self, toast: Toast) -> BTreeSet<usize> {
        if self.kind == "delete" || !self.can_fetch() {
            return BTreeSet::new();
        }
        self.lacking().filter(|_| toast == Toast::Fetch).chain(self.relation.reread.iter().copied()).collect()
    }

    /// The dead letter for text that is not UTF-8.
    fn invalid_text(&self) -> Option<RowError> {
        let at =
            self.relation.needed.iter().find(|at| matches!(self.cells.get(**at), Some(Cell::Invalid(_))))?;
        let (table, name) = (&self.relation.name, self.name(*at));
        let message = format!(
            "column `{name}` of `{table}` has text that is not valid UTF-8: correct the row in the table, or replay \
             the record, which has the invalid bytes as `\\xNN`"
        );
        Some(RowError::new(codes::POSTGRES_ENCODING, message).column(name))
    }

    /// The known values of a separate table's row.
    fn values<'s>(&'s self, many: &'s Many) -> impl Iterator<Item = (&'s str, Option<&'s str>)> {
        let initial = &self.relation.described(many).initial;
        let Relation { table, columns, planned, former, .. } = &*self.relation;
        let own = planned.iter().flatten().map(|at| &columns[*at].name).filter(|_| former.is_some());
        let names =
            table.replicated().map(|column| &column.name).chain(own).filter(|_| !self.cells.is_empty());
        names.zip(planned).filter_map(|(name, at)| match at.and_then(|at| self.cells.get(at)) {
            Some(Cell::Unchanged) => None,
            None => Some((name.as_str(), initial.get(name).map(String::as_str))),
            cell => Some((name.as_str(), cell.and_then(Cell::text))),
        })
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
        self.incomplete +=
            usize::from(change.lacking().next().is_some() || !change.relation.reread.is_empty());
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

    pub(super) fn has_labels(&self, many: &Many) -> bool {
        self.changes.iter().any(|change| change.relation.described(many).has_labels)
    }

    /// Marks the changes with an enum label that has since been renamed as outdated.
    /// Returns their tables, by object id.
    pub(super) fn mark_unknown_labels(&mut self, many: &Many) -> BTreeMap<u32, &'a Table> {
        let mut tables = BTreeMap::new();
        for change in &mut self.changes {
            let Relation { table, planned, phase, .. } = &*change.relation;
            if *phase == Some(Phase::Outdated)
                || many.described[&table.oid].knows_labels(|column| change.text(planned[column]?))
            {
                continue;
            }
            tables.insert(table.oid, *table);
            Arc::make_mut(&mut change.relation).phase = Some(Phase::Outdated);
        }
        tables
    }

    /// The rows to deliver.
    pub(super) async fn into_rows(mut self, session: &Session<'_>) -> Result<Untyped> {
        let partly_copied: BTreeMap<_, _> = self
            .changes
            .iter()
            .filter(|change| change.relation.remaining.is_some())
            .map(|change| (change.relation.table.oid, change.relation.table))
            .collect();
        for table in partly_copied.into_values() {
            self.keep_copied(&session.connection, table).await?;
        }
        let toast = session.settings.toast;
        if self.incomplete > 0 {
            self.fetch(&session.connection, toast).await?;
        }
        self.check_shared_keys(session).await?;
        let mut rows = self.columns(session);
        for (row, change) in self.changes.iter().enumerate() {
            // After a fetch, a value is missing only if its row is gone.
            let missing = change.missing().filter(|_| toast != Toast::Fetch || !change.can_fetch());
            let missing = missing.filter(|_| change.relation.former.is_none());
            if let (Some(columns), Toast::Halt) = (&missing, toast) {
                let table = &change.relation.name;
                return Err(Error::bad_input(
                    codes::POSTGRES_VALUE_MISSING,
                    format!("an update of `{table}` lacks the large unchanged value of {columns}"),
                )
                .help("continue with `toast: fetch` or `toast: dlq`; docs/systems/postgres.md says how updates get all values"));
            }
            let invalid = if session.facts.any_bytes { change.invalid_text() } else { None };
            let error = change.relation.error.clone().or(invalid).or(missing.as_deref().map(super::missing));
            rows.errors.extend(error.map(|error| (row, error)));
        }
        Ok(rows)
    }

    fn columns(&self, session: &Session<'_>) -> Untyped {
        let all = || self.changes.iter();
        let mut rows = if let Some(many) = &session.many {
            let mut packer = Packer::new(self.changes.len());
            all().for_each(|change| {
                packer.push(change.relation.described(many), change.relation.phase, change.values(many))
            });
            packer.finish()
        } else {
            let mut texts = Texts::new(session.columns.len());
            all().for_each(|change| texts.push(|at| change.text(change.relation.planned[at]?)));
            texts.take(&session.columns)
        };
        let times = TimestampMicrosecondArray::from_iter_values(all().map(|c| c.transaction.time_us));
        let added: [(&str, ArrayRef); 6] = [
            (CHANGE, Arc::new(StringViewArray::from_iter_values(all().map(|c| c.kind)))),
            (TABLE, Arc::new(StringViewArray::from_iter_values(all().map(|c| &c.relation.name)))),
            (LSN, Arc::new(Int64Array::from_iter_values(all().map(|c| c.transaction.lsn as i64)))),
            (TIME, Arc::new(times.with_timezone("UTC"))),
            (MISSING, Arc::new(all().map(Change::missing).collect::<StringViewArray>())),
            (EXTRA, Arc::new(all().map(Change::extra).collect::<StringViewArray>())),
        ];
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

    /// Reads values from the table. Large ones stay missing if the row is gone; a delete will follow.
    async fn fetch(&mut self, connection: &Connection, toast: Toast) -> Result<()> {
        let wanted =
            || self.changes.iter().enumerate().filter(|(_, change)| !change.to_fetch(toast).is_empty());
        let select = |(number, change): (usize, &Change<'_>)| {
            let key = change.relation.lookup.iter().map(|at| {
                let test = change
                    .text(*at)
                    .map_or_else(|| "IS NULL".to_owned(), |text| format!("= {}", literal(text)));
                format!("{} {test}", quoted(change.name(*at)))
            });
            let columns = names(change.to_fetch(toast).into_iter().map(|at| change.name(at)));
            format!(
                "SELECT {number}, {columns} FROM {} WHERE {}",
                change.relation.table.only(),
                joined(key, " AND ")
            )
        };
        let selects = joined(wanted().map(select), "; ");
        if selects.is_empty() {
            return Ok(());
        }
        let xids = list(wanted().map(|(_, change)| change.transaction.xid));
        let tables =
            joined(wanted().map(|(_, change)| &change.relation.name).collect::<BTreeSet<_>>(), "` or `");
        await_visible(connection, &xids).await?;
        let rows = connection.rows(&format!("{ALL_ROWS}; {selects}")).await.map_err(|fault| match fault.state() {
            "42703" => Error::from(fault).help("an update lacks a large value whose column has since been dropped or renamed: continue with `toast: \
             dlq`"),
            _ => name_invalid_text(fault.into(), &tables),
        })?;
        for row in rows {
            let Some(change) =
                row.get(0).and_then(|number| self.changes.get_mut(number.parse::<usize>().ok()?))
            else {
                continue;
            };
            let fetched = change.to_fetch(toast);
            change.cells.resize(change.relation.columns.len(), Cell::Null);
            for (from, to) in (1..row.len()).zip(fetched) {
                change.cells[to] =
                    row.get(from).map_or(Cell::Null, |text| Cell::Text(text.to_owned().into()));
            }
        }
        Ok(())
    }
}

/// Waits until the transactions in a list are visible. A commit is logged before that, long before if it awaits
/// a standby. Its locks go last.
pub(super) async fn await_visible(connection: &Connection, xids: &str) -> Result<()> {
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
