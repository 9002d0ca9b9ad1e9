//! Groups a pipeline's dead letters into eras.

use std::collections::{BTreeMap, BTreeSet};

use conveyor_model::{Epoch, Incarnation, Life, PipelineId, Result};

use super::reader::{DeadLetterFile, DeadLetterReader};
use crate::paths;

/// The dead letters of one life of a pipeline since a reset. Replays are tracked per era, because the same
/// source row may have failed in several.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Era {
    /// The dead letters' life id; empty for those without one.
    pub life: String,
    /// The last epoch before the reset, or 0 if there was none.
    pub since: Epoch,
    /// Restricts the era to incarnations before this one.
    pub before: Incarnation,
}

impl Era {
    /// All dead letters with this life id (which may be empty) since an epoch.
    pub fn new(life: &str, since: Epoch) -> Self {
        Self { life: life.to_owned(), since, before: Incarnation(u64::MAX) }
    }

    /// A pipeline's own eras: that of its life, and that from before life ids existed.
    pub fn own(life: &Life, since: Epoch) -> Vec<Self> {
        let mut own = vec![Self::new(&life.id, since)];
        if !life.id.is_empty() && life.began > Incarnation(1) {
            own.push(Self { before: life.began, ..Self::new("", since) });
        }
        own
    }

    /// Whether one of the pipeline's own files belongs to this era.
    pub fn holds(&self, file: &DeadLetterFile) -> bool {
        file.life == self.life && file.epoch > self.since && file.incarnation < self.before
    }
}

impl DeadLetterReader {
    /// Keeps dead letters of an era open after the reset that ended it at the epoch `until`: those from `sources`.
    pub async fn keep_open(
        &mut self,
        pipeline: &PipelineId,
        era: Era,
        until: Epoch,
        sources: BTreeSet<String>,
    ) -> Result<()> {
        let files = self.files(Some(pipeline)).await?;
        // A reset also ends the incarnation.
        let last = files.iter().filter(|f| era.holds(f) && f.epoch <= until).map(|f| f.incarnation.0).max();
        self.kept.push((Era { before: Incarnation(last.map_or(0, |last| last + 1)), ..era }, sources));
        Ok(())
    }

    /// The eras that are kept open.
    pub fn kept_eras(&self) -> Vec<Era> {
        self.kept.iter().map(|(era, _)| era.clone()).collect()
    }

    /// If an era is kept open, the sources to which that applies.
    pub fn kept_sources(&self, era: &Era) -> Option<&BTreeSet<String>> {
        let found = self.kept.iter().find(|(kept, _)| kept.life == era.life && kept.since == era.since);
        found.map(|(_, sources)| sources)
    }

    /// All eras of a pipeline's dead letters. Resets are known only from replay records, so an era may
    /// include dead letters from before a reset that no replay followed.
    pub async fn eras(&self, pipeline: &PipelineId) -> Result<Vec<Era>> {
        let files = self.files(Some(pipeline)).await?;
        let mut eras: BTreeMap<String, Epoch> = files.into_iter().map(|f| (f.life, Epoch(0))).collect();
        for folder in [paths::replayed(pipeline, ""), paths::replaying(pipeline, "")] {
            for (key, _) in self.objects.list(&folder).await? {
                let life = key[folder.len()..].split_once('/').map_or("", |(life, _)| life);
                if let (Some(since), Some((_, of))) = (eras.get_mut(life), paths::parse_replay_record(&key)) {
                    *since = of.max(*since);
                }
            }
        }
        Ok(eras.into_iter().map(|(life, since)| Era::new(&life, since)).collect())
    }
}
