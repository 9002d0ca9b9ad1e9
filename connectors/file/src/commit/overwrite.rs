//! Chooses the files that `existing: replacePartitions` and `replaceAll` delete. Scripts use these settings for DuckDB's
//! `OVERWRITE_OR_IGNORE` and `OVERWRITE`.
//!
//! DuckDB writes `data_0.parquet` in each partition, so a `COPY` overwrites what any earlier `COPY` wrote there, and nothing
//! else. Our file names are unique, so the same files are deleted instead.

use std::collections::BTreeSet;

use conveyor_model::manifest::StagedRef;
use conveyor_model::plan::Delivery;
use conveyor_model::{Epoch, Error, Result};

use super::FileCommitter;
use super::published::ledgers;
use crate::base::listing::RESERVED;
use crate::codes;
use crate::write::config::{Existing, split_file};
use crate::write::layout::Layout;

impl FileCommitter {
    /// Refuses settings under which files would be deleted that no new ones replace.
    pub(super) async fn check_overwrite(&self) -> Result<()> {
        let existing = self.plan.config.existing;
        if existing.overwrites_folder() && self.context.delivery == Delivery::AtLeastOnce {
            let why = "`replacePartitions` and `replaceAll` require exactly-once delivery";
            return Err(Error::bad_input(codes::SETTING_VALUE, why).help("remove `delivery`"));
        }
        if existing == Existing::Replace
            && self.target.exists(&self.layout.by_partition()).await?
            && self.held().await?.rows > 0
        {
            let why = "the folder has collected the partitions of earlier runs, which this one would delete";
            return Err(Error::bad_input(codes::TARGET_EXISTS, why).in_split(self.target.display("")).help(
                "OVERWRITE_OR_IGNORE (`existing: replacePartitions`) keeps them, and OVERWRITE (`existing: replaceAll`) deletes them",
            ));
        }
        Ok(())
    }

    /// The files that this run may replace, before it has published any. There are none if the setting was added later.
    pub(super) async fn overwritable_files(&self, forgotten: Epoch) -> Result<Vec<String>> {
        if !self.epochs().await?.is_empty() {
            return Ok(Vec::new());
        }
        self.target.put_new(&Layout::overwrites(self.layout.owner()), Vec::new()).await?;
        let mut files = self.target.walk(|name| name == RESERVED || name.starts_with('.')).await?;
        if self.plan.config.existing == Existing::ReplaceAll {
            return Ok(files);
        }
        self.target.put_new(&self.layout.by_partition(), Vec::new()).await?;
        let (own, tags) =
            (BTreeSet::from_iter(self.earlier_files(forgotten).await?), self.overwriting_tags().await?);
        let extension = self.plan.extension.replace("ndjson", "json");
        files.retain(|path| {
            let name = split_file(path).1;
            own.contains(path)
                || name.strip_prefix("data_0.") == Some(&extension)
                || name.ends_with(&self.plan.extension)
                    && Layout::tag_of(name).is_some_and(|tag| tags.contains(tag))
        });
        Ok(files)
    }

    /// The tags of this sink, and of the sinks of other pipelines that overwrite this folder.
    async fn overwriting_tags(&self) -> Result<BTreeSet<String>> {
        let mut tags = BTreeSet::from([Layout::tag(&self.context.pipeline, &self.context.name)]);
        for ledger in ledgers(&self.target).await? {
            if let Some((pipeline, sink)) = Layout::writer(&ledger)
                && pipeline != self.context.pipeline
                && self.target.exists(&Layout::overwrites(&ledger)).await?
            {
                tags.insert(Layout::tag(&pipeline, &sink));
            }
        }
        Ok(tags)
    }

    /// Leaves the `files` whose partition has got rows from this run. `staged` is its last epoch.
    pub(super) async fn retain_rewritten(&self, files: &mut Vec<String>, staged: &[StagedRef]) -> Result<()> {
        let published = self.named(None).await?;
        let new = published.iter().filter(|(epoch, _)| self.is_ours(*epoch)).map(|(_, file)| &file.path);
        let new = new.chain(staged.iter().map(|object| &object.publish));
        let partitions: BTreeSet<&str> = new.map(|path| split_file(path).0).collect();
        files.retain(|path| partitions.contains(split_file(path).0));
        Ok(())
    }
}
