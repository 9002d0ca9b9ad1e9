//! What a subtask remembers of the files that it has read: the newest by their names, the others in one position of a fixed size.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use conveyor_model::hash::fnv1a;
use conveyor_model::{Positions, SplitState};

use super::past::{Past, Reach};
use super::recognize::stamped;
use super::sketch::Known;
use super::{Census, News, version};
use crate::base::listing::SourceFile;
use crate::read::fingerprint::{Content, number_of};
use crate::read::split::{Progress, url_of};

/// Files that a source remembers by name, all its subtasks together.
const NAMED: usize = 256;
/// The least of each subtask.
const NAMED_EACH: usize = 8;

/// What one subtask has read.
#[derive(Default)]
pub(crate) struct Done {
    /// All others that are still there.
    past: Past,
    /// Positions of earlier paths that are carried on.
    kept: Positions,
    /// Files that are named, the newest at the end.
    named: VecDeque<String>,
    /// The oldest may be forgotten by name: all who read the positions know the others' form.
    folds: bool,
    /// Files that went away before they were begun, by the hashes of their URLs.
    missed: BTreeSet<u64>,
    /// No file that is to be read was changed before this.
    before_us: i64,
    /// Every file that was changed before this is known.
    until_us: i64,
    /// The folders for which that holds.
    census: Option<Census>,
    /// Named files that went away during the last stop, by the hashes of their URLs.
    left_over_stop: BTreeSet<u64>,
    /// When files were changed that are too new for `until_us`, by the hashes of their URLs. They stay named: their times would say that
    /// they were not read.
    newest: BTreeMap<u64, i64>,
}

impl Done {
    /// Begins with what is remembered of an earlier start.
    pub(crate) fn new(past: Past, kept: Positions, until_us: i64) -> Self {
        Self { past, kept, until_us, before_us: until_us, ..Self::default() }
    }

    /// Whether files may be forgotten by name.
    pub(crate) fn set_folds(&mut self, folds: bool) {
        self.folds = folds;
    }

    /// Takes over restored files, in the order in which they were written. `names` tells what the paths name, whether it is there or not.
    pub(crate) fn restore(
        &mut self,
        positions: &mut Positions,
        listed: &BTreeSet<&str>,
        names: impl Fn(&str) -> bool,
    ) {
        // What the paths leave out stays named: nothing else would know it again.
        let read = positions.iter().filter(|(id, state)| state.done && !id.contains('#') && names(id));
        let mut named: Vec<(i64, String)> = read
            .map(|(id, state)| (Progress::read(id, state).map_or(0, |at| at.modified_us), id.clone()))
            .collect();
        named.sort_unstable();
        for (_, id) in named.iter().filter(|(_, id)| !listed.contains(&**id)) {
            if Progress::read(id, &positions[id]).is_ok_and(|at| !at.gone) {
                self.left_over_stop.insert(fnv1a(id));
            }
            mark_gone(id, positions);
        }
        self.named = named.into_iter().map(|(_, id)| id).collect();
    }

    /// A file is read to its end.
    pub(crate) fn note(&mut self, url: &str) {
        self.named.push_back(url.to_owned());
    }

    /// A file went away before it was begun.
    pub(crate) fn miss(&mut self, url: &str) {
        self.missed.insert(fnv1a(url));
    }

    /// Whether it did.
    pub(crate) fn misses(&self, url: &str) -> bool {
        self.missed.contains(&fnv1a(url))
    }

    /// It is read after all.
    pub(crate) fn reads(&mut self, url: &str) {
        self.missed.remove(&fnv1a(url));
    }

    /// Files that are to be read, all that were changed before `until_us`.
    pub(crate) fn expect<'a>(
        &mut self,
        files: impl Iterator<Item = &'a SourceFile>,
        until_us: i64,
        census: Census,
    ) {
        self.census = Some(census);
        self.until_us = self.until_us.max(until_us);
        self.before_us = self.until_us;
        self.newest.retain(|_, changed_us| *changed_us >= self.until_us);
        for file in files {
            self.before_us = self.before_us.min(file.changed_us);
            if file.changed_us >= self.until_us {
                self.newest.insert(fnv1a(&*file.url), file.changed_us);
            }
        }
    }

    /// The positions that name no file; `next` is the next file to read.
    pub(crate) fn states(
        &self,
        paths: &[String],
        share: (u32, u32),
        next: Option<&Arc<str>>,
    ) -> impl Iterator<Item = (String, SplitState)> {
        let before_us = if next.is_some() { self.before_us } else { self.until_us };
        let reach =
            Reach { before_us, until_us: self.until_us, next: next.cloned(), folders: self.census.clone() };
        self.kept.clone().into_iter().chain(self.past.state(paths, share, reach))
    }

    /// Forgets the names of the oldest files that `committed` has.
    pub(crate) fn fold(&mut self, positions: &mut Positions, committed: &Positions, parallelism: u32) {
        let keep = (NAMED / parallelism.max(1) as usize).max(NAMED_EACH);
        for _ in 0..self.named.len() {
            let Some(url) = self.named.front().filter(|_| self.folds && self.named.len() > keep) else {
                return;
            };
            if self.newest.contains_key(&fnv1a(url)) {
                self.named.rotate_left(1);
                continue;
            }
            if let Some(state) = positions.get(url).filter(|state| state.done) {
                let Some(then) = committed.get(url).filter(|then| then.position == state.position) else {
                    return;
                };
                self.past.reach(then.event_time_max_us);
                let left = self.left_over_stop.remove(&fnv1a(url));
                match Progress::read(url, state) {
                    Ok(progress) if !progress.gone => {
                        let sum = progress.content.and_then(Content::whole);
                        self.past.add(&known(url, &progress), sum.map(|sum| number_of(url, sum)));
                    }
                    Ok(progress) if left => self.past.leave_over_stop(&known(url, &progress)),
                    _ => {}
                }
                positions.remove(url);
            }
            // Else it was read anew since, and is named once more, or not at all.
            self.named.pop_front();
        }
    }

    /// Takes note of files that are away or have another name or date. Returns those that have to be read.
    pub(crate) fn hear(
        &mut self,
        news: &News,
        positions: &mut Positions,
        subtask: u32,
    ) -> Vec<Arc<SourceFile>> {
        let mut unread = Vec::new();
        if news.gone.is_empty() && news.moved.is_empty() {
            return unread;
        }
        let mut ids: BTreeMap<u64, Vec<String>> = BTreeMap::new();
        for id in positions.keys() {
            ids.entry(fnv1a(url_of(id))).or_default().push(id.clone());
        }
        let mut lost = Vec::new();
        for (gone, content) in news.gone.iter().filter(|(gone, _)| !self.missed.contains(&gone.name)) {
            match ids.get(&gone.name) {
                None => lost.push((*gone, *content)),
                Some(ids) => ids.iter().for_each(|id| mark_gone(id, positions)),
            }
        }
        self.past.lose(&lost);
        for moved in &news.moved {
            let file = &moved.file;
            let now = Known {
                name: fnv1a(&*file.url),
                version: version(file.size, file.modified_us),
                node: file.node,
            };
            if self.missed.remove(&moved.before.name) {
                unread.push(file.clone());
                continue;
            }
            match ids.get(&moved.before.name) {
                Some(ids) => ids.iter().for_each(|id| self.rename(id, file, positions)),
                None if moved.holder != Some(subtask) => {}
                None if !moved.was_away => self.past.rename((&moved.before, &now), moved.content),
                None => match moved.content {
                    Some((_, now_in)) => self.past.add(&now, Some(now_in)),
                    None => self.past.add_named(&now),
                },
            }
        }
        unread
    }

    fn rename(&mut self, id: &str, file: &Arc<SourceFile>, positions: &mut Positions) {
        let Some(state) = positions.remove(id) else { return };
        let Ok(at) = Progress::read(id, &state) else { return };
        let (new, state) = stamped(id, &state, at, file);
        positions.insert(new.clone(), state);
        self.named.iter_mut().filter(|named| *named == id).for_each(|named| named.clone_from(&new));
    }
}

/// What a file is known by of which this is remembered.
fn known(url: &str, progress: &Progress) -> Known {
    Known { name: fnv1a(url), version: version(progress.size, progress.modified_us), node: progress.node }
}

/// Notes in the position of a file that was read whether it is away: then what comes under its name may be another one.
pub(crate) fn mark(id: &str, state: &mut SplitState, gone: bool) {
    if let Ok(progress) = Progress::read(id, state)
        && state.done
        && progress.gone != gone
    {
        let event_time_max_us = state.event_time_max_us;
        *state = SplitState { event_time_max_us, ..Progress { gone, ..progress }.state(true) };
    }
}

fn mark_gone(id: &str, positions: &mut Positions) {
    if let Some(state) = positions.get_mut(id) {
        mark(id, state, true);
    }
}

/// Takes out all positions of a file.
pub(crate) fn take(positions: &mut Positions, url: &str) -> Positions {
    let pieces = positions.range(format!("{url}#")..).take_while(|(id, _)| url_of(id) == url);
    let ids: Vec<String> = pieces.map(|(id, _)| id.clone()).chain([url.to_owned()]).collect();
    ids.into_iter().filter_map(|id| positions.remove_entry(&id)).collect()
}
