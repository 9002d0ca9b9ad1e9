//! Commits an epoch as one snapshot in each of its tables, together with the ledger.
//!
//! Each attempt loads the table, and requires its main branch to be unchanged. So at most one attempt takes effect, even if it arrives
//! late, and after any failure the ledger says whether one has.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use conveyor_connector_sdk::replace;
use conveyor_connector_sdk::retry::Retry;
use conveyor_connector_sdk::trash::Policy;
use conveyor_model::life::Holder;
use conveyor_model::manifest::StagedRef;
use conveyor_model::rebuild::Clearable;
use conveyor_model::relational::is_keyed_result;
use conveyor_model::results::ResultEpoch;
use conveyor_model::sink::{
    Committer, CommitterAbilities, Countable, Holdings, Resettable, ResultTarget, SinkContext, Staging,
};
use conveyor_model::trash::Cause;
use conveyor_model::waits::Waiting;
use conveyor_model::{Epoch, Error, Result};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::config::WriteMode;
use super::ledger::{LINEAGE, Ledger, Record};
use super::merge::{Merge, Work};
use super::own_columns::{self, COLUMNS_MARK, is_own_result};
use super::staged::{self, Part, Step};
use super::target::{COMMITTED, Target, check_version};
use super::{append, compact, evolve, expire, trash};
use crate::codes;
use crate::errors::{damaged, unfit};
use crate::rest::TableName;
use crate::snapshot::{self, Edit, rows_of};
use crate::spec::manifest::Entry;
use crate::table::{CONCURRENCY, Manifests, Table};

pub(super) struct Publisher {
    pub(super) target: Target,
    pub(super) context: SinkContext,
    pub(super) policy: Policy,
    pub(super) staging: Arc<dyn Staging>,
    pub(super) ledger: Ledger,
    holder: Option<Holder>,
    pub(super) retry: Retry,
    /// The newest epoch that was seen in each table with a ledger.
    seen: BTreeMap<TableName, Option<Epoch>>,
    /// The newest epoch at the start, and whether all its tables had it.
    reached: Option<(Epoch, bool)>,
    /// A dropped table may have had a newer one.
    has_dropped: bool,
    /// See [`Record::tables`].
    tables: Option<usize>,
    manifests: BTreeMap<TableName, Manifests>,
    /// Staged files may be old only at the first commit.
    has_committed: bool,
    /// The next epoch has a whole result.
    is_whole: bool,
}

fn replaced(table: &TableName) -> Error {
    unfit(table, "it was dropped, renamed or restored, and lacks rows that were written to it")
        .help("bring it back as it was; or use `--reset`, which writes all rows again")
}

impl Publisher {
    /// Sends no request yet.
    pub(super) fn new(target: Target, context: SinkContext, staging: Arc<dyn Staging>) -> Self {
        Self {
            ledger: Ledger::new(&context.pipeline, &context.name),
            retry: target.config.connection.catalog.retry(),
            policy: Policy::of(&context),
            target,
            context,
            staging,
            holder: None,
            seen: BTreeMap::new(),
            reached: None,
            has_dropped: false,
            tables: None,
            manifests: BTreeMap::new(),
            has_committed: false,
            is_whole: false,
        }
    }

    /// The sink's tables that exist, each with its ledger.
    async fn records(&self) -> Result<Vec<(TableName, Record)>> {
        let (name, catalog) = (self.target.config.name()?, &self.target.catalog);
        let mut names = vec![name.clone()];
        if let Some((before, after)) = name.name.split_once(conveyor_connector_sdk::tables::PLACEHOLDER) {
            names = catalog.tables(&name.namespace).await?;
            names.retain(|one| one.name.starts_with(before) && one.name.ends_with(after));
        }
        let record = |name: TableName| async move {
            let table = match catalog.find(&name).await {
                // Another team's table in the namespace. A commit to one of the sink's own reports the error.
                Err(error)
                    if self.target.config.has_many()
                        && [codes::ICEBERG_REFUSED, codes::ICEBERG_UNFIT].contains(&error.code()) =>
                {
                    None
                }
                other => other?,
            };
            let record = table.map(|table| self.ledger.read(&table)).transpose()?;
            Ok::<_, Error>(record.flatten().map(|record| (name, record)))
        };
        let all: Vec<_> = stream::iter(names).map(record).buffered(CONCURRENCY).try_collect().await?;
        Ok(all.into_iter().flatten().collect())
    }

    fn now_ms(&self) -> i64 {
        self.context.clock.wall_us() / 1000
    }

    /// Commits an edit of `base` with its schema as in `evolved`. No requirement can test a property, so the ledger always moves the branch.
    pub(super) async fn send(
        &mut self,
        base: &Table,
        mut evolved: Table,
        mut edit: Edit,
        mut record: Record,
    ) -> Result<Table> {
        let mut updates = evolve::updates(base, &mut evolved);
        record.snapshot = snapshot::new_id();
        edit.merges_manifests = self.target.config.compacts();
        edit.summary.insert(self.ledger.property.clone(), serde_json::json!(record).to_string());
        let (now_ms, manifests) = (self.now_ms(), self.manifests.entry(base.name.clone()).or_default());
        updates.extend(edit.updates(&evolved, manifests, record.snapshot, now_ms).await?);
        updates.push(self.ledger.update(&record));
        for property in [COLUMNS_MARK, LINEAGE] {
            if let Some(value) = edit.summary.get(property) {
                updates.push(serde_json::json!({"action": "set-properties", "updates": {property: value}}));
            }
        }
        let table = self.target.catalog.commit(base, updates).await?;
        self.seen.insert(base.name.clone(), record.entry.epoch);
        Ok(table)
    }

    /// The files of a table's current snapshot, which an edit may then remove.
    pub(super) async fn live(&mut self, table: &Table) -> Result<Vec<Arc<Entry>>> {
        let listed = table.manifests(table.metadata.current()).await?;
        self.manifests.entry(table.name.clone()).or_default().live(table, &listed).await
    }

    async fn try_claim(&mut self, by: &Holder) -> Result<()> {
        let (table, config) = (self.target.created().await?, &self.target.config);
        let record = self.ledger.read(&table)?.unwrap_or_default();
        let entry =
            record.entry.claimed(by, &self.ledger.release()).map_err(|error| error.in_split(&table.name))?;
        let accepts_rows = config.mode != WriteMode::Changes
            || self.context.pipeline.is_replay()
            || record.replaces && is_own_result(&self.target, &table)
            || config.keep_existing_rows && !is_keyed_result(&self.context.schema);
        if !accepts_rows && entry.epoch <= self.context.forgotten && table.has_data_files().await? {
            return Err(unfit(&table.name, "it already has rows, which the changes may never delete").help(
                "drop or empty it; to apply a source's changes to those rows, set `keepExistingRows: true`",
            ));
        }
        if entry != record.entry {
            self.send(&table, table.clone(), Edit::default(), Record { entry, ..record }).await?;
        }
        Ok(())
    }

    /// Loads a table, or creates that of a first snapshot.
    async fn table(&self, name: &TableName, first: Option<&StagedRef>) -> Result<Table> {
        if let Some(table) = self.target.catalog.find(name).await? {
            return check_version(&table).map(|()| table);
        }
        let (part, _) = Part::get(first.ok_or_else(|| replaced(name))?, &*self.staging).await?;
        let lacks_rows =
            part.step == Step::Changes && (self.target.config.snapshots || self.seen.contains_key(name));
        if part.uuid.is_some() || lacks_rows {
            return Err(replaced(name));
        }
        let key = if part.has_duplicates { &[][..] } else { &part.key };
        self.target.catalog.create(name, &self.target.creation(name, &part.fields, key)?).await
    }

    /// A table's ledger with this epoch; `None` if it has the epoch.
    fn advanced(&self, name: &TableName, found: Option<Record>, epoch: Epoch) -> Result<Option<Record>> {
        let (is_new, record) = (found.is_none(), found.unwrap_or_default());
        if let Some(by) = self.holder.as_ref().filter(|by| by.life != record.entry.life) {
            record.entry.claimed(by, &self.ledger.release()).map_err(|error| error.in_split(name))?;
        }
        let Some(entry) = record.entry.committed(epoch, self.context.incarnation, self.holder.as_ref())?
        else {
            return Ok(None);
        };
        if !is_new && self.seen.get(name).is_some_and(|seen| *seen > record.entry.epoch) {
            return Err(replaced(name));
        }
        // After a reset, a single table may get the changes of another one.
        let source = record
            .source
            .filter(|_| self.target.config.has_many() || record.entry.epoch > self.context.forgotten);
        Ok(Some(Record {
            entry,
            source,
            more: false,
            tables: self.tables,
            replaces: is_keyed_result(&self.context.schema),
            ..record
        }))
    }

    /// The table with the newest epoch. The copy of a table that gets no more rows may have been dropped.
    async fn newest_table(&self) -> Result<Option<Table>> {
        let mut all = Vec::from_iter(self.seen.iter().map(|(name, epoch)| (epoch, name)));
        all.sort();
        for (_, name) in all.into_iter().rev() {
            match self.target.catalog.find(name).await? {
                None if self.target.config.has_many() => {}
                None => return Err(replaced(name)),
                found => return Ok(found),
            }
        }
        Ok(None)
    }

    /// Records the number of tables in one that exists, before an epoch that writes only new ones.
    async fn record_tables(&self, epoch: Epoch) -> Result<()> {
        let Some(table) = self.newest_table().await? else { return Ok(()) };
        let Some(record) = self.ledger.read(&table)? else { return Ok(()) };
        self.advanced(&table.name, Some(record.clone()), epoch)?;
        self.target
            .catalog
            .commit(&table, vec![self.ledger.update(&Record { tables: self.tables, ..record })])
            .await
            .map(drop)
    }

    /// Records an epoch without rows in one table, so that a catalog that has lost epochs differs from one that got none. It needs no
    /// snapshot: if the request arrives late, it takes effect only if no rows have followed.
    async fn pass(&mut self, epoch: Epoch) -> Result<()> {
        let Some(table) = self.newest_table().await? else { return Ok(()) };
        let (name, catalog) = (table.name.clone(), &self.target.catalog);
        let found = self.ledger.read(&table)?.ok_or_else(|| replaced(&name))?;
        if let Some(record) = self.advanced(&name, Some(found), epoch)? {
            catalog.commit(&table, vec![self.ledger.update(&record)]).await?;
            self.seen.insert(name, Some(epoch));
        }
        Ok(())
    }

    /// The table after the commit; `None` if it had the epoch. `more` says that other tables follow.
    async fn attempt(
        &mut self,
        name: &TableName,
        epoch: Epoch,
        more: bool,
        staged: &[&StagedRef],
        work: &mut Work,
    ) -> Result<Option<Table>> {
        let table = self.table(name, staged.first().copied()).await?;
        let found = self.ledger.read(&table)?;
        let is_new = found.is_none();
        let Some(mut record) = self.advanced(name, found, epoch)? else { return Ok(None) };
        let metadata = &table.metadata;
        if metadata.snapshot(record.snapshot).is_some_and(|ours| {
            metadata.current().is_none_or(|now| now.sequence_number < ours.sequence_number)
        }) {
            tracing::warn!(
                "`{name}` was rolled back; the sink continues, and does not write those rows again"
            );
        }
        record.more = more;
        let (mut edit, mut merge, mut work) = (Edit::default(), None, Some(work));
        let is_replaced = self.is_whole && is_own_result(&self.target, &table);
        let target = if is_replaced { own_columns::evolved(&self.target, &table)? } else { table.clone() };
        let (mut evolved, mut unused) = (target.clone(), Vec::new());
        for (at, staged) in staged.iter().enumerate() {
            let (mut part, batches) = Part::get(staged, &*self.staging).await?;
            super::renames::update(&target, &self.target.schema, &mut part);
            let follows_rows =
                at == 0 && part.step == Step::Changes && self.target.config.snapshots && part.uuid.is_none();
            if part.uuid.as_ref().is_some_and(|uuid| *uuid != metadata.table_uuid) || is_new && follows_rows {
                return Err(replaced(name));
            }
            let has_changed = part.uuid.is_some() && self.target.has_changed(&target, &part.fields);
            if has_changed && !is_replaced {
                evolved = self.target.with_columns(&table).map_err(|error| error.help(COMMITTED))?;
            }
            if let Step::Append(mut files) = part.step {
                if has_changed {
                    unused.extend(files.iter().map(|file| file.path.clone()));
                    files = append::rewrite(&self.target, &evolved, &part.fields, &files).await?;
                }
                edit.added.extend(files);
                continue;
            }
            if let Some(work) = work.take() {
                let live = if is_replaced { Vec::new() } else { self.live(&table).await? };
                merge = Some(Merge::new(&self.target, work, evolved.clone(), live, record.clone()));
            }
            merge.as_mut().expect("it was made").add(part, batches).await?;
        }
        if let Some(mut merge) = merge {
            edit = merge.finish().await?;
            (unused, evolved, record) = (merge.unused(&edit), merge.table, merge.record);
        } else if !self.has_committed {
            check_files(&table, &edit).await?;
        }
        if is_replaced {
            edit.removed = self.live(&table).await?;
            edit.summary
                .insert(COLUMNS_MARK.to_owned(), own_columns::mark(&evolved.metadata.schema().fields));
        }
        let table = self.send(&table, evolved, edit, record).await?;
        expire::remove(&table, unused).await;
        Ok(Some(table))
    }

    /// A failure loses nothing, and the next commit tries again.
    pub(super) async fn maintain(&mut self, mut table: Table) {
        let (Target { config, catalog, .. }, now_ms) = (&self.target, self.now_ms());
        let (name, manifests) = (table.name.clone(), self.manifests.entry(table.name.clone()).or_default());
        if config.compacts() {
            match compact::run(catalog, &table, manifests, now_ms).await {
                Ok(compacted) => table = compacted.unwrap_or(table),
                Err(error) => tracing::warn!(%error, "`{name}` is not compacted"),
            }
        }
        if config.expires(expire::is_requested(&table.metadata))
            && let Err(error) = expire::run(catalog, &table, config.maintenance.keep_snapshots, now_ms).await
        {
            tracing::warn!(%error, "old snapshots of `{name}` are not expired");
        }
    }
}

/// Others remove files that no snapshot lists after a few days.
pub(super) async fn check_files(table: &Table, edit: &Edit) -> Result<()> {
    for file in &edit.added {
        if !table.files.exists(&file.path).await? {
            return Err(damaged(&file.path, "it was deleted before its commit, probably as an orphan")
                .help("restore it; or drop the table and use `--reset`"));
        }
    }
    Ok(())
}

#[async_trait]
impl Committer for Publisher {
    async fn ledger(&mut self) -> Result<Option<Epoch>> {
        let records = self.records().await?;
        self.reached =
            records.iter().filter_map(|(_, record)| Some((record.entry.epoch?, !record.more))).max();
        self.has_dropped = records
            .iter()
            .map(|(_, record)| (record.entry.epoch, record.tables))
            .max()
            .is_some_and(|(_, tables)| tables > Some(records.len()));
        self.seen = records.into_iter().map(|(name, record)| (name, record.entry.epoch)).collect();
        Ok(self.reached.filter(|_| !self.has_dropped).map(|(epoch, _)| epoch))
    }

    fn place(&self) -> Option<String> {
        Some(format!("the property `{}` of `{}`", self.ledger.property, self.target.config.table))
    }

    fn start_over(&self) -> String {
        if self.target.config.mode == WriteMode::Append {
            replace::start_over(&self.target.config.table)
        } else {
            self.ledger.release()
        }
    }

    async fn owner(&mut self) -> Result<Option<String>> {
        Ok(self
            .records()
            .await?
            .into_iter()
            .map(|(_, record)| record.entry.life)
            .find(|life| !life.is_empty()))
    }

    async fn other_sinks(&mut self) -> Vec<String> {
        let table = async { self.target.catalog.find(&self.target.config.name()?).await }.await;
        table.ok().flatten().map(|table| self.ledger.others(&table)).unwrap_or_default()
    }

    /// With `{_table}`, there is no ledger before the first rows.
    fn check_has(&self, epoch: Epoch) -> Result<()> {
        match self.has_dropped
            || self.reached >= Some((epoch, true))
            || self.seen.is_empty() && self.target.config.has_many()
        {
            true => Ok(()),
            false => Err(replaced(&self.target.config.name()?)),
        }
    }

    /// With `{_table}`, each table is claimed by its first commit.
    async fn claim(&mut self, by: &Holder) -> Result<()> {
        while !self.target.config.has_many()
            && let Err(error) = self.try_claim(by).await
        {
            self.retry.pause(error).await?;
        }
        self.retry.done();
        self.holder = Some(by.clone());
        Ok(())
    }

    fn set_waiting(&mut self, waiting: Waiting) {
        self.retry.set_waiting(waiting);
    }

    fn abilities(&mut self) -> Option<&mut dyn CommitterAbilities> {
        Some(self)
    }

    async fn commit(&mut self, epoch: Epoch, staged: &[StagedRef], _: bool) -> Result<()> {
        let mut by_table = BTreeMap::<_, Vec<_>>::new();
        for part in staged {
            by_table.entry(staged::table_of(part)?).or_default().push(part);
        }
        if self.is_whole {
            // An empty result replaces the earlier one too.
            by_table.entry(self.target.config.name()?).or_default();
        }
        let new = by_table.keys().filter(|name| !self.seen.contains_key(name)).count();
        self.tables = self.target.config.has_many().then_some(self.seen.len() + new);
        while new > 0
            && new == by_table.len()
            && let Err(error) = self.record_tables(epoch).await
        {
            self.retry.pause(error).await?;
        }
        while by_table.is_empty()
            && let Err(error) = self.pass(epoch).await
        {
            self.retry.pause(error).await?;
        }
        self.retry.done();
        for (at, (name, staged)) in by_table.iter().enumerate() {
            let mut work = Work::default();
            let committed = loop {
                match self.attempt(name, epoch, at + 1 < by_table.len(), staged, &mut work).await {
                    Ok(table) => break table,
                    Err(error) => self.retry.pause(error).await?,
                }
            };
            self.retry.done();
            if let Some(table) = committed {
                self.maintain(table).await;
            }
        }
        self.has_committed |= !by_table.is_empty();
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
        let context = self.context.clone();
        let table = self.target.config.table.clone();
        replace::holdings(&context, table, async { Ok(self.clearable().await? == Some(Clearable::Table(0))) })
            .await
    }

    async fn clearable(&mut self) -> Result<Option<Clearable>> {
        if self.target.config.mode != WriteMode::Append {
            return Ok(None);
        }
        let Some(table) = self.target.catalog.find(&self.target.config.name()?).await? else {
            return Ok(Some(Clearable::Table(0)));
        };
        Ok(Some(Clearable::Table(rows_of(&self.live(&table).await?))))
    }
}

#[async_trait]
impl Resettable for Publisher {
    fn has_partial_commit(&self) -> bool {
        false
    }

    async fn clear(&mut self) -> Result<()> {
        let Some(table) = self.target.catalog.find(&self.target.config.name()?).await? else { return Ok(()) };
        // The rows stay if the run could not write new ones.
        self.target.fitted(&table)?;
        let mut edit = Edit { removed: self.live(&table).await?, ..Edit::default() };
        Ledger::forget_lineage(&table, &mut edit);
        let life = self.ledger.read(&table)?.unwrap_or_default().entry.life;
        let record = self.policy.record(&self.context, &life, Cause::Reset, &table.name);
        let trashed = trash::keep(record, &mut edit);
        self.send(&table, table.clone(), edit, Record::default()).await?;
        if let Some(record) = trashed {
            trash::announce(&record, &table, "");
        }
        Ok(())
    }
}

#[async_trait]
impl ResultTarget for Publisher {
    async fn is_empty(&mut self) -> Result<bool> {
        let Some(table) = self.target.catalog.find(&self.target.config.name()?).await? else {
            return Ok(true);
        };
        Ok(!table.has_data_files().await?)
    }

    async fn can_replace_result(&mut self) -> Result<bool> {
        let Some(table) = self.target.catalog.find(&self.target.config.name()?).await? else {
            return Ok(false);
        };
        Ok(is_own_result(&self.target, &table)
            && self.ledger.read(&table)?.is_some_and(|record| record.replaces))
    }

    fn set_result(&mut self, epoch: ResultEpoch) {
        self.is_whole = epoch.is_whole;
    }
}
