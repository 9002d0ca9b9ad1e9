//! K-way merge of sorted records; for equal keys the newest wins.

use bytes::Bytes;
use conveyor_model::Result;

use super::table::{Record, records};

/// Records in ascending order of their keys, each key once.
pub(super) trait Sorted: Send {
    /// The current record, or `None` at the end. A missing value is a tombstone.
    fn current(&self) -> Option<(&[u8], Option<&[u8]>)>;

    /// Advances to the next record.
    fn advance(&mut self) -> Result<()>;
}

impl Sorted for Box<dyn Sorted> {
    fn current(&self) -> Option<(&[u8], Option<&[u8]>)> {
        self.as_ref().current()
    }

    fn advance(&mut self) -> Result<()> {
        self.as_mut().advance()
    }
}

/// Merges several inputs, given newest first.
pub(super) struct Merge<S> {
    places: Vec<S>,
    /// Inputs that have a current record, in descending order of key and input index.
    order: Vec<usize>,
}

impl<S: Sorted> Merge<S> {
    pub(super) fn new(newest_first: Vec<S>) -> Self {
        let mut merge = Self { places: newest_first, order: Vec::new() };
        (0..merge.places.len()).for_each(|number| merge.enter(number));
        merge
    }

    pub(super) fn places(&self) -> &[S] {
        &self.places
    }

    /// Modifies one input.
    pub(super) fn change<T>(&mut self, number: usize, change: impl FnOnce(&mut S) -> T) -> T {
        self.order.retain(|other| *other != number);
        let result = change(&mut self.places[number]);
        self.enter(number);
        result
    }

    fn key(&self, number: usize) -> Option<&[u8]> {
        self.places[number].current().map(|(key, _)| key)
    }

    /// Inserts an input into the order. Searches from the smallest, as inputs often have runs of keys.
    fn enter(&mut self, number: usize) {
        let Some(key) = self.key(number) else { return };
        let greater = self.order.iter().rposition(|&other| (self.key(other), other) > (Some(key), number));
        self.order.insert(greater.map_or(0, |at| at + 1), number);
    }
}

impl<S: Sorted> Sorted for Merge<S> {
    fn current(&self) -> Option<(&[u8], Option<&[u8]>)> {
        self.places[*self.order.last()?].current()
    }

    fn advance(&mut self) -> Result<()> {
        let Some(first) = self.order.pop() else { return Ok(()) };
        while let Some(&older) = self.order.last().filter(|&&next| self.key(next) == self.key(first)) {
            self.change(older, S::advance)?;
        }
        let advanced = self.places[first].advance();
        self.enter(first);
        advanced
    }
}

/// Pieces of a log, sorted.
pub(super) struct SortedLog {
    pieces: Vec<Bytes>,
    /// Piece and byte of each record.
    order: Vec<(u32, u32)>,
    next: usize,
}

impl SortedLog {
    /// Sorts the records of these pieces, of which later ones replace earlier ones.
    pub(super) fn new(pieces: Vec<Bytes>) -> Self {
        let mut order = Vec::new();
        for (number, piece) in pieces.iter().enumerate() {
            order.extend(records(piece).map(|(at, _)| (0, (number as u32, at as u32))));
        }
        let key = |at: (u32, u32)| record(&pieces, at).key;
        // The log exceeds the CPU cache, so comparisons use copies of a few bytes of each key. Records that
        // are equal in those are then sorted by the next bytes in which any of them differ.
        let mut pending = vec![(0, order.len(), 0)];
        while let Some((mut start, len, depth)) = pending.pop() {
            let unsorted = &mut order[start..][..len];
            let depth = depth + shared_bytes(unsorted.iter().map(|(_, at)| &key(*at)[depth..]));
            unsorted.iter_mut().for_each(|(first, at)| *first = head(&key(*at)[depth..]));
            unsorted.sort_unstable();
            for equal in unsorted.chunk_by_mut(|a, b| a.0 == b.0) {
                let len = equal.len();
                if len > 1 && equal[0].0 as u8 > HEAD {
                    pending.push((start, len, depth + usize::from(HEAD)));
                } else {
                    equal[..len - 1].iter_mut().for_each(|(first, _)| *first = REPLACED);
                }
                start += len;
            }
        }
        let newest = order.into_iter().filter(|(first, _)| *first != REPLACED);
        Self { order: newest.map(|(_, at)| at).collect(), next: 0, pieces }
    }
}

/// Bytes of a key in its [`head`].
const HEAD: u8 = 7;
/// No key has this head. It marks a record whose key has a newer one.
const REPLACED: u64 = u64::MAX;

/// The length of the prefix common to all keys.
fn shared_bytes<'a>(mut keys: impl Iterator<Item = &'a [u8]>) -> usize {
    let first = keys.next().unwrap_or_default();
    let common = |shared, key| first[..shared].iter().zip(key).take_while(|(a, b)| a == b).count();
    keys.try_fold(first.len(), |shared, key| Some(common(shared, key)).filter(|shared| *shared > 0))
        .unwrap_or(0)
}

/// A number that sorts as the key does: its first bytes, then their number, plus one if there are more.
fn head(key: &[u8]) -> u64 {
    let bytes = (0..HEAD.into()).fold(0, |head, at| head << 8 | u64::from(key.get(at).copied().unwrap_or(0)));
    bytes << 8 | key.len().min(usize::from(HEAD) + 1) as u64
}

fn record(pieces: &[Bytes], (piece, at): (u32, u32)) -> Record<'_> {
    Record::read(&pieces[piece as usize][at as usize..])
}

impl Sorted for SortedLog {
    fn current(&self) -> Option<(&[u8], Option<&[u8]>)> {
        let record = record(&self.pieces, *self.order.get(self.next)?);
        Some((record.key, record.value))
    }

    fn advance(&mut self) -> Result<()> {
        self.next += 1;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::super::table::write_record;
    use super::*;

    proptest! {
        /// A small alphabet, so that many keys are equal, prefixes of others, or differ only after eight
        /// bytes.
        #[test]
        fn each_key_comes_once_in_order_with_its_newest_value(
            shared in 0..12_usize,
            logs in vec(vec((vec(prop_oneof![5 => Just(0_u8), 1 => Just(255)], 0..12), any::<u8>()), 0..40), 0..6),
        ) {
            let (mut wanted, mut places) = (BTreeMap::new(), Vec::new());
            for log in logs {
                let mut piece = Vec::new();
                for (rest, value) in log {
                    let key = [vec![7; shared], rest].concat();
                    write_record(&key, Some(&[value]), &mut piece);
                    wanted.insert(key, value);
                }
                places.insert(0, SortedLog::new(vec![piece.into()]));
            }
            let mut merge = Merge::new(places);
            for (key, value) in wanted {
                let value = [value];
                prop_assert_eq!(merge.current(), Some((&key[..], Some(&value[..]))));
                merge.advance().unwrap();
            }
            prop_assert_eq!(merge.current(), None);
        }
    }
}
