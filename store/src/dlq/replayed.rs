//! Tracks which dead letters were replayed and how often, and which are claimed by a running replay.

use std::collections::BTreeSet;

use arrow::array::RecordBatch;
use conveyor_model::trash::Record;
use conveyor_model::{PipelineId, Result};

use super::era::Era;
use super::file;
use super::id::{self, LetterKey};
use super::numbers::LetterNumbers;
use super::reader::{DeadLetterFile, DeadLetterReader};
use crate::paths;

/// The replay history of a pipeline's dead letters in one era.
#[derive(Debug, Default)]
pub struct Replayed {
    /// How often each dead letter was replayed.
    pub times: LetterNumbers,
    /// Names of the replays. Rows that failed in them may be replayed again.
    pub replays: BTreeSet<String>,
}

impl Replayed {
    /// Whether a dead letter with `tried` attempts has failed since its last replay, and so may be replayed.
    pub fn is_open(&self, id: &LetterKey, tried: i64) -> Result<bool> {
        Ok(tried > i64::from(self.times.get(id)?))
    }

    /// Whether this history covers a file: one of the pipeline's in this era, or of one of its replays.
    pub fn is_about(&self, file: &DeadLetterFile, pipeline: &PipelineId, era: &Era) -> bool {
        if file.pipeline == *pipeline { era.holds(file) } else { self.replays.contains(&file.pipeline.name) }
    }
}

/// Dead letters claimed by replays.
#[derive(Debug, Default)]
pub struct Claimed {
    /// One-based indices into `replays`.
    letters: LetterNumbers,
    replays: Vec<String>,
}

impl Claimed {
    /// The replay that has claimed a dead letter.
    pub fn by(&self, id: &LetterKey) -> Result<Option<&str>> {
        Ok(self.letters.get(id)?.checked_sub(1).map(|at| self.replays[at as usize].as_str()))
    }

    /// Whether nothing is claimed.
    pub fn is_empty(&self) -> bool {
        self.letters.is_empty()
    }
}

/// Two replays never take the same dead letter, wherever they run: each writes its claim and then checks for
/// an earlier one. Rows that the pipeline reread in another era are different dead letters.
impl DeadLetterReader {
    /// Claims these dead letters of `pipeline` for `replay`. Idempotent.
    pub async fn claim(
        &self,
        pipeline: &PipelineId,
        replay: &str,
        era: &Era,
        letters: impl IntoIterator<Item = Result<RecordBatch>>,
    ) -> Result<()> {
        self.record(&paths::replaying(pipeline, &era.life), replay, era, letters).await
    }

    /// The dead letters claimed by unfinished replays other than `except`, with those replays' names.
    ///
    /// # Errors
    /// `Corrupt` if a record is damaged.
    pub async fn claimed(&self, pipeline: &PipelineId, except: &str, era: &Era) -> Result<Claimed> {
        let mut claimed = Claimed::default();
        for (key, replay) in self.records(&paths::replaying(pipeline, &era.life), era).await? {
            if replay != except {
                claimed.replays.push(replay);
                let place = claimed.replays.len() as u32;
                self.each(&key, |id| claimed.letters.raise(id, |_| place)).await?;
            }
        }
        Ok(claimed)
    }

    /// The names of the replays that have a claim, each with the era of its dead letters.
    pub async fn claims(&self, pipeline: &PipelineId) -> Result<Vec<(String, Era)>> {
        let folder = paths::replaying(pipeline, "");
        let claims = self.objects.list(&folder).await?.into_iter().filter_map(|(key, _)| {
            let life = key[folder.len()..].split_once('/').map_or("", |(life, _)| life);
            paths::parse_replay_record(&key).map(|(replay, since)| (replay, Era::new(life, since)))
        });
        Ok(claims.collect())
    }

    /// Records the first `letters` of a replay's claim as replayed, and releases the rest. Idempotent.
    ///
    /// # Errors
    /// If the claim is damaged or the write fails.
    pub async fn record_claimed(
        &self,
        pipeline: &PipelineId,
        replay: &str,
        era: &Era,
        mut letters: usize,
    ) -> Result<()> {
        let key = paths::replay_record(&paths::replaying(pipeline, &era.life), replay, era.since);
        let Some(bytes) = self.objects.get(&key).await? else { return Ok(()) };
        let name = format!("{}/{key}", self.objects.location());
        let first = file::batches(&name, bytes, id::schema(), None)?.map(move |batch| {
            let batch = batch?;
            let rows = batch.num_rows().min(letters);
            letters -= rows;
            Ok(batch.slice(0, rows))
        });
        self.record_replayed(pipeline, replay, era, first).await
    }

    /// Releases a replay's claim.
    pub async fn withdraw(&self, pipeline: &PipelineId, replay: &str) -> Result<()> {
        for (key, _) in self.objects.list(&paths::replaying(pipeline, "")).await? {
            if paths::parse_replay_record(&key).is_some_and(|(of, _)| of == replay) {
                self.objects.delete(&key).await?;
            }
        }
        Ok(())
    }

    /// Records that `replay` has finished with these dead letters of `pipeline`. Idempotent.
    pub async fn record_replayed(
        &self,
        pipeline: &PipelineId,
        replay: &str,
        era: &Era,
        letters: impl IntoIterator<Item = Result<RecordBatch>>,
    ) -> Result<()> {
        self.record(&paths::replayed(pipeline, &era.life), replay, era, letters).await?;
        // In this order, so that a dead letter is always either claimed or recorded.
        self.withdraw(pipeline, replay).await
    }

    /// Moves the dead letters that these replays have written to the trash, and then deletes the replays' records. Idempotent.
    /// `record` gives the entry for the life of those dead letters; without one, they are deleted.
    pub(super) async fn undo_replays(
        &self,
        pipeline: &PipelineId,
        replays: &[PipelineId],
        record: impl FnOnce(&str) -> Option<Record>,
    ) -> Result<()> {
        let mut files = Vec::new();
        for replay in replays {
            files.extend(self.files(Some(replay)).await?);
        }
        if let Some(record) = files.first().and_then(|file| record(&file.life)) {
            self.copy_to_trash(&record, &files, "the dead letters of the replays since the savepoint")
                .await?;
        }
        for file in &files {
            self.purge(file).await?;
        }
        for folder in [paths::corrected(pipeline, ""), paths::replayed(pipeline, "")] {
            for (key, _) in self.objects.list(&folder).await? {
                let name = paths::parse_replay_record(&key).map(|(name, _)| name);
                if replays.iter().any(|replay| Some(&replay.name) == name.as_ref()) {
                    self.objects.delete(&key).await?;
                }
            }
        }
        Ok(())
    }

    /// The replay history. A caller that also needs [`Self::claimed`] must call that first.
    ///
    /// # Errors
    /// `Corrupt` if a record is damaged.
    pub async fn replayed(&self, pipeline: &PipelineId, era: &Era) -> Result<Replayed> {
        let mut found = Replayed::default();
        for (key, replay) in self.records(&paths::replayed(pipeline, &era.life), era).await? {
            found.replays.insert(replay);
            self.each(&key, |id| found.times.raise(id, |times| times + 1)).await?;
        }
        Ok(found)
    }

    /// Writes a record from any number of batches of dead letters, unless it exists.
    async fn record(
        &self,
        folder: &str,
        replay: &str,
        era: &Era,
        letters: impl IntoIterator<Item = Result<RecordBatch>>,
    ) -> Result<()> {
        let key = paths::replay_record(folder, replay, era.since);
        let mut encoder = file::Encoder::new(id::schema(), &era.life)?;
        letters.into_iter().try_for_each(|batch| encoder.write(&id::identity_columns(&batch?)?))?;
        self.objects.create(&key, encoder.finish()?).await.map(drop)
    }

    /// The records of a folder: their keys, and the names of the replays.
    async fn records(&self, folder: &str, era: &Era) -> Result<Vec<(String, String)>> {
        let keys = self.objects.list(folder).await?.into_iter().filter_map(|(key, _)| {
            let (replay, of) = paths::parse_replay_record(&key)?;
            // The folder for dead letters without a life id has a subfolder for each life; skip those.
            (of == era.since && !key[folder.len()..].contains('/')).then_some((key, replay))
        });
        Ok(keys.collect())
    }

    /// Visits the dead letters of a record, one batch in memory at a time.
    async fn each(&self, key: &str, mut take: impl FnMut(LetterKey) -> Result<()>) -> Result<()> {
        // One that is gone since it was listed has been withdrawn.
        let Some(bytes) = self.objects.get(key).await? else { return Ok(()) };
        let name = format!("{}/{key}", self.objects.location());
        let help = "restore it from a backup: without this record, the dead letters of that replay would be replayed again";
        for batch in file::batches(&name, bytes, id::schema(), None).map_err(|e| e.help(help))? {
            LetterKey::of(&batch?)?.into_iter().try_for_each(&mut take)?;
        }
        Ok(())
    }
}
