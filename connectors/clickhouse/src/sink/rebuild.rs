//! The committer of a rebuild: fills a new table, and exchanges it with the sink's.
//!
//! Each attempt has a table of its own, so an insert is never repeated, and a request that arrives late changes nothing.

use std::collections::BTreeMap;

use arrow::datatypes::{DataType, Field, Schema};
use async_trait::async_trait;
use conveyor_connector_sdk::lineage::{Earlier, Lineage};
use conveyor_connector_sdk::replace::{self, Existing};
use conveyor_connector_sdk::staged::Entry;
use conveyor_connector_sdk::trash::TableRecord;
use conveyor_model::facts::alterable;
use conveyor_model::life::Holder;
use conveyor_model::manifest::StagedRef;
use conveyor_model::rebuild::{ADVICE_FOR_PARTITIONS, Claim, Clearable, Rebuild, Receipt, Replacement};
use conveyor_model::sink::{Committer, CommitterAbilities, Countable, Holdings, Rebuildable, SinkContext};
use conveyor_model::trash::Cause;
use conveyor_model::waits::Waiting;
use conveyor_model::{Epoch, Result};

use super::committer::Publisher;
use super::config::Config;
use super::layout::Layout;
use super::ledger::{Ledger, State};
use super::{attempts, ddl};
use crate::client::is_access_denied;
use crate::source::reads_table;
use crate::sql::{TableName, literal, quoted};
use crate::table::{Table, unfit};
use crate::types::Type;

pub(super) struct Replacer {
    sink: Publisher,
    rebuild: Rebuild,
    lineage: Lineage,
    replacement: Replacement,
}

fn follows_rows(config: &Config, table: &Table) -> bool {
    config.create && config.existing != Some(Existing::ReplacePartitions) && table.has_columns_mark()
}

/// Whether a rebuild has created the table for other columns, so that the next one changes them.
pub(super) fn is_outdated(config: &Config, schema: &Schema, table: &Table) -> bool {
    let has = table.columns.iter().map(|column| (column.name.clone(), Type::parse(&column.kind)));
    follows_rows(config, table)
        && Layout::of_rows(config, schema, None).is_ok_and(|new| {
            !has.eq(new.columns.iter().map(|(name, kind)| (name.clone(), Type::parse(kind))))
        })
}

/// The columns whose types inferred ones should follow.
pub(super) async fn fixed_columns(config: &Config) -> Result<Vec<Field>> {
    let table = Table::describe(&config.server.client()?, &config.name()?).await?;
    let is_own = table.as_ref().is_some_and(|table| follows_rows(config, table));
    let columns = table.into_iter().flat_map(|table| table.columns).filter_map(|column| {
        let kind = Type::parse(&column.kind).readable().1;
        // Other types are read as text too, but may take numbers.
        (kind != DataType::Utf8View || column.kind.contains("String"))
            .then(|| Field::new(column.name, kind, true))
    });
    Ok(columns.map(|column| if is_own { alterable(column) } else { column }).collect())
}

impl Replacer {
    pub(super) fn new(sink: Publisher, rebuild: Rebuild) -> Self {
        let lineage = Lineage::new(&sink.context.pipeline, &rebuild);
        Self { sink, rebuild, lineage, replacement: Replacement::Superseded }
    }

    /// The table, if it exists and may be replaced.
    async fn table(&self) -> Result<Option<Table>> {
        let (Publisher { config, client, context, .. }, name) = (&self.sink, self.sink.config.name()?);
        let Some(table) = Table::describe(client, &name).await? else {
            let has_no_partitions = config.existing == Some(Existing::ReplacePartitions);
            let unpartitioned = || {
                unfit(&name, "it does not exist, and the sink creates no partitions")
                    .help("create it with `PARTITION BY`")
            };
            return if has_no_partitions {
                Err(unpartitioned())
            } else {
                config.create.then_some(None).ok_or_else(|| ddl::missing(&name))
            };
        };
        let (engine, incremental) = (table.engine().0, "write to another table, or make the job incremental");
        if !engine.ends_with("MergeTree") || engine.starts_with("Replicated") {
            return Err(unfit(
                &name,
                format!("a rebuild exchanges a MergeTree table on one server, and its engine is {engine}"),
            )
            .help(incremental));
        }
        if let Some((_, view)) = table.views.first() {
            return Err(unfit(&name, format!("its materialized view `{view}` would keep the replaced rows"))
                .help(incremental));
        }
        if config.existing == Some(Existing::ReplacePartitions)
            && !table.columns.iter().any(|column| column.is_in_partition_key)
        {
            return Err(
                unfit(&name, "it has no partitions").help("set `existing: replace` to replace all its rows")
            );
        }
        if config.existing.is_none() {
            replace::check_own(
                &name,
                ddl::count_merged(client, &name, &table).await?,
                &self.record()?.read().await?.entry,
            )?;
        }
        Layout::of_rows(
            config,
            &context.schema,
            Some(&table).filter(|table| !is_outdated(config, &context.schema, table)),
        )?;
        Ok(Some(table))
    }

    fn record(&self) -> Result<Ledger> {
        Ledger::new(
            self.sink.client.clone(),
            &self.sink.config,
            &SinkContext { name: replace::SINK.into(), ..self.sink.context.clone() },
        )
    }

    /// Records that the table has at most this many rows of the pipeline.
    async fn record_rows(&self, rows: u64) -> Result<()> {
        if self.sink.config.existing.is_some() {
            return Ok(());
        }
        let mut record = self.record()?;
        record.read().await?;
        record.write(&State { entry: replace::record(rows), ..State::default() }).await
    }

    /// Creates the empty table `new`, like the sink's or for the rows.
    async fn create(&self, new: &TableName, old: Option<&Table>) -> Result<Table> {
        let Publisher { config, client, context, .. } = &self.sink;
        let model = old.filter(|table| !is_outdated(config, &context.schema, table));
        let statements = match model {
            Some(table) => {
                let layout =
                    Layout { table: new.clone(), ..Layout::of_rows(config, &context.schema, model)? };
                [vec![format!("CREATE TABLE {new} AS {}", config.name()?)], ddl::add_columns(&layout, table)]
                    .concat()
            }
            None => {
                let layout = Layout { table: new.clone(), ..Layout::of_rows(config, &context.schema, None)? };
                // A copy of the old table has the indexes, constraints and TTL that users have added.
                match old.filter(|old| old.has_additions()).and_then(|old| ddl::change_columns(&layout, old))
                {
                    Some(changes) => {
                        [vec![format!("CREATE TABLE {new} AS {}", config.name()?)], changes].concat()
                    }
                    None => ddl::create_table(client, config, &layout, false, "").await?,
                }
            }
        };
        ddl::run(client, &statements).await?;
        let table = Table::describe(client, new).await?.ok_or_else(|| ddl::missing(new))?;
        let is_free = |comment: &str| comment.is_empty() || replace::is_mark(comment);
        let mark = table.columns_mark();
        let of_users = old.map(|old| &old.comment).filter(|comment| model.is_some() || !is_free(comment));
        let comment = of_users.unwrap_or(&mark);
        if *comment != table.comment {
            ddl::run(client, &[format!("ALTER TABLE {new} MODIFY COMMENT {}", literal(comment))]).await?;
        }
        if model.is_none()
            && let Some(column) = table.columns.iter().find(|column| is_free(&column.comment))
        {
            let marking =
                format!("ALTER TABLE {new} COMMENT COLUMN {} {}", quoted(&column.name), literal(&mark));
            match ddl::run(client, &[marking]).await {
                // The table's comment is then the only mark.
                Err(error) if is_access_denied(&error) => {}
                other => other?,
            }
        }
        Ok(table)
    }

    async fn replace(&self, new: &TableName, staged: &[StagedRef]) -> Result<Replacement> {
        let Publisher { config, client, staging, .. } = &self.sink;
        let table = self.create(new, self.table().await?.as_ref()).await?;
        for (number, object) in staged.iter().enumerate() {
            for rows in staging.get(object).await? {
                let (rows, id) = (
                    self.sink.refitted(&Layout::of_staged(&rows)?, &table, &rows)?,
                    format!("{}-{number}", new.name),
                );
                client.insert(new, &rows, Vec::new(), &id, &id).await?;
            }
        }
        let old = self.table().await?;
        match old {
            Some(old) if config.existing == Some(Existing::ReplacePartitions) => {
                self.replace_partitions(new, &old).await
            }
            old => self.exchange((new, &table), old).await,
        }
    }

    /// Puts the partitions of the filled table in the place of those of the `old` one.
    async fn replace_partitions(&self, new: &TableName, old: &Table) -> Result<Replacement> {
        let Publisher { config, client, context, policy, trash, .. } = &self.sink;
        let name = config.name()?;
        let partitions = ddl::partitions(client, new).await?;
        let mut kept = match ddl::partitions(client, &name).await {
            // This setting works without SELECT on the table.
            Err(error) if is_access_denied(&error) => BTreeMap::new(),
            counted => counted?,
        };
        let mut lineage = self.lineage_ledger().await?;
        let recorded = match &mut lineage {
            Some(ledger) => Some(ledger.read().await?.entry),
            None => None,
        };
        kept.retain(|id, had| {
            partitions
                .get(id)
                .is_some_and(|gets| !self.lineage.supersedes_partition(*gets, *had, recorded.as_ref()))
        });
        let trashed = match policy.record(context, &self.rebuild.by.life, Cause::Rebuild, &config.table) {
            Some(record) if !kept.is_empty() => {
                trash.keep_partitions(*policy, record, (&name, old), &kept).await?
            }
            _ => None,
        };
        if let Some(ledger) = &mut lineage {
            ledger.replace(self.lineage.entry_of_partitions()).await?;
        }
        let replace =
            |id: &String| format!("ALTER TABLE {name} REPLACE PARTITION ID {} FROM {new}", literal(id));
        ddl::run(client, &Vec::from_iter(partitions.keys().map(replace))).await?;
        if let Some(record) = &trashed {
            record.announce(&trash.query(record), ADVICE_FOR_PARTITIONS);
        }
        Ok(Replacement::Partitions {
            replaced: partitions.into_keys().collect(),
            uses_trash: trashed.is_some(),
        })
    }

    /// Puts the filled table in the place of the `old` one.
    async fn exchange(&self, (new, table): (&TableName, &Table), old: Option<Table>) -> Result<Replacement> {
        let (Publisher { client, trash, .. }, name) = (&self.sink, self.sink.config.name()?);
        let rows = ddl::count_merged(client, new, table).await?;
        let mut lineage = self.lineage_ledger().await?;
        let mut trashed = None;
        let statement = match &old {
            None => format!("RENAME TABLE {new} TO {name}"),
            Some(old) => {
                let mut earlier = Earlier::default();
                if let Some(ledger) = &mut lineage {
                    let old_rows = ddl::count_merged(client, &name, old).await?;
                    earlier.recorded = Some((ledger.read().await?.entry, old_rows));
                    self.record_rows(rows.max(old_rows)).await?;
                }
                trashed = self.keep_unless_superseded(old, earlier, rows).await?;
                format!("EXCHANGE TABLES {new} AND {name}")
            }
        };
        if old.is_none() {
            self.record_rows(rows).await?;
        }
        ddl::run(client, &[statement]).await?;
        if let Some(record) = &trashed {
            record.announce(&trash.query(record), self.lineage.advice());
        }
        self.record_rows(rows).await?;
        if let Some(ledger) = &mut lineage {
            ledger.replace(self.lineage.entry(rows)).await?;
        }
        Ok(if trashed.is_some() { Replacement::Trashed } else { Replacement::Superseded })
    }

    /// Copies the table to the trash, unless a result with this many rows supersedes it.
    async fn keep_unless_superseded(
        &self,
        old: &Table,
        mut earlier: Earlier,
        rows: u64,
    ) -> Result<Option<TableRecord>> {
        let (Publisher { config, context, policy, trash, .. }, name) = (&self.sink, self.sink.config.name()?);
        earlier.shares_a_column =
            context.schema.fields().iter().any(|field| old.column(field.name()).is_some());
        for input in &self.rebuild.inputs {
            earlier.is_input |= reads_table(input, &config.server, &name).await?;
        }
        if self.lineage.supersedes(rows, &earlier) {
            return Ok(None);
        }
        self.forget_lineage().await?;
        match policy.record(context, &self.rebuild.by.life, Cause::Rebuild, &config.table) {
            Some(record) => trash.keep(*policy, record, &name, old).await,
            None => Ok(None),
        }
    }

    /// The entry with the lineage of the table, unless the user may not write a ledger. The ledger is created if it is missing.
    async fn lineage_ledger(&self) -> Result<Option<Ledger>> {
        let Publisher { config, client, context, .. } = &self.sink;
        let mut ledger = Ledger::of_lineage(client.clone(), config, context)?;
        let rewritten = async {
            let state = ledger.read().await?;
            ledger.write(&state).await
        };
        match rewritten.await {
            // A sink with `existing` works without grants on the ledger.
            Err(error) if is_access_denied(&error) && config.existing.is_some() => Ok(None),
            rewritten => rewritten.map(|()| Some(ledger)),
        }
    }

    /// After other rows have arrived, the entry must not describe them.
    async fn forget_lineage(&self) -> Result<()> {
        let Publisher { config, client, context, .. } = &self.sink;
        match Ledger::of_lineage(client.clone(), config, context)?.replace(Entry::default()).await {
            Err(error) if is_access_denied(&error) => Ok(()),
            replaced => replaced,
        }
    }
}

#[async_trait]
impl Committer for Replacer {
    /// There are no epochs. This only refuses a table that must not be replaced.
    async fn ledger(&mut self) -> Result<Option<Epoch>> {
        self.table().await.map(|_| None)
    }

    /// A rebuild claims nothing. Each start calls this, so old entries of the trash are deleted here.
    async fn claim(&mut self, by: &Holder) -> Result<()> {
        self.sink.policy.expire(&self.sink.trash, &self.sink.context, &by.life).await;
        Ok(())
    }

    fn set_waiting(&mut self, waiting: Waiting) {
        self.sink.set_waiting(waiting);
    }

    fn abilities(&mut self) -> Option<&mut dyn CommitterAbilities> {
        Some(self)
    }

    async fn commit(&mut self, _: Epoch, staged: &[StagedRef], _: bool) -> Result<()> {
        let prefix = attempts::prefix(&self.sink.context.pipeline, self.sink.config.name()?);
        loop {
            let new = attempts::new_name(&prefix);
            let replaced = self.replace(&new, staged).await;
            if let Err(error) =
                attempts::drop_all(&self.sink.client, if replaced.is_ok() { &prefix } else { &new }).await
            {
                tracing::warn!(%error, "{new} could not be dropped; the next run will retry");
            }
            match replaced {
                Ok(replacement) => {
                    self.replacement = replacement;
                    break;
                }
                Err(error) => self.sink.retry.pause(error).await?,
            }
        }
        self.sink.retry.done();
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
        self.sink.clearable().await
    }
}

#[async_trait]
impl Rebuildable for Replacer {
    async fn claims(&mut self) -> Result<Vec<Claim>> {
        Ok(Vec::new())
    }

    async fn can_resume(&mut self, _: &[StagedRef]) -> Result<bool> {
        Ok(true)
    }

    /// Nothing is staged at the target.
    async fn discard(&mut self, _: &[StagedRef]) -> Result<()> {
        Ok(())
    }

    async fn adopt_replayed(&mut self, rows: u64) -> Result<()> {
        if self.sink.config.existing.is_some() {
            return Ok(());
        }
        let mut record = self.record()?;
        let entry = replace::with_replayed(&record.read().await?.entry, rows);
        record.write(&State { entry, ..State::default() }).await
    }

    fn replacement(&self) -> Replacement {
        self.replacement.clone()
    }

    fn receipt(&self) -> Option<Receipt> {
        None
    }
}
