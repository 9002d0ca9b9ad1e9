//! Replaces the single file of a rebuild, and keeps the old one in the trash unless it is superseded (ADR 55).

use conveyor_model::Result;
use conveyor_model::cold_sort::ColdSort as _;
use conveyor_model::manifest::StagedRef;
use conveyor_model::rebuild::{InputGap, Receipt, Replacement, has_lost_many_bytes, has_lost_many_rows};
use conveyor_objects::Pieces;

use super::Replacer;
use crate::commit::trash::Record;
use crate::commit::writers::Writer;
use crate::commit::{FileCommitter, bulk, compact};
use crate::read::parquet;
use crate::write::config::{Encoding, split_file};
use crate::write::encode;
use crate::write::layout::STAGING;
use crate::write::rebuild_names::RebuildNames;
use crate::write::target::{self, Target, aside};

impl Replacer {
    pub(super) async fn replace_file(&mut self, name: &str, staged: &[StagedRef]) -> Result<()> {
        let target = self.sink.target.clone();
        let writers = self.replaced().await?.writers;
        if !self.is_replaced {
            self.verify(staged).await?;
            let mut copied = None;
            if let Some(record) = self.trash_record_of_file(name, staged, &writers).await? {
                copied = record.copy(&target, name).await?.map(|bytes| (record, bytes));
            }
            self.join(name, staged).await?;
            self.is_replaced = true;
            if let Some((record, bytes)) = copied {
                if bytes == 0 || record.is_copy_of(&target, name).await? {
                    record.purge(&target).await?;
                } else {
                    record.announce(&target, 1, bytes);
                    self.replacement = Replacement::Trashed;
                }
            }
            self.receipt = Some(self.receipt_of(name).await?);
        }
        bulk::delete(&target, &Vec::from_iter(self.staged_paths(RebuildNames::is_superseded).await?)).await?;
        for writer in writers {
            bulk::delete(&target, &writer.ledger.paths().await?).await?;
            remove_empty_folders(&target, &writer).await;
        }
        Ok(())
    }

    /// Joins the staged parts, and renames them to the file.
    async fn join(&self, name: &str, staged: &[StagedRef]) -> Result<()> {
        let FileCommitter { target, plan, .. } = &self.sink;
        let mut ordered = staged.to_vec();
        ordered.cold_sort_by(|a, b| a.publish.cmp(&b.publish));
        let parts = Vec::from_iter(ordered.into_iter().map(|part| part.staged));
        let size = staged.iter().map(|part| part.bytes).sum();
        let scratch = self.names.staged("whole");
        fail::fail_point!("file-join-before");
        match plan.encoding {
            Encoding::Text(..) => {
                let pieces = Pieces { head: encode::head(plan)?, parts, size, ..Pieces::default() };
                target.concatenate(pieces, &scratch, name).await?
            }
            _ => compact::merge_parts(target, plan, &parts, size, &scratch, name).await?,
        }
        fail::fail_point!("file-join-after");
        Ok(())
    }

    /// The entry of the trash for the existing file; `None` if it needs none.
    async fn trash_record_of_file(
        &self,
        name: &str,
        staged: &[StagedRef],
        writers: &[Writer],
    ) -> Result<Option<Record>> {
        let Some(mut record) = self.trash_record(&self.names.staged("whole")) else { return Ok(None) };
        // A file that an incremental job has written is not the result of a rebuild.
        let is_collected = writers.iter().any(|writer| !writer.pipeline.is_replay());
        if is_collected || staged.iter().all(|part| part.rows == 0) || self.rebuild.input_gap().is_some() {
            return Ok(Some(record));
        }
        // A script or a load of data frames overwrites its file as DuckDB and pandas do.
        if self.rebuild.is_script || self.rebuild.reads_frames || !self.sink.target.exists(name).await? {
            return Ok(None);
        }
        let found = self.receipt_of(name).await?;
        // A replay of dead letters appends to the file, which changes its version.
        let is_last_result = self.rebuild.receipt.as_ref().is_some_and(|last| {
            last.selection == found.selection && (last.version == found.version || !writers.is_empty())
        });
        if !is_last_result {
            record.input_gap = Some(InputGap::OtherResult);
            return Ok(Some(record));
        }
        Ok(self.shrinks_file(name, staged).await?.then_some(record))
    }

    /// The receipt that the existing file would have as the result of this run.
    async fn receipt_of(&self, name: &str) -> Result<Receipt> {
        let file = target::file(&self.sink.target, name).await?;
        // The tag of a local file has its inode, which some file systems do not keep.
        let etag = file.etag.filter(|_| !self.sink.target.is_local()).unwrap_or_default();
        Ok(Receipt::new(self.selection(), format!("{} {} {etag}", file.size, file.modified_us)))
    }

    /// Whether the file loses many rows. Only Parquet records their number, so otherwise its size counts.
    async fn shrinks_file(&self, name: &str, staged: &[StagedRef]) -> Result<bool> {
        let target = &self.sink.target;
        if matches!(self.sink.plan.encoding, Encoding::Parquet(_))
            && let Ok(earlier) = parquet::rows(&target::file(target, name).await?.into()).await
        {
            return Ok(has_lost_many_rows(earlier, staged.iter().map(|part| part.rows).sum()));
        }
        Ok(has_lost_many_bytes(target.size(name).await?, staged.iter().map(|part| part.bytes).sum()))
    }
}

/// Removes the folders of a deleted ledger, and those above it. One that has anything else stays.
async fn remove_empty_folders(target: &Target, writer: &Writer) {
    let Target::Local(root) = target else { return };
    for folder in
        writer.ledger.folders().into_iter().chain([STAGING, split_file(STAGING).0].map(str::to_owned))
    {
        drop(aside(root.join(folder), |folder| std::fs::remove_dir(folder)).await);
    }
}
