//! The journal of a folder's rebuilds. It orders concurrent runs without a lock, and lets any run finish the work of one that has died.
//!
//! A run completes the newest entry, lists the folder, and creates the next entry. If another run has created that first, it repeats
//! these steps. So each entry replaces a complete result.

use std::collections::BTreeSet;

use conveyor_model::manifest::StagedRef;
use conveyor_model::source::InputFiles;
use conveyor_model::{Error, Kind, Result, nested};
use futures::{TryStreamExt, stream};
use serde::{Deserialize, Serialize};

use super::superseded::Lineage;
use crate::codes;
use crate::commit::bulk::{AT_ONCE, delete, folders_of, sync};
use crate::commit::ledger::pretty;
use crate::commit::trash::Record;
use crate::write::rebuild_names::JOURNAL;
use crate::write::target::Target;

const FORMAT: u32 = 1;
/// Entries that are kept. A run that is frozen during its commit notices the others unless there are more.
const KEPT: u64 = 16;

/// An entry: what one run does to the folder.
#[derive(Serialize, Deserialize)]
pub(super) struct Change {
    format: u32,
    /// Identifies the start and the sink.
    by: String,
    pub(super) publish: Vec<StagedRef>,
    /// What the published files are the result of. 0.4.0 did not record it, and a run that replaces only some partitions has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) lineage: Option<Lineage>,
    /// A hash of the pipeline, the sink and the sources. 0.4.0 did not record it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) sources: Option<String>,
    /// The same with the values of parameters, for a run that replaces only some partitions. 0.4.0 did not record it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) selection: Option<String>,
    /// The input of that run, for a later one that has another data directory. 0.4.0 did not record it.
    #[serde(default, skip_serializing_if = "InputFiles::is_empty")]
    pub(super) input_files: InputFiles,
    /// It includes the files of `trash`, so that 0.4.0 can complete the entry.
    delete: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) trash: Option<ToTrash>,
}

/// The replaced files that are moved to the trash.
#[derive(Serialize, Deserialize)]
pub(super) struct ToTrash {
    pub(super) record: Record,
    pub(super) files: Vec<String>,
}

impl Change {
    pub(super) fn new(by: String, publish: &[StagedRef], delete: Vec<String>) -> Self {
        Self {
            format: FORMAT,
            by,
            publish: publish.to_vec(),
            lineage: None,
            sources: None,
            selection: None,
            input_files: InputFiles::default(),
            delete,
            trash: None,
        }
    }

    /// Like [`Self::read`], for an entry that is complete. A damaged one counts as missing.
    pub(super) async fn read_earlier(target: &Target, number: u64) -> Result<Option<Self>> {
        match Self::read(target, number).await {
            Err(error) if error.kind() == Kind::Corrupt => Ok(None),
            read => read,
        }
    }

    async fn read(target: &Target, number: u64) -> Result<Option<Self>> {
        let path = entry(number);
        let bytes = match target.read(&path).await {
            Err(error) if error.code() == codes::FILE_NOT_FOUND => return Ok(None),
            bytes => bytes?,
        };
        nested::from_json::<Self>(&bytes).ok().filter(|change| change.format == FORMAT).map(Some).ok_or_else(
            || {
                Error::corrupt(
                    codes::LEDGER_UNREADABLE,
                    "the record of an earlier rebuild is damaged, or from a newer release",
                )
                .in_split(target.display(&path))
                .help("delete it, and run the pipeline again")
            },
        )
    }

    /// Several processes may do this at once.
    async fn apply(&self, target: &Target) -> Result<()> {
        let folders = folders_of(self.publish.iter().map(|object| &object.publish));
        target.make(&folders).await?;
        stream::iter(self.publish.iter().map(Ok))
            .try_for_each_concurrent(AT_ONCE, |object| rename(target, object))
            .await?;
        sync(target, folders).await?;
        fail::fail_point!("file-publish-after-folder-sync");
        self.remove_replaced(target).await?;
        sync(target, folders_of(self.delete.iter())).await
    }

    async fn remove_replaced(&self, target: &Target) -> Result<()> {
        if let Some(ToTrash { record, files }) = &self.trash {
            record.take(target, files).await?;
        }
        delete(target, &self.delete).await
    }
}

fn entry(number: u64) -> String {
    format!("{JOURNAL}/{number}.json")
}

fn done(number: u64) -> String {
    format!("{JOURNAL}/{number}.done")
}

async fn rename(target: &Target, object: &StagedRef) -> Result<()> {
    fail::fail_point!("file-publish-before-rename");
    if let Err(error) = target.rename(&object.staged, &object.publish, object.bytes).await
        && target.exists(&object.staged).await?
    {
        return Err(error);
    }
    fail::fail_point!("file-publish-after-rename");
    Ok(())
}

/// Completes the newest entry, and returns the number of the next.
pub(super) async fn complete(target: &Target) -> Result<u64> {
    let names = target.names(JOURNAL).await?;
    let newest = names
        .iter()
        .filter_map(|name| name.strip_suffix(".json").or(name.strip_suffix(".done"))?.parse().ok())
        .max()
        .unwrap_or(0_u64);
    if newest > 0
        && !target.exists(&done(newest)).await?
        && let Some(change) = Change::read(target, newest).await?
    {
        change.apply(target).await?;
        delete(target, &[entry, done].map(|path| path(newest.saturating_sub(KEPT)))).await?;
        target.put_new(&done(newest), Vec::new()).await?;
    }
    Ok(newest + 1)
}

/// The numbers that the kept entries before `next` may have, the newest first.
pub(super) fn earlier_numbers(next: u64) -> impl Iterator<Item = u64> {
    (next.saturating_sub(KEPT).max(1)..next).rev()
}

/// Creates an entry, unless another run has taken its number.
pub(super) async fn propose(target: &Target, number: u64, change: &Change) -> Result<()> {
    fail::fail_point!("file-ledger-before-write");
    target.put_new(&entry(number), pretty(change)?).await?;
    fail::fail_point!("file-ledger-after-write");
    Ok(())
}

/// Whether a completed entry is that of `by`.
pub(super) async fn confirm(target: &Target, number: u64, by: &str) -> Result<bool> {
    let Some(own) = Change::read(target, number).await?.filter(|change| change.by == by) else {
        return Ok(false);
    };
    // A rename in an object store is a copy, which may have arrived after a later run has deleted the file.
    let (published, mut later) =
        (BTreeSet::from_iter(own.publish.into_iter().map(|object| object.publish)), number + 1);
    while let Some(mut change) = Change::read(target, later).await? {
        change.delete.retain(|path| published.contains(path));
        if let Some(trash) = &mut change.trash {
            trash.files.retain(|path| published.contains(path));
        }
        change.remove_replaced(target).await?;
        later += 1;
    }
    Ok(true)
}
