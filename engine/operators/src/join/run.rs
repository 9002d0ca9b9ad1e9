//! The in-memory directory of a join's chunks.

use std::ops::RangeInclusive;

use super::chunk::{Chunk, SortKey};
use crate::state::ChunkId;

/// Which rows of a chunk are *open*: they must still be emitted if they find no match.
#[derive(Clone, Default)]
pub(super) struct Flags {
    /// One bit for each row.
    open: Vec<u64>,
    /// `open` as of the last checkpoint; empty if it is the same.
    saved: Vec<u64>,
    pub(super) count: usize,
}

impl Flags {
    pub(super) fn all_open(rows: usize) -> Self {
        let word = |first: usize| u64::MAX >> (first + 64).saturating_sub(rows);
        Self { open: (0..rows).step_by(64).map(word).collect(), saved: Vec::new(), count: rows }
    }

    pub(super) fn is_open(&self, row: usize) -> bool {
        self.count > 0 && self.open[row / 64] >> (row % 64) & 1 == 1
    }

    pub(super) fn close(&mut self, row: usize) {
        if self.is_open(row) {
            if self.is_saved() {
                self.saved.clone_from(&self.open);
            }
            self.open[row / 64] ^= 1 << (row % 64);
            self.count -= 1;
        }
    }

    pub(super) fn open_rows(&self) -> impl Iterator<Item = usize> {
        set_bits(self.open.iter().copied())
    }

    pub(super) fn is_saved(&self) -> bool {
        self.saved.is_empty()
    }

    /// The rows that were closed since the last call.
    pub(super) fn take_closed(&mut self) -> Vec<usize> {
        set_bits(std::mem::take(&mut self.saved).iter().zip(&self.open).map(|(was, is)| was ^ is)).collect()
    }
}

fn set_bits(words: impl Iterator<Item = u64>) -> impl Iterator<Item = usize> {
    words.enumerate().flat_map(|(number, word)| {
        let rests = std::iter::successors(Some(word), |rest| Some(rest & rest.wrapping_sub(1)));
        rests.take_while(|&rest| rest != 0).map(move |rest| number * 64 + rest.trailing_zeros() as usize)
    })
}

/// What is known of a chunk without reading it.
pub(super) struct Entry {
    pub(super) id: ChunkId,
    pub(super) first: SortKey,
    pub(super) last: SortKey,
    pub(super) times: RangeInclusive<i64>,
    pub(super) rows: usize,
    pub(super) bytes: usize,
    /// The value of its column [`PAIRED`](super::chunk::PAIRED).
    pub(super) is_stored_paired: bool,
    pub(super) flags: Flags,
    /// No open row is older.
    pub(super) oldest_open: i64,
}

impl Entry {
    /// Whether it may have open rows before `horizon`.
    pub(super) fn is_due(&self, horizon: i64) -> bool {
        self.flags.count > 0 && self.oldest_open < horizon
    }

    pub(super) fn find_oldest_open(&mut self, chunk: &Chunk) {
        self.oldest_open = self.flags.open_rows().map(|row| chunk.times[row]).min().unwrap_or(i64::MAX);
    }

    pub(super) fn row_bytes(&self) -> usize {
        self.bytes.div_ceil(self.rows)
    }
}

/// Chunks that are sorted as a whole.
pub(super) struct Run {
    pub(super) entries: Vec<Entry>,
    pub(super) times: RangeInclusive<i64>,
    pub(super) rows: usize,
    pub(super) bytes: usize,
    /// Rows that were looked up in it. Runs are merged once that has cost more than the merge will.
    pub(super) probes: usize,
}

impl Run {
    /// `None` without entries.
    pub(super) fn new(mut entries: Vec<Entry>, probes: usize) -> Option<Self> {
        entries.shrink_to_fit();
        let times = span(entries.iter().map(|entry| &entry.times))?;
        let rows = entries.iter().map(|entry| entry.rows).sum();
        let bytes = entries.iter().map(|entry| entry.bytes).sum();
        Some(Self { entries, times, rows, bytes, probes })
    }

    pub(super) fn is_due(&self, horizon: i64) -> bool {
        *self.times.start() < horizon && self.entries.iter().any(|entry| entry.is_due(horizon))
    }
}

/// The smallest range that contains all of these.
pub(super) fn span<'r>(ranges: impl Iterator<Item = &'r RangeInclusive<i64>>) -> Option<RangeInclusive<i64>> {
    ranges.cloned().reduce(|a, b| *a.start().min(b.start())..=*a.end().max(b.end()))
}

pub(super) fn overlap(a: &RangeInclusive<i64>, b: &RangeInclusive<i64>) -> bool {
    a.start() <= b.end() && b.start() <= a.end()
}
