//! An ordered bag as a B+ tree whose pages are values of the state, so that one change reads and writes little of a large bag.
//!
//! Page 0 is the root. Pages are split but never merged; an empty one is removed, so an empty bag has no state.

use conveyor_model::Result;
use smallvec::SmallVec;
use std::hash::Hash;

use super::store::Store;
use crate::codec;

/// A larger page is split, if each part gets two entries.
const PAGE_BYTES: usize = 2048;

/// In an inner page, `bytes` is the least that a child may have, except for the first, and `count` is the child's number.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Entry {
    pub(crate) bytes: SmallVec<u8, 32>,
    pub(crate) count: i64,
    /// In a join, the number of rows that it matches.
    pub(crate) matches: i64,
}

impl Entry {
    pub(crate) fn new(bytes: &[u8], count: i64) -> Self {
        Self { bytes: SmallVec::from(bytes), count, matches: 0 }
    }
}

/// Groups entries by their owner, sorts them by their bytes, and adds up equal ones.
pub(crate) fn by_owner<K: Hash + Eq + Copy>(all: Vec<(K, &[u8], i64)>) -> Vec<(K, Vec<Entry>)> {
    let (mut places, mut groups) = (ahash::AHashMap::new(), Vec::new());
    for (owner, bytes, count) in all {
        let place = *places.entry(owner).or_insert_with(|| {
            groups.push((owner, Vec::new()));
            groups.len() - 1
        });
        groups[place].1.push((head(bytes), bytes, count));
    }
    let entries = groups.into_iter().map(|(owner, mut owned)| {
        owned.sort_unstable();
        let sums = owned
            .chunk_by(|a, b| (a.0, a.1) == (b.0, b.1))
            .map(|equal| Entry::new(equal[0].1, equal.iter().map(|one| one.2).sum()));
        (owner, sums.filter(|entry| entry.count != 0).collect())
    });
    entries.collect()
}

/// The first bytes as a number, which decides most comparisons.
fn head(bytes: &[u8]) -> u128 {
    let mut first = [0; 16];
    first.iter_mut().zip(bytes).for_each(|(to, from)| *to = *from);
    u128::from_be_bytes(first)
}

#[derive(Default)]
struct Page {
    is_inner: bool,
    /// In the root, the greatest number that a page has had.
    last_number: i64,
    entries: Vec<Entry>,
}

/// One of the bags of a key.
#[derive(Clone, Copy)]
pub(crate) struct Bag<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) number: usize,
}

/// An update on its way through the tree.
struct Update<'a> {
    store: &'a mut Store,
    last_number: i64,
    growth: i64,
}

impl Bag<'_> {
    fn suffix(self, page: i64) -> Vec<u8> {
        let mut suffix = Vec::new();
        [self.number as i64, page].into_iter().for_each(|number| codec::put_signed(number, &mut suffix));
        suffix
    }

    /// The suffix of a page once each bag has the number of its place in `numbers`; `None` if its bag is not among them.
    pub(crate) fn renumbered(mut suffix: &[u8], numbers: &[usize]) -> Result<Option<Vec<u8>>> {
        let (was, page): (i64, i64) =
            codec::signed(&mut suffix).zip(codec::signed(&mut suffix)).ok_or_else(codec::unreadable)?;
        let number = numbers.iter().position(|number| *number as i64 == was);
        Ok(number.map(|number| Bag { key: &[], number }.suffix(page)))
    }

    fn read(self, store: &Store, page: i64) -> Result<Page> {
        let Some(stored) = store.get(self.key, &self.suffix(page))? else { return Ok(Page::default()) };
        let (rest, mut entries) = (&mut &*stored, Vec::new());
        let head: i64 = codec::signed(rest).ok_or_else(codec::unreadable)?;
        while !rest.is_empty() {
            let mut entry = || {
                Some(Entry {
                    bytes: SmallVec::from(codec::bytes(rest)?),
                    count: codec::signed(rest)?,
                    matches: codec::signed(rest)?,
                })
            };
            entries.push(entry().ok_or_else(codec::unreadable)?);
        }
        Ok(Page { is_inner: head % 2 == 1, last_number: head / 2, entries })
    }

    fn write(
        self,
        update: &mut Update<'_>,
        page: i64,
        existed: bool,
        is_inner: bool,
        entries: &[Entry],
    ) -> Result<()> {
        let mut stored = Vec::with_capacity(entries.iter().map(|entry| entry.bytes.len() + 4).sum());
        if !entries.is_empty() {
            codec::put_signed(2 * update.last_number + i64::from(is_inner), &mut stored);
        }
        for Entry { bytes, count, matches } in entries {
            codec::put_bytes(bytes, &mut stored);
            [count, matches].into_iter().for_each(|number| codec::put_signed(*number, &mut stored));
        }
        update.store.set(self.key, &self.suffix(page), existed, &stored)
    }

    /// The next entries after these bytes, in order; none at the end.
    pub(crate) fn after(self, store: &Store, bytes: Option<&[u8]>) -> Result<Vec<Entry>> {
        let mut pages = vec![0];
        while let Some(page) = pages.pop() {
            let Page { is_inner, mut entries, .. } = self.read(store, page)?;
            let passed =
                entries[is_inner.into()..].partition_point(|entry| Some(entry.bytes.as_slice()) <= bytes);
            entries.drain(..passed);
            if !is_inner && !entries.is_empty() {
                return Ok(entries);
            }
            pages.extend(entries.iter().take(2).rev().map(|child| child.count));
        }
        Ok(Vec::new())
    }

    /// Visits the entries in order, while `visit` returns true.
    pub(crate) fn each(self, store: &Store, mut visit: impl FnMut(Entry) -> bool) -> Result<()> {
        let mut pages = vec![0];
        while let Some(page) = pages.pop() {
            let Page { is_inner, entries, .. } = self.read(store, page)?;
            if is_inner {
                pages.extend(entries.iter().rev().map(|child| child.count));
            } else if !entries.into_iter().all(&mut visit) {
                break;
            }
        }
        Ok(())
    }

    /// The first or the last entry.
    pub(crate) fn extreme(self, store: &Store, greatest: bool) -> Result<Option<Entry>> {
        let mut page = self.read(store, 0)?;
        loop {
            match if greatest { page.entries.pop() } else { page.entries.drain(..).next() } {
                Some(child) if page.is_inner => page = self.read(store, child.count)?,
                entry => return Ok(entry),
            }
        }
    }

    /// Adds the counts and sets the matches of sorted, different entries. Returns by how many entries the bag has grown.
    pub(crate) fn update(self, store: &mut Store, changes: &[Entry]) -> Result<i64> {
        let root = self.read(store, 0)?;
        let (existed, mut is_inner, last_number) =
            (!root.entries.is_empty(), root.is_inner, root.last_number);
        let mut update = Update { store, last_number, growth: 0 };
        if let Some(mut entries) = self.changed(&mut update, root, changes)? {
            while part_length(&entries) < entries.len() {
                entries =
                    self.write_parts(&mut update, None, std::mem::replace(&mut is_inner, true), &entries)?;
            }
            self.write(&mut update, 0, existed, is_inner, &entries)?;
        }
        Ok(update.growth)
    }

    /// The new entries of a page; `None` if it need not be written.
    fn changed(
        self,
        update: &mut Update<'_>,
        page: Page,
        mut changes: &[Entry],
    ) -> Result<Option<Vec<Entry>>> {
        let (before, last_number) = (page.entries.len(), update.last_number);
        let (mut old, mut new) = (page.entries.into_iter().peekable(), Vec::new());
        if !page.is_inner {
            new.reserve(before + changes.len());
            for change in changes {
                new.extend(std::iter::from_fn(|| old.next_if(|entry| entry.bytes < change.bytes)));
                let count = change.count
                    + old.next_if(|entry| entry.bytes == change.bytes).map_or(0, |entry| entry.count);
                new.extend(
                    (count != 0)
                        .then(|| Entry { matches: change.matches, ..Entry::new(&change.bytes, count) }),
                );
            }
            new.extend(old);
            update.growth += new.len() as i64 - before as i64;
            return Ok(Some(new));
        }
        while let Some(child) = old.next() {
            let own;
            (own, changes) = changes.split_at(
                changes.partition_point(|change| old.peek().is_none_or(|next| change.bytes < next.bytes)),
            );
            if !own.is_empty() {
                let page = self.read(update.store, child.count)?;
                let is_inner = page.is_inner;
                if let Some(entries) = self.changed(update, page, own)? {
                    new.extend(self.write_parts(update, Some(child), is_inner, &entries)?);
                    continue;
                }
            }
            new.push(child);
        }
        Ok((new.len() != before || update.last_number != last_number).then_some(new))
    }

    /// Writes entries to the page of `child` and to as many new ones as they need, and returns those pages.
    fn write_parts(
        self,
        update: &mut Update<'_>,
        mut child: Option<Entry>,
        is_inner: bool,
        entries: &[Entry],
    ) -> Result<Vec<Entry>> {
        let mut pages = Vec::new();
        for part in entries.chunks(part_length(entries)) {
            let existed = child.is_some();
            update.last_number += i64::from(!existed);
            let page = child.take().unwrap_or_else(|| Entry::new(&part[0].bytes, update.last_number));
            self.write(update, page.count, existed, is_inner, part)?;
            pages.push(page);
        }
        child.map_or(Ok(()), |empty| self.write(update, empty.count, true, is_inner, &[])).map(|()| pages)
    }
}

/// How many of these entries each page gets.
fn part_length(entries: &[Entry]) -> usize {
    let bytes: usize = entries.iter().map(|entry| entry.bytes.len() + 3).sum();
    entries.len().div_ceil(bytes.div_ceil(PAGE_BYTES).min(entries.len() / 2).max(1)).max(1)
}
