//! Sorts new rows of a join into runs, and merges runs.

use std::cell::Cell;
use std::cmp::Reverse;
use std::collections::binary_heap::PeekMut;
use std::collections::{BinaryHeap, VecDeque};
use std::ops::RangeInclusive;
use std::rc::Rc;

use arrow_row::Rows;
use conveyor_model::{Result, credit};

use super::chunk::Chunk;
use super::run::{Entry, Flags, Run, overlap};
use super::side::{FAN_IN, Side, Store};

/// Runs of a tier differ in rows by at most this factor, and at least this many are merged.
const TIER: usize = 4;
/// The cost of merging a row, in lookups of a row.
const MERGE_COST: usize = 4;
/// The cost of turning to a run at all, in lookups of a row.
const RUN_COST: usize = 64;

impl Side {
    /// Stores new rows as a run.
    pub(super) fn add(&mut self, rows: Chunk, needs_pairing: bool, store: &mut Store) -> Result<()> {
        let mut order: Vec<(u64, usize)> = rows.hashes.iter().copied().zip(0..).collect();
        // Stable, because rows usually arrive in the order of their times.
        order.sort_by_key(|&(hash, _)| hash);
        for of_hash in order.chunk_by_mut(|a, b| a.0 == b.0) {
            of_hash.sort_unstable_by_key(|&(_, row)| (rows.times[row], self.shape.sort_nanos(&rows, row)));
        }
        let flags = Flags::all_open(rows.len());
        let source = self.source(rows, flags)?;
        let mut writer = Writer::new(self, store);
        for (_, row) in order {
            writer.push(&source, row, store)?;
        }
        let run = writer.finish(0, store)?;
        let is_small = run.as_ref().is_some_and(|run| run.bytes < small_bytes(store));
        self.list(needs_pairing).extend(run);
        if is_small { self.compact(needs_pairing, store) } else { Ok(()) }
    }

    /// Prepares for lookups of this many rows in the runs that have these times.
    pub(super) fn prepare(
        &mut self,
        times: &RangeInclusive<i64>,
        rows: usize,
        store: &mut Store,
    ) -> Result<()> {
        for run in self.runs.iter_mut().filter(|run| overlap(&run.times, times)) {
            run.probes = run.probes.saturating_add(rows + RUN_COST);
        }
        self.compact(false, store)
    }

    fn list(&mut self, unpaired: bool) -> &mut Vec<Run> {
        if unpaired { &mut self.unpaired } else { &mut self.runs }
    }

    /// Merges runs of similar size that are small or often probed. So the runs of an input that is far ahead stay
    /// apart, each with its short range of time.
    fn compact(&mut self, unpaired: bool, store: &mut Store) -> Result<()> {
        let small = small_bytes(store);
        let tier = |run: &Run| {
            (run.bytes < small || run.probes >= MERGE_COST * run.rows).then(|| run.rows.ilog(TIER) as usize)
        };
        loop {
            let mut counts = [0; usize::BITS as usize];
            self.list(unpaired).iter().filter_map(tier).for_each(|tier| counts[tier] += 1);
            let Some(full) = counts.iter().position(|&count| count >= TIER) else { return Ok(()) };
            let runs =
                self.list(unpaired).extract_if(.., |run| tier(run) == Some(full)).take(FAN_IN).collect();
            let merged = self.merge(runs, store)?;
            self.list(unpaired).extend(merged);
        }
    }

    /// Merges any number of runs into one.
    pub(super) fn merge_all(&self, mut runs: Vec<Run>, store: &mut Store) -> Result<Option<Run>> {
        runs.sort_by_key(|run| run.bytes);
        let mut runs = VecDeque::from(runs);
        while runs.len() > 1 {
            // Only the first merge, of the smallest runs, has less than the full fan-in.
            let count = (runs.len() - 2) % (FAN_IN - 1) + 2;
            if let Some(merged) = self.merge(runs.drain(..count).collect(), store)? {
                runs.insert(runs.partition_point(|run| run.bytes <= merged.bytes), merged);
            }
        }
        Ok(runs.pop_front())
    }

    fn merge(&self, runs: Vec<Run>, store: &mut Store) -> Result<Option<Run>> {
        let probes = runs.iter().map(|run| run.probes).min().unwrap_or(0);
        let (mut cursors, mut heads) = (Vec::new(), BinaryHeap::new());
        for run in runs {
            let mut rest = run.entries.into_iter();
            let source = self.take_out(rest.next().expect("a run has a chunk"), store)?;
            heads.push(Reverse((
                source.chunk.sort_key(0),
                self.shape.sort_nanos(&source.chunk, 0),
                cursors.len(),
            )));
            cursors.push((source, 0, rest));
        }
        let mut writer = Writer::new(self, store);
        while let Some(mut head) = heads.peek_mut() {
            let Reverse(((_, time), _, number)) = *head;
            let (source, row, rest) = &mut cursors[number];
            if time >= self.horizon || source.flags.is_open(*row) {
                writer.push(source, *row, store)?;
            }
            *row += 1;
            if *row == source.chunk.len() {
                let Some(entry) = rest.next() else {
                    PeekMut::pop(head);
                    continue;
                };
                (*source, *row) = (self.take_out(entry, store)?, 0);
            }
            *head =
                Reverse((source.chunk.sort_key(*row), self.shape.sort_nanos(&source.chunk, *row), number));
        }
        writer.finish(probes, store)
    }

    fn take_out(&self, entry: Entry, store: &mut Store) -> Result<Rc<Source>> {
        let chunk = store.read(entry.id)?;
        self.remove(&entry, store);
        self.source(chunk, entry.flags)
    }

    fn source(&self, chunk: Chunk, flags: Flags) -> Result<Rc<Source>> {
        let keys = self.versions_from.map(|_| self.encoder.encode(&chunk.rows)).transpose()?;
        let row_bytes = (credit::cost(&chunk.rows) as usize).div_ceil(chunk.len());
        Ok(Rc::new(Source { chunk, flags, keys, row_bytes, place: Cell::new((-1, 0)) }))
    }
}

fn small_bytes(store: &Store) -> usize {
    (store.chunk_bytes() / 2).min(32 << 10)
}

/// A chunk whose rows are being copied.
struct Source {
    chunk: Chunk,
    flags: Flags,
    /// Only on the right of an as-of join.
    keys: Option<Rows>,
    row_bytes: usize,
    /// The slot of the last new chunk that took a row of it, and its index in [`Writer::sources`] then.
    place: Cell<(i64, usize)>,
}

impl Source {
    fn key(&self, row: usize) -> Option<&[u8]> {
        self.keys.as_ref().map(|keys| keys.row(row).data())
    }
}

/// Cuts sorted rows into the chunks of a new run.
struct Writer<'s> {
    side: &'s Side,
    entries: Vec<Entry>,
    chunk_bytes: usize,
    /// The slot, sources, `(source, row)` and size of the next chunk.
    slot: i64,
    sources: Vec<Rc<Source>>,
    rows: Vec<(usize, usize)>,
    bytes: usize,
    /// The newest version of each key that has the current hash, in the order in which they were written.
    newest: Vec<(Rc<Source>, usize)>,
}

impl<'s> Writer<'s> {
    fn new(side: &'s Side, store: &mut Store) -> Self {
        let (chunk_bytes, slot) = (store.chunk_bytes(), store.begin_run());
        Self {
            side,
            entries: Vec::new(),
            chunk_bytes,
            slot,
            sources: Vec::new(),
            rows: Vec::new(),
            bytes: 0,
            newest: Vec::new(),
        }
    }

    #[inline]
    fn push(&mut self, source: &Rc<Source>, row: usize, store: &mut Store) -> Result<()> {
        if self.side.versions_from.is_some_and(|from| !self.admit_version(source, row, from)) {
            return Ok(());
        }
        if self.bytes >= self.chunk_bytes || self.sources.len() >= 2 * FAN_IN {
            self.flush(store)?;
        }
        if source.place.get().0 != self.slot {
            source.place.set((self.slot, self.sources.len()));
            self.sources.push(source.clone());
        }
        self.rows.push((source.place.get().1, row));
        self.bytes += source.row_bytes;
        Ok(())
    }

    /// Whether a version is newer than those before it, so that a lookup needs only the last one that it can see.
    /// Takes back the previous one if no left row can match it any more.
    fn admit_version(&mut self, source: &Rc<Source>, row: usize, needed_from: i64) -> bool {
        let (hash, shape) = (source.chunk.hashes[row], &self.side.shape);
        let valid_from = |of: &Source, row: usize| (of.chunk.times[row], shape.sort_nanos(&of.chunk, row));
        self.newest.retain(|(other, at)| other.chunk.hashes[*at] == hash);
        if let Some(index) = self.newest.iter().position(|(other, at)| other.key(*at) == source.key(row)) {
            let (other, at) = &self.newest[index];
            if !shape.is_newer(&source.chunk, row, &other.chunk, *at) {
                return false;
            }
            if index + 1 == self.newest.len()
                && valid_from(source, row) <= valid_from(other, *at).max((needed_from, 0))
            {
                self.rows.pop();
                self.bytes -= other.row_bytes;
            }
            self.newest.remove(index);
        }
        self.newest.push((source.clone(), row));
        true
    }

    fn flush(&mut self, store: &mut Store) -> Result<()> {
        if !self.rows.is_empty() {
            let chunks: Vec<Chunk> = self.sources.iter().map(|source| source.chunk.clone()).collect();
            let chunk = Chunk::copy(&chunks, &self.rows)?;
            let id = store.state.append(self.side.kind, self.slot, chunk.rows.clone())?;
            let mut entry = self.side.enter(id, &chunk, store);
            if self.side.has_flags {
                let closed = self
                    .rows
                    .iter()
                    .enumerate()
                    .filter(|(_, (of, row))| !self.sources[*of].flags.is_open(*row));
                closed.for_each(|(row, _)| entry.flags.close(row));
            }
            self.entries.push(entry);
        }
        self.sources.clear();
        self.rows.clear();
        (self.slot, self.bytes) = (self.slot + 1, 0);
        store.account()
    }

    fn finish(mut self, probes: usize, store: &mut Store) -> Result<Option<Run>> {
        self.flush(store)?;
        Ok(Run::new(self.entries, probes))
    }
}
