//! The committer of a rebuild: deletes the table's rows and writes the new ones in one transaction.
//! If other tables refer to its rows, it merges the new ones by key instead.

pub(super) mod columns;
mod references;
mod upsert;

use async_trait::async_trait;
use conveyor_connector_sdk::lineage::{Earlier, Lineage};
use conveyor_connector_sdk::replace;
use conveyor_connector_sdk::trash::TableRecord;
use conveyor_model::life::Holder;
use conveyor_model::manifest::StagedRef;
use conveyor_model::rebuild::{Claim, Clearable, Rebuild, Receipt, Replacement};
use conveyor_model::sink::{Committer, CommitterAbilities, Countable, Holdings, Rebuildable};
use conveyor_model::trash::Cause;
use conveyor_model::waits::Waiting;
use conveyor_model::{Epoch, Error, Result};

use self::upsert::MissingKeys;
use super::cascades::{self, Event, Rows, Watch};
use super::committer::Publisher;
use super::ledger::Ledger;
use super::own_table::identify_rows;
use super::target::count;
use super::{Settings, trash};
use crate::catalog::Table;
use crate::codes;
use crate::connection::Connection;
use crate::source::reads_table;

pub(super) struct Replacer {
    sink: Publisher,
    rebuild: Rebuild,
    lineage: Lineage,
    replacement: Replacement,
}

/// What has become of the rows of a table, before the new ones are written.
struct Removal {
    table: Table,
    /// The entry of the trash, if some rows were not superseded.
    trashed: Option<TableRecord>,
    /// The settings that merge the new rows, if other tables refer to this one.
    upserting: Option<Settings>,
    /// The condition for the rows that can only be deleted afterwards.
    postponed: Option<String>,
}

impl Replacer {
    pub(super) fn new(sink: Publisher, rebuild: Rebuild) -> Self {
        let lineage = Lineage::new(&sink.context.pipeline, &rebuild);
        Self { sink, rebuild, lineage, replacement: Replacement::Superseded }
    }

    /// The record of how many rows the last run has left.
    fn record(&self) -> Ledger {
        Ledger::new(&self.sink.settings, &self.sink.context.pipeline, replace::SINK)
    }

    /// Returns the number of rows, if the check needs it.
    async fn check_own(&self, connection: &Connection) -> Result<Option<u64>> {
        let table = &self.sink.settings.table;
        if self.sink.settings.existing.is_some() {
            return Ok(None);
        }
        let rows = count(connection, table).await?;
        replace::check_own(table, rows, &self.record().read(connection).await?).map(|()| Some(rows))
    }

    /// It can be repeated, whether or not an earlier attempt has committed.
    async fn replace(&mut self, epoch: Epoch, staged: &[StagedRef]) -> Result<()> {
        let (connection, record) = (self.sink.take_connection().await?, self.record());
        let (settings, schema) = (self.sink.settings.clone(), self.sink.context.schema.clone());
        let mut earlier = Earlier::default();
        for input in &self.rebuild.inputs {
            earlier.is_input |= reads_table(input, &settings.server, &settings.table).await?;
        }
        record.begin(&connection).await?;
        // The time of these statements grows with the table.
        connection.run("SET LOCAL statement_timeout = 0").await?;
        let needs_ledger = settings.existing.is_none() || settings.set_aside_refused;
        let has_lineage = needs_ledger || self.may_write_ledger(&connection).await?;
        let mut removal = None;
        if connection.is(&settings.table.exists()).await? {
            // Readers continue, and other writers wait.
            connection.run(&format!("LOCK {} IN SHARE ROW EXCLUSIVE MODE", settings.table.sql())).await?;
            let counted = self.check_own(&connection).await?;
            if has_lineage {
                let rows = match counted {
                    Some(rows) => rows,
                    None => self.count_if_readable(&connection).await?,
                };
                earlier.recorded = Some((Ledger::of_lineage(&settings).read(&connection).await?, rows));
            }
            let table = Table::get(&connection, &settings.table).await?;
            removal = Some(self.remove_rows(&connection, table, earlier, staged).await?);
        }
        columns::adapt(&connection, &settings, &schema).await?;
        if needs_ledger {
            record.create(&connection).await?;
        }
        let refused = match &removal {
            Some(removal) => self.write_after(&connection, removal, epoch, staged).await?,
            None => self.sink.write(&connection, epoch, staged).await?,
        };
        if refused > 0 {
            tracing::error!(
                "{} refuses {refused} rows: they are kept in {} with the reason",
                settings.table,
                record.refused
            );
        }
        let mut statements = Vec::new();
        if has_lineage {
            let rows = self.count_if_readable(&connection).await?;
            statements.push(Ledger::of_lineage(&settings).upsert(&self.lineage.entry(rows)));
            statements.extend(needs_ledger.then(|| record.upsert(&replace::record(rows))));
        }
        statements.push("COMMIT".to_owned());
        connection.run(&statements.join("; ")).await?;
        if let Some(record) = removal.and_then(|removal| removal.trashed) {
            record.announce(&trash::query(&settings, &record), self.lineage.advice());
            self.replacement = Replacement::Trashed;
        }
        Ok(())
    }

    /// Writes the new rows, and completes the removal. Returns how many rows the table has refused.
    async fn write_after(
        &mut self,
        connection: &Connection,
        Removal { table, upserting, postponed, .. }: &Removal,
        epoch: Epoch,
        staged: &[StagedRef],
    ) -> Result<usize> {
        let refused = match upserting {
            Some(upserting) => {
                let watch = Watch::start(connection, table, Event::Update).await?;
                let settings = std::mem::replace(&mut self.sink.settings, upserting.clone());
                let written = self.sink.write(connection, epoch, staged).await;
                self.sink.settings = settings;
                let refused = written?;
                let help = "Keep the values that they refer to, or give that key `ON UPDATE CASCADE`";
                watch.check("updating the rows of", help).await?;
                refused
            }
            None => self.sink.write(connection, epoch, staged).await?,
        };
        if let Some(condition) = postponed {
            cascades::delete(connection, table, Rows::Missing(condition)).await?;
        }
        Ok(refused)
    }

    /// Creates the ledger and returns true, unless the user may not write one, or a publication would get a new table.
    /// A sink with `existing` works without it.
    async fn may_write_ledger(&self, connection: &Connection) -> Result<bool> {
        let ledger = self.record();
        let existed = connection.is(&ledger.table.exists()).await?;
        connection.run("SAVEPOINT ledger").await?;
        let tried = async {
            ledger.create(connection).await?;
            connection.run(&ledger.try_rights()).await?;
            Ok::<_, Error>(existed || trash::publication_of(connection, &ledger.table).await?.is_none())
        };
        let may_write = match tried.await {
            Err(error) if error.code() == codes::POSTGRES_RIGHTS => false,
            tried => tried?,
        };
        connection
            .run(if may_write { "RELEASE ledger" } else { "ROLLBACK TO ledger; RELEASE ledger" })
            .await?;
        Ok(may_write)
    }

    /// A sink with `existing` needs no privilege to read the table. Its rows then count as none.
    async fn count_if_readable(&self, connection: &Connection) -> Result<u64> {
        let table = &self.sink.settings.table;
        let is_readable = format!("has_any_column_privilege((SELECT oid {}), 'SELECT')", table.in_catalog());
        if connection.is(&is_readable).await? { count(connection, table).await } else { Ok(0) }
    }

    /// Deletes the rows that the new ones replace. That comes first where it can, because new rows may take their unique values.
    async fn remove_rows(
        &self,
        connection: &Connection,
        table: Table,
        mut earlier: Earlier,
        staged: &[StagedRef],
    ) -> Result<Removal> {
        let Publisher { settings, context, trash: policy, .. } = &self.sink;
        let upserting = references::upserting(connection, settings, &context.schema, &table).await?;
        if columns::follows_rows(connection, settings, &table).await? {
            identify_rows(connection, &table).await?;
        }
        earlier.shares_a_column =
            context.schema.fields().iter().any(|field| table.column(field.name()).is_some());
        let is_superseded = self.lineage.supersedes(staged.iter().map(|object| object.rows).sum(), &earlier)
            && !trash::has_other_values(connection, settings, &context.schema, &table).await?;
        let upserts = settings.mode == super::WriteMode::Upsert;
        // An upsert deletes nothing by itself, so only `existing` says that the rows of other keys are outdated.
        let keeps_other_keys = upserts && settings.existing.is_none();
        let record = policy
            .record(context, &self.rebuild.by.life, Cause::Rebuild, &settings.table)
            .filter(|_| !is_superseded || keeps_other_keys);
        let writing = upserting.as_ref().unwrap_or(settings);
        let missing = MissingKeys::new(connection, writing, &context.schema, &table).await?;
        // New rows may swap the values of a unique index, so earlier ones stay only if they have something to keep.
        let merges = upserting.is_some() || missing.as_ref().is_some_and(MissingKeys::has_other_columns);
        let condition = match &missing {
            Some(missing) if record.is_some() || merges => {
                missing.condition(connection, &*self.sink.staging, staged).await?
            }
            _ => "true".to_owned(),
        };
        let trashed = match record {
            Some(record) => {
                let replaced = if upserts { &condition } else { "true" };
                trash::keep(connection, settings, *policy, record, (&table, replaced)).await?
            }
            None => None,
        };
        let mut postponed = None;
        if !merges && settings.existing.is_some() && policy.retention.keep().is_zero() {
            cascades::delete(connection, &table, Rows::All).await?;
        } else if !merges {
            trash::delete_visible(connection, &table).await?;
        } else if !cascades::delete_early(connection, &table, &condition).await? {
            postponed = Some(condition);
        }
        Ok(Removal { table, trashed, upserting, postponed })
    }
}

#[async_trait]
impl Committer for Replacer {
    /// There are no epochs. This only refuses a table that must not be replaced.
    async fn ledger(&mut self) -> Result<Option<Epoch>> {
        let connection = self.sink.take_connection().await?;
        if Table::find(&connection, &self.sink.settings.table).await?.is_none() {
            return Ok(None);
        }
        // The lock keeps a concurrent run from changing the rows and the record in between.
        self.record().begin(&connection).await?;
        self.check_own(&connection).await?;
        connection.run("ROLLBACK").await?;
        Ok(None)
    }

    /// A rebuild claims nothing. Each start calls this, so old entries of the trash are deleted here.
    async fn claim(&mut self, by: &Holder) -> Result<()> {
        let connection = self.sink.take_connection().await?;
        trash::expire(&connection, &self.sink.settings, self.sink.trash, &self.sink.context, &by.life).await;
        Ok(())
    }

    fn set_waiting(&mut self, waiting: Waiting) {
        self.sink.set_waiting(waiting);
    }

    fn abilities(&mut self) -> Option<&mut dyn CommitterAbilities> {
        Some(self)
    }

    async fn commit(&mut self, epoch: Epoch, staged: &[StagedRef], _: bool) -> Result<()> {
        while let Err(error) = self.replace(epoch, staged).await {
            tokio::time::sleep(self.sink.outage.pause(&self.sink.settings.server, error)?).await;
        }
        self.sink.outage.end(&self.sink.settings.server);
        Ok(())
    }
}

impl CommitterAbilities for Replacer {
    fn as_countable(&mut self) -> Option<&mut dyn Countable> {
        Some(self)
    }

    fn as_rebuildable(&mut self) -> Option<&mut dyn Rebuildable> {
        Some(self)
    }
}

#[async_trait]
impl Countable for Replacer {
    async fn holdings(&mut self) -> Result<Option<Holdings>> {
        Ok(None)
    }

    async fn clearable(&mut self) -> Result<Option<Clearable>> {
        Ok(Some(Clearable::Table(
            count(&self.sink.take_connection().await?, &self.sink.settings.table).await?,
        )))
    }
}

#[async_trait]
impl Rebuildable for Replacer {
    async fn claims(&mut self) -> Result<Vec<Claim>> {
        Ok(Vec::new())
    }

    /// A new writer would not find the conflicts with the rows that are staged already.
    async fn can_resume(&mut self, _: &[StagedRef]) -> Result<bool> {
        let connection = self.sink.take_connection().await?;
        connection.run("BEGIN").await?;
        let target =
            columns::as_replaced(&connection, &self.sink.settings, &self.sink.context.schema).await?;
        connection.run("ROLLBACK").await?;
        Ok(!target.rows_interact())
    }

    /// Nothing is staged at the target.
    async fn discard(&mut self, _: &[StagedRef]) -> Result<()> {
        Ok(())
    }

    async fn adopt_replayed(&mut self, rows: u64) -> Result<()> {
        let connection = self.sink.take_connection().await?;
        let own = self.record();
        if self.sink.settings.existing.is_some() {
            return Ok(());
        }
        own.begin(&connection).await?;
        for ledger in [own, Ledger::of_lineage(&self.sink.settings)] {
            connection
                .run(&ledger.upsert(&replace::with_replayed(&ledger.read(&connection).await?, rows)))
                .await?;
        }
        Ok(connection.run("COMMIT").await?)
    }

    fn replacement(&self) -> Replacement {
        self.replacement.clone()
    }

    fn receipt(&self) -> Option<Receipt> {
        None
    }
}
