//! The file sink's committer: renames staged objects to their final names, then writes the ledger entry.
//!
//! Every step is idempotent: a staged object that is gone while its final name exists was already renamed. An
//! epoch without objects gets no entry (the ledger may trail the log, but never lead it).

mod append_lock;
mod bulk;
mod compact;
mod existing_file;
pub(crate) mod ledger;
pub(crate) mod published;
pub(crate) mod rebuild;
mod replace;
mod row_groups;
mod start_over;
pub(crate) mod trash;
mod types;
mod writers;

use async_trait::async_trait;
use conveyor_model::life::Holder;
use conveyor_model::manifest::StagedRef;
use conveyor_model::plan::Delivery;
use conveyor_model::rebuild::Clearable;
use conveyor_model::secret::Secrets;
use conveyor_model::sink::{
    Committer, CommitterAbilities, Countable, Holdings, Resettable, Revertible, SinkContext,
};
use conveyor_model::{Epoch, Error, Incarnation, PipelineId, Result};
use conveyor_objects::Pieces;

use self::ledger::{Joined, Ledger};
use crate::base::decompress::Compression;
use crate::base::store::locate;
use crate::codes;
use crate::write::config::{Encoding, SinkConfig, SinkPlan};
use crate::write::encode::BYTE_ORDER_MARK;
use crate::write::layout::{Layout, STAGING};
use crate::write::publish::publish;
use crate::write::target::Target;

/// Commits epochs of one file sink.
pub(crate) struct FileCommitter {
    context: SinkContext,
    plan: SinkPlan,
    layout: Layout,
    target: Target,
    ledger: Ledger,
    /// The newest entry, once the ledger was read.
    newest: Option<Option<(Epoch, Incarnation)>>,
    /// Whether leftovers of older incarnations have been deleted.
    cleaned: bool,
    /// Whether the files that this run replaces have been recorded.
    noted: bool,
    /// See [`Revertible::replace_before`].
    replace_before: Option<Incarnation>,
}

impl FileCommitter {
    /// Opens the committer. The target is not touched yet.
    ///
    /// # Errors
    /// `BadInput` as [`SinkPlan::new`].
    pub(crate) fn open(config: SinkConfig, context: SinkContext, secrets: &dyn Secrets) -> Result<Self> {
        let plan = SinkPlan::new(config, &context.schema, context.mode)?;
        let target = Target::new(locate(&plan.folder, &plan.config.store, secrets)?)?;
        let layout = Layout::new(&context, &plan);
        let ledger = Ledger::new(&context, &plan, &layout, &target);
        Ok(Self {
            context,
            plan,
            layout,
            target,
            ledger,
            newest: None,
            cleaned: false,
            noted: false,
            replace_before: None,
        })
    }

    async fn newest(&mut self) -> Result<Option<(Epoch, Incarnation)>> {
        if self.newest.is_none() {
            self.newest = Some(match self.ledger.epochs().await?.last() {
                Some(&epoch) => Some((epoch, self.ledger.entry(epoch).await?.incarnation)),
                None => None,
            });
        }
        Ok(self.newest.flatten())
    }

    fn check_fence(&self, newest: Option<(Epoch, Incarnation)>) -> Result<()> {
        match newest {
            Some((epoch, incarnation)) if incarnation > self.context.incarnation => Err(Error::fenced(
                codes::LEDGER_FENCED,
                format!(
                    "the target's ledger was written by incarnation {incarnation} (epoch {epoch}); this is {}",
                    self.context.incarnation
                ),
            )
            .in_split(self.ledger.place())),
            _ => Ok(()),
        }
    }

    /// Epochs from before a reset are not ours.
    fn is_ours(&self, epoch: Epoch) -> bool {
        self.context.forgotten.is_none_or(|forgotten| epoch > forgotten)
    }

    /// Our epochs in the ledger, the newest first.
    async fn epochs(&self) -> Result<Vec<Epoch>> {
        let all = self.ledger.epochs().await?;
        Ok(all.into_iter().rev().filter(|epoch| self.is_ours(*epoch)).collect())
    }

    async fn apply(&mut self, epoch: Epoch, staged: &[StagedRef], last: bool) -> Result<()> {
        let newest = self.newest().await?;
        if newest.is_some_and(|(newest, _)| newest >= epoch) {
            if newest.is_some_and(|(newest, _)| newest == epoch) {
                self.ledger.check_same(epoch, staged).await?;
            }
            if last {
                self.clean_parts().await?;
                self.clean_staging(staged, true).await?;
            }
            return Ok(());
        }
        self.check_fence(newest)?;
        if staged.is_empty() && !last {
            return Ok(());
        }
        // Two copies of a data directory may run at once; the slower one publishes nothing.
        if self.target.exists(&self.layout.manifest(epoch)).await? {
            self.ledger.check_same(epoch, staged).await?;
        }
        self.verify(staged.iter().map(|object| object.staged.as_str()).collect()).await?;
        self.note_earlier().await?;
        publish(&self.target, staged).await?;
        self.replace_earlier(last).await?;
        self.replace_report().await?;
        let has_other_rows = last && self.keeps_other_rows().await?;
        let joined = if last { self.join(staged).await? } else { None };
        let joined = joined.map(|name| Joined { name, has_other_rows });
        let writer = self.ledger.write(epoch, staged, last, joined, self.replace_before).await?;
        self.newest = Some(Some((epoch, writer)));
        self.check_fence(self.newest.flatten())?;
        if self.plan.single.is_none() && !self.layout.replays() {
            self.ledger.compact_if_due().await?;
        }
        if last {
            self.clean_parts().await?;
        }
        self.clean_staging(staged, last).await
    }

    /// Checks the staged objects or parts that an earlier incarnation left. Reading our own again would only test the page cache.
    async fn verify(&self, names: Vec<&str>) -> Result<()> {
        for name in names {
            let file = name.rsplit('/').next().unwrap_or_default();
            let of_part = || file.split('-').nth(3)?.parse().ok().map(Incarnation);
            if self.layout.incarnation_of(file).or_else(of_part) != Some(self.context.incarnation) {
                crate::write::checksum::verify(&self.target, name).await?;
            }
        }
        Ok(())
    }

    /// The parts of the finishing run (those since the last entry that ended a run) and their total size.
    /// Parts made for a different file, before the plan was edited, are excluded.
    async fn parts(&mut self, staged: &[StagedRef]) -> Result<(Vec<String>, u64)> {
        let mut parts: Vec<String> = staged.iter().map(|s| s.publish.clone()).collect();
        let mut size = staged.iter().map(|s| s.bytes).sum();
        for epoch in self.epochs().await? {
            let entry = self.ledger.entry(epoch).await?;
            if entry.last {
                break;
            }
            if self.ledger.is_part(&entry).await? {
                let files = entry
                    .files
                    .into_iter()
                    .filter(|file| self.layout.left(&file.path).is_some() && !self.is_replaced(&file.path));
                for file in files {
                    size += file.bytes;
                    parts.push(file.path);
                }
            }
        }
        parts.sort_unstable();
        Ok((parts, size))
    }

    /// Preserves committed parts that do not belong in the file being assembled.
    async fn leave(&self, parts: &[String]) -> Result<()> {
        let folder = self.layout.parts();
        for name in self.target.names(&folder).await? {
            // Excludes the file's previous content, and parts from before a reset, which were rewritten.
            let epoch = name.split('-').next().and_then(|epoch| epoch.parse().ok()).map(Epoch);
            let part = format!("{folder}/{name}");
            if epoch.is_some_and(|epoch| self.is_ours(epoch))
                && !parts.contains(&part)
                && !self.is_replaced(&part)
                && let Some(left) = self.layout.left(&part)
            {
                let size = self.target.size(&part).await?;
                tracing::warn!(part = %self.target.display(&left), "rows that were committed for another file are left as they are");
                self.target.rename(&part, &left, size).await?;
            }
        }
        Ok(())
    }

    /// In single-file mode, merges all parts into the file, after any existing content.
    async fn join(&mut self, staged: &[StagedRef]) -> Result<Option<String>> {
        let Some(name) = self.plan.single.clone() else { return Ok(None) };
        let continued = self.has_made(&name).await?;
        let (parts, size) = self.parts(staged).await?;
        self.verify(parts.iter().map(String::as_str).collect()).await?;
        self.leave(&parts).await?;
        if continued
            && self.replace_before.is_none()
            && self.may_replace().await?
            && self.target.exists(&name).await?
        {
            self.check_columns(&name).await?;
        }
        self.acquire_append_lock(&name, continued).await?;
        fail::fail_point!("file-join-before");
        let mut pieces =
            Pieces { head: crate::write::encode::head(&self.plan)?, parts, size, ..Pieces::default() };
        if self.replace_before.is_none() && (continued || !self.replaces_file(&name).await?) {
            let base = self.layout.base(self.context.forgotten);
            // Keep a base from before a crash: the file itself may already contain this run's rows.
            let there = self.target.exists(&base).await?;
            // With nothing new, do not recreate a removed file without its rows.
            if !there && pieces.parts.is_empty() && (continued || self.target.exists(&name).await?) {
                return Ok(Some(name));
            }
            if !there && !self.target.keep(&name, &base).await? {
                self.target.put_new(&base, Vec::new()).await?;
            }
            let size = self.target.size(&base).await?;
            if size == 0 && self.layout.replays() {
                // The pipeline itself appends to it later.
                self.target.put_new(&self.layout.made(&name), Vec::new()).await?;
            }
            if size > 0 && !self.is_only_a_mark(&base, size).await? {
                pieces.head.clear();
                pieces.gap = self.plain_text() && self.target.read_range(&base, size - 1, 1).await? != b"\n";
                pieces.base = Some(base);
                pieces.size += size;
            }
        } else if !continued {
            self.trash_earlier_file(&name).await?;
        }
        let scratch = self.layout.scratch();
        if let Encoding::Text(..) = self.plan.encoding {
            self.target.concatenate(pieces, &scratch, &name).await?;
        } else {
            let all: Vec<String> = pieces.base.into_iter().chain(pieces.parts).collect();
            compact::merge_parts(&self.target, &self.plan, &all, pieces.size, &scratch, &name).await?;
        }
        fail::fail_point!("file-join-after");
        Ok(Some(name))
    }

    /// Whether a file is a byte order mark without any line, and so counts as empty.
    async fn is_only_a_mark(&self, name: &str, size: u64) -> Result<bool> {
        let length = BYTE_ORDER_MARK.len();
        Ok(size == length as u64 && self.target.read_range(name, 0, length).await? == BYTE_ORDER_MARK)
    }

    fn plain_text(&self) -> bool {
        matches!(self.plan.encoding, Encoding::Text(_, Compression::None))
    }

    /// Deletes the merged parts and any left from before a reset. Other sinks may then append to the file.
    async fn clean_parts(&self) -> Result<()> {
        let Some(name) = &self.plan.single else { return Ok(()) };
        let folder = self.layout.parts();
        for part in self.target.names(&folder).await? {
            fail::fail_point!("file-clean-before-delete");
            self.target.delete(&format!("{folder}/{part}")).await?;
            fail::fail_point!("file-clean-after-delete");
        }
        append_lock::end(&self.target, name, self.layout.owner()).await
    }

    /// Deletes staged objects that were never committed. Epochs commit in order, older incarnations first, so
    /// once an epoch is entirely ours, their remaining objects are garbage. When the pipeline finishes, so
    /// are our own.
    async fn clean_staging(&mut self, staged: &[StagedRef], last: bool) -> Result<()> {
        let ours = self.context.incarnation;
        let named =
            |s: &StagedRef| self.layout.incarnation_of(s.staged.rsplit('/').next().unwrap_or_default());
        let all_ours = !staged.is_empty() && staged.iter().all(|s| named(s) == Some(ours));
        if !last && (self.cleaned || !all_ours) {
            return Ok(());
        }
        self.cleaned = true;
        for name in self.target.names(STAGING).await? {
            let old = self.layout.incarnation_of(&name).is_some_and(|i| i < ours || (last && i == ours));
            let path = format!("{STAGING}/{name}");
            if old && !staged.iter().any(|s| s.staged == path) {
                self.target.delete(&path).await?;
            }
        }
        Ok(())
    }
}

#[async_trait]
impl Committer for FileCommitter {
    async fn ledger(&mut self) -> Result<Option<Epoch>> {
        let newest = self.newest().await.map_err(|e| e.at(&self.context.name))?;
        let newest = newest.map(|(epoch, _)| epoch);
        self.check_file().await.map_err(|e| e.at(&self.context.name))?;
        match newest {
            None if self.context.delivery == Delivery::ExactlyOnce => self.epoch_without_ledger().await,
            newest => Ok(newest),
        }
    }

    fn place(&self) -> Option<String> {
        Some(self.ledger.place())
    }

    fn start_over(&self) -> String {
        self.ledger.start_over()
    }

    async fn other_sinks(&mut self) -> Vec<String> {
        let names = published::ledgers(&self.target).await.unwrap_or_default();
        let writers = names.iter().filter_map(|name| Layout::writer(name));
        writers
            .filter(|(id, sink)| *id == self.context.pipeline && **sink != *self.context.name)
            .map(|(_, sink)| sink)
            .collect()
    }

    async fn owner(&mut self) -> Result<Option<String>> {
        self.ledger.owner().await
    }

    async fn claim(&mut self, by: &Holder) -> Result<()> {
        self.ledger.claim(by).await.map_err(|e| e.at(&self.context.name))?;
        self.expire_trash(&by.life).await;
        Ok(())
    }

    fn abilities(&mut self) -> Option<&mut dyn CommitterAbilities> {
        Some(self)
    }

    async fn commit(&mut self, epoch: Epoch, staged: &[StagedRef], last: bool) -> Result<()> {
        if self.context.delivery == Delivery::AtLeastOnce && self.plan.single.is_none() && !last {
            return Ok(());
        }
        self.apply(epoch, staged, last).await.map_err(|e| e.at(&self.context.name))
    }
}

impl CommitterAbilities for FileCommitter {
    fn as_countable(&mut self) -> Option<&mut dyn Countable> {
        Some(self)
    }

    fn as_resettable(&mut self) -> Option<&mut dyn Resettable> {
        Some(self)
    }

    fn as_revertible(&mut self) -> Option<&mut dyn Revertible> {
        Some(self)
    }
}

#[async_trait]
impl Countable for FileCommitter {
    async fn holdings(&mut self) -> Result<Option<Holdings>> {
        // Without a ledger, file ownership is unknown.
        if self.context.delivery == Delivery::AtLeastOnce && self.plan.single.is_none() {
            return Ok(None);
        }
        self.held().await.map(Some).map_err(|e| e.at(&self.context.name))
    }

    async fn clearable(&mut self) -> Result<Option<Clearable>> {
        let Some(files) = self.own_files().await? else { return Ok(None) };
        Ok(Some(Clearable::Listed(self.held().await?.rows.max(files.len() as u64))))
    }
}

#[async_trait]
impl Resettable for FileCommitter {
    fn has_partial_commit(&self) -> bool {
        false
    }

    async fn clear(&mut self) -> Result<()> {
        self.remove_output().await
    }
}

#[async_trait]
impl Revertible for FileCommitter {
    async fn remove_replayed(&mut self, replays: &[PipelineId]) -> Result<()> {
        self.undo_replays(replays).await
    }

    async fn remove_between(&mut self, after: Epoch, before: Epoch) -> Result<()> {
        self.roll_back(after, before).await
    }

    fn replace_before(&mut self, incarnation: Incarnation) {
        self.replace_before = Some(incarnation);
    }
}
