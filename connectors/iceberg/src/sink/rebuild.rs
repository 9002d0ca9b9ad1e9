//! The committer of a rebuild: one snapshot removes the table's files, adds the new ones, and changes the columns if need be.

use std::collections::{BTreeMap, BTreeSet};

use async_trait::async_trait;
use conveyor_connector_sdk::lineage::{Earlier, Lineage};
use conveyor_connector_sdk::replace::{self, Existing};
use conveyor_connector_sdk::trash::TableRecord;
use conveyor_model::manifest::StagedRef;
use conveyor_model::rebuild::{ADVICE_FOR_PARTITIONS, Claim, Clearable, Rebuild, Receipt, Replacement};
use conveyor_model::sink::{Committer, CommitterAbilities, Countable, Holdings, Rebuildable};
use conveyor_model::trash::Cause;
use conveyor_model::waits::Waiting;
use conveyor_model::{Epoch, Result};

use super::committer::{Publisher, check_files};
use super::ledger::{LINEAGE, Ledger, Record};
use super::own_columns::{COLUMNS_MARK, evolved, follows_rows, mark, marked_creation};
use super::staged::{Part, Step};
use super::target::{Target, written_fields};
use super::{expire, trash};
use crate::errors::unfit;
use crate::snapshot::{Edit, rows_of};
use crate::spec::manifest::{Content, DataFile};
use crate::table::Table;

pub(super) struct Replacer {
    /// It has the ledger of the sink [`replace::SINK`].
    sink: Publisher,
    rebuild: Rebuild,
    lineage: Lineage,
    replacement: Replacement,
}

/// Identifies the table, the columns and the partitions for which files are written.
pub(super) fn label(table: &Table) -> String {
    let layout = serde_json::json!([written_fields(table), table.metadata.default_spec_id]).to_string();
    format!("{} {:016x}", table.metadata.table_uuid, conveyor_model::hash::fnv1a(layout))
}

/// The table as it is, and with the columns that the commit gives it. A missing one is created, because its location is needed.
pub(super) async fn tables(target: &Target) -> Result<(Table, Table)> {
    let name = target.config.name()?;
    let table = match target.catalog.find(&name).await? {
        Some(table) => table,
        None => target.catalog.create(&name, &marked_creation(target)?).await?,
    };
    evolved(target, &table).map(|evolved| (table, evolved))
}

fn rows_by_partition<'a>(files: impl Iterator<Item = &'a DataFile>) -> BTreeMap<String, u64> {
    let mut rows = BTreeMap::new();
    for file in files.filter(|file| file.content == Content::Data) {
        *rows.entry(format!("{:?}", file.partition)).or_default() += file.rows as u64;
    }
    rows
}

impl Replacer {
    pub(super) fn new(sink: Publisher, rebuild: Rebuild) -> Self {
        let lineage = Lineage::new(&sink.context.pipeline, &rebuild);
        Self { sink, rebuild, lineage, replacement: Replacement::Superseded }
    }

    /// Adds the lineage of this run to an edit that replaces all rows. Returns the entry of the trash, unless they are superseded.
    fn keep_unless_superseded(
        &self,
        table: &Table,
        edit: &mut Edit,
        rows: u64,
    ) -> Result<Option<TableRecord>> {
        let Publisher { context, policy, .. } = &self.sink;
        let is_column =
            |name: &String| table.metadata.schema().fields.iter().any(|field| field.name == *name);
        let is_target = |input: &serde_json::Value| {
            ["table", "catalog"].iter().all(|key| input[key] == context.config[key])
        };
        let mut earlier = Earlier::default();
        earlier.recorded =
            Some((Ledger::of_lineage().read(table)?.unwrap_or_default().entry, rows_of(&edit.removed)));
        earlier.shares_a_column = context.schema.fields().iter().any(|field| is_column(field.name()));
        earlier.is_input = self.rebuild.inputs.iter().any(is_target);
        let lineage = Record { entry: self.lineage.entry(rows), ..Record::default() };
        edit.summary.insert(LINEAGE.to_owned(), serde_json::json!(lineage).to_string());
        let record = policy.record(context, &self.rebuild.by.life, Cause::Rebuild, &table.name);
        Ok(trash::keep(record.filter(|_| !self.lineage.supersedes(rows, &earlier)), edit))
    }

    /// The same for an edit that replaces some partitions. The entry has all of them if one is not superseded.
    fn keep_partitions(&self, table: &Table, edit: &mut Edit) -> Result<Option<TableRecord>> {
        let Publisher { context, policy, .. } = &self.sink;
        let recorded = Ledger::of_lineage().read(table)?.unwrap_or_default().entry;
        let before = rows_by_partition(edit.removed.iter().map(|of| &of.file));
        let after = rows_by_partition(edit.added.iter());
        let are_superseded = before.iter().all(|(partition, had)| {
            after
                .get(partition)
                .is_some_and(|gets| self.lineage.supersedes_partition(*gets, *had, Some(&recorded)))
        });
        let lineage = Record { entry: self.lineage.entry_of_partitions(), ..Record::default() };
        edit.summary.insert(LINEAGE.to_owned(), serde_json::json!(lineage).to_string());
        let record = policy.record(context, &self.rebuild.by.life, Cause::Rebuild, &table.name);
        Ok(trash::keep(record.filter(|_| !are_superseded), edit))
    }

    async fn find(&self) -> Result<Option<Table>> {
        self.sink.target.catalog.find(&self.sink.target.config.name()?).await
    }

    async fn files(&self, staged: &[StagedRef]) -> Result<Vec<DataFile>> {
        let mut all = Vec::new();
        for object in staged {
            if let Step::Append(files) = Part::get(object, &*self.sink.staging).await?.0.step {
                all.extend(files);
            }
        }
        Ok(all)
    }

    /// The edit that replaces a table's files with `added`, if it may be replaced.
    async fn edit(&mut self, table: &Table, added: Vec<DataFile>) -> Result<Edit> {
        let mut removed = self.sink.live(table).await?;
        match self.sink.target.config.existing {
            None => replace::check_own(
                &table.name,
                rows_of(&removed),
                &self.sink.ledger.read(table)?.unwrap_or_default().entry,
            )?,
            Some(Existing::ReplacePartitions) => {
                let metadata = &table.metadata;
                if metadata.default_spec().fields.is_empty()
                    || removed.iter().any(|of| of.file.spec != metadata.default_spec_id)
                {
                    return Err(unfit(
                        &table.name,
                        "it has no partitions, or files of an earlier partition spec",
                    )
                    .help("partition all its files, or set `existing: replace` to replace all its rows"));
                }
                let partitions = BTreeSet::from_iter(added.iter().map(|file| &file.partition));
                removed.retain(|of| partitions.contains(&of.file.partition));
            }
            Some(_) => {}
        }
        Ok(Edit { added, removed, ..Edit::default() })
    }

    /// `id` recognizes the snapshot of an earlier attempt whose answer was lost.
    async fn replace(&mut self, staged: &[StagedRef], id: &str) -> Result<Table> {
        const RUN: &str = "conveyor.run";
        let (table, evolved) = tables(&self.sink.target).await?;
        if table
            .metadata
            .snapshots
            .iter()
            .any(|snapshot| snapshot.summary.get(RUN).is_some_and(|run| run == id))
        {
            return Ok(table);
        }
        let expected = label(&evolved);
        if staged.iter().any(|object| object.publish != expected) {
            return Err(
                unfit(&table.name, "it was dropped or altered during the run").help("run the pipeline again")
            );
        }
        let mut edit = self.edit(&table, self.files(staged).await?).await?;
        check_files(&table, &edit).await?;
        edit.summary.insert(RUN.to_owned(), id.to_owned());
        if follows_rows(&self.sink.target.config, &table) {
            edit.summary.insert(COLUMNS_MARK.to_owned(), mark(&evolved.metadata.schema().fields));
        }
        let rows = staged.iter().map(|object| object.rows).sum();
        let by_partition = self.sink.target.config.existing == Some(Existing::ReplacePartitions);
        let trashed = match by_partition {
            true => self.keep_partitions(&table, &mut edit)?,
            false => self.keep_unless_superseded(&table, &mut edit, rows)?,
        };
        self.replacement = if by_partition {
            let replaced = rows_by_partition(edit.added.iter()).into_keys().collect();
            Replacement::Partitions { replaced, uses_trash: trashed.is_some() }
        } else if trashed.is_some() {
            Replacement::Trashed
        } else {
            Replacement::Superseded
        };
        let record = Record { entry: replace::record(rows), ..Record::default() };
        let replaced = self.sink.send(&table, evolved, edit, record).await?;
        if let Some(record) = trashed {
            let advice = if by_partition { ADVICE_FOR_PARTITIONS } else { self.lineage.advice() };
            trash::announce(&record, &table, advice);
        }
        Ok(replaced)
    }
}

#[async_trait]
impl Committer for Replacer {
    /// There are no epochs. This only refuses a table that must not be replaced.
    async fn ledger(&mut self) -> Result<Option<Epoch>> {
        let Some(table) = self.find().await? else { return Ok(None) };
        self.edit(&table, Vec::new()).await.map(|_| None)
    }

    fn set_waiting(&mut self, waiting: Waiting) {
        self.sink.set_waiting(waiting);
    }

    fn abilities(&mut self) -> Option<&mut dyn CommitterAbilities> {
        Some(self)
    }

    async fn commit(&mut self, _: Epoch, staged: &[StagedRef], _: bool) -> Result<()> {
        let id = uuid::Uuid::new_v4().to_string();
        let table = loop {
            match self.replace(staged, &id).await {
                Ok(table) => break table,
                Err(error) => self.sink.retry.pause(error).await?,
            }
        };
        self.sink.retry.done();
        self.sink.maintain(table).await;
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

    async fn can_resume(&mut self, staged: &[StagedRef]) -> Result<bool> {
        let Some(table) = self.find().await? else { return Ok(false) };
        let expected = label(&evolved(&self.sink.target, &table)?);
        Ok(staged.iter().all(|object| object.publish == expected))
    }

    async fn discard(&mut self, staged: &[StagedRef]) -> Result<()> {
        if !staged.is_empty()
            && let Some(table) = self.find().await?
        {
            expire::remove(&table, self.files(staged).await?.into_iter().map(|file| file.path).collect())
                .await;
        }
        Ok(())
    }

    async fn adopt_replayed(&mut self, rows: u64) -> Result<()> {
        let Some(table) = self.find().await?.filter(|_| self.sink.target.config.existing.is_none()) else {
            return Ok(());
        };
        let entry = replace::with_replayed(&self.sink.ledger.read(&table)?.unwrap_or_default().entry, rows);
        let record = Record { entry, ..Record::default() };
        self.sink.send(&table, table.clone(), Edit::default(), record).await.map(drop)
    }

    fn replacement(&self) -> Replacement {
        self.replacement.clone()
    }

    fn receipt(&self) -> Option<Receipt> {
        None
    }
}
