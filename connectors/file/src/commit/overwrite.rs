//! Chooses the files that `existing: replacePartitions` and `replaceAll` delete. Scripts use these settings for DuckDB's
//! `OVERWRITE_OR_IGNORE` and `OVERWRITE`.
//!
//! DuckDB writes `data_0.parquet` in each partition, so a `COPY` overwrites what any earlier `COPY` wrote there, and nothing
//! else. Our file names are unique, so the same files are deleted instead.

use std::collections::{BTreeMap, BTreeSet};

use arrow::compute::kernels::cast_utils::string_to_timestamp_nanos;
use arrow::datatypes::DataType;
use conveyor_model::manifest::StagedRef;
use conveyor_model::plan::Delivery;
use conveyor_model::{Epoch, Error, Result};

use super::FileCommitter;
use super::published::ledgers;
use crate::base::listing::RESERVED;
use crate::base::store::unescape;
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
        let (own, tags) = (
            BTreeSet::from_iter(self.earlier_files(forgotten).await?),
            self.overwriting_tags(forgotten).await?,
        );
        let extension = self.plan.extension.replace("ndjson", "json");
        files.retain(|path| {
            let name = split_file(path).1;
            own.contains(path)
                || name.strip_prefix("data_0.") == Some(&extension)
                || name.ends_with(&self.plan.extension)
                    && Layout::origin(name).is_some_and(|(tag, epoch)| tags.get(tag) >= Some(&epoch))
        });
        Ok(files)
    }

    /// The tags of the sinks that overwrite this folder, each with the last epoch whose files may be replaced.
    async fn overwriting_tags(&self, forgotten: Epoch) -> Result<BTreeMap<String, Epoch>> {
        let mut tags = BTreeMap::from([(Layout::tag(&self.context.pipeline, &self.context.name), forgotten)]);
        for ledger in ledgers(&self.target).await? {
            if let Some((pipeline, sink)) = Layout::writer(&ledger)
                && self.target.exists(&Layout::overwrites(&ledger)).await?
            {
                // Another sink of this pipeline may have published files of this run already.
                let until = if pipeline == self.context.pipeline { forgotten } else { Epoch(u64::MAX) };
                tags.insert(Layout::tag(&pipeline, &sink), until);
            }
        }
        Ok(tags)
    }

    /// Leaves the `files` whose partition has got rows from this run. `staged` is its last epoch.
    pub(super) async fn retain_rewritten(&self, files: &mut Vec<String>, staged: &[StagedRef]) -> Result<()> {
        let published = self.named(None).await?;
        let new = published.iter().filter(|(epoch, _)| self.is_ours(*epoch)).map(|(_, file)| &file.path);
        let new = new.chain(staged.iter().map(|object| &object.publish));
        let partitions = BTreeSet::from_iter(new.map(|path| self.partition_of(path)));
        files.retain(|path| partitions.contains(&self.partition_of(path)));
        Ok(())
    }

    /// The folders of a file in a form that does not depend on the writer. DuckDB escapes more characters, and has no `T` in times.
    fn partition_of(&self, path: &str) -> Vec<String> {
        let folders = split_file(path).0.split('/').map(unescape).enumerate();
        Vec::from_iter(folders.map(|(depth, folder)| {
            let kind =
                self.plan.partition_columns.get(depth).map(|at| self.context.schema.field(*at).data_type());
            match folder.split_once('=').filter(|_| matches!(kind, Some(DataType::Timestamp(..)))) {
                Some((name, time)) if let Ok(ns) = string_to_timestamp_nanos(time) => format!("{name}={ns}"),
                _ => folder,
            }
        }))
    }
}
