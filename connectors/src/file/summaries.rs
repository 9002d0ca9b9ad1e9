//! What all subtasks of an earlier start remember of files that the positions name no more, and which of the files of today these are.
//!
//! The folder itself says which files there are. Less those of which their times say that they were read, the sketches leave what the times
//! are wrong about, and whatever was done to the files meanwhile: mostly so little that it can be told by name. Where it cannot, the
//! files' numbers on their disk decide, then their contents, and where the contents are not known the start is refused.

use std::collections::{BTreeMap, BTreeSet};

use conveyor_model::{Error, Kind, Positions, Result, SplitState};

use super::content::twins;
use super::past::{FEW, Group, ID, Past, Reach, Summary};
use super::sketch::{Difference, Known, Sketch};
use super::store::file_changed;
use super::watch::{Found, Homes, Scope};
use crate::hash::hash;

/// What one subtask remembers.
struct Entry {
    id: String,
    state: SplitState,
    summary: Summary,
    past: Past,
    /// Where the files lie now that it knows elsewhere.
    homes: Homes,
}

/// All of it.
#[derive(Default)]
pub(crate) struct Summaries(Vec<Entry>);

/// What names, dates and numbers tell of the files that are there.
pub(crate) enum Told {
    /// Which were read, and what went away of those that are not there.
    Read(Vec<bool>, Vec<Group>),
    /// Only the contents can tell: files of these names were read, and may have another content now. Where the contents do not tell
    /// either, it is this.
    Unsure(BTreeSet<u64>, Result<(Vec<bool>, Vec<Group>)>),
}

impl Summaries {
    /// Takes them out of restored positions.
    ///
    /// # Errors
    /// `Corrupt` if one cannot be read.
    pub(crate) fn take(restored: &mut Positions) -> Result<Self> {
        let ids: Vec<String> = restored
            .range(ID.to_owned()..)
            .map(|(id, _)| id.clone())
            .take_while(|id| id.starts_with(ID))
            .collect();
        let mut all = Vec::new();
        for id in ids {
            let Some(state) = restored.remove(&id) else { continue };
            let unreadable = || {
                Error::new(
                    Kind::Corrupt,
                    "position-unreadable",
                    "what is remembered of read files cannot be read",
                )
                .in_split(&id)
            };
            let summary: Summary =
                serde_json::from_value(state.position.0.clone()).map_err(|e| unreadable().because(e))?;
            let past = summary.past().ok_or_else(unreadable)?;
            all.push(Entry { id, state, summary, past, homes: Homes::new() });
        }
        Ok(Self(all))
    }

    /// Takes up what was remembered of the same paths where they began in another folder: the project was copied or moved.
    pub(crate) fn follow(&mut self, scope: &Scope, paths: &[String]) {
        for entry in self.0.iter_mut().filter(|entry| entry.summary.paths != paths) {
            if let Some(homes) = scope.homes(&entry.summary.paths) {
                entry.homes = homes;
                entry.summary.paths = paths.to_vec();
            }
        }
    }

    /// Whether there is nothing.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The paths that the source has read, each list once.
    pub(crate) fn paths(&self) -> BTreeSet<&[String]> {
        self.0.iter().map(|entry| &*entry.summary.paths).collect()
    }

    fn of<'a>(&'a self, paths: &'a [String]) -> impl Iterator<Item = &'a Entry> {
        self.0.iter().filter(move |entry| entry.summary.paths == paths)
    }

    /// The positions that remember files below `paths`.
    pub(crate) fn positions(&self, paths: &[String]) -> Positions {
        self.of(paths).map(|entry| (entry.id.clone(), entry.state.clone())).collect()
    }

    /// The newest event times, by the subtasks that take them over.
    pub(crate) fn event_times(&self, parallelism: u32) -> BTreeMap<u32, Option<i64>> {
        let mut times = BTreeMap::new();
        for entry in &self.0 {
            let time = times.entry(entry.summary.subtask % parallelism.max(1)).or_default();
            *time = entry.state.event_time_max_us.max(*time);
        }
        times
    }

    /// The contents of the files below `paths`, and of how many they are not known.
    pub(crate) fn contents(&self, paths: &[String]) -> (Sketch, u64) {
        self.of(paths).fold((Sketch::default(), 0), |(mut all, unknown), entry| {
            all.extend(&entry.past.contents);
            (all, unknown + entry.past.unknown)
        })
    }

    /// Which of the files that are there below `paths` were read.
    pub(crate) fn read(&self, paths: &[String], files: &[Found]) -> Told {
        let of: Vec<&Entry> = self.of(paths).collect();
        let Some(first) = of.first() else { return Told::Read(vec![false; files.len()], Vec::new()) };
        let known: Vec<Known> = files.iter().map(|file| known_at(file, &first.homes)).collect();
        let reach = Reaches(of.iter().map(|entry| &entry.summary).collect());
        let times = files.iter().zip(&known);
        let by_time: Vec<bool> = times.map(|(file, known)| reach.covers(file, known)).collect();
        // What was given another name or other rights since, and no new content.
        let touched: Vec<bool> = files
            .iter()
            .zip(&known)
            .zip(&by_time)
            .map(|((f, k), read)| *read || !reach.is_new(f, k))
            .collect();
        let sum = |part: fn(&Past) -> &Sketch| {
            of.iter().fold(Sketch::default(), |mut all, entry| {
                all.extend(part(&entry.past));
                all
            })
        };
        let all = sum(|past| &past.sketch);
        let guesses = [by_time.clone(), touched.clone(), vec![true; files.len()]];
        let guesses = guesses.map(|guess| (sum_of(&known, &guess), guess));
        for back in returned(&of) {
            for (there, guess) in &guesses {
                let mut rest = all.clone();
                back.iter().for_each(|group| rest.extend(&group.sketch));
                rest.less(there);
                if let Some(difference) = rest.difference() {
                    let away: Vec<&Group> = of.iter().flat_map(|entry| &entry.past.away).collect();
                    return corrected(guess.clone(), files, &known, &difference, &away);
                }
            }
        }
        if let Some(read) = by_nodes(&sum(|past| &past.nodes), &guesses[1..], files, &known, &reach) {
            return Told::Read(read, Vec::new());
        }
        match files.iter().zip(by_time.iter().zip(&touched)).find(|(_, (read, touched))| read != touched) {
            Some((file, _)) => Told::Unsure(BTreeSet::new(), Err(unclear(&file.url()))),
            None => {
                // The others may come back.
                let known = of.iter().map(|entry| entry.past.files).sum::<u64>();
                let new = by_time.iter().filter(|read| !**read).count() as u64;
                let lost = known.saturating_sub(by_time.len() as u64 - new);
                let mut sketch = all;
                sketch.less(&guesses[0].0);
                let gone = vec![Group { files: lost.max(1), sketch }];
                // As many new ones may be the same, which were copied or compressed.
                match new > 0 && new.abs_diff(lost) <= FEW {
                    true => Told::Unsure(BTreeSet::new(), Ok((by_time, gone))),
                    false => Told::Read(by_time, gone),
                }
            }
        }
    }
}

/// What a file is known by, under the name that it had.
fn known_at(file: &Found, homes: &Homes) -> Known {
    let known = *file.known();
    if homes.is_empty() {
        return known;
    }
    let url = file.url();
    let before = homes.iter().find_map(|(now, was)| {
        let rest = url.strip_prefix(&**now).filter(|rest| rest.starts_with('/'));
        rest.map(|rest| format!("{was}{rest}"))
    });
    before.map_or(known, |url| Known { name: hash(url), ..known })
}

fn sum_of(files: &[Known], read: &[bool]) -> Sketch {
    let mut sum = Sketch::default();
    files.iter().zip(read).filter(|(_, read)| **read).for_each(|(file, _)| sum.add(file));
    sum
}

/// Which of the files that had gone away may be back.
fn returned<'a>(of: &[&'a Entry]) -> [Vec<&'a Group>; 4] {
    let each =
        |part: fn(&'a Past) -> Option<&'a Group>| of.iter().filter_map(|entry| part(&entry.past)).collect();
    let all = of.iter().flat_map(|entry| &entry.past.away).collect();
    [Vec::new(), all, each(|past| past.away.back()), each(|past| past.away.front())]
}

/// How far the subtasks of one start have come.
struct Reaches<'a>(Vec<&'a Summary>);

impl Reaches<'_> {
    /// What its subtask said when the file is one of its share.
    fn of(&self, file: &Known) -> Option<&Reach> {
        let owns = |summary: &&&Summary| {
            file.name % u64::from(summary.parallelism.max(1)) == u64::from(summary.subtask)
        };
        self.0.iter().find(owns).map(|summary| &summary.reach)
    }

    /// Whether a file was read, by its times and its name.
    fn covers(&self, file: &Found, known: &Known) -> bool {
        let (_, changed_us, _) = file.times();
        self.of(known).is_some_and(|reach| {
            changed_us < reach.before_us
                || changed_us < reach.until_us && reach.next.as_ref().is_some_and(|next| file.url() < *next)
        })
    }

    /// Whether a file was made or written since.
    fn is_new(&self, file: &Found, known: &Known) -> bool {
        let (modified_us, changed_us, born_us) = file.times();
        self.of(known).is_none_or(|reach| {
            changed_us < reach.until_us
                || born_us >= reach.until_us
                || born_us == 0 && modified_us >= reach.until_us
        })
    }

    /// Whether a file that was there then was written since.
    fn is_written(&self, file: &Found, known: &Known) -> bool {
        let (modified_us, _, born_us) = file.times();
        self.of(known).is_some_and(|reach| born_us < reach.until_us && modified_us >= reach.until_us)
    }
}

/// A guess as it should have been.
fn corrected(
    mut guess: Vec<bool>,
    files: &[Found],
    known: &[Known],
    difference: &Difference,
    away: &[&Group],
) -> Told {
    let mut versions: BTreeMap<u64, &Known> = difference.more.iter().map(|file| (file.name, file)).collect();
    let mut nodes: BTreeMap<(u64, u64), u64> = difference
        .more
        .iter()
        .filter(|file| file.node != 0)
        .map(|file| ((file.node, file.version), file.name))
        .collect();
    let unread: BTreeSet<u64> = difference.less.iter().map(|file| file.name).collect();
    let open: Vec<usize> =
        (0..guess.len()).filter(|at| !guess[*at] || unread.contains(&known[*at].name)).collect();
    // Some have other names, which may have been those of others.
    for at in &open {
        let before = nodes.remove(&(known[*at].node, known[*at].version));
        guess[*at] = before.is_some_and(|name| versions.remove(&name).is_some());
    }
    let mut changed = BTreeMap::new();
    for at in open {
        let known = &known[at];
        match versions.get(&known.name).filter(|_| !guess[at]) {
            Some(before) if before.version != known.version => drop(changed.insert(known.name, at)),
            Some(_) => guess[at] = versions.remove(&known.name).is_some(),
            None => {}
        }
    }
    if let Some(at) = changed.values().min() {
        let error = file_changed(&files[*at].url());
        return Told::Unsure(changed.into_keys().collect(), Err(error));
    }
    for group in away {
        let rest: Vec<usize> = (0..guess.len()).filter(|at| !guess[*at]).collect();
        let back = group.has(&rest.iter().map(|at| known[*at]).collect::<Vec<_>>());
        rest.iter().zip(back).for_each(|(at, back)| guess[*at] |= back);
    }
    let mut gone = Group::default();
    versions.values().for_each(|file| gone.add(file));
    let is_twin = |at: &usize| twins(&files[*at].url()).iter().any(|name| versions.contains_key(name));
    let new = (0..guess.len()).filter(|at| !guess[*at] && !versions.is_empty());
    let packed: BTreeSet<u64> = new.filter(is_twin).map(|at| known[at].name).collect();
    if packed.is_empty() {
        Told::Read(guess, vec![gone])
    } else {
        Told::Unsure(packed, Ok((guess, vec![gone])))
    }
}

/// The same by the files' numbers on their disk, where many have other names. `None` if that does not tell either.
fn by_nodes(
    all: &Sketch,
    guesses: &[(Sketch, Vec<bool>)],
    files: &[Found],
    known: &[Known],
    reach: &Reaches,
) -> Option<Vec<bool>> {
    let nodes: Vec<Known> = known.iter().map(Known::by_node).collect::<Option<_>>()?;
    let (guess, difference) = guesses.iter().find_map(|(_, guess)| {
        let mut rest = all.clone();
        rest.less(&sum_of(&nodes, guess));
        rest.difference().map(|difference| (guess, difference))
    })?;
    let numbers = |files: &[Known]| files.iter().map(|file| file.name).collect::<BTreeSet<_>>();
    let (more, less) = (numbers(&difference.more), numbers(&difference.less));
    let read =
        |(guess, node): (&bool, &Known)| *guess && !less.contains(&node.name) || more.contains(&node.name);
    let read: Vec<bool> = guess.iter().zip(&nodes).map(read).collect();
    let unclear = |((file, known), read): ((&Found, &Known), &bool)| !read && reach.is_written(file, known);
    (!files.iter().zip(known).zip(&read).any(unclear)).then_some(read)
}

/// Nothing tells whether a file was read.
pub(crate) fn unclear(url: &str) -> Error {
    let message = "so many files were renamed, written or deleted while the pipeline was stopped that it cannot be told whether this one was read";
    Error::bad_input("files-unclear", message).in_split(url).help(
        "move it out of the folder if it was read; if it was not, copy it under a new name and delete the old one. A reset reads all files again",
    )
}
