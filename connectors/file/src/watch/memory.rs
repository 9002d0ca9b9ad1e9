//! What a process knows of files beyond those that are there: what stands in files that were read, and which have gone away. These may come
//! back under any name and date, and are not read again then.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use conveyor_model::hash::fnv1a;

use super::past::Group;
use super::sketch::Known;
use super::{Found, Moved};
use crate::base::config::SourceConfig;
use crate::base::listing::SourceFile;
use crate::read::fingerprint::{Whole, twins};

/// Files that are remembered one by one when they have gone away.
const MOST: usize = 1 << 18;

/// A file that has gone away.
struct Away {
    known: Known,
    /// The subtask that remembers it.
    holder: u32,
    /// It was never read.
    unread: bool,
    number: u64,
}

/// All of it.
#[derive(Default)]
pub(super) struct Memory {
    /// By the hashes of their URLs, as all that follows.
    contents: HashMap<u64, Whole>,
    away: HashMap<u64, Away>,
    by_node: HashMap<u64, u64>,
    by_version: HashMap<u64, u64>,
    /// Names and numbers, the longest away at first. Some are back.
    order: VecDeque<(u64, u64)>,
    next: u64,
    /// What has gone away before this start.
    groups: Vec<Group>,
}

impl Memory {
    pub(super) fn new(groups: Vec<Group>) -> Self {
        Self { groups, ..Self::default() }
    }

    /// A file was read.
    pub(super) fn learn(&mut self, name: u64, whole: Whole) {
        self.contents.insert(name, whole);
    }

    /// What stands in a file, if it was read since this start.
    pub(super) fn content(&self, name: u64) -> Option<Whole> {
        self.contents.get(&name).copied()
    }

    /// A file has gone away.
    pub(super) fn lose(&mut self, known: Known, holder: u32) {
        let number = self.next;
        self.next += 1;
        if known.node != 0 {
            self.by_node.insert(known.node, known.name);
        }
        self.by_version.insert(known.version, known.name);
        self.away.insert(known.name, Away { known, holder, unread: false, number });
        self.order.push_back((known.name, number));
        while self.order.len() > MOST
            && let Some((name, number)) = self.order.pop_front()
        {
            if self.away.get(&name).is_some_and(|away| away.number == number) {
                self.take(name);
                self.contents.remove(&name);
            }
        }
    }

    /// Nobody had begun a file that has gone away: when it is back it is a new one.
    pub(super) fn was_unread(&mut self, name: u64) {
        self.away.entry(name).and_modify(|away| away.unread = true);
    }

    /// Takes files that are known out of those that have come: the same name, date and length, or the same file of its disk, are enough.
    pub(super) fn back(&mut self, come: &mut Vec<Found>) -> Vec<(Found, Moved)> {
        let mut back = Vec::new();
        if come.is_empty() || self.away.is_empty() && self.groups.is_empty() {
            return back;
        }
        let mut rest = Vec::new();
        for found in std::mem::take(come) {
            let known = *found.known();
            let mut names = [Some(known.name), self.by_node.get(&known.node).copied()].into_iter().flatten();
            let is_same =
                |name: &u64| self.away.get(name).is_some_and(|away| away.known.version == known.version);
            let name = names.find(is_same);
            match name.and_then(|name| self.take(name)) {
                Some((before, holder)) => {
                    let whole = self.content(before.name);
                    let content = whole.map(|whole| (whole.number(), whole.at(&found.url()).number()));
                    whole.into_iter().for_each(|whole| self.learn(known.name, whole.at(&found.url())));
                    let moved = Moved { before, content, file: found.file(), holder, was_away: true };
                    back.push((found, moved));
                }
                None => rest.push(found),
            }
        }
        for group in &self.groups {
            let known: Vec<Known> = rest.iter().map(|found| *found.known()).collect();
            let (mut there, others): (Vec<_>, Vec<_>) =
                std::mem::take(&mut rest).into_iter().zip(group.has(&known)).partition(|(_, back)| *back);
            rest.extend(others.into_iter().map(|(found, _)| found));
            back.extend(there.drain(..).map(|(found, _)| {
                let (before, file) = (*found.known(), found.file());
                (found, Moved { before, content: None, file, holder: None, was_away: true })
            }));
        }
        *come = rest;
        back
    }

    /// The same by content, for a file that is whole: one that was away and has another date, or was compressed, or lies on another disk.
    pub(super) async fn is_back(&mut self, file: &Arc<SourceFile>, config: &SourceConfig) -> Option<Moved> {
        let version = super::version(file.size, file.modified_us);
        let names = [fnv1a(&*file.url)].into_iter().chain(twins(&file.url));
        let others = [self.by_version.get(&version), self.by_node.get(&file.node)];
        let names: Vec<u64> = names.chain(others.into_iter().flatten().copied()).collect();
        for name in names {
            let Some(whole) = self.content(name).filter(|_| self.away.contains_key(&name)) else { continue };
            let is_one = whole.is_called(&file.url) || self.by_node.get(&file.node) == Some(&name);
            if is_one
                && whole.is_in(file, config).await
                && let Some((before, holder)) = self.take(name)
            {
                let now = whole.at(&file.url);
                self.contents.insert(fnv1a(&*file.url), now);
                let content = Some((whole.number(), now.number()));
                return Some(Moved { before, content, file: file.clone(), holder, was_away: true });
            }
        }
        None
    }

    /// Whether another file of this name was read and has gone away.
    pub(super) fn replaces(&self, name: u64) -> bool {
        self.away.get(&name).is_some_and(|away| !away.unread)
    }

    /// Takes a file that was away and is back. `None` if it has to be read.
    fn take(&mut self, name: u64) -> Option<(Known, Option<u32>)> {
        let away = self.away.remove(&name)?;
        self.by_node.remove(&away.known.node);
        self.by_version.remove(&away.known.version);
        (!away.unread).then_some((away.known, Some(away.holder)))
    }
}
