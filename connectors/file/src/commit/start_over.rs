//! What an incremental job does with its earlier output when it starts over: after a reset, without its data directory, or after it
//! was a rebuild.

use std::collections::BTreeMap;

use conveyor_model::plan::Delivery;
use conveyor_model::trash::Cause;
use conveyor_model::{Epoch, Error, PipelineId, Result};

use super::writers::{Writer, tag_of, visible_files};
use super::{FileCommitter, append_lock, bulk, trash};
use crate::codes;
use crate::write::config::{Existing, split_file};
use crate::write::layout::{Layout, STAGING, within};
use crate::write::rebuild_names::{self, JOURNAL};

impl FileCommitter {
    /// Whether the run after a reset replaces what the sink has written.
    pub(super) fn is_replaced_on_reset(&self) -> bool {
        match self.plan.config.existing {
            _ if self.context.earlier_output.must_stay => false,
            Existing::Error => self.context.earlier_output.reset_replaces,
            existing => existing == Existing::Replace,
        }
    }

    /// The epochs whose output the sink adds to, the newest first.
    pub(super) async fn continued_epochs(&self) -> Result<Vec<Epoch>> {
        let all = self.ledger.epochs().await?;
        Ok(all
            .into_iter()
            .rev()
            .filter(|epoch| self.context.earlier_output.must_stay || self.is_ours(*epoch))
            .collect())
    }

    /// Whether the first run, or the first after a reset, replaces the single file.
    pub(super) async fn replaces_file(&self, name: &str) -> Result<bool> {
        Ok(match self.plan.config.existing {
            Existing::Error => {
                self.context.forgotten.is_some()
                    && (self.is_replaced_on_reset() || self.had_no_rows().await?)
                    && self.is_only_writer(name).await? == Some(true)
            }
            existing => existing == Existing::Replace,
        })
    }

    /// The entry of the trash for these files from before a reset; `None` if they are to be deleted.
    pub(super) async fn trash_record_of_reset(
        &self,
        forgotten: Epoch,
        paths: &[String],
    ) -> Result<Option<trash::Record>> {
        if self.context.earlier_output.is_superseded && self.are_as_published(forgotten, paths).await? {
            return Ok(None);
        }
        self.trash_record_in_life(Cause::Reset, &forgotten.to_string()).await
    }

    /// Whether the ledger lists these files with the sizes that they have. The sources were asked only for the rows of such files.
    async fn are_as_published(&self, forgotten: Epoch, paths: &[String]) -> Result<bool> {
        let mut sizes = BTreeMap::new();
        if self.plan.single.is_some() {
            let last = self.ledger.entries(Some(forgotten)).await?.into_iter().rev().find(|entry| entry.last);
            if last.as_ref().is_some_and(|entry| entry.has_other_rows) {
                return Ok(false);
            }
            match last.and_then(|entry| entry.joined.zip(entry.joined_bytes)) {
                // A replay of dead letters appends to the file.
                Some(file) if self.replayed().await?.is_empty() => sizes.extend([file]),
                _ => return Ok(true),
            }
        } else {
            let own = self.named(Some(forgotten)).await?.into_iter().map(|(_, file)| file);
            sizes.extend(own.chain(self.replayed().await?).map(|file| (file.path, file.bytes)));
        }
        let recorded = paths.iter().map(|path| (path.clone(), sizes.get(path).copied()));
        Ok(bulk::edited(&self.target, recorded.collect()).await?.is_empty())
    }

    /// Copies the single file to the trash before the run after a reset replaces it, unless its rows are superseded.
    pub(super) async fn trash_earlier_file(&self, name: &str) -> Result<()> {
        let Some(forgotten) = self.context.forgotten else { return Ok(()) };
        let record = if self.ledger.last_file().await?.as_deref() != Some(name) {
            // A rebuild or another program has written it, so the sources have not been asked for its input.
            self.trash_record_in_life(Cause::Reset, &forgotten.to_string()).await?
        } else if self.had_no_rows().await? {
            None
        } else {
            self.trash_record_of_reset(forgotten, &[name.to_owned()]).await?
        };
        match record {
            Some(record) => record.take_copy(&self.target, name).await,
            None => Ok(()),
        }
    }

    /// Whether the ledger lists no row from before the reset. A run that finds its output folder deleted leaves such an empty file.
    async fn had_no_rows(&self) -> Result<bool> {
        let is_empty = self.named(self.context.forgotten).await?.iter().all(|(_, file)| file.rows == 0);
        Ok(is_empty && self.ledger.last_file().await?.is_some() && self.replayed().await?.is_empty())
    }

    /// Whether no other pipeline has appended to the single file; `None` if this sink has not written it.
    async fn is_only_writer(&self, name: &str) -> Result<Option<bool>> {
        if self.ledger.last_file().await?.as_deref() != Some(name) && !self.was_assembling(name).await? {
            return Ok(None);
        }
        let all = Writer::all(&self.target, &self.ledger, &self.plan).await?;
        Ok(Some(
            all.iter().all(|writer| {
                !writer.has_written(name) || writer.pipeline.original() == self.context.pipeline
            }),
        ))
    }

    /// Whether a run has died before its ledger recorded the single file. It saves a base only after it has checked that file.
    async fn was_assembling(&self, name: &str) -> Result<bool> {
        let has_base =
            self.target.names(&self.layout.parts()).await?.iter().any(|part| part.starts_with("base-"));
        Ok(has_base && append_lock::is_held(&self.target, name, self.layout.owner()).await?)
    }

    /// The files that the pipeline has published as a rebuild.
    async fn rebuilt_files(&self) -> Result<Vec<String>> {
        if self.layout.replays() || self.target.names(JOURNAL).await?.is_empty() {
            return Ok(Vec::new());
        }
        let (mut files, own) =
            (visible_files(&self.target).await?, rebuild_names::hash(&self.context.pipeline));
        files.retain(|path| rebuild_names::publisher(split_file(path).1) == Some(&own));
        Ok(files)
    }

    /// The newest epoch among the sink's files, after a rebuild of some partitions has deleted its ledger. A pipeline of the same name
    /// from another data directory would give its files the same names.
    pub(super) async fn epoch_without_ledger(&self) -> Result<Option<Epoch>> {
        if self.plan.single.is_some() || self.layout.replays() || self.target.names(JOURNAL).await?.is_empty()
        {
            return Ok(None);
        }
        let tag = Layout::tag(&self.context.pipeline, &self.context.name);
        let files = visible_files(&self.target).await?;
        let names = files
            .iter()
            .map(|path| split_file(path).1)
            .filter(|name| rebuild_names::publisher(name).is_none());
        Ok(names.filter_map(Layout::origin).filter(|(of, _)| *of == tag).map(|(_, epoch)| epoch).max())
    }

    /// Refuses to write the rows of those files a second time.
    pub(super) async fn check_rebuilt(&self) -> Result<()> {
        if self.rebuilt_files().await?.is_empty() {
            return Ok(());
        }
        let is_by_partition =
            self.target.exists(&rebuild_names::by_partition(&self.context.pipeline)).await?;
        if self.is_replaced_on_reset() && self.context.forgotten.is_some() && !is_by_partition {
            return Ok(());
        }
        Err(Error::bad_input(
            codes::TARGET_EXISTS,
            "the folder has files that this pipeline wrote as a rebuild",
        )
        .because("as an incremental job, it would add the same rows again")
        .in_split(self.target.display(""))
        .help(match is_by_partition {
            true => "move them away, give the sink another path, or set `existing: replacePartitions` again",
            false => "move them away, or set `laterRuns: rebuild`",
        }))
    }

    /// Files from before a reset that the ledger lacks: those of a rebuild, of a last epoch that was only partly published, and of a
    /// ledger that someone has deleted.
    pub(super) async fn unlisted_files(&self, forgotten: Epoch) -> Result<Vec<String>> {
        let (mut files, tag) =
            (visible_files(&self.target).await?, Layout::tag(&self.context.pipeline, &self.context.name));
        let has_ledger = self.context.delivery == Delivery::ExactlyOnce;
        files.retain(|path| {
            let origin = Layout::origin(split_file(path).1);
            origin.is_some_and(|(of, epoch)| {
                of == tag && (epoch == forgotten || has_ledger && epoch < forgotten)
            })
        });
        Ok([files, self.rebuilt_files().await?].concat())
    }

    /// The existing files of this sink, from any data directory; `None` if one may also have rows of others.
    pub(super) async fn own_files(&self) -> Result<Option<Vec<String>>> {
        let Some(name) = &self.plan.single else {
            let (mut files, tag) =
                (visible_files(&self.target).await?, Layout::tag(&self.context.pipeline, &self.context.name));
            let replayed = self.replayed().await?;
            files.retain(|path| tag_of(path) == Some(&tag) || replayed.iter().any(|file| file.path == *path));
            return Ok(Some(files));
        };
        Ok(match self.is_only_writer(name).await? {
            Some(is_alone) if self.target.exists(name).await? => {
                (is_alone && self.plan.config.existing != Existing::Append).then(|| vec![name.clone()])
            }
            _ => Some(Vec::new()),
        })
    }

    /// Moves the files between two epochs to the trash, since their rows are not written again yet. Their names identify them,
    /// because the ledger lacks an epoch that was only partly published.
    pub(super) async fn roll_back(&mut self, after: Epoch, before: Epoch) -> Result<()> {
        if self.plan.single.is_some() || self.newest().await?.is_some_and(|(newest, _)| newest >= before) {
            return Ok(());
        }
        // An earlier incarnation that is still publishing then has nothing left to rename.
        for name in self.target.names(STAGING).await? {
            if self.layout.incarnation_of(&name).is_some_and(|of| of < self.context.incarnation) {
                self.target.delete(&within(STAGING, &name)).await?;
            }
        }
        let tag = Layout::tag(&self.context.pipeline, &self.context.name);
        let mut paths = visible_files(&self.target).await?;
        paths.retain(|path| {
            let origin = Layout::origin(split_file(path).1);
            origin.is_some_and(|(of, epoch)| of == tag && after < epoch && epoch < before)
        });
        let record = self.trash_record_in_life(Cause::Rollback, &format!("{after} {before}")).await?;
        trash::remove(&self.target, record.as_ref(), &paths).await?;
        bulk::sync(&self.target, bulk::folders_of(paths.iter())).await?;
        self.newest = None;
        self.ledger.write_rollback(after, before).await
    }

    /// Moves the files of these replays to the trash, and then deletes their ledgers.
    pub(super) async fn undo_replays(&self, replays: &[PipelineId]) -> Result<()> {
        if self.plan.single.is_some() {
            return Ok(());
        }
        let mut writers = Writer::all(&self.target, &self.ledger, &self.plan).await?;
        writers.retain(|writer| replays.contains(&writer.pipeline));
        let mut paths = visible_files(&self.target).await?;
        paths.retain(|path| writers.iter().any(|writer| writer.has_written(path)));
        let removal = String::from_iter(replays.iter().map(|replay| replay.name.as_str()));
        let record = self.trash_record_in_life(Cause::Rollback, &removal).await?;
        trash::remove(&self.target, record.as_ref(), &paths).await?;
        for writer in writers {
            bulk::delete(&self.target, &writer.ledger.paths().await?).await?;
        }
        Ok(())
    }

    /// See [`Resettable::clear`](conveyor_model::sink::Resettable::clear).
    pub(super) async fn remove_output(&self) -> Result<()> {
        let files = self.own_files().await?.unwrap_or_default();
        // A retry gets an entry of its own, because no epoch identifies this removal.
        let removal = self.context.clock.wall_us().to_string();
        let record = self.trash_record_in_life(Cause::Reset, &removal).await?;
        trash::remove(&self.target, record.as_ref(), &files).await?;
        let mut paths = Vec::new();
        let staged = self.target.names(STAGING).await?;
        paths.extend(
            staged
                .iter()
                .filter(|name| self.layout.incarnation_of(name).is_some())
                .map(|name| within(STAGING, name)),
        );
        paths.extend(self.ledger.paths().await?);
        if let Some(name) = &self.plan.single {
            append_lock::end(&self.target, name, self.layout.owner()).await?;
        }
        for path in paths {
            self.target.delete(&path).await?;
        }
        Ok(())
    }
}
