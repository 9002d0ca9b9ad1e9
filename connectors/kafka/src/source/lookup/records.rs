//! The last record of each key as bytes, found by the values of its indexed columns.

use std::ops::Range;
use std::sync::Arc;

use hashbrown::HashTable;
use hashbrown::hash_table::Entry;

/// Their records fit into the first-level cache together.
const PREFETCHED_KEYS: usize = 64;

/// What makes a later record replace an earlier one.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Identity<'a> {
    RecordKey(&'a [u8]),
    /// A record without a key is identified by its indexed columns.
    Indexed(&'a [u8]),
}

/// One allocation, so that a lookup follows only one pointer: two lengths, a flag, the indexed columns, the row, and the record's key.
#[derive(Clone)]
struct Record(Arc<[u8]>);

impl Record {
    const FLAG: usize = 8;
    const HEAD: usize = 9;

    fn new(identity: Identity<'_>, indexed: &[u8], row: &[u8]) -> Self {
        let (flag, key) = match identity {
            Identity::RecordKey(key) => (1, key),
            Identity::Indexed(_) => (0, &[][..]),
        };
        let [first, second] = [indexed, row].map(|part| (part.len() as u32).to_ne_bytes());
        Self([&first[..], &second, &[flag], indexed, row, key].concat().into())
    }

    fn length(&self, at: usize) -> usize {
        u32::from_ne_bytes([self.0[at], self.0[at + 1], self.0[at + 2], self.0[at + 3]]) as usize
    }

    fn indexed(&self) -> &[u8] {
        &self.0[Self::HEAD..][..self.length(0)]
    }

    fn row(&self) -> &[u8] {
        &self.0[Self::HEAD + self.length(0)..][..self.length(4)]
    }

    fn identity(&self) -> Identity<'_> {
        if self.0[Self::FLAG] == 0 {
            return Identity::Indexed(self.indexed());
        }
        Identity::RecordKey(&self.0[Self::HEAD + self.length(0) + self.length(4)..])
    }
}

/// The records with equal indexed columns, oldest first. There is at least one.
enum Group {
    One(Record),
    Many(Vec<Record>),
}

impl Group {
    fn records(&self) -> &[Record] {
        match self {
            Self::One(record) => std::slice::from_ref(record),
            Self::Many(all) => all,
        }
    }

    fn indexed(&self) -> &[u8] {
        self.records()[0].indexed()
    }

    fn push(&mut self, record: Record) {
        match self {
            Self::One(first) => *self = Self::Many(vec![first.clone(), record]),
            Self::Many(all) => all.push(record),
        }
    }
}

#[derive(Default)]
pub(super) struct Records {
    hasher: ahash::RandomState,
    by_identity: HashTable<Record>,
    by_indexed: HashTable<Group>,
}

impl Records {
    /// Adds a record, in place of the one with this identity.
    pub(super) fn insert(&mut self, identity: Identity<'_>, indexed: &[u8], row: &[u8]) {
        self.remove(identity);
        let (record, hasher) = (Record::new(identity, indexed, row), &self.hasher);
        let rehash = |other: &Record| hasher.hash_one(other.identity());
        self.by_identity.insert_unique(hasher.hash_one(identity), record.clone(), rehash);
        let rehash = |group: &Group| hasher.hash_one(group.indexed());
        match self.by_indexed.entry(hasher.hash_one(indexed), |group| group.indexed() == indexed, rehash) {
            Entry::Occupied(mut group) => group.get_mut().push(record),
            Entry::Vacant(place) => drop(place.insert(Group::One(record))),
        }
    }

    pub(super) fn remove(&mut self, identity: Identity<'_>) {
        let hash = self.hasher.hash_one(identity);
        let Ok(found) = self.by_identity.find_entry(hash, |other| other.identity() == identity) else {
            return;
        };
        let (record, _) = found.remove();
        let hash = self.hasher.hash_one(record.indexed());
        let Ok(mut group) = self.by_indexed.find_entry(hash, |group| group.indexed() == record.indexed())
        else {
            return;
        };
        match group.get_mut() {
            Group::Many(all) if all.len() > 1 => all.retain(|other| !Arc::ptr_eq(&other.0, &record.0)),
            Group::Many(_) | Group::One(_) => drop(group.remove()),
        }
    }

    /// The rows that have one of these values in their indexed columns, each once.
    pub(super) fn find<'k>(&self, wanted: impl Iterator<Item = &'k [u8]>) -> Found {
        let hashed = Vec::from_iter(wanted.map(|indexed| (self.hasher.hash_one(indexed), indexed)));
        let (mut found, mut seen) = (Found::default(), ahash::AHashSet::with_capacity(hashed.len()));
        for some in hashed.chunks(PREFETCHED_KEYS) {
            self.prefetch(some.iter().map(|(hash, _)| *hash));
            for &(hash, indexed) in some {
                let group = self.by_indexed.find(hash, |group| group.indexed() == indexed);
                if let Some(group) = group.filter(|group| seen.insert(std::ptr::from_ref(*group))) {
                    group.records().iter().for_each(|record| found.push(record));
                }
            }
        }
        found
    }

    /// Reads the likely record of each hash into the processor's cache. A lookup waits for three cache misses in turn, but within each of
    /// these loops the misses overlap.
    fn prefetch(&self, hashes: impl Iterator<Item = u64>) {
        let groups = Vec::from_iter(hashes.filter_map(|hash| self.by_indexed.find(hash, |_| true)));
        let records = Vec::from_iter(groups.iter().map(|group| &*group.records()[0].0));
        let touched = records.iter().map(|bytes| bytes[0] ^ bytes[bytes.len() / 2] ^ bytes[bytes.len() - 1]);
        std::hint::black_box(touched.fold(0, |all, byte| all ^ byte));
    }

    pub(super) fn all(&self) -> Found {
        let mut found = Found::default();
        self.by_identity.iter().for_each(|record| found.push(record));
        found
    }
}

/// Copies of rows, next to each other, because decoding reads them once for each column.
#[derive(Default)]
pub(super) struct Found {
    bytes: Vec<u8>,
    ranges: Vec<Range<usize>>,
}

impl Found {
    fn push(&mut self, record: &Record) {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(record.row());
        self.ranges.push(start..self.bytes.len());
    }

    pub(super) fn rows(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        self.ranges.iter().map(|range| &self.bytes[range.clone()])
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// A change has a record key or none, an indexed value, and a row or none for a tombstone.
        #[test]
        fn finds_the_last_row_of_each_identity(
            changes in prop::collection::vec((prop::option::of(0u8..12), 0u8..5, prop::option::of(any::<u8>())), 0..80),
            wanted in prop::collection::vec(0u8..6, 0..8),
        ) {
            let (mut records, mut model) = (Records::default(), BTreeMap::new());
            for (key, indexed, row) in changes {
                let bytes = [key.unwrap_or(indexed)];
                let identity = if key.is_some() { Identity::RecordKey(&bytes) } else { Identity::Indexed(&bytes) };
                match row {
                    Some(row) => records.insert(identity, &[indexed], &[indexed, row]),
                    None => records.remove(identity),
                }
                model.insert(key.ok_or(indexed), row.map(|row| [indexed, row]));
            }
            let mut expected = Vec::from_iter(model.values().flatten().map(|row| &row[..]));
            prop_assert_eq!(records.all().rows().len(), expected.len());
            expected.retain(|row| wanted.contains(&row[0]));
            let found = records.find(wanted.chunks(1));
            let mut found = Vec::from_iter(found.rows());
            found.sort_unstable();
            expected.sort_unstable();
            prop_assert_eq!(found, expected);
        }
    }
}
