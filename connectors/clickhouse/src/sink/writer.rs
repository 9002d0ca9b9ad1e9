//! Converts rows to their table's types, and stages them. Each staged object is one insert or one truncate.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, BooleanArray, RecordBatch, UInt8Array};
use arrow::compute::{concat_batches, filter_record_batch};
use arrow::datatypes::{Field, SchemaRef};
use async_trait::async_trait;
use conveyor_connector_sdk::retry::Retry;
use conveyor_connector_sdk::tables::{self, Part};
use conveyor_model::changes::TABLE;
use conveyor_model::cold_sort::ColdSort as _;
use conveyor_model::dead_letter::RowError;
use conveyor_model::manifest::StagedRef;
use conveyor_model::relational::is_keyed_result;
use conveyor_model::sink::{Refused, Sink, SinkContext, Staging};
use conveyor_model::waits::Waiting;
use conveyor_model::{Batch, Epoch, Incarnation, Result};

use super::changes::{Action, actions, add_origins, is_listed};
use super::config::{Config, WriteMode};
use super::layout::Layout;
use super::ledger::Ledger;
use super::{dry_run, rebuild, result};
use crate::client::{Client, broken};
use crate::codes;
use crate::sql::{TableName, literal};
use crate::table::{DELETED, Table, unfit};

/// Rows are staged at this size. Each insert makes a part, so they should be few.
pub(super) const INSERT_BYTES: u64 = 32 << 20;

type Insert = (Layout, Vec<RecordBatch>);

pub(super) struct Writer {
    config: Config,
    client: Client,
    schema: SchemaRef,
    staging: Arc<dyn Staging>,
    incarnation: Incarnation,
    may_be_outdated: bool,
    is_rebuild: bool,
    /// As they were at their first use in this epoch.
    tables: BTreeMap<TableName, Option<Table>>,
    open: BTreeMap<TableName, VecDeque<Insert>>,
    origins: BTreeSet<String>,
    held: u64,
    staged: Vec<StagedRef>,
    bytes: u64,
    retry: Retry,
}

impl Writer {
    pub(super) async fn open(
        config: Config,
        context: &SinkContext,
        staging: Arc<dyn Staging>,
    ) -> Result<Self> {
        let mut writer = Self {
            client: config.server.client()?,
            schema: context.schema.clone(),
            staging,
            incarnation: context.incarnation,
            may_be_outdated: context.pipeline.is_replay()
                && config.mode != WriteMode::Append
                && !config.replay_overwrites,
            is_rebuild: context.rebuild.is_some(),
            tables: BTreeMap::new(),
            open: BTreeMap::new(),
            origins: BTreeSet::new(),
            held: 0,
            staged: Vec::new(),
            bytes: 0,
            retry: config.server.retry(),
            config,
        };
        if writer.config.mode == WriteMode::Changes && !writer.config.has_many() {
            let state = Ledger::new(writer.client.clone(), &writer.config, context)?.read().await?;
            if state.reset == context.forgotten && !is_keyed_result(&context.schema) {
                writer.origins = state.origins;
                writer.check_listed_again(&state.listed).await?;
            }
        }
        // A version column of the table's own keeps a newer row anyway.
        if writer.may_be_outdated && writer.config.mode == WriteMode::Upsert {
            let table = writer.describe(&writer.config.name()?).await?;
            let version = table.filter(|table| table.has_own_versions()).and_then(Table::version);
            writer.may_be_outdated =
                version.is_none_or(|column| context.schema.index_of(&column.name).is_err());
        }
        // An insert without rows creates the table, and checks that a copy starts empty.
        if !writer.config.has_many()
            && (writer.config.mode == WriteMode::Changes
                || writer.describe(&writer.config.name()?).await?.is_none())
        {
            writer.add_rows(&RecordBatch::new_empty(context.schema.clone())).await?;
        }
        Ok(writer)
    }

    /// A source table that was left out for a while gets a new snapshot, which would not remove the rows deleted since.
    async fn check_listed_again(&self, before: &[String]) -> Result<()> {
        let (name, is_shared) = (self.config.name()?, self.config.key.iter().any(|column| column == TABLE));
        for origin in self
            .origins
            .iter()
            .filter(|origin| is_listed(&self.config.listed, origin) && !is_listed(before, origin))
        {
            let own = if is_shared { format!("WHERE {TABLE} = {}", literal(origin)) } else { String::new() };
            let rows: u64 = self.client.value(&format!("SELECT count() FROM {name} FINAL {own}")).await?;
            if rows > 0 {
                return Err(unfit(
                    &name,
                    format!("it has {rows} rows of `{origin}` from before that was left out of the source"),
                )
                .help("empty the table and use `--reset` with `snapshot: true`"));
            }
        }
        Ok(())
    }

    async fn describe(&mut self, name: &TableName) -> Result<Option<&Table>> {
        while !self.tables.contains_key(name) {
            match Table::describe(&self.client, name).await {
                Ok(mut table) => {
                    table.take_if(|table| {
                        self.is_rebuild && rebuild::is_outdated(&self.config, &self.schema, table)
                            || result::is_outdated(&self.config, &self.schema, table)
                    });
                    self.tables.insert(name.clone(), table);
                }
                Err(error) => self.retry.pause(error).await?,
            }
        }
        self.retry.done();
        Ok(self.tables[name].as_ref())
    }

    async fn add_rows(&mut self, rows: &RecordBatch) -> Result<Refused> {
        let name = self.config.name()?;
        self.describe(&name).await?;
        let mut layout = Layout::of_rows(&self.config, &self.schema, self.tables[&name].as_ref())?;
        // The key of a result identifies its rows, whichever tables they come from.
        if self.config.mode == WriteMode::Changes && !is_keyed_result(&self.schema) {
            layout.origins.clone_from(&self.origins);
            add_origins(rows, &mut layout, &self.config.listed)?;
            self.origins.clone_from(&layout.origins);
        }
        self.add(&layout, rows).await
    }

    async fn add_tables(&mut self, rows: &RecordBatch) -> Result<Refused> {
        let (parts, mut refused) = tables::split_texts(rows)?;
        // The engine repeats a write that fails here, so nothing is added yet.
        for Part { definition, .. } in &parts {
            self.describe(&self.config.copy_of(&definition.schema, &definition.name)?).await?;
        }
        for Part { definition, rows, indices } in parts {
            let table = self.tables[&self.config.copy_of(&definition.schema, &definition.name)?].as_ref();
            let added = rows.schema_ref().fields()[definition.columns.len()..]
                .iter()
                .map(|field| Field::clone(field));
            let (layout, mut columns) =
                (Layout::of_copy(&self.config, &definition, added, table)?, named(&rows));
            for ((_, texts), column) in columns
                .iter_mut()
                .zip(&definition.columns)
                .filter(|(_, column)| column.field().data_type().is_binary())
            {
                *texts = tables::parse(texts.as_string_view(), column.field().data_type())?;
            }
            let own = self.add(&layout, &RecordBatch::try_from_iter(columns).map_err(broken)?).await?;
            refused.extend(own.into_iter().map(|(row, why)| (indices[row], why)));
        }
        refused.cold_sort_by_key(|(row, _)| *row);
        Ok(refused)
    }

    async fn dry_run(&mut self, layout: &Layout, rows: &RecordBatch) -> Result<Refused> {
        let Some(table) = &self.tables[&layout.table] else { return Ok(Refused::new()) };
        loop {
            match dry_run::rejected(&self.client, layout, table, rows).await {
                Ok(refused) => return Ok(refused),
                // Rows of other tables are added already, so the engine must not repeat this write.
                Err(error) => self.retry.pause(error).await.map_err(broken)?,
            }
        }
    }

    async fn add(&mut self, layout: &Layout, rows: &RecordBatch) -> Result<Refused> {
        let (mut columns, mut all) = (named(rows), Vec::new());
        if self.config.mode == WriteMode::Changes {
            all = actions(rows, layout, self.config.ordered)?;
            columns.push((
                DELETED,
                Arc::new(UInt8Array::from_iter_values(
                    all.iter().map(|action| u8::from(*action == Action::Delete)),
                )),
            ));
        }
        let (rows, mut refused) =
            layout.convert(&RecordBatch::try_from_iter(columns).map_err(broken)?, &self.config)?;
        for (row, why) in self.dry_run(layout, &rows).await? {
            refused.entry(row).or_insert(why);
        }
        self.retry.done();
        let (mut keep, mut start) = (vec![true; rows.num_rows()], 0);
        refused.keys().for_each(|row| keep[*row] = false);
        for (row, action) in all
            .into_iter()
            .enumerate()
            .filter(|(_, action)| !matches!(action, Action::Write | Action::Delete))
        {
            keep[row] = false;
            refused.remove(&row);
            if let Action::Refuse(why) = action {
                refused.insert(row, RowError::new(codes::CLICKHOUSE_CHANGE, why));
            } else if let Action::Truncate(source) = action {
                if row > start {
                    self.push(layout, rows.slice(start, row - start), &keep[start..row])?;
                }
                self.push(
                    &Layout { truncates: true, source: layout.source.clone().or(source), ..layout.clone() },
                    rows.slice(0, 0),
                    &[],
                )?;
                start = row + 1;
            }
        }
        self.push(layout, rows.slice(start, keep.len() - start), &keep[start..])?;
        Ok(refused.into_iter().collect())
    }

    fn push(&mut self, layout: &Layout, mut rows: RecordBatch, keep: &[bool]) -> Result<()> {
        if keep.contains(&false) {
            rows = filter_record_batch(&rows, &BooleanArray::from(keep.to_vec())).map_err(broken)?;
        }
        self.held += conveyor_model::credit::cost(&rows) + 256 * rows.num_columns() as u64;
        let inserts = self.open.entry(layout.table.clone()).or_default();
        match inserts
            .back_mut()
            .filter(|(open, batches)| open == layout && batches[0].schema_ref() == rows.schema_ref())
        {
            Some((_, batches)) => batches.push(rows),
            None => inserts.push_back((layout.clone(), vec![rows])),
        }
        Ok(())
    }

    /// It can be repeated after a failure.
    async fn stage(&mut self) -> Result<()> {
        for inserts in self.open.values_mut() {
            while let Some((layout, batches)) = inserts.front_mut() {
                *batches = vec![concat_batches(batches[0].schema_ref(), &*batches).map_err(broken)?];
                let staged =
                    self.staging.put(&[layout.attach(batches[0].clone(), self.incarnation)?]).await?;
                self.bytes += staged.bytes;
                self.staged.push(staged);
                inserts.pop_front();
            }
        }
        self.held = 0;
        Ok(())
    }
}

fn named(rows: &RecordBatch) -> Vec<(&str, ArrayRef)> {
    rows.schema_ref()
        .fields()
        .iter()
        .map(|field| field.name().as_str())
        .zip(rows.columns().to_vec())
        .collect()
}

#[async_trait]
impl Sink for Writer {
    async fn write(&mut self, batch: Batch) -> Result<Refused> {
        if self.may_be_outdated {
            let why = "the table may have a newer row with this key: have the source send its current row, or replay with `replayOverwrites: true` in the sink";
            return Ok((0..batch.num_rows())
                .map(|row| (row, RowError::new(codes::CLICKHOUSE_CHANGE, why)))
                .collect());
        }
        if self.held >= INSERT_BYTES {
            self.stage().await?;
        }
        if self.config.has_many() {
            self.add_tables(batch.rows()).await
        } else {
            self.add_rows(batch.rows()).await
        }
    }

    async fn prepare(&mut self, _: Epoch) -> Result<Vec<StagedRef>> {
        self.stage().await?;
        self.tables.clear();
        Ok(std::mem::take(&mut self.staged))
    }

    fn bytes(&self) -> u64 {
        self.bytes
    }

    fn set_waiting(&mut self, waiting: Waiting) {
        self.retry.set_waiting(waiting);
    }
}
