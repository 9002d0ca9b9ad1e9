//! The state of one input of a join: its runs, and how they are saved, restored and dropped.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;

use arrow::array::{AsArray, BooleanArray, UInt32Array};
use arrow::compute::concat_batches;
use arrow::datatypes::{UInt32Type, UInt64Type};
use conveyor_model::{Result, credit};

use super::chunk::{Chunk, HASH, PAIRED, Shape};
use super::run::{Entry, Flags, Run, overlap};
use crate::layout::{conform, kernel};
use crate::partition::KeyEncoder;
use crate::state::{ChunkId, HashRange, StepState};

/// Most chunks that one operation holds in memory.
pub(super) const FAN_IN: usize = 16;
/// A slot is the number of a run, followed by this many bits for the number of the chunk.
const CHUNK_BITS: u32 = 24;

/// The chunks of both inputs.
pub(super) struct Store {
    pub(super) state: StepState,
    /// The spilled chunks that were read last, the newest first.
    cache: VecDeque<(ChunkId, Chunk)>,
    last_run: i64,
    directory_bytes: usize,
    pub(super) index_bytes: usize,
}

impl Store {
    pub(super) fn new(state: StepState) -> Self {
        Self { state, cache: VecDeque::new(), last_run: 0, directory_bytes: 0, index_bytes: 0 }
    }

    pub(super) fn chunk_bytes(&self) -> usize {
        (self.state.work_bytes() / 4).min(2 << 20)
    }

    /// The first slot of a new run.
    pub(super) fn begin_run(&mut self) -> i64 {
        self.last_run += 1;
        self.last_run << CHUNK_BITS
    }

    pub(super) fn read(&mut self, id: ChunkId) -> Result<Chunk> {
        let cached =
            self.cache.iter().position(|(known, _)| *known == id).and_then(|at| self.cache.remove(at));
        let chunk = match cached {
            Some((_, chunk)) => chunk,
            None => Chunk::new(self.state.read(id, HashRange::ALL)?),
        };
        if self.state.is_spilled(id) {
            self.cache.truncate(FAN_IN - 1);
            self.cache.push_front((id, chunk.clone()));
        }
        Ok(chunk)
    }

    /// Spills what exceeds the budget.
    pub(super) fn account(&mut self) -> Result<()> {
        // The cache is only needed within one operation.
        self.cache.clear();
        self.state.account(self.directory_bytes + self.index_bytes).map(drop)
    }

    fn in_slot(&self, kind: usize, slot: i64) -> Vec<ChunkId> {
        self.state.chunks(kind, slot..=slot, HashRange::ALL)
    }
}

/// How much older and newer than a row its matches may be, in microseconds.
#[derive(Clone, Copy)]
pub(super) struct Reach {
    pub(super) before: i64,
    pub(super) after: i64,
}

impl Reach {
    pub(super) fn earliest(self, time: i64) -> i64 {
        if self.before == i64::MAX { i64::MIN } else { time.saturating_sub(self.before) }
    }

    pub(super) fn latest(self, time: i64) -> i64 {
        time.saturating_add(self.after)
    }

    pub(super) fn around(self, times: &RangeInclusive<i64>) -> RangeInclusive<i64> {
        self.earliest(*times.start())..=self.latest(*times.end())
    }

    /// As seen from the other input.
    pub(super) fn reversed(self) -> Self {
        Self { before: self.after, after: self.before }
    }
}

/// The rows that a join holds of one input.
pub(super) struct Side {
    /// The kind of state of its chunks. Their flags have the next one, and the same slot.
    pub(super) kind: usize,
    pub(super) shape: Shape,
    pub(super) encoder: KeyEncoder,
    pub(super) reach: Reach,
    /// Its rows start open.
    pub(super) has_flags: bool,
    /// All pairs of these runs and those of the other side have been emitted.
    pub(super) runs: Vec<Run>,
    /// Runs that are in no pair yet.
    pub(super) unpaired: Vec<Run>,
    /// Older rows have expired, even if they are still in a chunk.
    pub(super) horizon: i64,
    /// On the right of an as-of join: no left row is older, so one earlier version of a key is enough.
    pub(super) versions_from: Option<i64>,
}

impl Side {
    pub(super) fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.runs.iter().chain(&self.unpaired).flat_map(|run| &run.entries)
    }

    /// The watermark at which a row of this time is done with. A version without `within` has no such end.
    pub(super) fn closing(&self, time: i64) -> i64 {
        if self.reach.after == i64::MAX { time } else { self.reach.latest(time).saturating_add(1) }
    }

    pub(super) fn unpaired_bytes(&self) -> usize {
        self.unpaired.iter().map(|run| run.bytes).sum()
    }

    /// How much must be read from disk to look up rows of these times.
    pub(super) fn spilled_bytes(&self, times: &RangeInclusive<i64>, store: &Store) -> usize {
        let runs = self.runs.iter().filter(|run| overlap(&run.times, times));
        // One chunk stands for its run, so that this does not depend on the number of chunks.
        runs.filter(|run| store.state.is_spilled(run.entries[run.entries.len() / 2].id))
            .map(|run| run.bytes)
            .sum()
    }

    /// Adds a chunk of the state to the directory.
    pub(super) fn enter(&self, id: ChunkId, chunk: &Chunk, store: &mut Store) -> Entry {
        let rows = chunk.len();
        let (oldest, newest) =
            chunk.times.iter().fold((i64::MAX, i64::MIN), |(min, max), &t| (min.min(t), max.max(t)));
        store.directory_bytes += self.entry_bytes(rows);
        Entry {
            id,
            first: chunk.sort_key(0),
            last: chunk.sort_key(rows - 1),
            times: oldest..=newest,
            rows,
            bytes: credit::cost(&chunk.rows) as usize,
            is_stored_paired: !chunk.rows.column(PAIRED).as_boolean().has_false(),
            flags: if self.has_flags { Flags::all_open(rows) } else { Flags::default() },
            oldest_open: oldest,
        }
    }

    fn entry_bytes(&self, rows: usize) -> usize {
        size_of::<Entry>() + if self.has_flags { rows / 4 } else { 0 }
    }

    pub(super) fn remove(&self, entry: &Entry, store: &mut Store) {
        store.directory_bytes -= self.entry_bytes(entry.rows);
        store.state.remove_chunk(entry.id);
        self.remove_unused_flags(entry.id.slot, store);
    }

    /// After a rescale, chunks of several former subtasks may share a slot.
    fn remove_unused_flags(&self, slot: i64, store: &mut Store) {
        if self.has_flags && store.in_slot(self.kind, slot).is_empty() {
            store.state.remove_slots(self.kind + 1, slot..=slot);
        }
    }

    /// Drops the chunks that have only rows before `horizon`.
    pub(super) fn expire(&mut self, horizon: i64, store: &mut Store) {
        self.horizon = horizon;
        let affected: Vec<Run> = self.runs.extract_if(.., |run| *run.times.start() < horizon).collect();
        for mut run in affected {
            for entry in run.entries.extract_if(.., |entry| *entry.times.end() < horizon) {
                self.remove(&entry, store);
            }
            self.runs.extend(Run::new(run.entries, run.probes));
        }
    }

    /// Puts what has changed in the directory into the state.
    pub(super) fn save(&mut self, store: &mut Store) -> Result<()> {
        let entries = self.runs.iter_mut().flat_map(|run| &mut run.entries);
        for entry in entries.filter(|entry| !entry.is_stored_paired || !entry.flags.is_saved()) {
            let chunk = store.read(entry.id)?;
            if !entry.is_stored_paired {
                let mut columns = chunk.rows.columns().to_vec();
                columns[PAIRED] = Arc::new(BooleanArray::from(vec![true; entry.rows]));
                let rows = conform(&self.shape.schema, columns, entry.rows)?;
                store.state.remove_chunk(entry.id);
                (entry.id, entry.is_stored_paired) =
                    (store.state.append(self.kind, entry.id.slot, rows)?, true);
            }
            if !entry.flags.is_saved() {
                save_flags(&self.shape, self.kind + 1, entry, &chunk, store)?;
                entry.find_oldest_open(&chunk);
            }
            store.account()?;
        }
        Ok(())
    }

    /// Builds the directory of a restored state.
    pub(super) fn load(&mut self, store: &mut Store) -> Result<()> {
        let mut runs = BTreeMap::<(i64, bool), Vec<Entry>>::new();
        for id in store.state.chunks(self.kind, i64::MIN..=i64::MAX, HashRange::ALL) {
            let chunk = store.read(id)?;
            let mut entry = self.enter(id, &chunk, store);
            load_flags(self.kind + 1, &mut entry, &chunk, store)?;
            runs.entry((id.slot >> CHUNK_BITS, entry.is_stored_paired)).or_default().push(entry);
        }
        for ((number, is_paired), mut entries) in runs {
            // Subtasks own ranges of hashes, so their runs of the same number make one run.
            entries.sort_by_key(|entry| entry.first);
            store.last_run = store.last_run.max(number);
            if is_paired { &mut self.runs } else { &mut self.unpaired }.extend(Run::new(entries, 0));
        }
        for slot in store.state.slots(self.kind + 1).collect::<Vec<_>>() {
            self.remove_unused_flags(slot, store);
        }
        Ok(())
    }
}

/// Appends a list of the rows that were closed since the last checkpoint.
fn save_flags(shape: &Shape, kind: usize, entry: &mut Entry, chunk: &Chunk, store: &mut Store) -> Result<()> {
    let (closed, schema) = (entry.flags.take_closed(), shape.flags_schema());
    let mut first = 0;
    let numbers = closed.iter().map(|&row| {
        first = chunk.seek(first, (chunk.hashes[row], i64::MIN));
        (row - first) as u32
    });
    let mut columns = chunk.take([HASH].into_iter().chain(shape.keys.clone()), closed.iter().copied())?;
    columns.push(Arc::new(UInt32Array::from_iter_values(numbers)));
    let mut lists = vec![conform(&schema, columns, closed.len())?];
    let earlier = store.in_slot(kind, entry.id.slot);
    if earlier.len() >= FAN_IN {
        // Size-tiered, so that a long list is not written again for a few more rows.
        let mut rows = closed.len();
        for id in earlier.into_iter().rev() {
            let list = store.state.read(id, HashRange::ALL)?;
            if list.num_rows() > 2 * rows {
                break;
            }
            rows += list.num_rows();
            lists.push(list);
            store.state.remove_chunk(id);
        }
    }
    let list = concat_batches(&schema, &lists).map_err(kernel)?;
    store.state.append(kind, entry.id.slot, list).map(drop)
}

fn load_flags(kind: usize, entry: &mut Entry, chunk: &Chunk, store: &Store) -> Result<()> {
    for id in store.in_slot(kind, entry.id.slot) {
        let list = store.state.read(id, HashRange::ALL)?;
        let hashes = list.column(HASH).as_primitive::<UInt64Type>().values();
        let numbers = list.column(list.num_columns() - 1).as_primitive::<UInt32Type>().values();
        for (hash, &number) in hashes.iter().zip(numbers) {
            let row = chunk.hashes.partition_point(|other| other < hash) + number as usize;
            if chunk.hashes.get(row) == Some(hash) {
                entry.flags.close(row);
            }
        }
    }
    entry.flags.take_closed();
    entry.find_oldest_open(chunk);
    Ok(())
}
