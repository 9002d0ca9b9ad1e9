//! `existing: replace` for a folder: removes files published before a reset, or an earlier report, once the new run's files exist.
//!
//! The list is recorded before the first new file appears, so that a retry after a crash removes the same
//! files and no new ones. Until then both sets exist: a reader may see duplicates, but never an empty folder.

use std::collections::BTreeSet;

use conveyor_model::plan::Mode;
use conveyor_model::{Epoch, Result};
use serde::{Deserialize, Serialize};

use super::ledger::pretty;
use super::{FileCommitter, trash};
use crate::write::config::Existing;
use crate::write::layout::Layout;

/// Format version.
const FORMAT: u32 = 1;

/// The files that a new run replaces.
#[derive(Serialize, Deserialize)]
struct Earlier {
    format: u32,
    files: Vec<String>,
}

impl FileCommitter {
    /// Whether a file or part belongs to a report that this commit replaces.
    pub(super) fn is_replaced(&self, path: &str) -> bool {
        Layout::stager(path).zip(self.replace_before).is_some_and(|(stager, first)| stager < first)
    }

    /// Whether the single file is a report, so that the next one may have other columns.
    pub(super) async fn may_replace(&self) -> Result<bool> {
        if self.plan.config.existing != Existing::Replace {
            return Ok(false);
        }
        for epoch in self.continued_epochs().await? {
            let entry = self.ledger.entry(epoch).await?;
            if entry.last {
                return Ok(entry.replaced_before.is_some());
            }
        }
        Ok(false)
    }

    /// Deletes the files of a folder's earlier report, with those that replays have added to it.
    pub(super) async fn replace_report(&self) -> Result<()> {
        if self.replace_before.is_none() || self.plan.single.is_some() {
            return Ok(());
        }
        let mut files = self.replayed().await?;
        files.extend(
            self.named(None)
                .await?
                .into_iter()
                .map(|(_, file)| file)
                .filter(|file| self.is_replaced(&file.path)),
        );
        for file in files {
            fail::fail_point!("file-clean-before-delete");
            self.target.delete(&file.path).await?;
            fail::fail_point!("file-clean-after-delete");
        }
        Ok(())
    }

    /// The reset whose earlier files are to be deleted.
    pub(super) fn replaces(&self) -> Option<Epoch> {
        self.context
            .forgotten
            .filter(|_| self.plan.single.is_none() && !self.layout.replays() && self.is_replaced_on_reset())
    }

    /// Records the files to delete, before the first new one appears. Later replays belong to the new run.
    pub(super) async fn note_earlier(&mut self) -> Result<()> {
        let Some(forgotten) = self.replaces().filter(|_| !self.noted) else { return Ok(()) };
        let name = self.layout.earlier(forgotten);
        if !self.target.exists(&name).await? && !self.target.exists(&self.layout.replaced(forgotten)).await? {
            // `onReset` does not reach back to a reset from before it was set.
            let files =
                match self.plan.config.existing == Existing::Replace || self.epochs().await?.is_empty() {
                    true => {
                        [self.earlier_files(forgotten).await?, self.unlisted_files(forgotten).await?].concat()
                    }
                    false => Vec::new(),
                };
            let earlier = Earlier { format: FORMAT, files };
            self.target.put_new(&name, pretty(&earlier)?).await?;
        }
        self.noted = true;
        Ok(())
    }

    /// Removes the recorded files: when a job ends, or when a streaming pipeline first publishes.
    pub(super) async fn replace_earlier(&self, last: bool) -> Result<()> {
        let Some(forgotten) = self.replaces().filter(|_| last || self.context.mode == Mode::Streaming) else {
            return Ok(());
        };
        let done = self.layout.replaced(forgotten);
        if self.target.exists(&done).await? {
            return Ok(());
        }
        let list = self.layout.earlier(forgotten);
        let earlier: Earlier = self.ledger.read(&list).await?;
        // The files of the last epoch are listed twice.
        let files = Vec::from_iter(BTreeSet::from_iter(earlier.files));
        let record = self.trash_record_of_reset(forgotten, &files).await?;
        trash::remove(&self.target, record.as_ref(), &files).await?;
        self.target.put_new(&done, Vec::new()).await?;
        self.target.delete(&list).await
    }
}
