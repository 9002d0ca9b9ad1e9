//! Keyed state: a step's key-value store, held in memory and spilled to disk beyond its budget.
//!
//! Stateful steps such as `dedupe` build on it. Steps with windows use `StepState`, which adds Arrow chunks.
//!
//! ```text
//!   step ── get, put, remove ──► KeyedState ── log and table in memory ── runs on disk
//!                                    │ changes, at a barrier
//!                                    ▼
//!                  uploader ── one part per checkpoint ──► object store ◄── old parts are compacted
//! ```
//!
//! Checkpoints are incremental, and each task's uploader tracks which parts make up the whole state. If a key
//! occurs in several parts the newest record wins, even if it is a tombstone.
//!
//! **Expiry.** A step may drop expired keys in bulk ([`KeyedState::retain`], `Keep`) without tombstones. An
//! older record of such a key may then reappear from disk or from a part. So a value may expire only if all
//! earlier values of its key have too, and the step must check for expiry when it reads.

mod budget;
mod chunks;
mod disk;
mod kind;
mod merge;
mod packed;
mod step;
mod stored;
mod table;
#[cfg(test)]
mod tests;
mod values;

use std::borrow::Cow;
use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use conveyor_model::Result;
use smallvec::SmallVec;

pub use budget::MemoryBudget;
use budget::Reservation;
pub(crate) use chunks::{ChunkId, HashRange};
use disk::{Folder, Run};
pub use kind::StateKind;
pub(crate) use kind::trim;
use merge::{Merge, Sorted, SortedLog};
pub use step::{StepState, ValueKey};
pub use stored::Changes;
pub(crate) use stored::Keep;
use stored::Raw;
pub use stored::{Compaction, Compactor, Layout, Next, is_part};
use table::Table;

use crate::partition::hash_key;

/// Number of shards that keys are spread over, which keeps any operation on a whole shard short.
pub const SHARDS: usize = 64;
/// Number of keys that [`KeyedState::warm`] prefetches.
pub const WARM_KEYS: usize = 64;
/// Below this size the tables fit in the CPU cache.
const CACHED_BYTES: usize = 8 << 20;
/// Number of files per shard above which some are compacted.
const RUNS: usize = 6;

/// A map from byte keys to byte values.
pub struct KeyedState {
    shards: Vec<Shard>,
    memory: usize,
    budget: Reservation,
}

#[derive(Default)]
struct Shard {
    table: Table,
    /// The newest first.
    runs: Vec<OnDisk>,
}

#[derive(Clone)]
struct OnDisk {
    run: Arc<Run>,
    /// Included in a checkpoint.
    saved: bool,
}

impl KeyedState {
    /// Creates an empty state.
    pub fn new(budget: MemoryBudget) -> Self {
        Self { shards: (0..SHARDS).map(|_| Shard::default()).collect(), memory: 0, budget: budget.reserve() }
    }

    /// The value of a key.
    pub fn get(&self, key: &[u8]) -> Result<Option<Cow<'_, [u8]>>> {
        let hash = hash_key(key);
        Ok(self.shards[shard_of(hash)].get(hash, key)?.flatten())
    }

    /// Prefetches the first [`WARM_KEYS`] upcoming keys. Overlapping their cache misses makes a large state
    /// about as fast as a small one.
    pub fn warm<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) {
        if self.memory < CACHED_BYTES {
            return;
        }
        let hashes: SmallVec<u64, WARM_KEYS> = keys.take(WARM_KEYS).map(hash_key).collect();
        for hash in hashes {
            self.shards[shard_of(hash)].table.warm(hash);
        }
    }

    /// Sets a key's value.
    ///
    /// # Errors
    /// If spilling to disk fails.
    pub fn put(&mut self, key: &[u8], value: &[u8]) -> Result<()> {
        self.write(hash_key(key), key, Some(value))
    }

    /// Removes a key.
    pub fn remove(&mut self, key: &[u8]) -> Result<()> {
        self.write(hash_key(key), key, None)
    }

    /// Loads a checkpointed record unless the key has a newer one; parts load newest first. Returns whether
    /// it was used.
    pub fn load(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<bool> {
        let hash = hash_key(key);
        let is_new = self.shards[shard_of(hash)].get(hash, key)?.is_none();
        if is_new {
            self.write(hash, key, value)?;
        }
        Ok(is_new)
    }

    fn write(&mut self, hash: u64, key: &[u8], value: Option<&[u8]>) -> Result<()> {
        let table = &mut self.shards[shard_of(hash)].table;
        let before = table.size();
        table.put(hash, key, value);
        self.memory = self.memory + table.size() - before;
        if self.budget.is_exceeded(self.memory as u64) { self.spill() } else { Ok(()) }
    }

    /// Memory used, in bytes.
    pub fn memory(&self) -> usize {
        self.memory
    }

    /// Drops the keys in these of the [`SHARDS`] whose value `keep` rejects. Tests each key once.
    ///
    /// # Errors
    /// If the disk cannot be read or written.
    pub fn retain(&mut self, shards: Range<usize>, keep: &mut dyn FnMut(&[u8]) -> bool) -> Result<()> {
        let folder = Folder(self.budget.folder());
        for shard in &mut self.shards[shards] {
            let before = shard.table.size();
            shard.retain(&folder, keep)?;
            self.memory = self.memory + shard.table.size() - before;
            self.budget.update(self.memory as u64);
        }
        Ok(())
    }

    /// Visits all records, including tombstones, in no particular order.
    pub fn each(&self, take: &mut dyn FnMut(&[u8], &[u8])) -> Result<()> {
        self.shards.iter().try_for_each(|shard| {
            shard.each(&mut |key, value| {
                take(key, value);
                Ok(())
            })
        })
    }

    /// Marks the whole state as saved.
    pub fn mark_clean(&mut self) {
        self.shards.iter_mut().for_each(Shard::mark_clean);
    }

    /// The changes since the last call or [`KeyedState::mark_clean`], with metadata. Expired values are omitted,
    /// both now and in later compactions.
    pub fn changes(&mut self, layout: &Arc<Layout>, facts: HashMap<String, String>, keep: Keep) -> Changes {
        let mut raw = Raw::default();
        self.shards.iter_mut().for_each(|shard| shard.changes(&mut raw));
        Changes::new(layout.clone(), facts, keep, raw)
    }

    /// Spills the largest table to disk.
    fn spill(&mut self) -> Result<()> {
        let folder = Folder(self.budget.folder());
        let Some(shard) = self.shards.iter_mut().max_by_key(|shard| shard.table.size()) else {
            return Ok(());
        };
        let size = shard.table.size();
        shard.spill(&folder)?;
        self.memory = self.memory + shard.table.size() - size;
        Ok(())
    }
}

fn shard_of(hash: u64) -> usize {
    (hash >> 40) as usize % SHARDS
}

fn readers(runs: &[OnDisk]) -> Result<Vec<Box<dyn Sorted>>> {
    runs.iter().map(|r| Ok(Box::new(disk::Reader::new(r.run.clone())?) as Box<dyn Sorted>)).collect()
}

/// Takes a key and its value.
pub(crate) type Visit<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> Result<()>;

impl Shard {
    /// Visits the keys that have a value.
    fn each(&self, visit: Visit<'_>) -> Result<()> {
        self.table
            .newest()
            .try_for_each(|record| record.value.map_or(Ok(()), |value| visit(record.key, value)))?;
        let mut rest = Merge::new(readers(&self.runs)?);
        while let Some((key, value)) = rest.current() {
            if let Some(value) = value.filter(|_| self.table.get(hash_key(key), key).is_none()) {
                visit(key, value)?;
            }
            rest.advance()?;
        }
        Ok(())
    }

    /// Looks up a key: `None` if unknown, `Some(None)` for a tombstone.
    fn get(&self, hash: u64, key: &[u8]) -> Result<Option<Option<Cow<'_, [u8]>>>> {
        if let Some(record) = self.table.get(hash, key) {
            return Ok(Some(record.value.map(Cow::Borrowed)));
        }
        for run in &self.runs {
            if let Some(value) = run.run.get(hash, key)? {
                return Ok(Some(value.map(Cow::Owned)));
            }
        }
        Ok(None)
    }

    /// Drops the keys whose value `keep` rejects, and leaves at most one file.
    fn retain(&mut self, folder: &Folder, keep: &mut dyn FnMut(&[u8]) -> bool) -> Result<()> {
        let Self { table, runs } = self;
        table.retain(!runs.is_empty(), keep);
        if runs.is_empty() {
            return Ok(());
        }
        let saved = runs.iter().all(|r| r.saved);
        let mut stays = |key: &[u8], value: Option<&[u8]>| {
            // A record in memory is newer and has already been checked.
            table.get(hash_key(key), key).is_none() && value.map_or(!saved, &mut *keep)
        };
        let compacted = Run::write(folder, &mut Merge::new(readers(runs)?), &mut stays)?;
        *runs = compacted.map(|run| OnDisk { run: Arc::new(run), saved }).into_iter().collect();
        Ok(())
    }

    fn mark_clean(&mut self) {
        self.table.mark_clean();
        self.runs.iter_mut().for_each(|run| run.saved = true);
    }

    /// Collects the unsaved records and marks them as saved.
    fn changes(&mut self, (pieces, runs): &mut Raw) {
        self.table.changes(pieces);
        for run in self.runs.iter_mut().filter(|run| !run.saved) {
            run.saved = true;
            runs.push(run.run.clone());
        }
    }

    /// Moves the table to disk.
    fn spill(&mut self, folder: &Folder) -> Result<()> {
        let saved = self.table.is_clean();
        self.compact(folder)?;
        let mut records = SortedLog::new(self.table.take());
        if let Some(run) = Run::write(folder, &mut records, &mut |_, _| true)? {
            self.runs.insert(0, OnDisk { run: Arc::new(run), saved });
        }
        Ok(())
    }

    /// Compacts unsaved files among themselves if there are many, as when one epoch writes many budgets.
    fn compact_unsaved(&mut self, folder: &Folder) -> Result<()> {
        let fresh = self.runs.iter().take_while(|run| !run.saved).count();
        let sizes: Vec<u64> = self.runs[..fresh].iter().rev().map(|run| run.run.len()).collect();
        let Some(oldest) = oldest_to_compact(&sizes, RUNS) else { return Ok(()) };
        let mut records = Merge::new(readers(&self.runs[..fresh - oldest])?);
        let run = Run::write(folder, &mut records, &mut |_, _| true)?;
        self.runs.splice(..fresh - oldest, run.map(|run| OnDisk { run: Arc::new(run), saved: false }));
        Ok(())
    }

    /// Compacts files if there are many. Unsaved files wait for a checkpoint, which would otherwise re-upload
    /// the rest.
    fn compact(&mut self, folder: &Folder) -> Result<()> {
        let fresh = self.runs.iter().take_while(|run| !run.saved).count();
        let sizes: Vec<u64> = self.runs[fresh..].iter().rev().map(|run| run.run.len()).collect();
        let Some(oldest) = oldest_to_compact(&sizes, RUNS) else { return Ok(()) };
        let compacted = fresh..self.runs.len() - oldest;
        let mut records = Merge::new(readers(&self.runs[compacted.clone()])?);
        let run = Run::write(folder, &mut records, &mut |_, value| value.is_some() || oldest > 0)?;
        self.runs.splice(compacted, run.map(|run| OnDisk { run: Arc::new(run), saved: true }));
        Ok(())
    }
}

/// Size-tiered compaction: given part sizes, oldest first, returns the index from which to compact, or `None`
/// for at most `most` parts. A part is included only once the newer ones together approach its size, so each
/// byte is rewritten only a few times. Each remaining part exceeds all newer ones together, so there are few.
pub fn oldest_to_compact(sizes: &[u64], most: usize) -> Option<usize> {
    if sizes.len() <= most {
        return None;
    }
    let mut newer: u64 = sizes.iter().sum();
    sizes[..sizes.len() - 1].iter().position(|&size| {
        newer -= size;
        size <= 2 * newer
    })
}
