//! Sends the staged objects of an epoch one by one. The ledger names each before it is sent, so at most one is in doubt.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, UInt64Array};
use async_trait::async_trait;
use conveyor_connector_sdk::replace;
use conveyor_connector_sdk::retry::Retry;
use conveyor_connector_sdk::staged::Entry;
use conveyor_connector_sdk::trash::Policy;
use conveyor_model::changes::TABLE;
use conveyor_model::life::Holder;
use conveyor_model::manifest::StagedRef;
use conveyor_model::plan::Delivery;
use conveyor_model::rebuild::Clearable;
use conveyor_model::relational::is_keyed_result;
use conveyor_model::results::ResultEpoch;
use conveyor_model::sink::{
    Committer, CommitterAbilities, Countable, Holdings, Resettable, ResultTarget, SinkContext, Staging,
};
use conveyor_model::text::hex;
use conveyor_model::trash::Cause;
use conveyor_model::waits::Waiting;
use conveyor_model::{Epoch, Error, Result};
use sha2::{Digest as _, Sha256};

use super::config::{Config, WriteMode};
use super::layout::Layout;
use super::ledger::{Current, Ledger, State};
use super::recovery::{Insert, new_mark};
use super::trash::DatabaseTrash;
use super::{attempts, ddl, grants, own_columns, result};
use crate::client::{Client, broken};
use crate::codes;
use crate::sql::{TableName, list, literal, quoted};
use crate::table::{DELETED, Table, VERSION, unfit};
use crate::types::Type;

pub(super) struct Publisher {
    pub(super) config: Config,
    pub(super) context: SinkContext,
    pub(super) client: Client,
    pub(super) staging: Arc<dyn Staging>,
    pub(super) policy: Policy,
    pub(super) trash: DatabaseTrash,
    ledger: Ledger,
    state: State,
    holder: Option<Holder>,
    /// The tables whose greatest `_version` has been read.
    versioned: BTreeSet<TableName>,
    /// The next epoch has a whole result.
    is_whole: bool,
    pub(super) retry: Retry,
}

impl Publisher {
    pub(super) fn new(config: Config, context: SinkContext, staging: Arc<dyn Staging>) -> Result<Self> {
        let (client, retry) = (config.server.client()?, config.server.retry());
        let ledger = Ledger::new(client.clone(), &config, &context)?;
        Ok(Self {
            policy: Policy::of(&context),
            trash: DatabaseTrash::new(client.clone(), &config)?,
            config,
            context,
            client,
            staging,
            ledger,
            state: State::default(),
            holder: None,
            versioned: BTreeSet::new(),
            is_whole: false,
            retry,
        })
    }

    /// `next` follows the last object that the server has confirmed, which the ledger may not have yet.
    async fn publish(&mut self, epoch: Epoch, staged: &[StagedRef], next: &mut Option<usize>) -> Result<()> {
        loop {
            // Each time, so that a process which was replaced stops.
            self.state = self.ledger.read().await?;
            let Some(entry) =
                self.state.entry.committed(epoch, self.context.incarnation, self.holder.as_ref())?
            else {
                return Ok(());
            };
            let name = |at: usize| name_of(&staged[at], &entry.life, epoch, at);
            let current = self.state.current.as_ref().map(|current| &current.object);
            let begun = next.or_else(|| (0..staged.len()).find(|at| current == Some(&name(*at))));
            if self.is_whole && begun.is_none() && self.replace_result(epoch, staged).await? {
                *next = Some(staged.len());
                continue;
            }
            let at = begun.unwrap_or(0);
            let Some(one) = staged.get(at) else {
                (self.state.entry, self.state.current) = (entry, None);
                return self.ledger.write(&self.state).await;
            };
            let rows =
                self.staging.get(one).await?.pop().ok_or_else(|| broken("a staged object is empty"))?;
            let with_file =
                |e: Error| if e.code() == codes::CLICKHOUSE_IN_DOUBT { e.in_split(&one.publish) } else { e };
            self.apply(name(at), &rows).await.map_err(with_file)?;
            self.retry.on_progress();
            *next = Some(at + 1);
        }
    }

    /// The table of a result, if the sink may replace it.
    async fn replaceable(&self) -> Result<Option<Table>> {
        let Self { config, client, context, .. } = self;
        let table = Table::describe(client, &config.name()?).await?;
        let Some(table) = table.filter(|table| result::is_own(config, &context.schema, table)) else {
            return Ok(None);
        };
        Ok(grants::can_exchange(client, config).await?.then_some(table))
    }

    /// Exchanges the table for one with the rows of this epoch. Returns false if they can be inserted as usual.
    async fn replace_result(&mut self, epoch: Epoch, staged: &[StagedRef]) -> Result<bool> {
        let (name, client) = (self.config.name()?, self.client.clone());
        let Some(old) = self.replaceable().await? else { return Ok(false) };
        if !result::is_outdated(&self.config, &self.context.schema, &old)
            && ddl::is_empty(&client, &name).await?
        {
            return Ok(false);
        }
        let prefix = attempts::prefix(&self.context.pipeline, name.clone());
        let new = attempts::new_name(&prefix);
        self.ledger.version += 1;
        let exchange = async {
            result::fill(self, (&new, &old), staged, self.ledger.version).await?;
            // A process that was replaced stops here, or its successor drops `new` before it writes a later epoch.
            self.state = self.ledger.read().await?;
            self.state.entry.committed(epoch, self.context.incarnation, self.holder.as_ref())?;
            ddl::run(&client, &[format!("EXCHANGE TABLES {new} AND {name}")]).await
        };
        let exchanged = exchange.await;
        let dropped = attempts::drop_all(&client, if exchanged.is_ok() { &prefix } else { &new }).await;
        exchanged.and(dropped)?;
        self.versioned.remove(&name);
        (self.state.reset, self.state.tables) = (self.context.forgotten, [(name.to_string(), None)].into());
        self.ledger.write(&self.state).await.map(|()| true)
    }

    async fn apply(&mut self, object: String, rows: &RecordBatch) -> Result<()> {
        let earlier = self.state.current.take().filter(|current| current.object == object);
        let mut current = earlier.unwrap_or_else(|| Current {
            object: object.clone(),
            sent: None,
            first_mark: None,
            resends: 0,
        });
        self.state.current = Some(current.clone());
        if self.config.skip_insert == Some(current.id()) {
            return Ok(());
        }
        if self.config.resend_insert == Some(current.id()) {
            (current.sent, current.resends) = (None, current.resends + 1);
        }
        let layout = Layout::of_staged(rows)?;
        let (table, name) = (self.table(&layout).await?, &layout.table);
        let needs_token =
            layout.key.is_empty() && rows.num_rows() > 0 && self.context.delivery == Delivery::ExactlyOnce;
        if needs_token && Layout::staged_by(rows).is_some_and(|by| Some(by) < self.state.since) {
            return Err(self.ledger.behind());
        }
        let is_repeat = current.sent.is_some();
        if needs_token && !is_repeat {
            current.sent = Some(Vec::new());
            current.first_mark =
                table.marks_inserts().then(|| new_mark(&object, self.context.clock.wall_us()));
        }
        let has_versions = self.config.mode != WriteMode::Append && !table.has_own_versions();
        if has_versions && !self.versioned.contains(name) {
            self.ledger.version = self
                .ledger
                .version
                .max(self.client.value(&format!("SELECT max({VERSION}) FROM {name}")).await?);
            self.versioned.insert(name.clone());
        }
        let first = self.ledger.version.saturating_add(1);
        self.ledger.version = first
            .checked_add(rows.num_rows() as u64)
            .ok_or_else(|| unfit(name, "its `_version` has the greatest value"))?;
        self.state.current = Some(current.clone());
        self.ledger.write(&self.state).await?;
        if layout.truncates {
            return self.truncate(&layout, &table, first).await;
        }
        let versions = has_versions
            .then(|| Arc::new(UInt64Array::from_iter_values(first..self.ledger.version)) as ArrayRef);
        let (rows, added) =
            (self.refitted(&layout, &table, rows)?, Vec::from_iter(versions.map(|all| (VERSION, all))));
        if !layout.key.is_empty() {
            // A row with a key can be written again, and must then get its new version.
            return self.client.insert(name, &rows, added, &object, &format!("{object}-{first}")).await;
        }
        let mut insert = Insert { client: &self.client, name, table: &table, rows, added, current };
        if is_repeat {
            if insert.recover().await? {
                return Ok(());
            }
            // The ledger is first, so that no later attempt counts rows that are being deleted.
            insert.current.resends += 1;
            self.state.current = Some(insert.current.clone());
            self.ledger.write(&self.state).await?;
            insert.delete_earlier().await?;
        }
        insert.send().await
    }

    /// Removes the rows before a version.
    async fn truncate(&self, layout: &Layout, table: &Table, version: u64) -> Result<()> {
        let (name, key) = (&layout.table, list(layout.key.iter().map(quoted)));
        let source =
            layout.source.as_ref().filter(|_| !self.config.has_many() && table.column(TABLE).is_some());
        if source.is_some() {
            let unnamed =
                format!("SELECT count() FROM {name} FINAL WHERE ifNull(toString({TABLE}), '') = ''");
            let rows: u64 = self.client.value(&unnamed).await?;
            if rows > 0 {
                return Err(unfit(
                    name,
                    format!("a source table was truncated, and {rows} rows have no name in `_table`"),
                )
                .help("empty the table and use `--reset` with `snapshot: true`"));
            }
        }
        let statement = match source {
            // A mutation cannot read `_table`, which is also the name of a virtual column.
            Some(source) => format!(
                "INSERT INTO {name} ({key}, {VERSION}, {DELETED}) SELECT {key}, {version}, 1 FROM {name} FINAL WHERE {TABLE} = {}",
                literal(source)
            ),
            None if table.is_distributed() => format!(
                "INSERT INTO {name} ({key}, {VERSION}, {DELETED}) SELECT {key}, {version}, 1 FROM {name} FINAL"
            ),
            None => format!("ALTER TABLE {name} DELETE WHERE {VERSION} < {version}"),
        };
        self.client
            .run(
                &[
                    ("mutations_sync", "2"),
                    ("insert_distributed_sync", "1"),
                    ("max_partitions_per_insert_block", "0"),
                ],
                statement,
            )
            .await
    }

    /// Refuses a table with rows as the target of a result that has written none since it was reset.
    async fn check_empty(&self) -> Result<()> {
        let name = TableName::parse(&self.config.table)?;
        let has_written =
            self.state.reset == self.context.forgotten && self.state.tables.contains_key(&name.to_string());
        if has_written
            || Table::describe(&self.client, &name).await?.is_none()
            || ddl::is_empty(&self.client, &name).await?
            || self.state.entry.epoch.is_some() && self.replaceable().await?.is_some()
        {
            return Ok(());
        }
        Err(unfit(&name, "it already has rows, which the result of the steps would not replace")
            .help("truncate it, or write to another table"))
    }

    /// The table, after creating or altering it.
    async fn table(&mut self, layout: &Layout) -> Result<Table> {
        let (name, is_replay) = (&layout.table, self.context.pipeline.is_replay());
        if std::mem::replace(&mut self.state.reset, self.context.forgotten) != self.context.forgotten {
            (self.state.tables, self.state.origins) = (BTreeMap::new(), BTreeSet::new());
        }
        self.state.origins.extend(layout.origins.iter().cloned());
        self.state.listed.clone_from(&self.config.listed);
        let (found, source) = (
            Table::describe(&self.client, name).await?,
            layout.source.clone().filter(|_| self.config.has_many()),
        );
        let is_copy = self.config.mode == WriteMode::Changes && self.config.create && !is_replay;
        let (known, follows) = (self.state.tables.remove(&name.to_string()), source.is_some() && is_copy);
        match (&found, &known) {
            (_, Some(Some(other))) if Some(other) != source.as_ref() => {
                return Err(unfit(name, format!("it is the copy of `{other}`"))
                    .help("write `table: '{_table}'` to keep schemas apart"));
            }
            (None, Some(_)) if !layout.truncates => {
                return Err(unfit(name, "it was dropped or renamed, and would lack its earlier rows").help("restore it, or create it yourself to continue with new rows; `--reset` then writes all rows again"));
            }
            (Some(_), None) if is_copy && !ddl::is_empty(&self.client, name).await? => {
                return Err(unfit(name, "it has rows from before this copy began")
                    .help("truncate or drop it; to keep them, set `create: false`"));
            }
            _ => {}
        }
        let statements = match &found {
            None if self.config.create => {
                let is_marked = !self.config.has_many();
                let mark = if is_marked { own_columns::layout_mark(layout) } else { String::new() };
                ddl::create_table(&self.client, &self.config, layout, true, &mark).await?
            }
            Some(table) if follows && !layout.truncates => {
                ddl::follow(&self.client, &self.config, layout, table).await?
            }
            Some(table) => ddl::add_columns(layout, table),
            None => Vec::new(),
        };
        if known.is_some() && !statements.is_empty() {
            // The object before this one may not fit the altered table, so it must not be sent again.
            self.state
                .tables
                .extend(statements[0].starts_with("ALTER").then(|| (name.to_string(), source.clone())));
            self.ledger.write(&self.state).await?;
        }
        match &found {
            Some(table) => own_columns::alter(&self.client, name, table, &statements).await?,
            None => ddl::run(&self.client, &statements).await?,
        }
        self.state.tables.insert(name.to_string(), source);
        let table = if statements.is_empty() { found } else { Table::describe(&self.client, name).await? };
        table.ok_or_else(|| ddl::missing(name))
    }

    /// Checks the rows again if the table has been altered since they were staged.
    pub(super) fn refitted(&self, layout: &Layout, table: &Table, rows: &RecordBatch) -> Result<RecordBatch> {
        let changed = |why: &str| {
            unfit(&layout.table, why)
                .help("make the table accept the committed rows, and start again: none is lost")
        };
        if let Some(why) = table
            .fault(&layout.key, self.config.mode == WriteMode::Changes)
            .filter(|_| self.config.mode != WriteMode::Append)
        {
            return Err(changed(&why));
        }
        let mut now = layout.clone();
        for (name, kind) in &mut now.columns {
            let found = table.column(name).ok_or_else(|| changed(&format!("it has no column `{name}`")))?;
            if Type::parse(&found.kind) != Type::parse(kind) {
                kind.clone_from(&found.kind);
            }
        }
        if now == *layout {
            return Ok(rows.clone());
        }
        let (rows, refused) = now.convert(rows, &self.config)?;
        refused.values().next().map_or(Ok(rows), |error| Err(changed(&error.message)))
    }
}

/// Unique among the inserts of all pipelines, even of those with equal rows.
fn name_of(staged: &StagedRef, life: &str, epoch: Epoch, index: usize) -> String {
    format!(
        "conveyor-{}",
        hex(&Sha256::digest(format!("{life}/{}/{index}/{}", epoch.0, staged.staged))[..16])
    )
}

#[async_trait]
impl Committer for Publisher {
    async fn ledger(&mut self) -> Result<Option<Epoch>> {
        self.state = self.ledger.read().await?;
        Ok(self.state.entry.epoch)
    }

    fn place(&self) -> Option<String> {
        Some(self.ledger.table.to_string())
    }

    fn start_over(&self) -> String {
        if self.config.mode == WriteMode::Append {
            replace::start_over(&self.config.table)
        } else {
            self.ledger.release()
        }
    }

    async fn owner(&mut self) -> Result<Option<String>> {
        Ok(Some(self.ledger.read().await?.entry.life).filter(|life| !life.is_empty()))
    }

    async fn claim(&mut self, by: &Holder) -> Result<()> {
        self.state = self.ledger.read().await?;
        if self.state.entry.life.is_empty() {
            self.state.since = Some(by.incarnation);
        }
        self.state.entry = self.state.entry.claimed(by, &self.ledger.release())?;
        if is_keyed_result(&self.context.schema) {
            self.check_empty().await?;
        }
        own_columns::widen(&self.client, &self.config, &self.context.schema).await?;
        self.holder = Some(by.clone());
        self.ledger.write(&self.state).await?;
        self.policy.expire(&self.trash, &self.context, &by.life).await;
        Ok(())
    }

    fn check_has(&self, epoch: Epoch) -> Result<()> {
        if self.state.entry.epoch < Some(epoch) { Err(self.ledger.behind()) } else { Ok(()) }
    }

    fn set_waiting(&mut self, waiting: Waiting) {
        self.retry.set_waiting(waiting);
    }

    fn abilities(&mut self) -> Option<&mut dyn CommitterAbilities> {
        Some(self)
    }

    async fn commit(&mut self, epoch: Epoch, staged: &[StagedRef], _: bool) -> Result<()> {
        let mut next = None;
        while let Err(error) = self.publish(epoch, staged, &mut next).await {
            self.retry.pause(error).await?;
        }
        self.retry.done();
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
        let is_empty = async {
            let name = self.config.name()?;
            Ok(match Table::describe(&self.client, &name).await? {
                Some(table) => table.engine().0 != "Null" && ddl::is_empty(&self.client, &name).await?,
                None => true,
            })
        };
        replace::holdings(&self.context, &self.config.table, is_empty).await
    }

    async fn clearable(&mut self) -> Result<Option<Clearable>> {
        if self.config.mode != WriteMode::Append {
            return Ok(None);
        }
        Ok(Some(Clearable::Table(ddl::count(&self.client, &self.config.name()?).await?)))
    }
}

#[async_trait]
impl Resettable for Publisher {
    fn has_partial_commit(&self) -> bool {
        self.state.current.is_some()
    }

    async fn clear(&mut self) -> Result<()> {
        let name = self.config.name()?;
        let table = Table::describe(&self.client, &name).await?;
        // The rows stay if the run could not write new ones.
        Layout::of_rows(&self.config, &self.context.schema, table.as_ref())?;
        let has_rows = ddl::count(&self.client, &name).await? > 0;
        if has_rows
            && table
                .as_ref()
                .is_some_and(|table| !table.views.is_empty() || table.engine().0 == "Distributed")
        {
            return Err(unfit(&name, "its rows are also in other tables, where they would count twice")
                .help("empty it and those tables, and repeat this command"));
        }
        let life = self.ledger.read().await?.entry.life;
        let record = self.policy.record(&self.context, &life, Cause::Reset, &self.config.table);
        let trashed = match record.zip(table) {
            Some((record, table)) => self.trash.keep(self.policy, record, &name, &table).await?,
            None => None,
        };
        Ledger::of_lineage(self.client.clone(), &self.config, &self.context)?
            .replace(Entry::default())
            .await?;
        // The ledger is first: if the rest does not follow, the next start finds that epochs are missing.
        self.ledger.write(&State::default()).await?;
        ddl::run(
            &self.client,
            Vec::from_iter(has_rows.then(|| format!("TRUNCATE TABLE {name} SYNC"))).as_slice(),
        )
        .await?;
        if let Some(record) = trashed {
            record.announce(&self.trash.query(&record), "");
        }
        Ok(())
    }
}

#[async_trait]
impl ResultTarget for Publisher {
    async fn is_empty(&mut self) -> Result<bool> {
        let name = self.config.name()?;
        Ok(Table::describe(&self.client, &name).await?.is_none()
            || ddl::is_empty(&self.client, &name).await?)
    }

    async fn can_replace_result(&mut self) -> Result<bool> {
        Ok(self.ledger().await?.is_some() && self.replaceable().await?.is_some())
    }

    fn set_result(&mut self, epoch: ResultEpoch) {
        self.is_whole = epoch.is_whole;
    }
}
