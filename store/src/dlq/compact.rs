//! Compacts dead-letter files, which would otherwise accumulate at one per epoch.
//!
//! Small files of one step and day are merged. The compaction is first recorded as an [`Intent`], which any
//! listing completes before it proceeds, so every dead letter exists exactly once whenever a process crashes.
//! The new file lists the original files and their row ranges, for ongoing readers and repeated publishes
//! that use the old names.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::{Mutex, PoisonError};

use arrow::array::{Array, AsArray, RecordBatch};
use bytes::Bytes;
use conveyor_model::{Epoch, Error, NodeId, PipelineId, Result, TaskId};
use serde::{Deserialize, Serialize};

use super::file::{self, Encoder};
use super::reader::{DeadLetterFile, DeadLetterReader};
use super::schema::{ROW_SCHEMA, schema};
use super::writer::{MAX_BYTES, MAX_ROWS};
use crate::objects::{self, Created, Objects};
use crate::{codes, paths};

/// Number of files compacted at once.
pub(crate) const AT_ONCE: usize = 32;
/// A file made from this many original files is not compacted further.
const MAX_PARTS: usize = 1024;
/// Nor is a file of this size: a full buffer of dead letters compresses to about a tenth.
const SMALL_BYTES: u64 = MAX_BYTES as u64 / 16;

/// Placeholder for the task in a staged file's name.
const TASK: TaskId = TaskId { node: NodeId(0), subtask: 0 };

/// Counts files published per folder since its last compaction. The next run picks up those of an ended run.
#[derive(Default)]
pub(crate) struct Published(Mutex<BTreeMap<String, usize>>);

impl Published {
    /// Counts new files and returns the folders that may need compaction; on the first call, the whole
    /// pipeline's.
    pub(crate) fn add<'a>(&self, pipeline: &PipelineId, files: impl Iterator<Item = &'a str>) -> Vec<String> {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut first = known.is_empty();
        for file in files {
            let folder = folder_of(file);
            // A day is over when the next one begins.
            first |= !known.contains_key(folder);
            *known.entry(folder.to_owned()).or_default() += 1;
        }
        if first {
            let newest = known.keys().map(|folder| day_of(folder).to_owned()).max().unwrap_or_default();
            known.retain(|folder, _| day_of(folder) == newest);
            return vec![paths::dlq_pipeline(pipeline)];
        }
        let due = known.iter_mut().filter(|(_, count)| **count >= AT_ONCE);
        due.map(|(folder, count)| {
            *count = 0;
            format!("{folder}/")
        })
        .collect()
    }
}

fn day_of(folder: &str) -> &str {
    folder.rsplit('/').next().unwrap_or(folder)
}

/// The write-ahead record of a compaction.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Intent {
    /// The published files to delete.
    remove: Vec<String>,
    /// Where the new one was staged.
    staged: String,
    /// Its published name.
    publish: String,
}

/// An original file within a compacted one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OriginalFile(
    /// Its name in the same folder.
    pub(crate) String,
    /// Its first row.
    pub(crate) u64,
    /// Number of its rows; none once some were purged.
    pub(crate) Option<u64>,
);

/// The rows of a new compacted file. Like those of any file, they share one schema.
#[derive(Default)]
struct Compaction {
    batches: Vec<RecordBatch>,
    parts: Vec<OriginalFile>,
    files: Vec<DeadLetterFile>,
    rows: u64,
}

impl Compaction {
    fn add(&mut self, file: &DeadLetterFile, letters: file::Letters) {
        let rows = letters.batches.iter().map(|b| b.num_rows() as u64).sum();
        self.parts.push(OriginalFile(name_of(&file.key).to_owned(), self.rows, Some(rows)));
        self.parts.extend(
            letters
                .parts
                .into_iter()
                .map(|OriginalFile(name, at, rows)| OriginalFile(name, self.rows + at, rows)),
        );
        self.batches.extend(letters.batches);
        self.files.push(file.clone());
        self.rows += rows;
    }
}

impl DeadLetterReader {
    /// Compacts small files under a folder if there are many. Skips epochs from `newest` on, which may still
    /// be published. Files from before and after `since`, the last epoch before a reset, are kept apart.
    /// Fails if the store is unavailable; nothing is lost, and the next call resumes.
    pub(crate) async fn compact(&self, below: &str, since: Epoch, newest: Epoch) -> Result<()> {
        let files = self.files_below(below).await?;
        let today = files.iter().map(|f| f.date.clone()).max();
        let mut groups: BTreeMap<_, Vec<DeadLetterFile>> = BTreeMap::new();
        for file in files {
            let parts = paths::parts_of(&file.key).unwrap_or(1);
            if file.epoch < newest && parts < MAX_PARTS && file.bytes < SMALL_BYTES {
                // Compact files of similar size, so that each row is rewritten only a few times. A day's
                // remaining files are compacted once the day is over.
                let size = Some(file.date.as_str()) == today.as_deref() && parts >= AT_ONCE;
                // There may have been earlier resets too, and each ends an incarnation.
                let era = (file.epoch <= since).then_some(file.incarnation);
                let key = (folder_of(&file.key).to_owned(), file.life.clone(), era, size);
                groups.entry(key).or_default().push(file);
            }
        }
        for files in groups.into_values() {
            let over = files.first().is_some_and(|f| Some(&f.date) < today.as_ref());
            for some in files.chunks(AT_ONCE).filter(|some| some.len() == AT_ONCE || over && some.len() > 1) {
                self.compact_files(some).await?;
            }
        }
        Ok(())
    }

    async fn compact_files(&self, files: &[DeadLetterFile]) -> Result<()> {
        let mut of_schema: BTreeMap<Option<String>, Vec<Compaction>> = BTreeMap::new();
        for file in files {
            let Some(bytes) = self.objects.get(&file.key).await? else { return Ok(()) };
            let place = format!("{}/{}", self.objects.location(), file.key);
            // Leave a damaged file in place, so that readers report it.
            let Ok(letters) = file::decode_whole(&place, bytes, file) else { continue };
            let schema = letters.batches.iter().find(|b| b.num_rows() > 0).and_then(|batch| {
                let text = batch[ROW_SCHEMA].as_string_view();
                text.is_valid(0).then(|| text.value(0).to_owned())
            });
            let all = of_schema.entry(schema).or_default();
            let rows: usize = letters.batches.iter().map(RecordBatch::num_rows).sum();
            match all.last_mut().filter(|last| last.rows as usize + rows <= MAX_ROWS) {
                Some(last) => last.add(file, letters),
                None => {
                    let mut first = Compaction::default();
                    first.add(file, letters);
                    all.push(first);
                }
            }
        }
        for compacted in of_schema.into_values().flatten().filter(|compacted| compacted.files.len() > 1) {
            self.replace(compacted).await?;
        }
        Ok(())
    }

    /// Replaces several files with one.
    async fn replace(&self, compacted: Compaction) -> Result<()> {
        let Some(newest) = compacted.files.iter().max_by_key(|f| (f.epoch, f.incarnation)) else {
            return Ok(());
        };
        let random = uuid::Uuid::new_v4().simple().to_string();
        let parts = compacted.files.iter().map(|f| paths::parts_of(&f.key).unwrap_or(1)).sum();
        let intent = Intent {
            remove: compacted.files.iter().map(|f| f.key.clone()).collect(),
            staged: paths::dlq_staged(&newest.pipeline, newest.incarnation, TASK, 0, &random, &newest.life),
            publish: paths::dlq_compacted(&newest.key, parts, &random),
        };
        let mut encoder = Encoder::with_parts(schema(), &newest.life, &compacted.parts)?;
        compacted.batches.iter().try_for_each(|batch| encoder.write(batch))?;
        let objects = self.objects.as_ref();
        objects::create_same(objects, &intent.staged, encoder.finish()?).await?;
        fail::fail_point!("store-before-dlq-join");
        let key = paths::compaction_intent(folder_of(&newest.key));
        let json = conveyor_model::nested::to_json("compaction of dead letters", &intent)?;
        // One compaction per folder at a time. If another process has begun one, complete it: our listing is
        // stale.
        if objects.create(&key, json.into()).await? == Created::Exists {
            objects.delete(&intent.staged).await?;
            return self.finish_compactions().await;
        }
        fail::fail_point!("store-after-dlq-join");
        self.apply_compaction(&key, &intent).await
    }

    /// Completes pending compactions.
    pub(crate) async fn finish_compactions(&self) -> Result<()> {
        for (key, _) in self.objects.list(&paths::compacting()).await? {
            if !key.ends_with(".json") {
                continue;
            }
            let Some(bytes) = self.objects.get(&key).await? else { continue };
            let intent = serde_json::from_slice(&bytes).map(Some).map_err(|e| {
                Error::corrupt(codes::JOIN_DAMAGED, "the record of a dead-letter compaction cannot be read")
                    .because(e)
                    .in_split(format!("{}/{key}", self.objects.location()))
                    .help("delete it: the dead letters are in the files that were to be compacted")
            });
            if let Some(intent) = self.or_else(intent, None)? {
                self.apply_compaction(&key, &intent).await?;
            }
        }
        Ok(())
    }

    /// Every step is idempotent and safe to run in several processes at once.
    async fn apply_compaction(&self, key: &str, intent: &Intent) -> Result<()> {
        let objects = self.objects.as_ref();
        if objects.size(&intent.publish).await?.is_none() {
            if !self.can_compact(intent).await? && objects.size(&intent.publish).await?.is_none() {
                // The inputs have changed, and nothing has been done yet.
                objects.delete(&intent.staged).await?;
                return self.delete_intent(key, intent).await;
            }
            if let Err(error) = objects.rename(&intent.staged, &intent.publish).await
                && objects.size(&intent.publish).await?.is_none()
            {
                return Err(error);
            }
        }
        objects.delete(&intent.staged).await?;
        for old in &intent.remove {
            objects.delete(old).await?;
        }
        self.mark_change().await?;
        self.delete_intent(key, intent).await
    }

    /// Deletes a compaction's intent. Another process may already have done so and reused the name for the
    /// next one.
    async fn delete_intent(&self, key: &str, intent: &Intent) -> Result<()> {
        let there = self.objects.get(key).await?;
        let there = there.and_then(|bytes| serde_json::from_slice::<Intent>(&bytes).ok());
        if there.as_ref() == Some(intent) { self.objects.delete(key).await } else { Ok(()) }
    }

    /// Omits and deletes files whose rows are also in a compacted file of their folder. A delayed process can
    /// leave these by deleting the next compaction's intent, or by republishing a file that was since
    /// compacted again.
    pub(super) async fn without_compacted(
        &self,
        mut files: Vec<DeadLetterFile>,
    ) -> Result<Vec<DeadLetterFile>> {
        let mut folders: HashMap<&str, Vec<&DeadLetterFile>> = HashMap::new();
        files.iter().for_each(|file| folders.entry(folder_of(&file.key)).or_default().push(file));
        let mut there_twice = HashSet::new();
        for compacted in files.iter().filter(|file| paths::parts_of(&file.key).is_some()) {
            // After a compaction there are usually only files of later epochs, so nothing needs to be read.
            let may_be_in = |file: &&&DeadLetterFile| {
                file.life == compacted.life
                    && file.epoch <= compacted.epoch
                    && paths::parts_of(&file.key) < paths::parts_of(&compacted.key)
            };
            let others: Vec<_> = folders[folder_of(&compacted.key)].iter().filter(may_be_in).collect();
            if others.is_empty() {
                continue;
            }
            let Some(bytes) = self.objects.get(&compacted.key).await? else { continue };
            let parts = self.or_else(file::parts(&compacted.key, &bytes), Vec::new())?;
            let names: HashSet<&str> = parts.iter().map(|OriginalFile(name, ..)| name.as_str()).collect();
            let twice = others.into_iter().filter(|file| names.contains(name_of(&file.key)));
            there_twice.extend(twice.map(|file| file.key.clone()));
        }
        for key in &there_twice {
            self.objects.delete(key).await?;
        }
        files.retain(|file| !there_twice.contains(&file.key));
        Ok(files)
    }

    /// Whether all of a compaction's inputs still exist, and its output is intact.
    async fn can_compact(&self, intent: &Intent) -> Result<bool> {
        let purged = self.being_purged().await?;
        for key in &intent.remove {
            if purged.contains(key) || self.objects.size(key).await?.is_none() {
                return Ok(false);
            }
        }
        let staged = self.objects.get(&intent.staged).await?;
        Ok(staged.is_some_and(|bytes| file::verify(&intent.staged, &bytes).is_ok()))
    }

    /// Writes a new change marker, which makes concurrent listings start over.
    pub(crate) async fn mark_change(&self) -> Result<()> {
        let before = self.objects.list(&paths::compacting()).await?;
        let mark = format!("{}{}.changed", paths::compacting(), uuid::Uuid::new_v4().simple());
        self.objects.create(&mark, Bytes::new()).await?;
        for (key, _) in before.into_iter().filter(|(key, _)| key.ends_with(".changed")) {
            self.objects.delete(&key).await?;
        }
        Ok(())
    }

    /// Pending compactions, and the marker of the last change.
    pub(crate) async fn changes(&self) -> Result<Vec<String>> {
        let all = self.objects.list(&paths::compacting()).await?.into_iter().map(|(key, _)| key);
        Ok(all.collect())
    }

    /// Reads the dead letters of a file that was compacted after it was listed.
    pub(crate) async fn read_compacted(&self, of: &DeadLetterFile) -> Result<Option<Vec<RecordBatch>>> {
        for (key, bytes) in self.objects.list(&format!("{}/", folder_of(&of.key))).await? {
            if paths::parts_of(&key).is_none() {
                continue;
            }
            let Some(file) = DeadLetterFile::of(key, bytes) else { continue };
            let Some(bytes) = self.objects.get(&file.key).await? else { continue };
            let place = format!("{}/{}", self.objects.location(), file.key);
            let letters = file::decode_whole(&place, bytes, &file)?;
            let found = letters.parts.iter().find(|OriginalFile(name, ..)| name == name_of(&of.key));
            if let Some(OriginalFile(_, first, Some(rows))) = found {
                return Ok(Some(slice(&letters.batches, *first, *rows)));
            }
        }
        Ok(None)
    }
}

/// Whether a published file of this name was compacted, even if the result has since been purged.
pub(crate) async fn is_compacted(objects: &dyn Objects, published: &str) -> Result<bool> {
    for (key, _) in objects.list(&format!("{}/", folder_of(published))).await? {
        if paths::parts_of(&key).is_some()
            && let Some(bytes) = objects.get(&key).await?
            && file::parts(&key, &bytes)?.iter().any(|OriginalFile(name, ..)| name == name_of(published))
        {
            return Ok(true);
        }
    }
    // A purged file's marker lists its original files, one per line.
    for (key, bytes) in objects.list(&paths::purged_files()).await? {
        if bytes > 0
            && let Some(text) = objects.get(&key).await?
            && String::from_utf8_lossy(&text).lines().any(|name| name == published)
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Some rows of several batches.
fn slice(batches: &[RecordBatch], first: u64, rows: u64) -> Vec<RecordBatch> {
    let (mut skip, mut left) = (first as usize, rows as usize);
    let mut out = Vec::new();
    for batch in batches {
        let from = skip.min(batch.num_rows());
        let taken = (batch.num_rows() - from).min(left);
        if taken > 0 {
            out.push(batch.slice(from, taken));
        }
        skip -= from;
        left -= taken;
    }
    out
}

pub(crate) fn folder_of(key: &str) -> &str {
    key.rsplit_once('/').map_or("", |(folder, _)| folder)
}

fn name_of(key: &str) -> &str {
    key.rsplit('/').next().unwrap_or(key)
}
