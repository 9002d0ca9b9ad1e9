//! Removes the dead letters of a rebuild's earlier runs, unless a target still has partitions that such a run has written (ADR 55).
//!
//! The partition of a row that has failed is unknown. So all dead letters of a run stay until its last partition is replaced.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use arrow::array::{BooleanArray, RecordBatch};
use arrow::compute::filter_record_batch;
use conveyor_model::rebuild::EndedRun;
use conveyor_model::{Epoch, Error, PipelineId, Result, nested};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::era::Era;
use super::reader::{DeadLetterFile, DeadLetterReader};
use super::reapplied::content;
use crate::{codes, paths};

const FORMAT: u32 = 1;
const WHAT: &str = "record of a run whose dead letters stay";
/// More dead letters than this go to the trash without a comparison, which would need too much memory.
const MOST_COMPARED: usize = 500_000;

/// A run that has dead letters.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct KeptRun {
    format: u32,
    since: Epoch,
    last: Epoch,
    /// Those that no later run has replaced. Without any, the next run removes the dead letters.
    partitions: BTreeSet<String>,
    /// See [`EndedRun::identity`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    identity: Option<u64>,
    /// See [`EndedRun::has_failed`].
    #[serde(default, rename = "hasFailed", skip_serializing_if = "std::ops::Not::not")]
    has_failed: bool,
}

impl KeptRun {
    fn has(&self, file: &DeadLetterFile) -> bool {
        !file.pipeline.is_replay() && self.since < file.epoch && file.epoch <= self.last
    }

    /// The partitions that are left after a later run.
    fn partitions_after(&self, run: &EndedRun) -> BTreeSet<String> {
        let has_replaced_all = run.partitions.is_empty() && run.uses_trash;
        if has_replaced_all { BTreeSet::new() } else { &self.partitions - &run.partitions }
    }

    /// Whether a later run has read other input or written elsewhere, so that it has not replaced the output of this one.
    fn is_unrelated_to(&self, run: &EndedRun) -> bool {
        self.partitions.is_empty() && self.identity.zip(run.identity).is_some_and(|(own, other)| own != other)
    }
}

impl DeadLetterReader {
    /// For each run of a rebuild whose dead letters stay: the last epoch before it.
    pub async fn kept_runs(&self, pipeline: &PipelineId, life: &str) -> Result<BTreeSet<Epoch>> {
        let runs = self.read_kept_runs(pipeline, life).await?.0.into_values();
        Ok(runs.filter(|run| !run.partitions.is_empty()).map(|run| run.since).collect())
    }

    /// Whether a rebuild has written dead letters here under this life.
    pub async fn has_runs_of_rebuild(&self, pipeline: &PipelineId, life: &str) -> Result<bool> {
        Ok(!self.objects.list(&paths::kept_runs(pipeline, life)).await?.is_empty())
    }

    /// The newest record of each run, and the keys of all records with their runs.
    async fn read_kept_runs(
        &self,
        pipeline: &PipelineId,
        life: &str,
    ) -> Result<(BTreeMap<Epoch, KeptRun>, Vec<(Epoch, String)>)> {
        let (mut runs, mut keys) = (BTreeMap::new(), Vec::new());
        for (key, _) in self.objects.list(&paths::kept_runs(pipeline, life)).await? {
            let Some(bytes) = self.objects.get(&key).await? else { continue };
            let run = nested::from_json::<KeptRun>(&bytes)
                .ok()
                .filter(|run| run.format == FORMAT)
                .ok_or_else(|| {
                    Error::corrupt(codes::PURGE_DAMAGED, format!("the {WHAT} cannot be read"))
                        .in_split(format!("{}/{key}", self.objects.location()))
                        .help("delete it; the next run then deletes those dead letters")
                })?;
            keys.push((run.since, key));
            runs.insert(run.since, run);
        }
        Ok((runs, keys))
    }

    async fn write_kept_run(
        &self,
        pipeline: &PipelineId,
        life: &str,
        run: &KeptRun,
        version: Epoch,
    ) -> Result<()> {
        let key = paths::kept_run(pipeline, life, run.since, version);
        self.objects.create(&key, nested::to_json(WHAT, run)?.into()).await.map(drop)
    }

    /// See [`DeadLetterQueue::end_rebuild`](conveyor_model::dead_letter::DeadLetterQueue::end_rebuild).
    pub(super) async fn end_rebuild(&self, pipeline: &PipelineId, life: &str, run: &EndedRun) -> Result<()> {
        if run.has_dead_letters {
            let own = KeptRun {
                format: FORMAT,
                since: run.since,
                last: run.last,
                partitions: run.partitions.clone(),
                identity: run.identity,
                has_failed: run.has_failed,
            };
            self.write_kept_run(pipeline, life, &own, run.since).await?;
        }
        if run.since == Epoch(0) {
            return Ok(());
        }
        let (earlier, mut outdated) = self.read_kept_runs(pipeline, life).await?;
        outdated.retain(|(since, _)| *since != run.since);
        let mut files = self.files(None).await?;
        files.retain(|file| file.pipeline.original() == *pipeline && file.life == life);
        let (current, mut removed): (Vec<_>, Vec<_>) =
            files.into_iter().partition(|file| !file.pipeline.is_replay() && file.epoch > run.since);
        let uses_trash = run.uses_trash || earlier.values().any(|before| before.is_unrelated_to(run));
        // The newest first, because an era also has the files of later runs.
        let eras =
            Vec::from_iter(earlier.keys().rev().chain([&Epoch(0)]).map(|since| Era::new(life, *since)));
        let failed = Vec::from_iter(earlier.values().filter(|before| before.has_failed).cloned());
        for before in earlier.into_values() {
            let is_current = before.since == run.since;
            let partitions =
                if is_current { before.partitions.clone() } else { before.partitions_after(run) };
            if partitions.is_empty() {
                continue;
            }
            if partitions == before.partitions {
                outdated.retain(|(since, _)| *since != before.since);
            } else {
                self.write_kept_run(pipeline, life, &KeptRun { partitions, ..before.clone() }, run.since)
                    .await?;
                let letters = Vec::from_iter(removed.iter().filter(|file| before.has(file)).cloned());
                self.remove_repeated(&letters, &current).await?;
            }
            let replays = self.replayed(pipeline, &Era::new(life, before.since)).await?.replays;
            removed.retain(|file| !before.has(file) && !replays.contains(&file.pipeline.name));
        }
        // A run that has failed has taken none of its input, so its dead letters are only a report.
        let mut missed = removed.clone();
        missed.retain(|file| !failed.iter().any(|before| before.has(file)));
        if let Some(record) = run.trash.as_ref().filter(|_| !removed.is_empty())
            && (uses_trash || !self.have_failed_again(pipeline, &eras, &missed, &current).await?)
        {
            self.copy_to_trash(record, &removed, "the dead letters of the earlier result").await?;
        }
        for file in &removed {
            self.purge(file).await?;
        }
        self.objects.delete_all(outdated.into_iter().map(|(_, key)| key).collect()).await
    }

    /// Whether each open one of the `earlier` dead letters is also among the `current` ones. Any other may be the only copy of its row,
    /// as when a new delivery has overwritten the input.
    async fn have_failed_again(
        &self,
        pipeline: &PipelineId,
        eras: &[Era],
        earlier: &[DeadLetterFile],
        current: &[DeadLetterFile],
    ) -> Result<bool> {
        let standing = self.standing(pipeline, earlier, eras).await?;
        let mut missing = HashSet::new();
        for file in earlier {
            for batch in self.read(file).await? {
                let open = standing.open(file, &batch)?;
                missing.extend(digests(
                    &filter_record_batch(&batch, &open).expect("there is a flag for each row"),
                ));
                if missing.len() > MOST_COMPARED {
                    return Ok(false);
                }
            }
        }
        for file in current {
            for batch in self.read(file).await? {
                digests(&batch).for_each(|digest| _ = missing.remove(&digest));
            }
        }
        Ok(missing.is_empty())
    }

    /// Removes the `earlier` dead letters whose rows have failed again, so that a replay of both does not write them twice.
    async fn remove_repeated(&self, earlier: &[DeadLetterFile], current: &[DeadLetterFile]) -> Result<()> {
        let mut counts = HashMap::<_, u64>::new();
        for file in current {
            for batch in self.read(file).await? {
                digests(&batch).for_each(|digest| *counts.entry(digest).or_default() += 1);
            }
        }
        if counts.is_empty() {
            return Ok(());
        }
        for file in earlier {
            let (mut kept, mut has_repeated) = (Vec::new(), false);
            for batch in self.read(file).await? {
                let mut stays = |digest| match counts.get_mut(&digest) {
                    Some(count @ 1..) => {
                        *count -= 1;
                        false
                    }
                    _ => true,
                };
                let flags = BooleanArray::from(Vec::from_iter(digests(&batch).map(&mut stays)));
                has_repeated |= flags.false_count() > 0;
                kept.push(filter_record_batch(&batch, &flags).expect("there is a flag for each row"));
            }
            if has_repeated {
                self.purge_except(file, &kept).await?;
            }
        }
        Ok(())
    }
}

fn digests(letters: &RecordBatch) -> impl Iterator<Item = [u8; 32]> {
    (0..letters.num_rows()).map(|row| Sha256::digest(content(letters, row)).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_is_kept_until_its_last_partition_is_replaced() {
        let golden = r#"{"format":1,"since":3,"last":5,"partitions":["a","b"]}"#;
        let monday: KeptRun = serde_json::from_str(golden).unwrap();
        assert_eq!(serde_json::to_string(&monday).unwrap(), golden);
        let after = |partitions: &[&str]| {
            let mut run = EndedRun::default();
            run.partitions.extend(partitions.iter().map(|name| name.to_string()));
            Vec::from_iter(monday.partitions_after(&run))
        };
        assert_eq!(after(&[]), ["a", "b"], "a run that has failed");
        assert_eq!(after(&["b", "c"]), ["a"]);
        assert!(after(&["a", "b"]).is_empty());
    }

    #[test]
    fn only_a_run_of_the_same_identity_supersedes_dead_letters() {
        let golden = r#"{"format":1,"since":3,"last":5,"partitions":[],"identity":7}"#;
        let monday: KeptRun = serde_json::from_str(golden).unwrap();
        assert_eq!(serde_json::to_string(&monday).unwrap(), golden);
        let is_unrelated = |identity| {
            let mut run = EndedRun::default();
            run.identity = identity;
            monday.is_unrelated_to(&run)
        };
        assert_eq!([Some(7), Some(8), None].map(is_unrelated), [false, true, false]);
    }
}
