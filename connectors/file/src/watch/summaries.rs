//! What all subtasks of an earlier start remember of files that the positions name no more, and which of the files of today these are.
//!
//! The folder itself says which files there are. Less those of which their times say that they were read, the sketches leave what the times
//! are wrong about, and whatever was done to the files meanwhile: mostly so little that it can be told by name. Where it cannot, the
//! files' numbers on their disk decide, then their contents, and where the contents are not known the start is refused.

use std::collections::{BTreeMap, BTreeSet};

use conveyor_model::hash::fnv1a;
use conveyor_model::{Error, Kind, Positions, Result, SplitState};

use super::past::{FEW, Group, ID, Past, Reach, Summary};
use super::sketch::{Difference, Known, Sketch};
use super::{Found, Homes, Scope, births};
use crate::base::store::file_changed;
use crate::codes;
use crate::read::fingerprint::twins;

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
                    codes::POSITION_UNREADABLE,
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
        let Some(inquiry) = Inquiry::new(self.of(paths).collect(), files) else {
            return Told::Read(vec![false; files.len()], Vec::new());
        };
        let by_nodes = || Some(Told::Read(inquiry.by_nodes()?, vec![inquiry.still_away(&[])]));
        inquiry.by_names().or_else(by_nodes).unwrap_or_else(|| inquiry.by_times())
    }

    /// Which of these files were read when they lay below other `paths`, as far as their numbers on the disk tell.
    pub(crate) fn moved_from(&self, paths: &[String], files: &[Found]) -> Vec<usize> {
        let read = Inquiry::new(self.of(paths).collect(), files).and_then(|inquiry| inquiry.by_nodes());
        read.into_iter().flatten().enumerate().filter_map(|(at, read)| read.then_some(at)).collect()
    }

    /// How many files are remembered below `paths`.
    pub(crate) fn files(&self, paths: &[String]) -> u64 {
        self.of(paths).map(|entry| entry.past.files).sum()
    }
}

/// The files of today against the entries of one start.
struct Inquiry<'a> {
    of: Vec<&'a Entry>,
    reach: Reaches<'a>,
    files: &'a [Found],
    known: Vec<Known>,
    /// The files whose times and folders say that they were read.
    by_time: Vec<bool>,
    /// These, and those that were given another name or other rights since, and no new content.
    touched: Vec<bool>,
    /// By times alone: a folder may be new to this disk, or be back.
    old: Vec<bool>,
    every: Vec<bool>,
}

impl<'a> Inquiry<'a> {
    /// `None` without entries.
    fn new(of: Vec<&'a Entry>, files: &'a [Found]) -> Option<Self> {
        let homes = &of.first()?.homes;
        let known: Vec<Known> = files.iter().map(|file| known_at(file, homes)).collect();
        let reach = Reaches(of.iter().map(|entry| &entry.summary).collect());
        let (mut by_time, mut touched, mut old) = (Vec::new(), Vec::new(), Vec::new());
        for ((file, known), folder) in files.iter().zip(&known).zip(births(files)) {
            let census = reach.of(known).and_then(|reach| reach.folders.as_ref());
            let is_old = reach.covers(file, known);
            let is_read = is_old && !census.is_some_and(|census| census.lacks(folder));
            by_time.push(is_read);
            touched.push(is_read || !reach.is_new(file, known));
            old.push(is_old);
        }
        Some(Self { of, reach, files, known, by_time, touched, old, every: vec![true; files.len()] })
    }

    /// Which files may be the read ones, the likeliest choice first.
    fn guesses(&self) -> Vec<&Vec<bool>> {
        let mut guesses = vec![&self.by_time, &self.touched, &self.old, &self.every];
        guesses.dedup();
        guesses
    }

    fn sum(&self, part: fn(&Past) -> &Sketch) -> Sketch {
        self.of.iter().fold(Sketch::default(), |mut all, entry| {
            all.extend(part(&entry.past));
            all
        })
    }

    fn away(&self) -> Vec<&Group> {
        self.of.iter().flat_map(|entry| &entry.past.away).collect()
    }

    /// The most that went away at once before the stop, and is not `back`.
    fn still_away(&self, back: &[&Group]) -> Group {
        let is_away = |group: &&Group| !back.iter().any(|back| std::ptr::eq(*back, *group));
        let largest = self
            .of
            .iter()
            .filter_map(|entry| entry.past.away.iter().filter(is_away).max_by_key(|group| group.files));
        largest.fold(Group::default(), |mut all, group| {
            all.extend(group);
            all
        })
    }

    /// A guess as the sketch of the names corrects it; `None` if all are too wrong for that.
    fn by_names(&self) -> Option<Told> {
        let all = self.sum(|past| &past.sketch);
        let guesses: Vec<_> =
            self.guesses().into_iter().map(|guess| (sum_of(&self.known, guess), guess)).collect();
        for back in returned(&self.of) {
            for (there, guess) in &guesses {
                let mut rest = all.clone();
                back.iter().for_each(|group| rest.extend(&group.sketch));
                rest.less(there);
                if let Some(difference) = rest.difference() {
                    let away = (&self.away()[..], self.still_away(&back));
                    return Some(corrected(guess.to_vec(), self.files, &self.known, &difference, away));
                }
            }
        }
        None
    }

    /// The same by the files' numbers on their disk, where many have other names.
    fn by_nodes(&self) -> Option<Vec<bool>> {
        let nodes: Vec<Known> = self.known.iter().map(Known::by_node).collect::<Option<_>>()?;
        let (guess, difference) = self.guesses().into_iter().find_map(|guess| {
            let mut rest = self.sum(|past| &past.nodes);
            rest.less(&sum_of(&nodes, guess));
            rest.difference().map(|difference| (guess, difference))
        })?;
        let numbers = |files: &[Known]| files.iter().map(|file| file.name).collect::<BTreeSet<_>>();
        let (more, less) = (numbers(&difference.more), numbers(&difference.less));
        let read = |(guess, node): (&bool, &Known)| {
            *guess && !less.contains(&node.name) || more.contains(&node.name)
        };
        let mut read: Vec<bool> = guess.iter().zip(&nodes).map(read).collect();
        note_returned(&mut read, &self.known, &self.away());
        let unclear = |at: usize| !read[at] && self.reach.is_written(&self.files[at], &self.known[at]);
        (!(0..read.len()).any(unclear)).then_some(read)
    }

    /// Where no sketch tells, mostly because many files were deleted, times are believed unless something speaks against them.
    fn by_times(&self) -> Told {
        let mut read = self.by_time.clone();
        let remembered: u64 = self.of.iter().map(|entry| entry.past.files).sum();
        let there = read.iter().filter(|read| **read).count() as u64;
        let too_many = there > remembered + self.away().iter().map(|group| group.files).sum::<u64>() + FEW;
        if let Some(at) = (0..read.len()).rfind(|at| read[*at] != self.touched[*at] || too_many && read[*at])
        {
            return Told::Unsure(BTreeSet::new(), Err(unclear(&self.files[at].url())));
        }
        // The others may come back.
        let (new, lost) = (read.len() as u64 - there, remembered.saturating_sub(there));
        let mut sketch = self.sum(|past| &past.sketch);
        sketch.less(&sum_of(&self.known, &read));
        let gone = vec![self.still_away(&[]), Group { files: lost.max(1), sketch, over_stop: true }];
        note_returned(&mut read, &self.known, &self.away());
        // As many new ones may be the same, which were copied or compressed.
        match new > 0 && new.abs_diff(lost) <= FEW {
            true => Told::Unsure(BTreeSet::new(), Ok((read, gone))),
            false => Told::Read(read, gone),
        }
    }
}

/// Counts as read what had gone away and is back.
fn note_returned(read: &mut [bool], known: &[Known], away: &[&Group]) {
    // Each subtask may have a share of what went away together.
    let mut all = Group::default();
    away.iter().for_each(|group| all.extend(group));
    for group in away.iter().copied().chain((away.len() > 1).then_some(&all)) {
        let rest: Vec<usize> = (0..read.len()).filter(|at| !read[*at]).collect();
        let back = group.has(&rest.iter().map(|at| known[*at]).collect::<Vec<_>>());
        rest.iter().zip(back).for_each(|(at, back)| read[*at] |= back);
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
    before.map_or(known, |url| Known { name: fnv1a(url), ..known })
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
    (away, still_away): (&[&Group], Group),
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
    note_returned(&mut guess, known, away);
    let mut gone = Group { over_stop: true, ..Group::default() };
    versions.values().for_each(|file| gone.add(file));
    let is_twin = |at: &usize| twins(&files[*at].url()).iter().any(|name| versions.contains_key(name));
    let new = (0..guess.len()).filter(|at| !guess[*at] && !versions.is_empty());
    let packed: BTreeSet<u64> = new.filter(is_twin).map(|at| known[at].name).collect();
    if packed.is_empty() {
        Told::Read(guess, vec![still_away, gone])
    } else {
        Told::Unsure(packed, Ok((guess, vec![still_away, gone])))
    }
}

/// Nothing tells whether a file was read.
pub(crate) fn unclear(url: &str) -> Error {
    let message = "so many files were renamed, written or deleted while the pipeline was stopped that it cannot be told whether this one was read";
    Error::bad_input(codes::FILES_UNCLEAR, message).in_split(url).help(
        "move it out of the folder if it was read; if it was not, copy it under a new name and delete the old one. A reset reads all files again",
    )
}
