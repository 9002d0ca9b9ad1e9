//! Which dead letters were replayed, how often, and which ones a replay is at.

use std::collections::BTreeSet;

use arrow::array::RecordBatch;
use conveyor_model::{PipelineId, Result};

use super::era::Era;
use super::file;
use super::id::{self, LetterKey};
use super::numbers::LetterNumbers;
use super::reader::{DeadLetterFile, DeadLetterReader};
use crate::paths;

/// What has been replayed of a pipeline's dead letters of one era.
#[derive(Debug, Default)]
pub struct Replayed {
    /// How often each letter was replayed.
    pub times: LetterNumbers,
    /// Names of the replays. What has failed in them may be replayed again.
    pub replays: BTreeSet<String>,
}

impl Replayed {
    /// Whether a letter that was tried so often has failed since its last replay, so that it may be replayed.
    ///
    /// # Errors
    /// As [`LetterNumbers::get`].
    pub fn is_open(&self, id: &LetterKey, tried: i64) -> Result<bool> {
        Ok(tried > i64::from(self.times.get(id)?))
    }

    /// Whether this is about letters of a file: those of the pipeline in this era, and those of its replays.
    pub fn is_about(&self, file: &DeadLetterFile, pipeline: &PipelineId, era: &Era) -> bool {
        if file.pipeline == *pipeline { era.holds(file) } else { self.replays.contains(&file.pipeline.name) }
    }
}

/// Letters that replays have taken, and by which one.
#[derive(Debug, Default)]
pub struct Claimed {
    /// Places in `replays`, from 1.
    letters: LetterNumbers,
    replays: Vec<String>,
}

impl Claimed {
    /// The replay that has taken a letter.
    ///
    /// # Errors
    /// As [`LetterNumbers::get`].
    pub fn by(&self, id: &LetterKey) -> Result<Option<&str>> {
        Ok(self.letters.get(id)?.checked_sub(1).map(|at| self.replays[at as usize].as_str()))
    }

    /// Whether no letter is taken.
    pub fn is_empty(&self) -> bool {
        self.letters.is_empty()
    }
}

/// Two replays never take the same letter, wherever they run: each first says which ones it takes, and then looks whether another one has
/// said so before. What the pipeline has read again in another era are other letters.
impl DeadLetterReader {
    /// Says that the replay `replay` takes these dead letters of `pipeline`. Saying it twice changes nothing.
    ///
    /// # Errors
    /// If the store does not take it.
    pub async fn claim(
        &self,
        pipeline: &PipelineId,
        replay: &str,
        era: &Era,
        letters: impl IntoIterator<Item = Result<RecordBatch>>,
    ) -> Result<()> {
        self.record(&paths::replaying(pipeline, &era.life), replay, era, letters).await
    }

    /// Letters that other replays than `except` have taken and not ended with, and the names of these replays.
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

    /// A replay takes nothing any more.
    ///
    /// # Errors
    /// If the store does not take it.
    pub async fn withdraw(&self, pipeline: &PipelineId, replay: &str) -> Result<()> {
        for (key, _) in self.objects.list(&paths::replaying(pipeline, "")).await? {
            if paths::parse_replay_record(&key).is_some_and(|(of, _)| of == replay) {
                self.objects.delete(&key).await?;
            }
        }
        Ok(())
    }

    /// Records that the replay `replay` has ended with these dead letters of `pipeline`. A second record changes nothing.
    ///
    /// # Errors
    /// If the store does not take it.
    pub async fn record_replayed(
        &self,
        pipeline: &PipelineId,
        replay: &str,
        era: &Era,
        letters: impl IntoIterator<Item = Result<RecordBatch>>,
    ) -> Result<()> {
        self.record(&paths::replayed(pipeline, &era.life), replay, era, letters).await?;
        // In this order: a letter is always in one of the two.
        self.withdraw(pipeline, replay).await
    }

    /// What has been replayed. Whoever looks at [`Self::claimed`] too does that first.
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

    /// Writes a record of letters, which are handed over in any number of batches, unless it is there.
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
            // Folders below are those of lives, where this one is of letters that name none.
            (of == era.since && !key[folder.len()..].contains('/')).then_some((key, replay))
        });
        Ok(keys.collect())
    }

    /// Hands over the letters of a record, one batch in memory at a time.
    async fn each(&self, key: &str, mut take: impl FnMut(LetterKey) -> Result<()>) -> Result<()> {
        // One that is gone since it was listed has been withdrawn.
        let Some(bytes) = self.objects.get(key).await? else { return Ok(()) };
        let name = format!("{}/{key}", self.objects.location());
        for batch in file::batches(&name, bytes, id::schema(), None)? {
            LetterKey::of(&batch?)?.into_iter().try_for_each(&mut take)?;
        }
        Ok(())
    }
}
