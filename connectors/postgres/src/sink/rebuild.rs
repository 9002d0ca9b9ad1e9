//! The committer of a rebuild: deletes the table's rows and writes the new ones in one transaction.

pub(super) mod columns;

use async_trait::async_trait;
use conveyor_connector_sdk::replace;
use conveyor_model::manifest::StagedRef;
use conveyor_model::rebuild::Clearable;
use conveyor_model::sink::Committer;
use conveyor_model::waits::Waiting;
use conveyor_model::{Epoch, Result};

use super::committer::Publisher;
use super::ledger::Ledger;
use super::target::{check_deletable, count, delete_all};
use crate::catalog::Table;
use crate::connection::Connection;

pub(super) struct Replacer(pub(super) Publisher);

impl Replacer {
    /// The record of how many rows the last run has left.
    fn record(&self) -> Ledger {
        Ledger::new(&self.0.settings, &self.0.context.pipeline, replace::SINK)
    }

    async fn check_own(&self, connection: &Connection) -> Result<()> {
        let table = &self.0.settings.table;
        if self.0.settings.existing.is_some() {
            return Ok(());
        }
        replace::check_own(table, count(connection, table).await?, &self.record().read(connection).await?)
    }

    /// It can be repeated, whether or not an earlier attempt has committed.
    async fn replace(&mut self, epoch: Epoch, staged: &[StagedRef]) -> Result<()> {
        let (connection, record) = (self.0.take_connection().await?, self.record());
        let (settings, schema) = (self.0.settings.clone(), self.0.context.schema.clone());
        record.begin(&connection).await?;
        // The time of these statements grows with the table.
        connection.run("SET LOCAL statement_timeout = 0").await?;
        if connection.is(&settings.table.exists()).await? {
            // Readers continue, and other writers wait.
            connection.run(&format!("LOCK {} IN SHARE ROW EXCLUSIVE MODE", settings.table.sql())).await?;
            self.check_own(&connection).await?;
            delete_all(&connection, &settings.table).await?;
        }
        columns::adapt(&connection, &settings, &schema).await?;
        let needs_ledger = settings.existing.is_none() || settings.set_aside_refused;
        if needs_ledger {
            record.create(&connection).await?;
        }
        let refused = self.0.write(&connection, epoch, staged).await?;
        if refused > 0 {
            tracing::error!(
                "{} refuses {refused} rows: they are kept in {} with the reason",
                settings.table,
                record.refused
            );
        }
        match needs_ledger {
            true => {
                record.commit(&connection, &replace::record(count(&connection, &settings.table).await?)).await
            }
            false => Ok(connection.run("COMMIT").await?),
        }
    }
}

#[async_trait]
impl Committer for Replacer {
    /// There are no epochs. This only refuses a table that must not be replaced.
    async fn ledger(&mut self) -> Result<Option<Epoch>> {
        let connection = self.0.take_connection().await?;
        let Some(table) = Table::find(&connection, &self.0.settings.table).await? else { return Ok(None) };
        check_deletable(&connection, &table).await?;
        // The lock keeps a concurrent run from changing the rows and the record in between.
        self.record().begin(&connection).await?;
        self.check_own(&connection).await?;
        connection.run("ROLLBACK").await?;
        Ok(None)
    }

    async fn clearable(&mut self) -> Result<Option<Clearable>> {
        Ok(Some(Clearable::Table(count(&self.0.take_connection().await?, &self.0.settings.table).await?)))
    }

    /// A new writer would not find the conflicts with the rows that are staged already.
    async fn can_resume(&mut self, _: &[StagedRef]) -> Result<bool> {
        let connection = self.0.take_connection().await?;
        connection.run("BEGIN").await?;
        let target = columns::as_replaced(&connection, &self.0.settings, &self.0.context.schema).await?;
        connection.run("ROLLBACK").await?;
        Ok(!target.rows_interact())
    }

    fn set_waiting(&mut self, waiting: Waiting) {
        self.0.set_waiting(waiting);
    }

    async fn commit(&mut self, epoch: Epoch, staged: &[StagedRef], _: bool) -> Result<()> {
        while let Err(error) = self.replace(epoch, staged).await {
            tokio::time::sleep(self.0.outage.pause(&self.0.settings.server, error)?).await;
        }
        self.0.outage.end(&self.0.settings.server);
        Ok(())
    }
}
