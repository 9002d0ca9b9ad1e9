//! The subtask of the sink: makes dead letters of the rows that the table would refuse, and stages the others.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::{BooleanArray, RecordBatch};
use arrow::compute::filter_record_batch;
use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use conveyor_connector_sdk::staged::{Gathered, PART_BYTES};
use conveyor_model::manifest::StagedRef;
use conveyor_model::sink::{Refused, Sink, SinkContext, Staging};
use conveyor_model::waits::Waiting;
use conveyor_model::{Batch, Epoch, Result};
use tokio::time::Instant;

use super::Settings;
use super::dry_run::DryRun;
use super::ledger::Ledger;
use super::lines::Action;
use super::merge::{BATCH, load};
use super::target::Target;
use super::validation::{self, Validation};
use crate::connection::Connection;
use crate::rows::broken;
use crate::server::Outage;

/// How long the table's definition is trusted within an epoch.
const FRESH: Duration = Duration::from_secs(1);

/// Rows are numbered in the order in which they are taken.
pub(super) struct Writer {
    settings: Settings,
    schema: SchemaRef,
    ledger: Ledger,
    had_table: bool,
    /// Dropped after any failure, together with what it had begun.
    session: Option<(Connection, DryRun)>,
    /// When the table's definition was read in this epoch.
    described: Option<Instant>,
    outage: Outage,
    staging: Arc<dyn Staging>,
    gathered: Gathered,
    /// Staged bytes at which an epoch is next asked for.
    epoch_at_bytes: u64,
    /// Parts that are not known to be published, with the epoch that has prepared them.
    parts: VecDeque<(Option<Epoch>, StagedRef)>,
    published: usize,
    taken: usize,
    /// Rows had to be recalled for a trial. Until those before this number are published all are tried, so that none is recalled twice.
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
            schema: context.schema.clone(),
            ledger: Ledger::new(&settings, &context.pipeline, &context.name),
            had_table: false,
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
        writer.session = Some(writer.take_session().await?);
        Ok(writer)
    }

    /// A session for the table as it is now.
    async fn take_session(&mut self) -> Result<(Connection, DryRun)> {
        if let Some((connection, trial)) =
            self.session.take().filter(|(connection, _)| !connection.is_closed())
        {
            if self.described.is_some_and(|at| at.elapsed() < FRESH) {
                return Ok((connection, trial));
            }
            // Without the lock, so that rows are staged while the epoch before them is written.
            if trial.target.is_current(&connection).await? {
                self.note_published(self.ledger.read(&connection).await?.epoch);
                self.described = Some(Instant::now());
                return Ok((connection, trial));
            }
        }
        let connection = self.settings.connect().await?;
        self.note_published(self.ledger.begin(&connection).await?.epoch);
        let target = Target::open(&connection, &self.settings, &self.schema).await?;
        if std::mem::replace(&mut self.had_table, true) && !target.existed {
            self.settings.warn_of_loss();
        }
        let mut trial = DryRun::new(&connection, target).await?;
        if trial.target.rows_interact() {
            self.recall(&connection, &mut trial).await?;
        }
        connection.run("COMMIT").await?;
        self.described = Some(Instant::now());
        Ok((connection, trial))
    }

    /// Tells a new session of the unpublished rows.
    async fn recall(&mut self, connection: &Connection, trial: &mut DryRun) -> Result<()> {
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
        Ok(())
    }

    async fn stage(&mut self) -> Result<()> {
        let parts = self.gathered.finish().await?;
        self.parts.extend(parts.into_iter().map(|part| (None, part)));
        Ok(())
    }

    fn note_published(&mut self, newest: Option<Epoch>) {
        while let Some((_, part)) = self.parts.pop_front_if(|(epoch, _)| epoch.is_some() && *epoch <= newest)
        {
            self.published += part.rows as usize;
        }
    }

    /// What may refuse these rows, and a session that can find out.
    async fn validation_for(&mut self, rows: &RecordBatch) -> Result<(Validation, Connection, DryRun)> {
        let (connection, mut trial) = self.take_session().await?;
        let mut doubt = validation::required(&trial.target, rows, &Action::of(&trial.target, rows)?);
        if let Some(checks) = trial.checks.as_ref().filter(|_| doubt != Validation::Table)
            && !checks.hold(&connection, rows).await?
        {
            doubt = Validation::Table;
        }
        let may_pass = doubt == Validation::None && self.recalled <= self.published;
        if !trial.target.rows_interact()
            || may_pass && trial.pass(&connection, rows, self.published..self.taken).await?
        {
            return Ok((doubt, connection, trial));
        }
        if trial.has_all(self.published) {
            return Ok((Validation::Table, connection, trial));
        }
        drop(connection);
        self.recalled = self.taken;
        let (connection, trial) = self.take_session().await?;
        Ok((Validation::Table, connection, trial))
    }

    async fn refused(&mut self, rows: &RecordBatch) -> Result<Refused> {
        let (doubt, connection, mut trial) = self.validation_for(rows).await?;
        let mut refused = Refused::new();
        match doubt {
            Validation::None => {}
            Validation::Values => {
                connection.run("BEGIN").await?;
                refused = load(&connection, &trial.target, rows).await?;
                connection.run("COMMIT").await?;
            }
            Validation::Table => {
                self.note_published(self.ledger.begin(&connection).await?.epoch);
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
        refused.sort_by_key(|(row, _)| *row);
        Ok(refused)
    }
}

#[async_trait]
impl Sink for Writer {
    /// A trial takes several round trips, however few rows it has.
    fn gathers(&self) -> usize {
        1024
    }

    async fn write(&mut self, batch: Batch) -> Result<Refused> {
        let (mut rows, _) = batch.into_parts();
        let refused = loop {
            match self.refused(&rows).await {
                Ok(refused) => break refused,
                Err(error) => tokio::time::sleep(self.outage.pause(&self.settings.server, error)?).await,
            }
        };
        self.outage.end(&self.settings.server);
        if !refused.is_empty() {
            let mut kept = vec![true; rows.num_rows()];
            refused.iter().for_each(|(row, _)| kept[*row] = false);
            rows = filter_record_batch(&rows, &BooleanArray::from(kept)).map_err(broken)?;
        }
        let count = rows.num_rows();
        // The session counts these rows as staged. If they are not, they come again, and must not collide with themselves.
        self.gathered.push(rows).await.inspect_err(|_| self.session = None)?;
        self.taken += count;
        Ok(refused)
    }

    async fn prepare(&mut self, epoch: Epoch) -> Result<Vec<StagedRef>> {
        self.stage().await?;
        self.described = None;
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

    /// The server would be idle for a whole interval at the start of a load. Epochs that double keep it busy, and are few.
    fn wants_epoch(&mut self) -> bool {
        let is_due = self.bytes() >= self.epoch_at_bytes;
        if is_due {
            self.epoch_at_bytes = self.bytes().saturating_mul(2);
        }
        is_due
    }

    fn set_waiting(&mut self, waiting: Waiting) {
        self.settings.server.set_waiting(waiting);
    }
}
