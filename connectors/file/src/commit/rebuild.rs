//! The file sink's committer in a rebuild. A [`single_file`] is replaced by one rename, and a folder through its [`journal`].

mod journal;
mod replaced;
mod single_file;
mod superseded;

use std::collections::BTreeSet;

use async_trait::async_trait;
use conveyor_model::life::Holder;
use conveyor_model::manifest::StagedRef;
use conveyor_model::rebuild::{Claim, Clearable, Rebuild, Receipt, Replacement};
use conveyor_model::sink::{Committer, CommitterAbilities, Countable, Holdings, Rebuildable};
use conveyor_model::trash::Cause;
use conveyor_model::{Epoch, Error, Result};

use self::journal::Change;
use super::trash::Record;
use super::{FileCommitter, bulk};
use crate::codes;
use crate::write::checksum;
use crate::write::config::{Existing, split_file};
use crate::write::layout::within;
use crate::write::rebuild_names::{RebuildNames, by_partition};

/// Replaces the output of one file sink.
pub(crate) struct Replacer {
    /// The sink's settings, names and target.
    sink: FileCommitter,
    rebuild: Rebuild,
    names: RebuildNames,
    /// What a repeated commit must know: the single file is in place, or the number of the journal entry that was tried last.
    is_replaced: bool,
    tried: Option<u64>,
    replacement: Replacement,
    /// That of the new single file.
    receipt: Option<Receipt>,
}

impl Replacer {
    pub(crate) fn new(sink: FileCommitter, rebuild: Rebuild) -> Self {
        Self {
            names: RebuildNames::new(&sink.context, &sink.plan, &rebuild.by),
            sink,
            rebuild,
            is_replaced: false,
            tried: None,
            replacement: Replacement::Superseded,
            receipt: None,
        }
    }

    /// The paths of the staged objects whose names pass a test.
    async fn staged_paths(&self, test: fn(&RebuildNames, &str) -> bool) -> Result<BTreeSet<String>> {
        let folder = self.sink.layout.staging();
        let names = self.sink.target.names(folder).await?;
        Ok(names.iter().filter(|name| test(&self.names, name)).map(|name| within(folder, name)).collect())
    }

    /// Checks that the objects of this run are intact, and returns those that other runs have left.
    async fn verify(&self, staged: &[StagedRef]) -> Result<BTreeSet<String>> {
        let mut others = self.staged_paths(RebuildNames::is_superseded).await?;
        for StagedRef { staged: path, .. } in staged {
            if !others.remove(path) {
                return Err(Error::runtime(
                    codes::STAGED_OBJECT_LOST,
                    "the new output is gone before it was published",
                )
                .because("it was deleted, or another run of this rebuild has finished first")
                .in_split(self.sink.target.display(path))
                .help("run the pipeline again"));
            }
            // Reading our own again would only test the page cache.
            if self.names.incarnation_of(split_file(path).1) != Some(self.rebuild.by.incarnation) {
                checksum::verify(&self.sink.target, path).await?;
            }
        }
        Ok(others)
    }

    /// The record for a removal by this run; `None` if the pipeline keeps no trash.
    fn trash_record(&self, removal: &str) -> Option<Record> {
        let mut record = self.sink.trash_record(&self.rebuild.by.life, Cause::Rebuild, removal)?;
        record.input_gap = self.rebuild.input_gap();
        Some(record)
    }

    async fn replace_folder(&mut self, staged: &[StagedRef]) -> Result<()> {
        let (target, by) = (self.sink.target.clone(), self.names.staged("whole"));
        loop {
            let next = journal::complete(&target).await?;
            if let Some(number) = self.tried
                && journal::confirm(&target, number, &by).await?
            {
                return Ok(());
            }
            self.check_partitions(staged).await?;
            self.rebuild.has_lost_files |= self.lacks_recorded_input(next).await?;
            let change = self.change(by.clone(), staged, next).await?;
            if self.sink.plan.config.existing.is_by_partition() {
                target.put_new(&by_partition(&self.sink.context.pipeline), Vec::new()).await?;
                self.replacement = Replacement::Partitions {
                    replaced: self.partitions_of(staged).iter().map(|folders| folders.join("/")).collect(),
                    uses_trash: change.trash.is_some(),
                };
            } else if change.trash.is_some() {
                self.replacement = Replacement::Trashed;
            }
            self.tried = Some(next);
            journal::propose(&target, next, &change).await?;
        }
    }

    /// The journal entry `number`. It removes the files that these objects replace, then their ledgers, and what other runs have staged.
    async fn change(&self, by: String, staged: &[StagedRef], number: u64) -> Result<Change> {
        let left = self.verify(staged).await?;
        let mut replaced = self.replaced().await?;
        let mut lineage = None;
        let mut selection = None;
        let trash;
        if self.sink.plan.config.existing.is_by_partition() {
            selection = Some(self.selection());
            let partitions = self.partitions_of(staged);
            replaced.files.retain(|path| partitions.contains(&self.partition_of(path)));
            trash = self.to_trash(&replaced, staged, number).await?;
            // Only its ledger tells whose files a replay has left in the other partitions.
            replaced.writers.retain(|writer| !writer.pipeline.is_replay());
        } else {
            lineage = Some(self.lineage());
            trash = self.to_trash(&replaced, staged, number).await?;
            replaced.files.push(by_partition(&self.sink.context.pipeline));
        }
        for writer in replaced.writers {
            replaced.files.extend(writer.ledger.paths().await?);
        }
        replaced.files.extend(left);
        let mut change = Change::new(by, staged, replaced.files);
        change.lineage = lineage;
        change.selection = selection;
        change.sources = Some(self.sources());
        change.input_files = self.rebuild.input_files.clone();
        change.trash = trash;
        Ok(change)
    }
}

#[async_trait]
impl Committer for Replacer {
    /// There is no ledger. This only refuses output that must not be replaced.
    async fn ledger(&mut self) -> Result<Option<Epoch>> {
        let FileCommitter { target, plan, context, .. } = &self.sink;
        let (why, help) = match &plan.single {
            Some(name) if self.protected().covers(name) => {
                ("the output file is also an input of this pipeline", "give the sink another path")
            }
            None if plan.config.existing == Existing::Error
                && target.exists(&by_partition(&context.pipeline)).await?
                && !self.replaced().await?.files.is_empty() =>
            {
                (
                    "the folder has collected the partitions of earlier runs, which this one would delete",
                    "OVERWRITE_OR_IGNORE (`existing: replacePartitions`) keeps them, and OVERWRITE (`existing: replace`) removes them",
                )
            }
            _ => return Ok(None),
        };
        Err(Error::bad_input(codes::TARGET_EXISTS, why)
            .in_split(target.display(plan.single.as_deref().unwrap_or_default()))
            .help(help))
    }

    /// A rebuild claims nothing. Each start calls this, so old entries of the trash are deleted here.
    async fn claim(&mut self, by: &Holder) -> Result<()> {
        self.sink.expire_trash(&by.life).await;
        Ok(())
    }

    fn abilities(&mut self) -> Option<&mut dyn CommitterAbilities> {
        Some(self)
    }

    async fn commit(&mut self, _: Epoch, staged: &[StagedRef], _: bool) -> Result<()> {
        match self.sink.plan.single.clone() {
            Some(name) => self.replace_file(&name, staged).await,
            None => self.replace_folder(staged).await,
        }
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
    /// Without a ledger, the number of rows is known only if there are none.
    async fn holdings(&mut self) -> Result<Option<Holdings>> {
        Ok(self.replaced().await?.files.is_empty().then(Holdings::default))
    }

    async fn clearable(&mut self) -> Result<Option<Clearable>> {
        Ok(None)
    }
}

#[async_trait]
impl Rebuildable for Replacer {
    async fn claims(&mut self) -> Result<Vec<Claim>> {
        let (replaced, mut claims) = (self.replaced().await?, Vec::new());
        for writer in replaced.writers {
            if !replaced.files.is_empty() && !writer.pipeline.is_replay() {
                claims.push(Claim::new(writer.pipeline, writer.ledger.owner().await?));
            }
        }
        Ok(claims)
    }

    async fn can_resume(&mut self, staged: &[StagedRef]) -> Result<bool> {
        let there = self.staged_paths(RebuildNames::is_own).await?;
        Ok(staged.iter().all(|object| there.contains(&object.staged)))
    }

    async fn discard(&mut self, _: &[StagedRef]) -> Result<()> {
        if self.sink.plan.single.is_none() {
            journal::complete(&self.sink.target).await?;
        }
        bulk::delete(&self.sink.target, &Vec::from_iter(self.staged_paths(RebuildNames::is_own).await?)).await
    }

    /// No count of rows is kept.
    async fn adopt_replayed(&mut self, _: u64) -> Result<()> {
        Ok(())
    }

    fn replacement(&self) -> Replacement {
        self.replacement.clone()
    }

    fn receipt(&self) -> Option<Receipt> {
        self.receipt.clone()
    }
}
