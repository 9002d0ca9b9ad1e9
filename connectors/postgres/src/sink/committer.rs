//! Writes an epoch's rows and ledger entry in one transaction. After a failure the ledger shows the outcome.

use std::sync::Arc;

use arrow::array::{Array as _, RecordBatch};
use arrow::compute::concat_batches;
use async_trait::async_trait;
use conveyor_connector_sdk::replace;
use conveyor_connector_sdk::staged::Entry;
use conveyor_connector_sdk::trash::Policy;
use conveyor_model::batch::BATCH_ROWS;
use conveyor_model::cold_sort::ColdSort as _;
use conveyor_model::dead_letter::RowError;
use conveyor_model::life::Holder;
use conveyor_model::manifest::StagedRef;
use conveyor_model::rebuild::Clearable;
use conveyor_model::relational::is_keyed_result;
use conveyor_model::results::{ResultEpoch, target_emptied};
use conveyor_model::sink::{
    Committer, CommitterAbilities, Countable, Holdings, Refused, Resettable, ResultTarget, SinkContext,
    Staging,
};
use conveyor_model::trash::Cause;
use conveyor_model::waits::Waiting;
use conveyor_model::{Epoch, Error, Result};

use super::cascades::{self, Event, Rows, Watch};
use super::direct::Direct;
use super::key_range::KeyRange;
use super::ledger::Ledger;
use super::lines::Action;
use super::merge::{BATCH, apply};
use super::own_table::{identify_rows, widen_columns};
use super::rejected_keys::{self, Change};
use super::replay_order::NewestChanges;
use super::target::Target;
use super::unchanged::load;
use super::validation::{self, Validation};
use super::{Settings, WriteMode, many, result, target, trash};
use crate::changes::LSN;
use crate::codes;
use crate::connection::Connection;
use crate::fault::Fault;
use crate::rows::broken;
use crate::server::Outage;

/// The committer of the sink.
pub(super) struct Publisher {
    pub(super) settings: Settings,
    pub(super) context: SinkContext,
    pub(super) staging: Arc<dyn Staging>,
    pub(super) trash: Policy,
    ledger: Ledger,
    /// Dropped after any failure, which rolls back its transaction.
    connection: Option<Connection>,
    /// The statement that created the connection's temporary table.
    temporary: String,
    holder: Option<Holder>,
    /// The newest epoch that was seen in the ledger.
    newest: Option<Epoch>,
    /// The next epoch, if the rows are a result.
    result: Option<ResultEpoch>,
    pub(super) outage: Outage,
}

impl Publisher {
    /// Connects, and changes nothing.
    pub(super) async fn open(
        settings: Settings,
        context: SinkContext,
        staging: Arc<dyn Staging>,
    ) -> Result<Self> {
        Ok(Self {
            ledger: Ledger::new(&settings, &context.pipeline, &context.name),
            connection: Some(settings.connect().await?),
            trash: Policy::of(&context),
            temporary: String::new(),
            holder: None,
            newest: None,
            result: None,
            outage: Outage::default(),
            settings,
            context,
            staging,
        })
    }

    pub(super) async fn take_connection(&mut self) -> Result<Connection> {
        if let Some(connection) = self.connection.take().filter(|connection| !connection.is_closed()) {
            return Ok(connection);
        }
        self.temporary.clear();
        self.settings.connect().await
    }

    async fn publish(&mut self, epoch: Epoch, staged: &[StagedRef]) -> Result<()> {
        let connection = self.take_connection().await?;
        let entry = self.ledger.begin(&connection).await?;
        let next = entry.committed(epoch, self.context.incarnation, self.holder.as_ref())?;
        if entry.epoch < self.newest {
            return Err(if self.result.is_some() { target_emptied() } else { self.lost_epochs() });
        }
        if let Some(next) = next {
            self.ledger.create(&connection).await?;
            let refused = match self.result {
                Some(result) => self.write_result(&connection, epoch, staged, result).await?,
                None if staged.is_empty() => 0,
                None => self.write(&connection, epoch, staged).await?,
            };
            let (table, aside) = (&self.settings.table, &self.ledger.refused);
            if refused > 0 && self.settings.has_many() {
                tracing::error!(%epoch, "the tables refuse {refused} rows: they are kept in {aside} with the reason");
            } else if refused > 0 {
                tracing::error!(%epoch, "{table} has changed since rows were checked, and refuses {refused} of them: they \
                    are kept in {aside} with the reason");
            }
            self.ledger.commit(&connection, &next).await?;
        } else {
            connection.run("ROLLBACK").await?;
        }
        (self.connection, self.newest) = (Some(connection), entry.epoch.max(Some(epoch)));
        Ok(())
    }

    /// Rows with a key need not be deleted before they are written again.
    fn can_clear(&self) -> bool {
        self.settings.mode == WriteMode::Append && !self.settings.has_many()
    }

    fn lost_epochs(&self) -> Error {
        let message = "the database has lost epochs that were written to it: it was restored, or a standby has taken over";
        Error::corrupt(codes::POSTGRES_LEDGER_BEHIND, message).in_split(&self.settings.server.place).help(format!(
            "write all rows again with `--reset`; to continue without the lost ones, {} and start the pipeline again",
            self.ledger.release()
        ))
    }

    /// As [`Self::write`], for a result.
    async fn write_result(
        &mut self,
        connection: &Connection,
        epoch: Epoch,
        staged: &[StagedRef],
        result: ResultEpoch,
    ) -> Result<usize> {
        if result.is_whole {
            result::replace(connection, &self.settings, &self.context.schema).await?;
        }
        // Its lock keeps a `TRUNCATE` from coming between the two checks.
        let target = match staged {
            [] => None,
            _ => Some(Target::open(connection, &self.settings, &self.context.schema).await?),
        };
        if result.is_reloadable {
            result::record_owner(connection, &self.settings, &self.context).await?;
        }
        let Some(target) = target else { return Ok(0) };
        let was_empty = !result.is_whole && result::is_empty(connection, &self.settings.table).await?;
        self.create_temporary(connection, &target).await?;
        let mut refused = None;
        if !target.key.is_empty() {
            let may_conflict = target.unique().next().is_some() && !target.rules.cascades;
            connection.run("SAVEPOINT by_batch").await?;
            match self.merge_all(connection, epoch, staged, Ok(target.clone())).await {
                Err(error) if may_conflict && error.code() == codes::POSTGRES_REFUSED_AT_COMMIT => {
                    connection.run("ROLLBACK TO by_batch").await?
                }
                written => refused = Some(written?),
            }
        }
        if refused.is_none() {
            result::write_at_once(connection, &target, &*self.staging, staged).await?;
        }
        if was_empty {
            result::check_filled(connection, &self.settings.table, result.rows).await?;
        }
        Ok(refused.unwrap_or(0))
    }

    async fn create_temporary(&mut self, connection: &Connection, target: &Target) -> Result<()> {
        if target.pooled || self.temporary != target.temporary(BATCH) {
            self.temporary = target.temporary(BATCH);
            connection.run(&self.temporary).await?;
        }
        Ok(())
    }

    /// Returns how many rows were moved to the table of rejected rows.
    pub(super) async fn write(
        &mut self,
        connection: &Connection,
        epoch: Epoch,
        staged: &[StagedRef],
    ) -> Result<usize> {
        if self.settings.has_many() {
            let commit = many::Commit::new(connection, &self.settings, &self.context, epoch).await?;
            return commit.write(&*self.staging, staged).await;
        }
        let target = match Target::open(connection, &self.settings, &self.context.schema).await {
            Err(error) if error.code() == codes::POSTGRES_TABLE_MISFIT => {
                Err(RowError::new(error.code(), error.message()))
            }
            target => Ok(target?),
        };
        if let Ok(target) = &target {
            if !target.existed {
                self.settings.report_loss()?;
            }
            if target.mode == WriteMode::Append
                && !target.rules.rewrites
                && all_or_none(connection, self.copy(connection, target, staged)).await?
            {
                return Ok(0);
            }
            self.create_temporary(connection, target).await?;
        }
        self.merge_all(connection, epoch, staged, target).await
    }

    /// Writes batch after batch. If the table does not fit, all rows are rejected.
    async fn merge_all(
        &self,
        connection: &Connection,
        epoch: Epoch,
        staged: &[StagedRef],
        target: Result<Target, RowError>,
    ) -> Result<usize> {
        let (mut count, mut used, mut newest) = (0, false, NewestChanges::default());
        for part in staged {
            let batches = self.staging.get(part).await?;
            // Rows that can conflict are written in the same batches as in the dry run.
            for mut rows in
                if target.as_ref().is_ok_and(Target::rows_interact) { batches } else { regrouped(batches)? }
            {
                if let Some(target) = target.as_ref().ok().filter(|_| self.context.pipeline.is_replay()) {
                    let changes = Change::all(&self.settings, &rows, None, &target.key)?;
                    rows = rejected_keys::current(connection, &self.settings, rows, &changes).await?;
                }
                newest.add(&self.settings, &rows)?;
                let refused = match &target {
                    _ if rows.num_rows() == 0 => continue,
                    Ok(target) if copy_new(connection, target, &rows).await? => Refused::new(),
                    Ok(target) => {
                        merge(connection, target, &rows, std::mem::replace(&mut used, true)).await?
                    }
                    Err(misfit) => (0..rows.num_rows()).map(|row| (row, misfit.clone())).collect(),
                };
                if !refused.is_empty() {
                    self.ledger.set_aside(connection, epoch, &rows, &refused).await?;
                }
                count += refused.len();
            }
        }
        newest.record(connection, &self.settings, &self.context).await?;
        Ok(count)
    }

    /// Copies straight into the table, and returns whether all rows could be sent.
    async fn copy(
        &self,
        connection: &Connection,
        target: &Target,
        staged: &[StagedRef],
    ) -> Result<bool, Fault> {
        let mut direct = Direct::new(connection, target, None);
        for part in staged {
            for rows in self.staging.get(part).await? {
                if !direct.send(&rows).await? {
                    return direct.finish().await.map(|()| false);
                }
            }
        }
        direct.finish().await.map(|()| true)
    }
}

/// Rolls back a copy that did not send all rows, or had one rejected. Returns whether it was kept.
pub(super) async fn all_or_none(
    connection: &Connection,
    copy: impl Future<Output = Result<bool, Fault>>,
) -> Result<bool> {
    connection.run("SAVEPOINT append").await?;
    let copied = copy.await.or_else(|fault| fault.of_rows().map(|_| false))?;
    connection.run(if copied { "RELEASE append" } else { "ROLLBACK TO append; RELEASE append" }).await?;
    Ok(copied)
}

/// Copies a batch straight into the table if all of it is new there, and returns whether it did.
async fn copy_new(connection: &Connection, target: &Target, rows: &RecordBatch) -> Result<bool> {
    let Some(span) = KeyRange::of(target, rows) else { return Ok(false) };
    let actions = Action::of(target, rows)?;
    let plain = actions.iter().all(|action| *action == Action::Write)
        && validation::required(target, rows, &actions) != Validation::Table;
    if !plain || !span.is_new(connection, target).await? {
        return Ok(false);
    }
    all_or_none(connection, Direct::new(connection, target, None).send_last(rows)).await
}

/// Writes rows through the temporary table, which this transaction may have `used` before.
async fn merge(connection: &Connection, target: &Target, rows: &RecordBatch, used: bool) -> Result<Refused> {
    if used {
        connection.run(&format!("TRUNCATE {BATCH}")).await?;
    }
    let mut refused = load(connection, target, rows).await?;
    let statements = |part: &str| target.merge(BATCH, part);
    let mut by_table = Vec::new();
    let mut next = 0;
    for row in watched_truncations(target, rows)? {
        by_table.extend(apply(connection, next..row, statements).await?);
        next = row + 1;
        let watch = Watch::start(connection, &target.table, Event::Delete).await?;
        by_table.extend(apply(connection, row..next, statements).await?);
        let help = "Drop that foreign key, run the pipeline again, and add the key when it has caught up";
        watch.check("emptying", help).await?;
    }
    by_table.extend(apply(connection, next..rows.num_rows(), statements).await?);
    refused.extend(by_table.into_iter().map(|(row, refusal)| (row, refusal.row_error())));
    refused.cold_sort_by_key(|(row, _)| *row);
    Ok(refused)
}

/// The truncations that could cascade, and that are in no log of a source. They make room for a new copy of the same rows.
fn watched_truncations(target: &Target, rows: &RecordBatch) -> Result<Vec<usize>> {
    if !target.rules.cascades {
        return Ok(Vec::new());
    }
    let actions = Action::of(target, rows)?;
    let is_logged = |row: usize| rows.column_by_name(LSN).is_some_and(|positions| positions.is_valid(row));
    Ok((0..actions.len()).filter(|row| actions[*row] == Action::Truncate && !is_logged(*row)).collect())
}

/// Concatenates small batches. Larger ones stay separate, and so do their key ranges.
fn regrouped(batches: Vec<RecordBatch>) -> Result<Vec<RecordBatch>> {
    let mut rows = 0;
    let is_last = |batch: &RecordBatch| {
        rows = if rows < BATCH_ROWS / 4 { rows } else { 0 } + batch.num_rows();
        rows >= BATCH_ROWS / 4
    };
    batches
        .split_inclusive(is_last)
        .map(|group| concat_batches(group[0].schema_ref(), group).map_err(broken))
        .collect()
}

#[async_trait]
impl Committer for Publisher {
    async fn ledger(&mut self) -> Result<Option<Epoch>> {
        let connection = self.take_connection().await?;
        self.newest = self.ledger.read(&connection).await?.epoch;
        self.connection = Some(connection);
        Ok(self.newest)
    }

    fn check_has(&self, epoch: Epoch) -> Result<()> {
        if self.newest.is_some_and(|newest| newest < epoch) { Err(self.lost_epochs()) } else { Ok(()) }
    }

    fn place(&self) -> Option<String> {
        Some(format!("{}, table {}", self.settings.server.place, self.ledger.table))
    }

    fn start_over(&self) -> String {
        if self.can_clear() { replace::start_over(&self.settings.table) } else { self.ledger.release() }
    }

    async fn other_sinks(&mut self) -> Vec<String> {
        let Ok(connection) = self.take_connection().await else { return Vec::new() };
        self.ledger.other_sinks(&connection, &self.settings.table).await.unwrap_or_default()
    }

    async fn owner(&mut self) -> Result<Option<String>> {
        let connection = self.take_connection().await?;
        let life = self.ledger.read(&connection).await?.life;
        self.connection = Some(connection);
        Ok(Some(life).filter(|life| !life.is_empty()))
    }

    async fn claim(&mut self, by: &Holder) -> Result<()> {
        let connection = self.take_connection().await?;
        let claimed = self.ledger.begin(&connection).await?.claimed(by, &self.ledger.release());
        let entry = claimed.map_err(|error| error.in_split(&self.settings.server.place))?;
        self.ledger.create(&connection).await?;
        self.ledger.commit(&connection, &entry).await?;
        let has_written = entry.epoch > self.context.forgotten;
        let recreates =
            self.settings.create && !self.settings.has_many() && !is_keyed_result(&self.context.schema);
        if has_written && recreates && !connection.is(&self.settings.table.exists()).await? {
            self.settings.report_loss()?;
        }
        let table = &self.settings.table;
        let is_replaced = is_keyed_result(&self.context.schema)
            && result::is_replaceable(&connection, &self.settings, &self.context, entry.epoch.is_some())
                .await?;
        if !has_written
            && is_keyed_result(&self.context.schema)
            && !result::is_empty(&connection, table).await?
            && !is_replaced
        {
            return Err(Error::bad_input(
                codes::POSTGRES_TABLE_MISFIT,
                format!("`{table}` already has rows, which the result of the steps would not replace"),
            )
            .in_split(&self.settings.server.place)
            .help(format!("run `TRUNCATE {}`, or write to another table", table.sql())));
        }
        if is_keyed_result(&self.context.schema)
            && let Some(own) = result::own_table(&connection, &self.settings).await?
        {
            identify_rows(&connection, &own).await?;
        }
        widen_columns(&connection, &self.settings, &self.context.schema).await?;
        if let Some(refused) = self.ledger.refused_so_far(&connection).await? {
            tracing::warn!(sink = %self.context.name, "{refused}");
        }
        trash::expire(&connection, &self.settings, self.trash, &self.context, &by.life).await;
        (self.connection, self.holder) = (Some(connection), Some(by.clone()));
        Ok(())
    }

    fn set_waiting(&mut self, waiting: Waiting) {
        self.settings.server.set_waiting(waiting);
    }

    fn abilities(&mut self) -> Option<&mut dyn CommitterAbilities> {
        Some(self)
    }

    async fn commit(&mut self, epoch: Epoch, staged: &[StagedRef], _last: bool) -> Result<()> {
        while let Err(error) = self.publish(epoch, staged).await {
            tokio::time::sleep(self.outage.pause(&self.settings.server, error)?).await;
        }
        self.outage.end(&self.settings.server);
        Ok(())
    }
}

impl CommitterAbilities for Publisher {
    fn as_countable(&mut self) -> Option<&mut dyn Countable> {
        Some(self)
    }

    fn as_resettable(&mut self) -> Option<&mut dyn Resettable> {
        Some(self)
    }

    fn as_result_target(&mut self) -> Option<&mut dyn ResultTarget> {
        Some(self)
    }
}

#[async_trait]
impl Countable for Publisher {
    async fn holdings(&mut self) -> Result<Option<Holdings>> {
        let table = &self.settings.table;
        let is_empty = async {
            let connection = self.settings.connect().await?;
            let is_readable = format!("has_table_privilege((SELECT oid {}), 'SELECT')", table.in_catalog());
            Ok(!connection.is(&table.exists()).await?
                || connection.is(&is_readable).await?
                    && connection.is(&format!("NOT EXISTS (SELECT FROM {})", table.sql())).await?)
        };
        replace::holdings(&self.context, table, is_empty).await
    }

    async fn clearable(&mut self) -> Result<Option<Clearable>> {
        if !self.can_clear() {
            return Ok(None);
        }
        Ok(Some(Clearable::Table(target::count(&self.take_connection().await?, &self.settings.table).await?)))
    }
}

#[async_trait]
impl Resettable for Publisher {
    fn has_partial_commit(&self) -> bool {
        false
    }

    async fn clear(&mut self) -> Result<()> {
        let connection = self.take_connection().await?;
        let Self { settings, context, ledger, .. } = &*self;
        let life = ledger.begin(&connection).await?.life;
        let mut trashed = None;
        if target::count(&connection, &settings.table).await? > 0 {
            // The rows stay if the run could not write new ones.
            let table = Target::open(&connection, settings, &context.schema).await?.table;
            let policy = self.trash;
            if let Some(record) = policy.record(context, &life, Cause::Reset, &settings.table) {
                trashed = trash::keep(&connection, settings, policy, record, (&table, "true")).await?;
                trash::delete_visible(&connection, &table).await?;
            } else {
                cascades::delete(&connection, &table, Rows::All).await?;
            }
        }
        ledger.create(&connection).await?;
        let lineage = Ledger::of_lineage(settings);
        if lineage.read(&connection).await? != Entry::default() {
            connection.run(&lineage.upsert(&Entry::default())).await?;
        }
        // If the reset does not follow, the next start finds that epochs are missing.
        ledger
            .commit(&connection, &Entry { epoch: context.forgotten.map(|_| Epoch(0)), ..Entry::default() })
            .await?;
        if let Some(record) = trashed {
            record.announce(&trash::query(settings, &record), "");
        }
        Ok(())
    }
}

#[async_trait]
impl ResultTarget for Publisher {
    async fn is_empty(&mut self) -> Result<bool> {
        let connection = self.take_connection().await?;
        let is_empty = result::is_empty(&connection, &self.settings.table).await?;
        self.connection = Some(connection);
        Ok(is_empty)
    }

    async fn can_replace_result(&mut self) -> Result<bool> {
        let has_ledger = self.ledger().await?.is_some();
        result::is_replaceable(&self.take_connection().await?, &self.settings, &self.context, has_ledger)
            .await
    }

    fn set_result(&mut self, epoch: ResultEpoch) {
        self.result = Some(epoch);
    }
}
