//! Keeps a replay from undoing newer changes.
//!
//! Once a change of a key is rejected, the ledger has the `_seq` of that key's newest change, and a replay skips older
//! ones. It is recorded before the change is staged: if the epoch does not commit, the source delivers the change again.

use std::collections::{BTreeMap, BTreeSet};

use arrow::array::{Array, AsArray, BooleanArray, RecordBatch};
use arrow::compute::filter_record_batch;
use arrow::datatypes::Int64Type;
use conveyor_model::Result;
use conveyor_model::sink::Refused;
use serde_json::json;

use super::{Settings, WriteMode, many};
use crate::changes::{SEQ, TABLE};
use crate::connection::Connection;
use crate::rows::broken;
use crate::sql::{list, literal};
use crate::types::{Builtin, Type};
use crate::values::texts;

/// In the ledger's column `pipeline`. `sink` is a digest of the key, `life` the source's table, and `incarnation` the `_seq`.
const MARK: &str = "'rejected'";

/// What a row changes.
pub(super) struct Change {
    pub(super) row: usize,
    table: String,
    /// The key's digest, in SQL; `None` for a truncation.
    key: Option<String>,
    seq: i64,
}

impl Change {
    /// Those of the rows that have a `_seq`. They are of `table`, or else of the one that each names.
    pub(super) fn all(
        settings: &Settings,
        rows: &RecordBatch,
        table: Option<&str>,
        key: &[String],
    ) -> Result<Vec<Self>> {
        let seqs = rows.column_by_name(SEQ).and_then(|column| column.as_primitive_opt::<Int64Type>());
        let Some(seqs) = seqs.filter(|_| settings.mode == WriteMode::Changes) else { return Ok(Vec::new()) };
        let (kinds, tables) = (many::texts(rows, &settings.change_column)?, many::texts(rows, TABLE)?);
        let columns = key.iter().filter_map(|name| rows.column_by_name(name));
        let columns =
            columns.map(|of| texts(of, Type::of(&Builtin::TEXT, -1))).collect::<Result<Vec<_>>>()?;
        let change = |row: usize, seq: i64| {
            let table = table.or(tables.is_valid(row).then(|| tables.value(row))).unwrap_or_default();
            let values: Vec<_> = columns.iter().map(|of| of.is_valid(row).then(|| of.value(row))).collect();
            // Without a key, only a truncation replaces a row.
            let key = if values.is_empty() { json!([table, seq]) } else { json!([table, values]) };
            let key = (kinds.value(row) != "truncate").then(|| format!("md5({})", literal(&key.to_string())));
            Self { row, table: table.replace('\0', ""), key, seq }
        };
        Ok(seqs.iter().enumerate().filter_map(|(row, seq)| Some(change(row, seq?))).collect())
    }
}

/// The source's tables of which a change has been rejected.
#[derive(Default)]
pub(super) struct RejectedKeys(BTreeSet<String>);

impl RejectedKeys {
    pub(super) async fn read(connection: &Connection, settings: &Settings) -> Result<Self> {
        if settings.mode != WriteMode::Changes || !connection.is(&settings.ledger.exists()).await? {
            return Ok(Self::default());
        }
        let query = format!("SELECT DISTINCT life FROM {} WHERE {}", settings.ledger.sql(), ours(settings));
        Ok(Self(
            connection.rows(&query).await?.iter().filter_map(|row| row.get(0)).map(str::to_owned).collect(),
        ))
    }

    /// Whether a batch with these rejected rows needs [`Self::record`].
    pub(super) fn are_affected(&self, refused: &Refused) -> bool {
        !self.0.is_empty() || !refused.is_empty()
    }

    /// Records the changes of a batch, which are in order for each table. Call outside a transaction.
    pub(super) async fn record(
        &mut self,
        connection: &Connection,
        settings: &Settings,
        changes: &[Change],
        refused: &Refused,
    ) -> Result<()> {
        let refused: BTreeSet<usize> = refused.iter().map(|(row, _)| *row).collect();
        let (ledger, ours) = (settings.ledger.sql(), ours(settings));
        let (mut newest, mut statements) = (BTreeMap::new(), Vec::new());
        for Change { row, table, key, seq } in changes {
            let is_rejected = refused.contains(row);
            self.0.extend(is_rejected.then(|| table.clone()));
            match key {
                _ if !self.0.contains(table) => {}
                Some(key) => {
                    let was_rejected = newest.get(key).is_some_and(|(_, _, was)| *was);
                    newest.insert(key, (literal(table), seq, is_rejected || was_rejected));
                }
                None if is_rejected => {}
                None => statements.push(format!(
                    "UPDATE {ledger} SET incarnation = {seq} WHERE {ours} AND life = {} AND incarnation < {seq}",
                    literal(table)
                )),
            }
        }
        if !newest.is_empty() {
            let values =
                list(newest.iter().map(|(key, (table, seq, new))| format!("({key}, {table}, {seq}, {new})")));
            let upsert = format!(
                "INSERT INTO {ledger} SELECT {}, {MARK}, digest, 1, name, seq, '' FROM (VALUES {values}) changes (digest, name, seq, rejected)
                WHERE rejected OR EXISTS (SELECT FROM {ledger} WHERE {ours} AND sink = digest)
                ON CONFLICT (target, pipeline, sink) DO UPDATE SET incarnation = excluded.incarnation",
                literal(&settings.table.to_string())
            );
            statements.insert(0, upsert);
        }
        if !statements.is_empty() {
            connection.run(&statements.join("; ")).await?;
        }
        Ok(())
    }
}

/// The replayed rows that no newer change has replaced. Call under the ledger's lock.
pub(super) async fn current(
    connection: &Connection,
    settings: &Settings,
    rows: RecordBatch,
    changes: &[Change],
) -> Result<RecordBatch> {
    let mut kept = vec![true; rows.num_rows()];
    tracked(connection, settings, changes, "incarnation > seq")
        .await?
        .into_iter()
        .for_each(|row| kept[row] = false);
    filter_record_batch(&rows, &BooleanArray::from(kept)).map_err(broken)
}

/// The rows whose key is in the ledger, and meets a condition there.
pub(super) async fn tracked(
    connection: &Connection,
    settings: &Settings,
    changes: &[Change],
    condition: &str,
) -> Result<Vec<usize>> {
    let values =
        list(changes.iter().filter_map(|of| Some(format!("({}, {}, {})", of.row, of.key.as_ref()?, of.seq))));
    if values.is_empty() {
        return Ok(Vec::new());
    }
    let query = format!(
        "SELECT number FROM (VALUES {values}) changes (number, digest, seq) JOIN {} ON {} AND sink = digest AND {condition}",
        settings.ledger.sql(),
        ours(settings)
    );
    Ok(connection.rows(&query).await?.iter().filter_map(|row| row.get(0)?.parse().ok()).collect())
}

fn ours(settings: &Settings) -> String {
    format!("(target, pipeline) = ({}, {MARK})", literal(&settings.table.to_string()))
}
