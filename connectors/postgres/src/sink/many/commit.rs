//! Applies rows of many tables within one transaction: an epoch, or a dry run.

use std::collections::{BTreeMap, BTreeSet};

use arrow::array::{Array, RecordBatch, StringViewArray};
use arrow::compute::concat_batches;
use conveyor_connector_sdk::tables::{self, CHANGE, Part, ROW};
use conveyor_model::changes::Op;
use conveyor_model::cold_sort::ColdSort as _;
use conveyor_model::dead_letter::RowError;
use conveyor_model::manifest::StagedRef;
use conveyor_model::sink::{Refused, SinkContext, Staging};
use conveyor_model::{Epoch, Result};

use super::alter::{self, ForeignKeys};
use super::apply::{Run, Texts};
use super::destination::Destination;
use super::piece::{self, Original, Piece};
use super::record::Records;
use super::{create, or_misfit, replica, source, texts};
use crate::catalog::Table;
use crate::changes::MISSING;
use crate::connection::Connection;
use crate::layout::Phase;
use crate::rows::broken;
use crate::sink::ledger::Ledger;
use crate::sink::replay_order::NewestChanges;
use crate::sink::target::Target;
use crate::sink::{Settings, rejected_keys};
use crate::sql::{TableName, quoted};

/// Rejected rows in one statement.
const REFUSED_ROWS: usize = 1024;

/// The transaction.
pub(in crate::sink) struct Commit<'a> {
    connection: &'a Connection,
    settings: &'a Settings,
    context: &'a SinkContext,
    epoch: Epoch,
    is_replica: bool,
    texts: Texts,
    /// By the table of the source.
    targets: BTreeMap<TableName, (Original, Target)>,
    foreign_keys: ForeignKeys,
    /// Rows that were moved to the table of rejected rows.
    refused: usize,
}

/// The rows of a staged part as one batch.
pub(super) async fn load(staging: &dyn Staging, part: &StagedRef) -> Result<Option<RecordBatch>> {
    let batches = staging.get(part).await?;
    batches.first().map(|first| concat_batches(first.schema_ref(), &batches).map_err(broken)).transpose()
}

impl<'a> Commit<'a> {
    /// Continues the ledger's transaction.
    pub(in crate::sink) async fn new(
        connection: &'a Connection,
        settings: &'a Settings,
        context: &'a SinkContext,
        epoch: Epoch,
    ) -> Result<Self> {
        let is_replica = replica::take_role(connection).await?;
        let (texts, targets, foreign_keys, refused) = Default::default();
        Ok(Self { connection, settings, context, epoch, is_replica, texts, targets, foreign_keys, refused })
    }

    /// Writes an epoch, and returns how many rows were moved to the table of rejected rows.
    pub(in crate::sink) async fn write(
        mut self,
        staging: &dyn Staging,
        staged: &[StagedRef],
    ) -> Result<usize> {
        let mut newest = NewestChanges::default();
        for part in staged {
            let Some(mut rows) = load(staging, part).await? else { continue };
            if self.context.pipeline.is_replay() {
                let changes = piece::changes(self.settings, &piece::split(&rows, true)?.0)?;
                rows = rejected_keys::current(self.connection, self.settings, rows, &changes).await?;
            }
            newest.add(self.settings, &rows)?;
            let (pieces, mut refused) = piece::split(&rows, self.context.pipeline.is_replay())?;
            for piece in &pieces {
                refused.extend(self.take(piece, &rows).await?);
            }
            self.set_aside(&rows, refused).await?;
        }
        newest.record(self.connection, self.settings, self.context).await?;
        alter::restore(self.connection, &self.foreign_keys).await?;
        Ok(self.refused)
    }

    /// Applies the unpublished rows of some tables, before a dry run.
    pub(super) async fn repeat(&mut self, rows: &RecordBatch, tables: &BTreeSet<TableName>) -> Result<()> {
        for piece in piece::split(rows, self.context.pipeline.is_replay())?.0 {
            if tables.contains(&source(&piece.original.definition)) {
                self.take(&piece, rows).await?;
            }
        }
        Ok(())
    }

    /// Applies a piece of `rows`, or holds it until its table's new snapshot is complete. Returns the rejected rows.
    pub(super) async fn take(&mut self, piece: &Piece, rows: &RecordBatch) -> Result<Refused> {
        let Some(phase) = piece.original.phase else { return self.apply(piece, rows).await };
        let records = Records::new(self.connection, self.settings, &piece.original)?;
        let (mut held, starts) =
            (records.held().await?, piece.marker.is_some() && piece.original.starts_snapshot());
        if starts && std::mem::take(&mut held) > 0 {
            records.discard_held().await?;
        }
        // If a step drops every `create`, no end can be awaited, and nothing is held.
        if held == 0 && !(starts && phase == Phase::Begin) {
            return self.apply(piece, rows).await;
        }
        if phase != Phase::End {
            return records.hold(held, piece, rows).await.map(|()| Refused::new());
        }
        // The first one is the `create`.
        for number in 1..held {
            let rows = records.piece(number).await?;
            let (pieces, mut refused) = piece::split(&rows, false)?;
            for piece in &pieces {
                refused.extend(self.apply(piece, &rows).await?);
            }
            self.set_aside(&rows, refused).await?;
        }
        records.discard_held().await.map(|()| Refused::new())
    }

    async fn set_aside(&mut self, rows: &RecordBatch, mut refused: Refused) -> Result<()> {
        refused.cold_sort_by_key(|(row, _)| *row);
        for some in refused.chunks(REFUSED_ROWS) {
            let ledger = Ledger::new(self.settings, &self.context.pipeline, &self.context.name);
            ledger.set_aside(self.connection, self.epoch, rows, some).await?;
        }
        self.refused += refused.len();
        Ok(())
    }

    async fn apply(
        &mut self,
        Piece { original, part, marker }: &Piece,
        rows: &RecordBatch,
    ) -> Result<Refused> {
        let applied = match marker {
            Some(_) => self.adapt(original, false).await.map(|()| Refused::new()),
            None => self.changes(original, part, &texts(rows, ROW)?).await,
        };
        Ok(or_misfit(applied)?
            .unwrap_or_else(|why| part.indices.iter().map(|row| (*row, why.clone())).collect()))
    }

    /// Gives the table the source's definition, after deleting its rows if it `is_truncated`.
    async fn adapt(&mut self, now: &Original, is_truncated: bool) -> Result<()> {
        let Self { connection, settings, context, .. } = *self;
        self.targets.remove(&source(&now.definition));
        let records = Records::new(connection, settings, now)?;
        if now.starts_snapshot() || is_truncated {
            create::missing(connection, settings, now)
                .await
                .map_err(|error| alter::stop(&records.table, error))?;
        }
        if !self.is_replica {
            replica::check(connection, &records.table).await?;
        }
        let (saved, pipeline) = (records.read().await?, context.pipeline.to_string());
        let is_first = now.phase == Some(Phase::First);
        let was_reset = saved
            .filled
            .as_ref()
            .is_some_and(|(by, epoch)| *by == pipeline && Some(Epoch(*epoch)) <= context.forgotten);
        if is_truncated || is_first && was_reset && !records.is_shared().await? {
            // A `TRUNCATE` would lock readers out, and fail for a table that others refer to.
            connection
                .run(&format!("DELETE FROM {}", Table::get(connection, &records.table).await?.only()))
                .await?;
        }
        // A dead letter's definition may be an old one.
        if context.pipeline.is_replay() {
            return Ok(());
        }
        let (mut record, is_new) =
            (saved.clone(), saved.original().is_none_or(|before| !before.is_like(now)));
        let is_announced = matches!(now.phase, Some(Phase::Begin | Phase::Altered | Phase::Settled))
            || is_first && (now.layout.partitioned || !now.definition.types.is_empty());
        if settings.create && (is_new || is_announced) {
            self.foreign_keys
                .extend(alter::follow(connection, settings, now, &records.table, &mut record).await?);
        }
        if is_new {
            record.definition.clone_from(&now.text);
        }
        if let Some(partitions) = &now.partitions {
            record.partitions.clone_from(partitions);
        }
        if is_first || record.filled.is_none() {
            record.filled = Some((pipeline, self.epoch.0));
        }
        if now.has_layout() && record != saved { records.write(&record).await } else { Ok(()) }
    }

    async fn target(&mut self, original: &Original) -> Result<Target> {
        let table = source(&original.definition);
        if let Some((_, target)) = self.targets.get(&table).filter(|(known, _)| known.is_like(original)) {
            return Ok(target.clone());
        }
        self.adapt(original, false).await?;
        let destination = Destination::open(self.connection, self.settings, &original.definition).await?;
        let target = destination.target(&original.definition)?;
        self.targets.insert(table, (original.clone(), target.clone()));
        Ok(target)
    }

    /// Applies the changes of a table in order. `objects` is the column [`ROW`] of the rows that were split.
    async fn changes(
        &mut self,
        original: &Original,
        part: &Part,
        objects: &StringViewArray,
    ) -> Result<Refused> {
        let (changes, missing) = (texts(&part.rows, CHANGE)?, texts(&part.rows, MISSING)?);
        let kinds: Vec<_> = changes
            .iter()
            .zip(&missing)
            .map(|(change, missing)| {
                (
                    Op::of(change) == Op::Truncate,
                    missing.filter(|_| matches!(Op::of(change), Op::Insert | Op::Update)),
                )
            })
            .collect();
        let (mut refused, mut end) = (Refused::new(), 0);
        for run in kinds.chunk_by(PartialEq::eq) {
            let (start, (is_truncated, missing)) = (end, run[0]);
            end += run.len();
            if is_truncated {
                self.adapt(original, true).await?;
                continue;
            }
            let (rows, changes) = (part.rows.slice(start, run.len()), changes.slice(start, run.len()));
            let mut target = self.target(original).await?;
            target.change = rows.schema_ref().index_of(CHANGE).ok();
            // The row's delete follows, but other rows may take its former unique values before that.
            let run = if missing.is_some() && !target.key.is_empty() && objects.is_valid(part.indices[start])
            {
                let known = tables::values(objects.value(part.indices[start])).unwrap_or_default();
                target
                    .columns
                    .retain(|(_, c)| known.contains_key(c.name.as_str()) || target.key.contains(&c.name));
                Run::Partial
            } else if changes.iter().all(|change| change == Some("insert")) {
                Run::Inserts
            } else {
                Run::Mixed
            };
            self.allow_nulls(original, &target, &rows, &changes).await?;
            let found = self.texts.write(self.connection, &target, &rows, run).await?;
            refused.extend(found.into_iter().map(|(row, why)| {
                let message = format!("`{}`: {}", target.table.name, why.message);
                (part.indices[start + row], RowError { message, ..why })
            }));
        }
        Ok(refused)
    }

    /// A change may be older than the source's `NOT NULL`. The column gets it back when the definition has settled.
    async fn allow_nulls(
        &mut self,
        original: &Original,
        target: &Target,
        rows: &RecordBatch,
        changes: &StringViewArray,
    ) -> Result<()> {
        if !self.settings.create || self.context.pipeline.is_replay() || !original.has_layout() {
            return Ok(());
        }
        for (at, column) in &target.columns {
            let is_inherited = column.not_null && original.definition.columns[*at].not_null;
            let Some(nulls) = rows.column(*at).nulls().filter(|_| is_inherited) else { continue };
            if target.key.contains(&column.name)
                || nulls.iter().zip(changes).all(|(valid, of)| valid || Op::of(of) == Op::Delete)
            {
                continue;
            }
            let statement = format!(
                "ALTER TABLE {} ALTER {} DROP NOT NULL",
                target.table.name.sql(),
                quoted(&column.name)
            );
            if create::optional(self.connection, "", &statement).await? {
                let records = Records::new(self.connection, self.settings, original)?;
                let mut record = records.read().await?;
                record.nullable.insert(column.name.clone());
                records.write(&record).await?;
                self.targets.remove(&source(&original.definition));
            }
        }
        Ok(())
    }
}
