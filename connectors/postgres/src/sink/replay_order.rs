//! Rejects replayed rows that may be older than what the table has, where [`rejected_keys`] cannot tell.
//!
//! For each table of the source, the ledger has the `_seq` of the newest change, and of the newest that is no insert.

use std::collections::{BTreeMap, BTreeSet};

use arrow::array::{Array, AsArray, RecordBatch};
use arrow::datatypes::Int64Type;
use conveyor_connector_sdk::tables::CREATE;
use conveyor_model::Result;
use conveyor_model::dead_letter::{REPLAY, RowError};
use conveyor_model::sink::{Refused, SinkContext};

use super::merge::{BATCH, load};
use super::rejected_keys::{self, Change};
use super::target::Target;
use super::{Settings, WriteMode, many};
use crate::changes::{SEQ, TABLE};
use crate::codes;
use crate::connection::Connection;
use crate::sql::{list, literal, names};

/// Those two numbers, for the rows of one commit. A change without `_seq` counts as newer than all others.
#[derive(Default)]
pub(super) struct NewestChanges(BTreeMap<String, [i64; 2]>);

impl NewestChanges {
    pub(super) fn add(&mut self, settings: &Settings, rows: &RecordBatch) -> Result<()> {
        for_each(settings, rows, |_, table, kind, seq| {
            let seq = seq.unwrap_or(i64::MAX);
            let own = [seq, if ["insert", CREATE].contains(&kind) { -1 } else { seq }];
            match self.0.get_mut(table) {
                Some(newest) => *newest = [newest[0].max(own[0]), newest[1].max(own[1])],
                None => drop(self.0.insert(table.to_owned(), own)),
            }
        })
    }

    /// Stores them in `incarnation` and `epoch`. `start` has the epoch of the last reset, after which `_seq` starts over.
    pub(super) async fn record(
        self,
        connection: &Connection,
        settings: &Settings,
        context: &SinkContext,
    ) -> Result<()> {
        if self.0.is_empty() {
            return Ok(());
        }
        let (ledger, ours) = (settings.ledger.sql(), ours(settings, context));
        let reset = context.forgotten.map_or(0, |epoch| epoch.0);
        let values = list(self.0.iter().map(|(table, [any, other])| {
            format!("({ours}, {}, 1, '', {any}, '{reset}', {other})", literal(&table.replace('\0', "")))
        }));
        let statements = format!(
            "DELETE FROM {ledger} WHERE (target, pipeline) = ({ours}) AND start <> '{reset}' AND NOT {};
            INSERT INTO {ledger} AS known VALUES {values} ON CONFLICT (target, pipeline, sink) DO UPDATE
            SET incarnation = greatest(known.incarnation, excluded.incarnation), epoch = greatest(known.epoch, excluded.epoch)",
            context.pipeline.is_replay()
        );
        Ok(connection.run(&statements).await?)
    }
}

/// Whether the sink must check the order of its rows.
pub(super) fn is_checked(settings: &Settings, context: &SinkContext) -> bool {
    context.pipeline.is_replay() && settings.mode != WriteMode::Append && !settings.replay_overwrites
}

/// The changes that a newer one of their key may have followed. Only a delete makes room for another insert.
pub(super) async fn overtaken(
    connection: &Connection,
    settings: &Settings,
    context: &SinkContext,
    rows: &RecordBatch,
    changes: &[Change],
) -> Result<Refused> {
    let (ledger, ours) = (settings.ledger.sql(), ours(settings, context));
    let query = format!("SELECT sink, incarnation, epoch FROM {ledger} WHERE (target, pipeline) = ({ours})");
    let recorded = connection.rows(&query).await?;
    let recorded: BTreeMap<_, _> = recorded.iter().map(|row| (row.get(0).unwrap_or_default(), row)).collect();
    let tracked = BTreeSet::from_iter(rejected_keys::tracked(connection, settings, changes, "true").await?);
    let mut refused = Refused::new();
    for_each(settings, rows, |row, table, kind, seq| {
        let column = if ["delete", "truncate"].contains(&kind) { 1 } else { 2 };
        let newest = recorded.get(table).and_then(|of| of.get(column)?.parse::<i64>().ok());
        if kind != CREATE && newest > Some(seq.unwrap_or(-1)) && !tracked.contains(&row) {
            refused.push((row, refusal("the table has had newer changes, which this one might undo")));
        }
    })?;
    Ok(refused)
}

/// The rows of an upsert that would change a row of the table.
pub(super) async fn conflicting(
    connection: &Connection,
    target: &Target,
    rows: &RecordBatch,
) -> Result<Refused> {
    connection.run(&format!("BEGIN; {}", target.temporary(BATCH))).await?;
    load(connection, target, rows).await?;
    let (key, text) = (names(&target.key), format!("ROW({})::text AS conveyor_text", target.names()));
    let query = format!(
        "SELECT conveyor_row FROM (SELECT conveyor_row, {key}, {text} FROM {BATCH}) replayed
        JOIN (SELECT {key}, {text} FROM {}) stored USING ({key}) WHERE replayed.conveyor_text <> stored.conveyor_text; ROLLBACK",
        target.table.only()
    );
    let found = connection.rows(&query).await?;
    let why = refusal("the table has another row with this key, which may be newer");
    Ok(found.iter().filter_map(|row| Some((row.get(0)?.parse().ok()?, why.clone()))).collect())
}

fn refusal(why: &str) -> RowError {
    let message = format!(
        "{why}: have the source send its current row, and purge this dead letter; or replay it with `replayOverwrites: true` in the sink"
    );
    RowError::new(codes::POSTGRES_REPLAY_ORDER, message)
}

/// Calls `take` with the index, table, kind and `_seq` of each change.
fn for_each(
    settings: &Settings,
    rows: &RecordBatch,
    mut take: impl FnMut(usize, &str, &str, Option<i64>),
) -> Result<()> {
    if settings.mode == WriteMode::Changes {
        let seqs = rows.column_by_name(SEQ).and_then(|column| column.as_primitive_opt::<Int64Type>());
        let (tables, kinds) = (many::texts(rows, TABLE)?, many::texts(rows, &settings.change_column)?);
        for (row, (table, kind)) in tables.iter().zip(&kinds).enumerate() {
            let seq = seqs.filter(|seqs| seqs.is_valid(row)).map(|seqs| seqs.value(row));
            take(row, table.unwrap_or_default(), kind.unwrap_or_default(), seq);
        }
    }
    Ok(())
}

/// The ledger's columns `target` and `pipeline`, which a pipeline shares with its replays.
fn ours(settings: &Settings, context: &SinkContext) -> String {
    let pipeline = context.pipeline.to_string();
    let target = format!("{}/{}", pipeline.split(REPLAY).next().unwrap_or_default(), settings.table);
    format!("{}, 'newest'", literal(&target))
}
