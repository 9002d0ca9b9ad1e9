//! Decides which of the files that a rebuild replaces go to the trash: all that its result does not supersede (ADR 55).

use std::collections::{BTreeMap, BTreeSet};

use conveyor_model::Result;
use conveyor_model::hash::fnv1a;
use conveyor_model::manifest::StagedRef;
use conveyor_model::rebuild::has_lost_many_rows;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::Replacer;
use super::journal::{self, Change, ToTrash};
use super::replaced::Replaced;
use crate::commit::{FileCommitter, bulk};
use crate::write::checksum;
use crate::write::config::split_file;
use crate::write::rebuild_names::{hash, publisher};

/// What the files of one run are the result of.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Lineage {
    /// A hash of the pipeline, the sink, the sources and the values of parameters.
    selection: String,
    columns: BTreeSet<String>,
}

impl Lineage {
    /// Whether a result with this lineage may take the place of an earlier one. A result that has lost all its columns more likely
    /// comes from a broken input.
    fn supersedes(&self, earlier: &Self) -> bool {
        self.selection == earlier.selection && !self.columns.is_disjoint(&earlier.columns)
    }
}

/// What one run has written to a partition.
#[derive(Default)]
struct Contents {
    rows: u64,
    /// The size and the checksum of each file.
    files: BTreeSet<(u64, Option<u32>)>,
}

impl Contents {
    fn is_repeated_by(&self, later: &Self) -> bool {
        self.files.iter().all(|file @ (_, checksum)| checksum.is_some() && later.files.contains(file))
    }
}

impl Replacer {
    /// That of this run.
    pub(super) fn lineage(&self) -> Lineage {
        let columns = self.sink.context.schema.fields().iter().map(|field| field.name().clone());
        Lineage { selection: self.selection(), columns: columns.collect() }
    }

    /// See [`Lineage::selection`].
    pub(super) fn selection(&self) -> String {
        self.hash_with(self.rebuild.selection)
    }

    /// Like the selection of the lineage, but it is the same for parameter values that only filter the input.
    pub(super) fn sources(&self) -> String {
        self.hash_with(self.rebuild.sources)
    }

    fn hash_with(&self, input: u64) -> String {
        let FileCommitter { context, .. } = &self.sink;
        // A relative path selects other files in another working directory.
        let paths =
            BTreeSet::from_iter(self.input_patterns().into_iter().filter(|_| !self.rebuild.reads_frames));
        format!("{:016x}", fnv1a(json!([context.pipeline, *context.name, input, paths]).to_string()))
    }

    /// Whether this run lacks input files that the folder has recorded for the last run over the same sources.
    pub(super) async fn lacks_recorded_input(&self, next: u64) -> Result<bool> {
        let (sources, files) = (self.sources(), &self.rebuild.input_files);
        for number in journal::earlier_numbers(next).filter(|_| !files.is_empty()) {
            let change = Change::read_earlier(&self.sink.target, number).await?;
            if let Some(change) = change.filter(|change| change.sources.as_ref() == Some(&sources)) {
                return Ok(files.lacks_any_of(&change.input_files));
            }
        }
        Ok(false)
    }

    /// The part of `replaced` that the journal entry `number` moves to the trash, if there is any.
    pub(super) async fn to_trash(
        &self,
        replaced: &Replaced,
        staged: &[StagedRef],
        number: u64,
    ) -> Result<Option<ToTrash>> {
        let removal = format!("{} {number}", self.names.staged("whole"));
        let Some(mut record) = self.trash_record(&removal) else {
            return Ok(None);
        };
        if self.sink.plan.config.existing.is_by_partition() {
            let files = self.not_superseded_in_partitions(replaced, staged, number).await?;
            record.has_replaced_partitions = true;
            return Ok((!files.is_empty()).then(|| ToTrash { record, files: files.into_iter().collect() }));
        }
        let mut files = self.not_superseded(replaced, staged, number).await?;
        // A source that is overwritten each night has the same path, but no longer the rows of earlier days.
        let dropped = self.in_dropped_partitions(replaced, staged);
        record.has_dropped_partitions = !dropped.is_empty();
        files.extend(dropped);
        Ok((!files.is_empty()).then(|| ToTrash { record, files: files.into_iter().collect() }))
    }

    /// The replaced files of the partitions that get no rows.
    fn in_dropped_partitions(&self, replaced: &Replaced, staged: &[StagedRef]) -> Vec<String> {
        if self.sink.plan.partition_columns.is_empty() {
            return Vec::new();
        }
        let partitions = self.partitions_of(staged);
        let is_dropped =
            |path: &&String| path.contains('/') && !partitions.contains(&self.partition_of(path));
        replaced.files.iter().filter(is_dropped).cloned().collect()
    }

    /// The same as [`Self::not_superseded`] for a run that replaces only the partitions that get rows. It supersedes the pipeline's
    /// own files, unless their input may be gone or they had more rows. A partition with the same bytes is always superseded.
    async fn not_superseded_in_partitions(
        &self,
        replaced: &Replaced,
        staged: &[StagedRef],
        next: u64,
    ) -> Result<BTreeSet<String>> {
        let FileCommitter { target, context, .. } = &self.sink;
        let own_hash = hash(&context.pipeline);
        let is_own = |path: &String| publisher(split_file(path).1) == Some(&own_hash);
        let (mut unexplained, mut left): (BTreeSet<_>, BTreeSet<_>) =
            replaced.files.iter().cloned().partition(is_own);
        left.retain(|path| !replaced.is_replayed(path, &context.pipeline));
        let sources = self.sources();
        let selection = self.selection();
        let mut lacks_input = self.rebuild.input_gap().is_some();
        let mut earlier = Vec::new();
        let mut doubtful = Vec::new();
        for number in journal::earlier_numbers(next) {
            if unexplained.is_empty() {
                break;
            }
            let Some(change) = Change::read_earlier(target, number).await? else { continue };
            let has_other_sources = change.sources.is_some_and(|earlier| earlier != sources);
            for file in change.publish.into_iter().filter(|file| unexplained.remove(&file.publish)) {
                doubtful.extend((lacks_input || has_other_sources).then(|| file.publish.clone()));
                earlier.push(file);
            }
            // That run had no rows for the partitions of older runs, so their input was gone by then.
            lacks_input |= change.selection.as_ref() == Some(&selection);
        }
        left.extend(unexplained.into_iter().filter(|_| lacks_input));
        let sizes = earlier.iter().map(|file| (file.publish.clone(), Some(file.bytes)));
        left.extend(bulk::edited(target, sizes.collect()).await?);
        let before = self.contents_by_partition(&earlier);
        let after = self.contents_by_partition(staged);
        let holds = |path: &String, test: fn(&Contents, &Contents) -> bool| {
            let partition = self.partition_of(path);
            before.get(&partition).zip(after.get(&partition)).is_some_and(|(had, gets)| test(had, gets))
        };
        left.extend(doubtful.into_iter().filter(|path| !holds(path, Contents::is_repeated_by)));
        left.extend(
            replaced.files.iter().filter(|path| holds(path, |had, gets| gets.rows < had.rows)).cloned(),
        );
        // The rows that replays have added belong to the earlier files of their partition.
        let kept = BTreeSet::from_iter(left.iter().map(|path| self.partition_of(path)));
        let replayed = replaced.files.iter().filter(|path| replaced.is_replayed(path, &context.pipeline));
        left.extend(replayed.filter(|path| kept.contains(&self.partition_of(path))).cloned());
        Ok(left)
    }

    fn contents_by_partition(&self, files: &[StagedRef]) -> BTreeMap<Vec<String>, Contents> {
        let mut all = BTreeMap::<_, Contents>::new();
        for file in files {
            let contents = all.entry(self.partition_of(&file.publish)).or_default();
            contents.rows += file.rows;
            contents.files.insert((file.bytes, checksum::stated(&file.staged)));
        }
        all
    }

    /// The replaced files that are not an earlier result of the same selection.
    async fn not_superseded(
        &self,
        replaced: &Replaced,
        staged: &[StagedRef],
        next: u64,
    ) -> Result<BTreeSet<String>> {
        let FileCommitter { target, context, .. } = &self.sink;
        let own_hash = hash(&context.pipeline);
        let lineage = self.lineage();
        let rows = staged.iter().map(|object| object.rows).sum();
        let mut left = BTreeSet::from_iter(replaced.files.iter().cloned());
        let mut unexplained = left.clone();
        unexplained.retain(|path| publisher(split_file(path).1) == Some(&own_hash));
        let mut supersedes_result = false;
        let mut sizes = Vec::new();
        for number in journal::earlier_numbers(next) {
            if unexplained.is_empty() {
                break;
            }
            let Some(change) = Change::read_earlier(target, number).await? else { continue };
            let supersedes = self.rebuild.input_gap().is_none()
                && !has_lost_many_rows(change.publish.iter().map(|file| file.rows).sum(), rows)
                && change.lineage.as_ref().is_some_and(|earlier| lineage.supersedes(earlier));
            for file in &change.publish {
                if unexplained.remove(&file.publish) && (supersedes || file.rows == 0) {
                    left.remove(&file.publish);
                    sizes.push((file.publish.clone(), Some(file.bytes)));
                    supersedes_result |= supersedes;
                }
            }
        }
        left.extend(bulk::edited(target, sizes).await?);
        // The rows that replays have added belong to that result, and this run has applied their corrections again.
        left.retain(|path| !supersedes_result || !replaced.is_replayed(path, &context.pipeline));
        Ok(left)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lineage(selection: &str, columns: &[&str]) -> Lineage {
        Lineage {
            selection: selection.to_owned(),
            columns: columns.iter().map(|name| name.to_string()).collect(),
        }
    }

    #[test]
    fn only_a_result_of_the_same_selection_supersedes_another() {
        let earlier = lineage("monday", &["id", "amount"]);
        assert!(lineage("monday", &["id", "amount"]).supersedes(&earlier));
        assert!(lineage("monday", &["id", "total"]).supersedes(&earlier));
        assert!(!lineage("tuesday", &["id", "amount"]).supersedes(&earlier));
        assert!(!lineage("monday", &["error"]).supersedes(&earlier));
    }
}
