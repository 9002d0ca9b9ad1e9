//! Purges whole files or some of their rows, atomically with respect to crashes.

use std::collections::BTreeSet;

use arrow::array::RecordBatch;
use conveyor_model::{Error, Result};
use serde::{Deserialize, Serialize};

use super::compact::{self, OriginalFile, folder_of};
use super::file::{self, Encoder};
use super::reader::{DeadLetterFile, DeadLetterReader};
use super::schema::schema;
use crate::objects::{self, Created};
use crate::{codes, paths};

/// The write-ahead record of a partial purge, stored before the first irreversible step.
#[derive(Debug, Serialize, Deserialize)]
struct Intent {
    /// The published file to delete.
    remove: String,
    /// Where the rows that stay were staged.
    staged: String,
    /// Their new published name.
    publish: String,
}

impl DeadLetterReader {
    /// Deletes a file, leaving a marker so that a repeated publish of its epoch does not report it missing.
    ///
    /// # Errors
    /// If the store is unavailable; the next call retries.
    pub async fn purge(&self, file: &DeadLetterFile) -> Result<()> {
        self.replace_with(file, None).await
    }

    /// Replaces a file with one that holds only `keep`, a subset of its rows from [`DeadLetterReader::read`].
    ///
    /// # Errors
    /// If the store is unavailable; the purge has then either not begun or is completed by the next listing.
    /// `dead-letters-gone` if the file was compacted meanwhile.
    pub async fn purge_except(&self, file: &DeadLetterFile, keep: &[RecordBatch]) -> Result<()> {
        let keep = if keep.iter().all(|b| b.num_rows() == 0) { None } else { Some(keep) };
        self.replace_with(file, keep).await
    }

    /// Purges a file where it is. If several locations have a copy, the first keeps the remaining rows.
    async fn replace_with(&self, file: &DeadLetterFile, keep: Option<&[RecordBatch]>) -> Result<()> {
        let (locations, mut found) = (self.locations(), false);
        for location in &locations {
            if locations.len() == 1 || location.objects.size(&file.key).await?.is_some() {
                location.replace_here(file, keep.filter(|_| !found)).await?;
                found = true;
            }
        }
        if found { Ok(()) } else { Err(self.gone(file)) }
    }

    async fn replace_here(&self, file: &DeadLetterFile, keep: Option<&[RecordBatch]>) -> Result<()> {
        let random = uuid::Uuid::new_v4().simple().to_string();
        let objects = self.objects.as_ref();
        let intent = Intent {
            remove: file.key.clone(),
            staged: format!("{}/staging/kept-{random}.staged", paths::DLQ_HIDDEN),
            publish: paths::dlq_kept(&file.key, &random),
        };
        if let Some(keep) = keep {
            // The original files' row ranges are lost, but their names are kept.
            let parts = self
                .parts_of(&file.key)
                .await?
                .into_iter()
                .map(|OriginalFile(name, ..)| OriginalFile(name, 0, None));
            let mut encoder = Encoder::with_parts(schema(), &file.life, &parts.collect::<Vec<_>>())?;
            keep.iter().try_for_each(|batch| encoder.write(batch))?;
            objects::create_same(objects, &intent.staged, encoder.finish()?).await?;
        }
        let json = serde_json::to_vec(&intent)
            .map_err(|e| Error::runtime(codes::NOT_JSON, "a purge cannot be recorded").because(e))?;
        let key = paths::purge_intent(&random);
        objects::create_same(objects, &key, json.into()).await?;
        // A pending compaction either sees the purge and aborts, or has already taken the file.
        self.finish_compactions().await?;
        let gone = objects.size(&file.key).await?.is_none();
        if gone && (keep.is_some() || compact::is_compacted(objects, &file.key).await?) {
            objects.delete(&intent.staged).await?;
            objects.delete(&key).await?;
            return Err(self.gone(file));
        }
        self.apply_purge(&key, &intent).await
    }

    /// Files that pending purges will delete.
    pub(crate) async fn being_purged(&self) -> Result<BTreeSet<String>> {
        let mut found = BTreeSet::new();
        for (key, _) in self.objects.list(&paths::purging()).await? {
            let Some(bytes) = self.objects.get(&key).await? else { continue };
            found.extend(serde_json::from_slice::<Intent>(&bytes).ok().map(|intent| intent.remove));
        }
        Ok(found)
    }

    /// Completes purges interrupted by a crash.
    pub(crate) async fn finish_purges(&self) -> Result<()> {
        for (key, _) in self.objects.list(&paths::purging()).await? {
            // Another process may complete it at the same moment.
            let Some(bytes) = self.objects.get(&key).await? else { continue };
            let intent = serde_json::from_slice(&bytes).map(Some).map_err(|e| {
                Error::corrupt(codes::PURGE_DAMAGED, "the record of a purge in progress cannot be read")
                    .because(e)
                    .in_split(format!("{}/{key}", self.objects.location()))
                    .help("delete it and purge again")
            });
            if let Some(intent) = self.or_else(intent, None)? {
                self.apply_purge(&key, &intent).await?;
            }
        }
        Ok(())
    }

    /// Every step is idempotent.
    async fn apply_purge(&self, key: &str, intent: &Intent) -> Result<()> {
        let objects = self.objects.as_ref();
        if let Some(kept) = objects.get(&intent.staged).await? {
            if let Err(error) = file::verify(&format!("{}/{}", objects.location(), intent.staged), &kept) {
                return Err(error.help(format!("delete {}/{key} and purge again", objects.location())));
            }
            if objects.rename(&intent.staged, &intent.publish).await? == Created::Exists {
                objects.delete(&intent.staged).await?;
            }
        }
        self.remove(&intent.remove).await?;
        self.mark_change().await?;
        objects.delete(key).await
    }

    async fn remove(&self, key: &str) -> Result<()> {
        let folder = folder_of(key);
        let held =
            self.parts_of(key).await?.into_iter().map(|OriginalFile(name, ..)| format!("{folder}/{name}\n"));
        self.objects.create(&paths::purged(key), held.collect::<String>().into()).await?;
        self.objects.delete(key).await
    }

    /// The original files of a compacted file.
    async fn parts_of(&self, key: &str) -> Result<Vec<OriginalFile>> {
        match self.objects.get(key).await.map(|bytes| bytes.filter(|_| paths::parts_of(key).is_some()))? {
            // A damaged file may be purged as well.
            Some(bytes) => Ok(file::parts(key, &bytes).unwrap_or_default()),
            None => Ok(Vec::new()),
        }
    }
}
