//! The sink's subtask: turns rows that the table would reject into dead letters, and stages the rest.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::{BooleanArray, RecordBatch};
use arrow::compute::filter_record_batch;
use async_trait::async_trait;
use conveyor_connector_sdk::staged::{Gathered, PART_BYTES};
use conveyor_model::cold_sort::ColdSort as _;
use conveyor_model::manifest::StagedRef;
use conveyor_model::relational::is_keyed_result;
use conveyor_model::sink::{Refused, Sink, SinkContext, Staging};
use conveyor_model::waits::Waiting;
use conveyor_model::{Batch, Epoch, Result};
use tokio::time::Instant;

use super::dry_run::DryRun;
use super::ledger::Ledger;
use super::lines::Action;
use super::merge::{BATCH, load};
use super::rejected_keys::{Change, RejectedKeys};
use super::target::Target;
use super::truncations::{Arrivals, Routes};
use super::validation::{self, Validation};
use super::{Settings, WriteMode, rebuild, replay_order, result, spelling};
use crate::connection::Connection;
use crate::rows::broken;
use crate::server::Outage;

/// How long the table's definition is cached within an epoch.
const FRESH: Duration = Duration::from_secs(1);

/// Behind a pooler, an epoch is requested after this many dry runs that reload the unpublished rows.
const POOLED_PARTS: usize = 4;

/// Rows are numbered in the order in which they are taken.
pub(super) struct Writer {
    settings: Settings,
    context: SinkContext,
    ledger: Ledger,
    had_table: bool,
    /// No row is published before the end, and the table will have no others then.
    is_rebuild: bool,
    routes: Routes,
    /// `None` in a replay.
    rejected: Option<RejectedKeys>,
    /// Dropped after any failure, which rolls back its transaction.
    session: Option<(Connection, DryRun)>,
    /// When the table's definition was read in this epoch.
    described: Option<Instant>,
    outage: Outage,
    staging: Arc<dyn Staging>,
    gathered: Gathered,
    /// Staged bytes at which the next early epoch is requested.
    epoch_at_bytes: u64,
    /// Parts not known to be published, with the epoch that prepared them.
    parts: VecDeque<(Option<Epoch>, StagedRef)>,
    published: usize,
    taken: usize,
    /// Set when rows had to be reloaded for a dry run. Until rows before this number are published, every
    /// batch gets a dry run, so that none is reloaded twice.
    recalled: usize,
}

impl Writer {
    /// Creates or checks the table.
    pub(super) async fn open(
        settings: Settings,
        context: &SinkContext,
        staging: Arc<dyn Staging>,
    ) -> Result<Self> {
        let mut writer = Self {
            context: context.clone(),
            ledger: Ledger::new(&settings, &context.pipeline, &context.name),
            had_table: false,
            is_rebuild: context.rebuild.is_some(),
            routes: Routes::default(),
            rejected: None,
            session: None,
            described: None,
            outage: Outage::default(),
            gathered: Gathered::new(staging.clone()),
            epoch_at_bytes: PART_BYTES as u64,
            parts: VecDeque::new(),
            published: 0,
            taken: 0,
            recalled: 0,
            settings,
            staging,
        };
        let session = writer.take_session().await?;
        if !context.pipeline.is_replay() {
            writer.rejected = Some(RejectedKeys::read(&session.0, &writer.settings).await?);
        }
        writer.session = Some(session);
        Ok(writer)
    }

    /// A session for the table's current definition.
    async fn take_session(&mut self) -> Result<(Connection, DryRun)> {
        if let Some((connection, trial)) =
            self.session.take().filter(|(connection, _)| !connection.is_closed())
        {
            if self.described.is_some_and(|at| at.elapsed() < FRESH) {
                return Ok((connection, trial));
            }
            // No lock is taken, so that rows can be staged while the previous epoch is written.
            if trial.target.is_current(&connection).await? {
                self.note_published(self.ledger.read(&connection).await?.epoch);
                self.described = Some(Instant::now());
                return Ok((connection, trial));
            }
        }
        let connection = self.settings.connect().await?;
        self.note_published(self.ledger.begin(&connection).await?.epoch);
        let target = match self.is_rebuild {
            true => rebuild::columns::as_replaced(&connection, &self.settings, &self.context.schema).await?,
            false if is_keyed_result(&self.context.schema) => {
                result::as_altered(&connection, &self.settings, &self.context.schema).await?
            }
            false => Target::open(&connection, &self.settings, &self.context.schema).await?,
        };
        if target.is_result && !self.had_table {
            result::warn_of_other_columns(&target);
        }
        if std::mem::replace(&mut self.had_table, true) && !target.existed && !target.is_result {
            self.settings.report_loss()?;
        }
        let trial = self.dry_run(&connection, target).await?;
        connection.run("COMMIT").await?;
        self.described = Some(Instant::now());
        Ok((connection, trial))
    }

    /// Creates the temporary tables, and reloads the unpublished rows if they matter.
    async fn dry_run(&mut self, connection: &Connection, target: Target) -> Result<DryRun> {
        let mut trial = DryRun::new(connection, target).await?;
        // Behind a pooler, a rebuild would reload all its rows for each batch. Its commit finds the conflicts between batches.
        if !trial.target.rows_interact() || self.is_rebuild && connection.pooled {
            return Ok(trial);
        }
        self.stage().await?;
        let mut first = self.published;
        for (_, part) in &self.parts {
            for rows in self.staging.get(part).await? {
                let refused = load(connection, &trial.target, &rows).await?;
                trial.keep(connection, first, &rows, &refused).await?;
                connection.run(&format!("TRUNCATE {BATCH}")).await?;
                first += rows.num_rows();
            }
        }
        Ok(trial)
    }

    async fn stage(&mut self) -> Result<()> {
        let parts = self.gathered.finish().await?;
        self.parts.extend(parts.into_iter().map(|part| (None, part)));
        Ok(())
    }

    fn note_published(&mut self, newest: Option<Epoch>) {
        let newest = newest.filter(|_| !self.is_rebuild);
        while let Some((_, part)) = self.parts.pop_front_if(|(epoch, _)| epoch.is_some() && *epoch <= newest)
        {
            self.published += part.rows as usize;
        }
    }

    /// The validation that these rows need, and a session to run it in.
    async fn validation_for(&mut self, rows: &RecordBatch) -> Result<(Validation, Connection, DryRun)> {
        let (connection, mut trial) = self.take_session().await?;
        let mut doubt = validation::required(&trial.target, rows, &Action::of(&trial.target, rows)?);
        if let Some(checks) = trial.checks.as_ref().filter(|_| doubt != Validation::Table)
            && !checks.hold(&connection, rows).await?
        {
            doubt = Validation::Table;
        }
        if trial.checks.is_none() && trial.target.rules.condition.is_some() {
            doubt = Validation::Table;
        }
        let may_pass = doubt == Validation::None && self.recalled <= self.published;
        if !trial.target.rows_interact()
            || may_pass && trial.pass(&connection, rows, self.published..self.taken).await?
        {
            return Ok((doubt, connection, trial));
        }
        if connection.pooled || trial.has_all(self.published) {
            return Ok((Validation::Table, connection, trial));
        }
        drop(connection);
        self.recalled = self.taken;
        let (connection, trial) = self.take_session().await?;
        Ok((Validation::Table, connection, trial))
    }

    /// Finds the rejected rows, and records what their replay must know.
    async fn check(&mut self, rows: &RecordBatch, arrivals: &Arrivals) -> Result<Refused> {
        let refused = self.all_refused(rows, arrivals).await?;
        if let Some(rejected) = self.rejected.as_mut().filter(|keys| keys.are_affected(&refused)) {
            let (connection, trial) = self.session.take().expect("a dry run that succeeds keeps its session");
            let changes = Change::all(&self.settings, rows, None, &trial.target.key)?;
            rejected.record(&connection, &self.settings, &changes, &refused).await?;
            self.session = Some((connection, trial));
        }
        Ok(refused)
    }

    /// The truncations and replayed rows that are out of order, and the other rows that the table rejects.
    async fn all_refused(&mut self, rows: &RecordBatch, arrivals: &Arrivals) -> Result<Refused> {
        let is_replayed = replay_order::is_checked(&self.settings, &self.context);
        if !self.routes.must_check(arrivals) && !is_replayed {
            return self.refused(rows).await;
        }
        let (connection, trial) = self.take_session().await?;
        let mut refused = Refused::new();
        if self.routes.must_check(arrivals) {
            refused = self.routes.check(&connection, &self.settings, arrivals).await?;
        }
        if is_replayed && self.settings.mode == WriteMode::Upsert {
            refused.extend(replay_order::conflicting(&connection, &trial.target, rows).await?);
        } else if is_replayed {
            let changes = Change::all(&self.settings, rows, None, &trial.target.key)?;
            refused.extend(
                replay_order::overtaken(&connection, &self.settings, &self.context, rows, &changes).await?,
            );
        }
        refused.cold_sort_by_key(|(row, _)| *row);
        refused.dedup_by_key(|(row, _)| *row);
        self.session = Some((connection, trial));
        let is_kept = |row: &usize| refused.binary_search_by_key(row, |(row, _)| *row).is_err();
        let kept: Vec<usize> = (0..rows.num_rows()).filter(is_kept).collect();
        let others = without(rows, &refused)?;
        refused.extend(self.refused(&others).await?.into_iter().map(|(row, error)| (kept[row], error)));
        refused.cold_sort_by_key(|(row, _)| *row);
        Ok(refused)
    }

    async fn refused(&mut self, rows: &RecordBatch) -> Result<Refused> {
        let (doubt, connection, mut trial) = self.validation_for(rows).await?;
        let mut refused = Refused::new();
        match doubt {
            Validation::None => {}
            Validation::Values => {
                connection.run("BEGIN").await?;
                if connection.pooled {
                    connection.run(&trial.target.temporary(BATCH)).await?;
                }
                refused = load(&connection, &trial.target, rows).await?;
                connection.run("COMMIT").await?;
            }
            Validation::Table => {
                self.note_published(self.ledger.begin(&connection).await?.epoch);
                if connection.pooled {
                    trial = self.dry_run(&connection, trial.target).await?;
                }
                trial.forget(&connection, self.published).await?;
                refused = load(&connection, &trial.target, rows).await?;
                refused.extend(trial.run(&connection, rows.num_rows(), self.published..self.taken).await?);
                if trial.target.rows_interact() {
                    trial.keep(&connection, self.taken, rows, &refused).await?;
                }
                // Only temporary tables have changed.
                connection.run("SET LOCAL synchronous_commit = off; COMMIT").await?;
                trial.vacuum(&connection).await?;
            }
        }
        self.session = Some((connection, trial));
        refused.cold_sort_by_key(|(row, _)| *row);
        Ok(refused)
    }
}

/// The rows that are not refused.
fn without(rows: &RecordBatch, refused: &Refused) -> Result<RecordBatch> {
    if refused.is_empty() {
        return Ok(rows.clone());
    }
    let mut kept = vec![true; rows.num_rows()];
    refused.iter().for_each(|(row, _)| kept[*row] = false);
    filter_record_batch(rows, &BooleanArray::from(kept)).map_err(broken)
}

#[async_trait]
impl Sink for Writer {
    /// A dry run takes several round trips, however few rows it has.
    fn gathers(&self) -> usize {
        1024
    }

    async fn write(&mut self, batch: Batch) -> Result<Refused> {
        let (rows, origin) = batch.into_parts();
        let rows = spelling::renamed(rows, &self.context.schema)?;
        let arrivals = Arrivals::of(&self.settings, &rows, &origin)?;
        let refused = loop {
            match self.check(&rows, &arrivals).await {
                Ok(refused) => break refused,
                Err(error) => tokio::time::sleep(self.outage.pause(&self.settings.server, error)?).await,
            }
        };
        self.outage.end(&self.settings.server);
        let rows = without(&rows, &refused)?;
        let count = rows.num_rows();
        // The session counts these rows as staged. If that fails, their retry must not conflict with them.
        self.gathered.push(rows).await.inspect_err(|_| self.session = None)?;
        self.taken += count;
        Ok(refused)
    }

    async fn prepare(&mut self, epoch: Epoch) -> Result<Vec<StagedRef>> {
        self.stage().await?;
        self.described = None;
        // The commit may alter the table of a result.
        self.session.take_if(|(_, trial)| trial.target.is_result && trial.target.empty_copy.is_some());
        let mut staged = Vec::new();
        for (prepared, part) in self.parts.iter_mut().filter(|(prepared, _)| prepared.is_none()) {
            *prepared = Some(epoch);
            staged.push(part.clone());
        }
        Ok(staged)
    }

    fn bytes(&self) -> u64 {
        self.gathered.bytes()
    }

    /// At the start of a load the server would idle for an interval. A few doubling epochs keep it busy.
    fn wants_epoch(&mut self) -> bool {
        if self.is_rebuild {
            return false;
        }
        let is_due = self.bytes() >= self.epoch_at_bytes;
        if is_due {
            self.epoch_at_bytes = self.bytes().saturating_mul(2);
        }
        // Behind a pooler each dry run stages a part and reloads all of them, so they must stay few.
        let pooled = self.session.as_ref().is_some_and(|(connection, _)| connection.pooled);
        is_due || pooled && self.parts.iter().filter(|(epoch, _)| epoch.is_none()).count() >= POOLED_PARTS
    }

    fn set_waiting(&mut self, waiting: Waiting) {
        self.settings.server.set_waiting(waiting);
    }
}
