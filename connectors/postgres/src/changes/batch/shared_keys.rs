//! Keeps the changes of a table exact if two rows can have the same key: in two partitions, or under a deferrable constraint.

use std::collections::BTreeMap;

use conveyor_model::Result;

use super::{Change, Pending, await_visible};
use crate::catalog::Table;
use crate::changes::many::unique;
use crate::changes::pgoutput::Cell;
use crate::changes::{ALL_ROWS, Session};
use crate::connection::Connection;
use crate::layout::Phase;
use crate::sql::{list, names, nullable, quoted};

impl Pending<'_> {
    /// Fails if a changed key is in two partitions. One that was so only for a while has a delete, which would remove
    /// the remaining row from the targets, so that row is delivered again.
    pub(super) async fn check_shared_keys(&mut self, session: &Session<'_>) -> Result<()> {
        let connection = &session.connection;
        // For each table, the last change of each key.
        let mut tables: BTreeMap<u32, (&Table, BTreeMap<String, usize>)> = BTreeMap::new();
        for (number, change) in self.changes.iter().enumerate() {
            let table = change.relation.table;
            let Some(key) = shared_key(session, table)
                .filter(|_| !change.cells.is_empty() && change.relation.phase != Some(Phase::Outdated))
            else {
                continue;
            };
            let values = key.iter().filter_map(|name| table.column(name)).map(|column| {
                let at = change.relation.columns.iter().position(|sent| sent.name == column.name);
                format!("{}::{}", nullable(at.and_then(|at| change.text(at))), column.sql)
            });
            tables.entry(table.oid).or_insert((table, BTreeMap::new())).1.insert(list(values), number);
        }
        let mut remaining = BTreeMap::new();
        for (table, mut last) in tables.into_values() {
            await_visible(connection, &list(last.values().map(|at| self.changes[*at].transaction.xid)))
                .await?;
            let key = names(shared_key(session, table).unwrap_or_default());
            let values = list(last.keys().map(|key| format!("({key})")));
            unique::check(connection, table, &format!("({key}) IN (VALUES {values})")).await?;
            last.retain(|_, at| self.changes[*at].kind == "delete");
            if !last.is_empty() {
                remaining.extend(self.current_rows(connection, table, &key, &last).await?);
            }
        }
        for (at, cells) in remaining.into_iter().rev() {
            let (transaction, relation) = (self.changes[at].transaction, self.changes[at].relation.clone());
            self.changes.insert(at + 1, Change { kind: "update", transaction, relation, cells });
        }
        Ok(())
    }

    /// The rows that have the keys of these changes now, each in the columns of its change.
    async fn current_rows(
        &self,
        connection: &Connection,
        table: &Table,
        key: &str,
        changes: &BTreeMap<String, usize>,
    ) -> Result<Vec<(usize, Vec<Cell>)>> {
        let from = table.only();
        let filter = table.published.filter.as_deref().unwrap_or("true");
        let columns = list(table.replicated().map(|column| format!("kept.{}", quoted(&column.name))));
        let values = list(changes.iter().map(|(key, at)| format!("({at}, {key})")));
        let query = format!(
            "{ALL_ROWS}; SELECT _seq, {columns} FROM {from} kept JOIN (VALUES {values}) deleted (_seq, {key}) USING ({key})
            WHERE {filter}"
        );
        let rows = connection.rows(&query).await?;
        let rows = rows.iter().filter_map(|row| {
            let at: usize = row.get(0)?.parse().ok()?;
            let relation = &self.changes.get(at)?.relation;
            let mut cells = vec![Cell::Null; relation.columns.len()];
            for (from, column) in table.replicated().enumerate() {
                let to = relation.columns.iter().position(|sent| sent.name == column.name);
                if let (Some(text), Some(to)) = (row.get(from + 1), to) {
                    cells[to] = Cell::Text(text.to_owned().into());
                }
            }
            Some((at, cells))
        });
        Ok(rows.collect())
    }
}

/// The key that the targets have, if the table does not always enforce it.
fn shared_key<'a>(session: &Session<'_>, table: &'a Table) -> Option<&'a [String]> {
    match session.many {
        Some(_) => table.partition_keys.unenforced(),
        None => table.deferrable_key().filter(|_| session.is_applied),
    }
}
