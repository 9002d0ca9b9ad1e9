//! In-memory state: an append-only log of records, and a hash table that points to each key's newest record.
//!
//! A record costs its bytes, two lengths and up to three bytes of padding. The table takes five bytes per
//! slot and is more than half full. Recent changes are at the end of the log, so checkpoints copy only that.

use std::ops::Deref;

use bytes::Bytes;
use conveyor_formats::varint;
use hashbrown::HashTable;

use crate::codec::length;
use crate::partition::hash_key;

/// Bytes of a full chunk of the log.
const CHUNK: usize = 256 << 10;
/// Record alignment in bytes.
const UNIT: usize = 4;
/// Number of aligned offsets in a chunk.
const PLACES: u32 = (CHUNK / UNIT) as u32;

/// The address of a record.
type At = u32;

#[derive(Debug, Clone, Copy)]
pub(super) struct Record<'a> {
    /// Its key.
    pub(super) key: &'a [u8],
    /// Its value, `None` if the key was removed.
    pub(super) value: Option<&'a [u8]>,
    /// Its length in the log.
    len: usize,
}

impl<'a> Record<'a> {
    /// The record at the start of `bytes`.
    #[inline]
    pub(super) fn read(bytes: &'a [u8]) -> Self {
        let (key, rest) = length(bytes);
        let (value, rest) = length(rest);
        let head = bytes.len() - rest.len();
        let (key, rest) = rest.split_at(key);
        let value = value.checked_sub(1).map(|len| &rest[..len]);
        let len = head + key.len() + value.map_or(0, <[u8]>::len);
        Self { key, value, len: len.next_multiple_of(UNIT) }
    }

    /// Bytes that it takes in a log.
    pub(super) fn len(&self) -> usize {
        self.len
    }
}

pub(super) fn write_record(key: &[u8], value: Option<&[u8]>, log: &mut Vec<u8>) {
    varint::put_unsigned(log, key.len() as u64);
    varint::put_unsigned(log, value.map_or(0, |v| v.len() + 1) as u64);
    log.extend_from_slice(key);
    log.extend_from_slice(value.unwrap_or_default());
    log.resize(log.len().next_multiple_of(UNIT), 0);
}

/// The records of one piece of a log, in their order.
pub(super) fn records(piece: &[u8]) -> impl Iterator<Item = (usize, Record<'_>)> {
    let mut at = 0;
    std::iter::from_fn(move || {
        let record = piece.get(at..).filter(|rest| !rest.is_empty()).map(Record::read)?;
        let start = at;
        at += record.len;
        Some((start, record))
    })
}

/// A piece of the log. One that is full is shared with checkpoints, not copied.
enum Chunk {
    Open(Vec<u8>),
    Full(Bytes),
}

impl Deref for Chunk {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Self::Open(bytes) => bytes,
            Self::Full(bytes) => bytes,
        }
    }
}

impl Chunk {
    fn rest(&self, from: usize) -> Bytes {
        match self {
            Self::Open(bytes) => Bytes::copy_from_slice(&bytes[from..]),
            Self::Full(bytes) => bytes.slice(from..),
        }
    }
}

/// A log with its table.
#[derive(Default)]
pub(super) struct Table {
    chunks: Vec<Chunk>,
    newest: HashTable<At>,
    /// Bytes of the log.
    bytes: usize,
    /// Bytes of superseded or expired records.
    dead: usize,
    /// The chunk and offset at which unsaved records begin.
    saved: (usize, usize),
}

impl Table {
    fn record(&self, at: At) -> Record<'_> {
        record(&self.chunks, at)
    }

    /// The newest record of a key.
    pub(super) fn get(&self, hash: u64, key: &[u8]) -> Option<Record<'_>> {
        let at = self.newest.find(hash, |&at| self.record(at).key == key)?;
        Some(self.record(*at))
    }

    /// Prefetches a key's slot into the CPU cache.
    #[inline]
    pub(super) fn warm(&self, hash: u64) {
        std::hint::black_box(self.newest.iter_hash(hash));
    }

    /// Appends a record, superseding the key's previous one.
    pub(super) fn put(&mut self, hash: u64, key: &[u8], value: Option<&[u8]>) {
        if self.dead == 0 && self.newest.len() == self.newest.capacity() {
            self.grow();
        }
        let at = self.append(key, value);
        let Self { chunks, newest, dead, .. } = self;
        match newest.find_mut(hash, |&before| record(chunks, before).key == key) {
            Some(before) => *dead += record(chunks, std::mem::replace(before, at)).len,
            None => {
                newest.insert_unique(hash, at, |&at| hash_key(record(chunks, at).key));
            }
        }
    }

    /// Doubles the table of a log without dead records. A normal rehash would miss the cache on every key.
    fn grow(&mut self) {
        let Self { chunks, newest, .. } = self;
        *newest = HashTable::with_capacity(newest.len() + 1);
        for (number, chunk) in chunks.iter().enumerate() {
            for (start, Record { key, .. }) in records(chunk) {
                let at = number as u32 * PLACES + (start / UNIT) as u32;
                newest.insert_unique(hash_key(key), at, |&at| hash_key(record(chunks, at).key));
            }
        }
    }

    fn append(&mut self, key: &[u8], value: Option<&[u8]>) -> At {
        let most = key.len() + value.map_or(0, <[u8]>::len) + 2 * varint::MAX_BYTES + UNIT;
        if self.chunks.last().is_none_or(|last| last.len() + most > CHUNK) {
            if let Some(Chunk::Open(full)) = self.chunks.pop() {
                self.chunks.push(Chunk::Full(full.into()));
            }
            self.chunks.push(Chunk::Open(Vec::new()));
        }
        let number = self.chunks.len() - 1;
        let Chunk::Open(chunk) = &mut self.chunks[number] else { unreachable!("the last chunk is open") };
        let start = chunk.len();
        // Default growth would allocate nearly twice a chunk.
        chunk.reserve_exact((start + most).next_power_of_two().min(CHUNK).max(most) - start);
        write_record(key, value, chunk);
        self.bytes += chunk.len() - start;
        u32::try_from(number).ok().and_then(|n| n.checked_mul(PLACES)).expect("a table has less than 16 GiB")
            + (start / UNIT) as u32
    }

    /// Bytes that it holds, its table included.
    pub(super) fn size(&self) -> usize {
        self.bytes + self.newest.capacity() * 8 / 7 * (size_of::<At>() + 1)
    }

    pub(super) fn keys(&self) -> usize {
        self.newest.len()
    }

    /// Whether all that it holds is in a checkpoint.
    pub(super) fn is_clean(&self) -> bool {
        let (chunk, byte) = self.saved;
        self.chunks.get(chunk).is_none_or(|c| c.len() == byte) && chunk + 1 >= self.chunks.len()
    }

    /// Marks everything as saved.
    pub(super) fn mark_clean(&mut self) {
        self.saved = self.chunks.last().map_or((0, 0), |last| (self.chunks.len() - 1, last.len()));
    }

    /// Marks everything as not saved.
    pub(super) fn mark_unsaved(&mut self) {
        self.saved = (0, 0);
    }

    /// Collects the unsaved records in insertion order and marks them as saved.
    pub(super) fn changes(&mut self, out: &mut Vec<Bytes>) {
        let (first, byte) = self.saved;
        for (number, chunk) in self.chunks.iter().enumerate().skip(first) {
            let piece = chunk.rest(if number == first { byte } else { 0 });
            if !piece.is_empty() {
                out.push(piece);
            }
        }
        self.mark_clean();
    }

    /// The newest record of each key.
    pub(super) fn newest(&self) -> impl Iterator<Item = Record<'_>> {
        self.newest.iter().map(|&at| self.record(at))
    }

    /// Takes the whole log, leaving it empty.
    pub(super) fn take(&mut self) -> Vec<Bytes> {
        std::mem::take(self).chunks.iter().map(|chunk| chunk.rest(0)).collect()
    }

    /// Drops the keys whose value `keep` rejects; `removed` says that tombstones must be kept.
    pub(super) fn retain(&mut self, removed: bool, keep: &mut dyn FnMut(&[u8]) -> bool) {
        let Self { chunks, newest, dead, saved, .. } = self;
        newest.retain(|&mut at| {
            let record = record(chunks, at);
            let is_clean = place(at) < *saved;
            let stays = record.value.map_or(removed || !is_clean, &mut *keep);
            *dead += if stays { 0 } else { record.len };
            stays
        });
        self.compact_if_sparse();
    }

    /// Rewrites the log if most of it is dead.
    pub(super) fn compact_if_sparse(&mut self) {
        if self.dead > self.bytes / 2 {
            self.compact();
        }
    }

    /// Rewrites the log without dead records. Unsaved tombstones are kept.
    pub(super) fn compact(&mut self) {
        let (chunks, places) = (std::mem::take(&mut self.chunks), std::mem::take(&mut self.newest));
        let (saved, mut fresh) = (self.saved, Self::default());
        fresh.newest.reserve(places.len(), |_| 0);
        for (number, chunk) in chunks.into_iter().enumerate() {
            for (start, record) in records(&chunk) {
                if (number, start) == saved {
                    fresh.mark_clean();
                }
                let (at, hash) = (number as u32 * PLACES + (start / UNIT) as u32, hash_key(record.key));
                if places.find(hash, |&other| other == at).is_some() {
                    fresh.put(hash, record.key, record.value);
                }
            }
            if (number, chunk.len()) == saved {
                fresh.mark_clean();
            }
        }
        *self = fresh;
    }
}

/// Chunk and byte of a record.
fn place(at: At) -> (usize, usize) {
    ((at / PLACES) as usize, (at % PLACES) as usize * UNIT)
}

fn record(chunks: &[Chunk], at: At) -> Record<'_> {
    let (chunk, byte) = place(at);
    Record::read(&chunks[chunk][byte..])
}
