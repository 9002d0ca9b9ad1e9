//! The trash of a folder: files that a rebuild, a reset or a rollback has removed, and that may be the only copy (ADR 55).
//!
//! ```text
//! out/_conveyor/trash/ID.json                      the record of an entry, written before its first file
//! out/_conveyor/trash/ID/day=1/part-….csv.trashed  its files, with a suffix that readers' patterns do not match
//! ```

mod access;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use conveyor_model::rebuild::{ADVICE_FOR_PARTITIONS, InputGap};
use conveyor_model::sink::SinkContext;
use conveyor_model::trash::{self, Cause, FOLDER, LOG_TARGET, SUFFIX, record_path, shell_word, trashed_path};
use conveyor_model::units::show_size;
use conveyor_model::{Error, Result, nested};
use futures::{TryStreamExt, stream};
use serde::{Deserialize, Serialize};

pub(crate) use self::access::open;
use super::FileCommitter;
use super::bulk::{self, AT_ONCE, folders_of};
use super::ledger::pretty;
use crate::base::listing::RESERVED;
use crate::base::store::unescape;
use crate::codes;
use crate::write::target::{Target, aside};

/// The record of an entry.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Record {
    #[serde(flatten)]
    removal: trash::Record,
    /// A rebuild has removed whole partitions, because they got no rows.
    #[serde(default)]
    pub(super) has_dropped_partitions: bool,
    /// Why the input of a rebuild may lack the removed rows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) input_gap: Option<InputGap>,
    /// A rebuild has replaced only the partitions that got rows.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) has_replaced_partitions: bool,
}

impl FileCommitter {
    /// The record for a removal; `None` if the pipeline keeps no trash. A retry has the same `removal`, and so finds the same entry.
    pub(super) fn trash_record(&self, life: &str, cause: Cause, removal: &str) -> Option<Record> {
        let SinkContext { pipeline, name, clock, .. } = &self.context;
        let removal = format!("{name} {removal}");
        let removal = trash::Record::new(
            (pipeline, life),
            cause,
            &removal,
            self.context.earlier_output.trash_retention,
            clock.wall_us(),
        )?;
        Some(Record {
            removal,
            has_dropped_partitions: false,
            input_gap: None,
            has_replaced_partitions: false,
        })
    }

    /// Like [`Self::trash_record`], for the life that owns the sink's ledger.
    pub(super) async fn trash_record_in_life(&self, cause: Cause, removal: &str) -> Result<Option<Record>> {
        let life = self.ledger.owner().await?.unwrap_or_default();
        Ok(self.trash_record(&life, cause, removal))
    }

    /// Deletes the entries whose retention has ended. A failure does not stop the pipeline.
    pub(super) async fn expire_trash(&self, life: &str) {
        // The plan of a replay lacks its pipeline's retention.
        if self.layout.replays() {
            return;
        }
        if let Err(error) = self.purge_expired(life).await {
            tracing::warn!(%error, "old entries of the trash could not be deleted; the next start will retry");
        }
    }

    async fn purge_expired(&self, life: &str) -> Result<()> {
        let now_us = self.context.clock.wall_us();
        for record in records(&self.target).await? {
            if record.has_expired_for(
                (&self.context.pipeline, life),
                self.context.earlier_output.trash_retention,
                now_us,
            ) {
                purge(&self.target, &record.id).await?;
            }
        }
        Ok(())
    }
}

/// Moves files to the entry of `record`, or deletes them if there is none.
pub(super) async fn remove(target: &Target, record: Option<&Record>, paths: &[String]) -> Result<()> {
    match record {
        Some(record) => record.take(target, paths).await,
        None => bulk::delete(target, paths).await,
    }
}

impl Record {
    /// Moves those of the files that still exist to this entry. Several processes may do this at once.
    pub(super) async fn take(&self, target: &Target, paths: &[String]) -> Result<()> {
        if !any_exists(target, paths).await? {
            return Ok(());
        }
        self.write(target).await?;
        let files = &AtomicU64::new(0);
        let bytes = &AtomicU64::new(0);
        stream::iter(paths.iter().map(Ok))
            .try_for_each_concurrent(AT_ONCE, |path| async move {
                if let Some(size) = self.take_one(target, path).await? {
                    files.fetch_add(1, Relaxed);
                    bytes.fetch_add(size, Relaxed);
                }
                Ok::<(), Error>(())
            })
            .await?;
        let trashed = Vec::from_iter(paths.iter().map(|path| trashed_path(&self.removal.id, path)));
        bulk::sync(target, folders_of(trashed.iter())).await?;
        bulk::sync(target, folders_of(paths.iter())).await?;
        self.announce(target, files.load(Relaxed), bytes.load(Relaxed));
        Ok(())
    }

    /// Returns the size of the file, unless it is gone.
    async fn take_one(&self, target: &Target, path: &str) -> Result<Option<u64>> {
        fail::fail_point!("file-clean-before-delete");
        let moved = match target.size(path).await {
            Ok(size) => {
                let renamed = target.rename(path, &trashed_path(&self.removal.id, path), size).await;
                renamed.map(|was_there| was_there.then_some(size))
            }
            Err(error) => Err(error),
        };
        fail::fail_point!("file-clean-after-delete");
        if moved.is_err() && !target.exists(path).await? {
            return Ok(None);
        }
        moved
    }

    /// Adds a copy of a single file that is about to be replaced.
    pub(super) async fn take_copy(&self, target: &Target, name: &str) -> Result<()> {
        if let Some(bytes) = self.copy(target, name).await? {
            self.announce(target, 1, bytes);
        }
        Ok(())
    }

    /// The same without telling the user. Returns the size of the copy, if there is one.
    /// A retry keeps the first copy, since the file may be the new one by then.
    pub(super) async fn copy(&self, target: &Target, name: &str) -> Result<Option<u64>> {
        let copy = trashed_path(&self.removal.id, name);
        if !target.exists(&copy).await? {
            if !target.exists(name).await? {
                return Ok(None);
            }
            self.write(target).await?;
            if !target.keep(name, &copy).await? {
                return Ok(None);
            }
        }
        target.size(&copy).await.map(Some)
    }

    /// Whether the entry's copy of a file has the same bytes as that file.
    pub(super) async fn is_copy_of(&self, target: &Target, name: &str) -> Result<bool> {
        const READ_BYTES: usize = 4 << 20;
        let copy = trashed_path(&self.removal.id, name);
        let size = target.size(name).await?;
        if target.size(&copy).await? != size {
            return Ok(false);
        }
        for start in (0..size).step_by(READ_BYTES) {
            let length = READ_BYTES.min((size - start) as usize);
            if target.read_range(name, start, length).await?
                != target.read_range(&copy, start, length).await?
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Deletes the entry.
    pub(super) async fn purge(&self, target: &Target) -> Result<()> {
        purge(target, &self.removal.id).await
    }

    async fn write(&self, target: &Target) -> Result<()> {
        target.put_new(&record_path(&self.removal.id), pretty(self)?).await.map(drop)
    }

    pub(super) fn announce(&self, target: &Target, files: u64, bytes: u64) {
        let place = place(target);
        let amount = match files {
            0 => return,
            1 => format!("1 file ({})", show_size(bytes)),
            _ => format!("{files} files ({})", show_size(bytes)),
        };
        // The settings of an object store are in the manifest.
        let selection = match target.is_local() {
            true => format!("--path {}", shell_word(&place)),
            false => "-f MANIFEST".to_owned(),
        };
        let advice = if self.input_gap == Some(InputGap::Deliveries) {
            InputGap::Deliveries.advice()
        } else if self.has_replaced_partitions {
            ADVICE_FOR_PARTITIONS
        } else if self.has_dropped_partitions {
            ". To keep partitions that get no rows, use `existing: replacePartitions` (OVERWRITE_OR_IGNORE)"
        } else {
            self.input_gap.map_or("", InputGap::advice)
        };
        tracing::warn!(
            target: LOG_TARGET,
            "{}. `conveyorctl trash restore {} {selection} --to FOLDER` copies them back, and `trash purge` deletes them{advice}",
            self.removal.announcement(&format!("{amount} from {place}")),
            self.removal.id,
        );
    }
}

/// The folder's location, with a slash at its end so that it is never taken for a file.
fn place(target: &Target) -> String {
    format!("{}/", target.display("").trim_end_matches('/'))
}

async fn any_exists(target: &Target, paths: &[String]) -> Result<bool> {
    for path in paths {
        if target.exists(path).await? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The records of all entries, in the order of their ids.
async fn records(target: &Target) -> Result<Vec<trash::Record>> {
    let mut all = Vec::new();
    for name in target.names(FOLDER).await? {
        let Some(id) = name.strip_suffix(".json") else { continue };
        let path = record_path(id);
        let bytes = match target.read(&path).await {
            // Another process has purged it.
            Err(error) if error.code() == codes::FILE_NOT_FOUND => continue,
            bytes => bytes?,
        };
        let record = nested::from_json::<trash::Record>(&bytes).ok();
        let Some(record) = record.filter(|record| record.is_valid(id)) else {
            let why = "the record of an entry in the trash is damaged, or from a newer release";
            return Err(Error::corrupt(codes::LEDGER_UNREADABLE, why)
                .in_split(target.display(&path))
                .help("save the files that you need from the folder of the same name, and delete both"));
        };
        all.push(record);
    }
    Ok(all)
}

/// The files of an entry, by their earlier paths in the folder.
async fn contents(target: &Target, id: &str) -> Result<Vec<String>> {
    let name = format!("{FOLDER}/{id}");
    let names = match target {
        Target::Local(root) => Target::Local(Arc::new(root.join(&name))).walk(|_| false).await?,
        Target::Remote(store, _) => {
            let keys = Target::Remote(store.clone(), target.place(&name)?.1).walk(|_| false).await?;
            // In an object store, the names under the reserved folder are percent-encoded.
            keys.iter().map(|key| unescape(key)).collect()
        }
    };
    Ok(names.iter().filter_map(|name| name.strip_suffix(SUFFIX)).map(str::to_owned).collect())
}

/// Deletes an entry. Its record goes last, so that an interrupted purge can be repeated.
async fn purge(target: &Target, id: &str) -> Result<()> {
    let Target::Local(root) = target else {
        let paths = Vec::from_iter(contents(target, id).await?.iter().map(|path| trashed_path(id, path)));
        bulk::delete(target, &paths).await?;
        return target.delete(&record_path(id)).await;
    };
    match aside(root.join(FOLDER).join(id), |folder| std::fs::remove_dir_all(folder)).await {
        Err(error) if error.code() == codes::FILE_NOT_FOUND => {}
        removed => removed?,
    }
    target.delete(&record_path(id)).await?;
    // A single file has no ledger next to it. A folder that has anything else stays.
    for folder in [FOLDER, RESERVED] {
        drop(aside(root.join(folder), |folder| std::fs::remove_dir(folder)).await);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOLDEN: &str = r#"{"format":1,"id":"00ff","pipeline":{"namespace":"default","name":"p"},"life":"ours","cause":"reset","atUs":1000000,"keepMs":5000,"hasDroppedPartitions":false}"#;

    #[test]
    fn the_first_format_is_read_and_written() {
        let record: Record = serde_json::from_str(GOLDEN).unwrap();
        assert_eq!(serde_json::to_string(&record).unwrap(), GOLDEN);
    }
}
