//! Migrates the positions of 0.2.0, which name the newest 256 files and summarize all others in tables.
//!
//! Times and names suggest which of the listed files were read. If a table decodes against such a set, the result
//! is proven. For files that no table proves, the user answers once with the setting `readBefore`.

mod sketch;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use arrow::compute::kernels::cast_utils::string_to_timestamp_nanos;
use arrow::temporal_conversions::timestamp_us_to_datetime;
use conveyor_model::facts::RecordsSplit;
use conveyor_model::hash::{fnv1a, splitmix64};
use conveyor_model::secret::Secrets;
use conveyor_model::{Error, Position, Positions, Result, SplitState};
use serde::Deserialize;
use serde_json::Value;

use self::sketch::{Sketch, number};
use super::Found;
use super::scan::Scanner;
use super::scope::{Homes, Scope};
use crate::base::config::SourceConfig;
use crate::base::folder::{Entry, Known};
use crate::codes;
use crate::read::fingerprint::{last_name, measure, twins};
use crate::read::split::{Progress, Split, url_of};

/// The prefix of the summaries' ids.
const ID: &str = "read-by-a-newer-version-of-conveyor#";
/// Most bytes that are read to compare contents.
const MOST_BYTES: u64 = 64 << 30;
/// Doubtful files that the error names.
const NAMED: usize = 10;

/// What one subtask remembered.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Summary {
    files: u64,
    paths: Vec<String>,
    subtask: u64,
    parallelism: u64,
    /// Files with an earlier status change were read.
    before_us: i64,
    /// So were those with an earlier one than this, if their URL comes before `next`.
    until_us: i64,
    next: Option<String>,
    folders: Option<Folders>,
    /// By name and version.
    sketch: Sketch,
    /// By node and version.
    nodes: Sketch,
    /// By last name and content.
    contents: Sketch,
    /// Groups of files that were removed.
    #[serde(default)]
    away: Vec<Group>,
    #[serde(skip)]
    event_time_us: Option<i64>,
}

/// Files that were removed together, after their number.
type Group = (u64, Sketch);

/// The nodes of all folders that were created after a time.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Folders {
    after_us: i64,
    nodes: Vec<u64>,
}

/// The summaries of all subtasks, by the paths that they read.
pub(super) struct Summaries(BTreeMap<Vec<String>, Vec<Summary>>);

impl Summaries {
    /// Takes them out of restored positions.
    /// Fails with `Corrupt` if one cannot be read.
    pub(super) fn take(positions: &mut Positions) -> Result<Self> {
        let mut all = BTreeMap::<Vec<String>, Vec<Summary>>::new();
        for (id, state) in positions.iter().filter(|(id, _)| id.starts_with(ID)) {
            let summary = Summary::deserialize(&state.position.0).map_err(|e| {
                let why = "what is remembered of read files cannot be read";
                Error::corrupt(codes::POSITION_UNREADABLE, why).in_split(id).because(e)
            })?;
            let summary = Summary { event_time_us: state.event_time_max_us, ..summary };
            all.entry(summary.paths.clone()).or_default().push(summary);
        }
        positions.retain(|id, _| !id.starts_with(ID));
        Ok(Self(all))
    }

    /// Adds a position for each file that the summaries stand for.
    /// Fails with `files-unclear` if that cannot be proven and the settings have no answer.
    pub(super) async fn migrate(
        self,
        scanner: &Scanner,
        listing: &[Found],
        positions: &mut Positions,
        secrets: &dyn Secrets,
    ) -> Result<()> {
        if self.0.is_empty() {
            return Ok(());
        }
        let (config, named) = (&scanner.config, positions.clone());
        let scope = Scope::new(config, secrets)?;
        for (paths, of) in &self.0 {
            let (homes, mut earlier) = (scope.homes(paths), Vec::new());
            if homes.is_none() {
                // The path was edited. The files are where they were, or the path has followed them.
                let (changes, error) =
                    Scanner::new(&scanner.context, &config.at(paths), secrets, Arc::default())?
                        .look(true)
                        .await;
                error.map_or(Ok(()), Err)?;
                earlier = changes.come;
            }
            let files = if earlier.is_empty() { listing } else { &earlier[..] };
            let inquiry = Inquiry::new(of, files, &homes.unwrap_or_default(), &named);
            for found in inquiry.read_files(config).await? {
                let file = found.file();
                let state = Progress::of(&Split::whole(&file), file.size).state(true);
                positions.entry(file.url.to_string()).or_insert(state);
            }
            for summary in of {
                let state = SplitState {
                    position: Position(Value::Null),
                    done: true,
                    event_time_max_us: summary.event_time_us,
                };
                positions.insert(RecordsSplit::new(summary.subtask as u32).to_string(), state);
            }
        }
        Ok(())
    }
}

/// For each file whether it was read; `None` if that is not proven.
type Verdicts = Vec<Option<bool>>;

/// The listed files that no position names, against the summaries of one list of paths.
struct Inquiry<'a> {
    of: &'a [Summary],
    files: Vec<&'a Found>,
    /// Their URLs at that time.
    urls: Vec<String>,
    known: Vec<Known>,
}

impl<'a> Inquiry<'a> {
    fn new(of: &'a [Summary], listing: &'a [Found], homes: &Homes, named: &Positions) -> Self {
        let names: HashSet<&str> = named.keys().map(|id| url_of(id)).collect();
        let progress = named.iter().filter_map(|(id, state)| Progress::read(id, state).ok());
        let nodes: HashSet<(u64, u64)> =
            progress.filter(|at| at.node != 0).map(|at| (at.node, at.size)).collect();
        let mut inquiry = Self { of, files: Vec::new(), urls: Vec::new(), known: Vec::new() };
        for found in listing {
            let now = found.url();
            let before = homes.iter().find_map(|(home, was)| {
                now.strip_prefix(&**home)
                    .filter(|rest| rest.starts_with('/'))
                    .map(|rest| format!("{was}{rest}"))
            });
            let url = before.unwrap_or_else(|| now.to_string());
            if !names.contains(&*url)
                && !names.contains(&*now)
                && !nodes.contains(&(found.known.node, found.entry.size))
            {
                inquiry.known.push(Known { name: fnv1a(&url), ..found.known });
                inquiry.files.push(found);
                inquiry.urls.push(url);
            }
        }
        inquiry
    }

    async fn read_files(&self, config: &SourceConfig) -> Result<Vec<&'a Found>> {
        let guesses = self.guesses();
        let proven = self.by_names(&guesses).or_else(|| self.by_nodes(&guesses));
        let mut is_proven = proven.is_some();
        let mut verdicts = proven.unwrap_or_else(|| vec![None; self.files.len()]);
        if verdicts.contains(&None) {
            is_proven |= self.by_contents(&mut verdicts, config).await.is_some();
        }
        let mut before_us = i64::MIN;
        if !is_proven || verdicts.contains(&None) {
            let answer = config.read_before.as_deref().ok_or_else(|| self.unclear(&verdicts))?;
            before_us = string_to_timestamp_nanos(answer).map_err(|e| {
                Error::bad_input(
                    codes::SETTING_VALUE,
                    format!("`readBefore` is `{answer}`, which is not a time"),
                )
                .because(e)
                .help("write it like `readBefore: '2026-01-31T18:00:00Z'`")
            })? / 1000;
        }
        let all = self.files.iter().zip(verdicts);
        Ok(all
            .filter(|(found, read)| read.unwrap_or(found.entry.modified_us < before_us))
            .map(|(found, _)| *found)
            .collect())
    }

    /// Sets of files that may be the ones that were read.
    fn guesses(&self) -> Vec<Vec<bool>> {
        let (mut guesses, mut folders) = (vec![Vec::new(); 5], HashMap::new());
        for ((found, known), url) in self.files.iter().zip(&self.known).zip(&self.urls) {
            let of = self.of.iter().find(|of| known.name % of.parallelism.max(1) == of.subtask);
            let covers = |time_us: i64| {
                of.is_some_and(|of| {
                    time_us < of.before_us
                        || time_us < of.until_us && of.next.as_ref().is_some_and(|next| url < next)
                })
            };
            // A folder that was moved in has files with old times.
            let folder = folders.entry(&found.folder).or_insert_with(|| Entry::of_folder(&found.folder));
            let moved_in =
                of.and_then(|of| of.folders.as_ref()).zip(folder.as_ref()).is_some_and(|(seen, folder)| {
                    found.store.local
                        && folder.born_us > seen.after_us
                        && !seen.nodes.contains(&folder.node())
                });
            let Entry { changed_us, born_us, modified_us, .. } = found.entry;
            let old = covers(changed_us);
            let row =
                [old && !moved_in, old, old || born_us != 0 && covers(born_us), covers(modified_us), true];
            guesses.iter_mut().zip(row).for_each(|(guess, read)| guess.push(read));
        }
        guesses.dedup();
        guesses
    }

    fn by_names(&self, guesses: &[Vec<bool>]) -> Option<Verdicts> {
        // Files that were removed may be back: none, all, or the first or last group of each subtask.
        let groups = |pick: fn(&[Group]) -> &[Group]| {
            let away = self.of.iter().flat_map(|of| pick(&of.away)).map(|(_, group)| group);
            Sketch::sum(self.of.iter().map(|of| &of.sketch).chain(away))
        };
        let tables = [
            groups(|away| &away[..0]),
            groups(|away| away),
            groups(|away| &away[..away.len().min(1)]),
            groups(|away| &away[away.len().saturating_sub(1)..]),
        ];
        let (guess, mut difference) = tables.iter().find_map(|table| {
            guesses.iter().find_map(|guess| Some((guess, table.difference(chosen(&self.known, guess))?)))
        })?;
        let away = self.of.iter().flat_map(|of| &of.away).filter_map(|(_, group)| group.difference([]));
        let away: Vec<Known> = away.flat_map(|group| group.more).collect();
        let same = |a: &Known, b: &Known| {
            a.version == b.version && (a.name == b.name || a.node == b.node && a.node != 0)
        };
        let mut verdicts = Verdicts::new();
        for (known, guess) in self.known.iter().zip(guess) {
            let found = difference.more.iter().position(|before| same(before, known));
            let read = found.map(|at| difference.more.swap_remove(at)).is_some()
                || *guess && !difference.less.iter().any(|unread| unread.name == known.name)
                || away.iter().any(|before| same(before, known));
            verdicts.push(Some(read));
        }
        // A file that is unaccounted for may have been touched, compressed or copied.
        for ((verdict, known), url) in verdicts.iter_mut().zip(&self.known).zip(&self.urls) {
            let is_related = |before: &Known| {
                before.name == known.name
                    || before.version == known.version
                    || before.node == known.node && known.node != 0
                    || twins(url).contains(&before.name)
            };
            if *verdict == Some(false) && difference.more.iter().any(is_related) {
                *verdict = None;
            }
        }
        Some(verdicts)
    }

    /// For files that were renamed on their disk.
    fn by_nodes(&self, guesses: &[Vec<bool>]) -> Option<Verdicts> {
        let by_node =
            |file: &Known| (file.node != 0).then(|| number(splitmix64(file.node ^ splitmix64(file.version))));
        let nodes: Vec<Known> = self.known.iter().map(by_node).collect::<Option<_>>()?;
        let table = Sketch::sum(self.of.iter().map(|of| &of.nodes));
        let (guess, difference) =
            guesses.iter().find_map(|guess| Some((guess, table.difference(chosen(&nodes, guess))?)))?;
        let read = |(node, guess): (&Known, &bool)| {
            *guess && !difference.less.contains(node) || difference.more.contains(node)
        };
        let read: Vec<bool> = nodes.iter().zip(guess).map(read).collect();
        let (found, all) = (read.iter().filter(|read| **read).count() as u64, self.remembered());
        // The table is empty where the file system had no nodes.
        (found + difference.more.len() as u64 >= all)
            .then(|| read.iter().map(|read| (*read || found >= all).then_some(*read)).collect())
    }

    /// Decides open verdicts by reading the files. `None` if the table does not decode or is incomplete.
    async fn by_contents(&self, verdicts: &mut Verdicts, config: &SourceConfig) -> Option<()> {
        let open: Vec<usize> = (0..verdicts.len()).filter(|at| verdicts[*at] != Some(false)).collect();
        if open.iter().map(|at| self.files[*at].entry.size).sum::<u64>() > MOST_BYTES {
            return None;
        }
        tracing::info!(
            files = open.len(),
            "names and dates do not show which files were read: their contents are compared"
        );
        let mut numbers = Vec::new();
        for at in &open {
            let file = self.files[*at].file();
            let sum = measure(&file, config, None).await.ok()?.map_or(0, |(_, sum)| sum);
            numbers
                .push(number(fnv1a([fnv1a(last_name(&file.url)).to_le_bytes(), sum.to_le_bytes()].concat())));
        }
        let difference =
            Sketch::sum(self.of.iter().map(|of| &of.contents)).difference(numbers.iter().copied())?;
        for (at, number) in open.iter().zip(&numbers) {
            verdicts[*at] = verdicts[*at].or((!difference.less.contains(number)).then_some(true));
        }
        let found = verdicts.iter().filter(|read| **read == Some(true)).count() as u64;
        if found >= self.remembered() {
            verdicts.iter_mut().for_each(|read| *read = read.or(Some(false)));
        }
        (found + difference.more.len() as u64 >= self.remembered()).then_some(())
    }

    fn remembered(&self) -> u64 {
        self.of.iter().map(|of| of.files).sum()
    }

    fn unclear(&self, verdicts: &Verdicts) -> Error {
        let doubtful = self.files.iter().zip(verdicts).filter(|(_, read)| read.is_none());
        let mut doubtful: Vec<(Arc<str>, i64)> =
            doubtful.map(|(found, _)| (found.url(), found.entry.modified_us)).collect();
        doubtful.sort_unstable();
        let until_us = self.of.iter().map(|of| of.until_us).max().unwrap_or(0);
        let time = timestamp_us_to_datetime(until_us).map_or(String::new(), |time| format!("{time:?}Z"));
        let (all, older) =
            (doubtful.len(), doubtful.iter().filter(|(_, time_us)| *time_us < until_us).count());
        let names: Vec<&str> = doubtful.iter().take(NAMED).map(|(url, _)| &**url).collect();
        let names = format!("{}{}", names.join(", "), if all > NAMED { ", …" } else { "" });
        let remembered = self.remembered();
        let state = if self.of.iter().any(|of| of.next.is_some()) { "had not finished" } else { "had read" };
        let message = format!(
            "version 0.2.0 kept only a summary of {remembered} files that it read, and the folder has changed too much to match it. It is unknown whether {all} files were read ({names}). {older} of them were modified before {time}, and the last run {state} the files that it found until then"
        );
        Error::bad_input(codes::FILES_UNCLEAR, message).help(format!(
            "if those modified before that time were read and the others were not, set `readBefore: '{time}'` next to `path` for one run. Otherwise choose another time, or `touch` the unread files first"
        ))
    }
}

fn chosen(files: &[Known], guess: &[bool]) -> Vec<Known> {
    files.iter().zip(guess).filter(|(_, read)| **read).map(|(file, _)| *file).collect()
}
