//! Keyed state: what a step remembers by key, in memory as far as there is room and on disk beyond that.
//!
//! This is the seam that stateful steps are built on: `dedupe` is one, windows and joins are to be others.
//!
//! ```text
//!   step ── get, put, remove ──► KeyedState ── log and table in memory ── runs on disk
//!                                    │ changes, at a barrier
//!                                    ▼
//!              task::keeper ── a part of what has changed ──► object store ◄── old parts are joined
//! ```
//!
//! A checkpoint holds what has changed since the one before; the keeper (`task/keeper.rs`) knows which parts make up the whole. Of a key that
//! stands in several parts the newest record counts, also one that says that it was removed.
//!
//! **What a value may expire by.** A step may let go of keys whose values are of no use any more ([`KeyedState::retain`], `Keep`) without removing them
//! one by one. An older record of such a key may come back from disk or from a part. So a value may only expire if all that the key had
//! before has expired, too, and the step has to look at that when it reads one.

mod budget;
mod disk;
mod merge;
mod stored;
mod table;
#[cfg(test)]
mod tests;
mod varint;

use std::borrow::Cow;
use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use conveyor_model::Result;
use smallvec::SmallVec;

use budget::Reservation;
pub use budget::{MemoryBudget, MemoryBudget as Room};
use disk::{Folder, Run};
use merge::{Merge, Sorted, SortedLog};
pub use stored::Changes;
pub(crate) use stored::{Compaction, Compactor, Keep, Layout, Next, is_part};
use table::Table;

use crate::partition::hash_key;

/// Tables that the keys are spread over: what has to be done to one of them at once takes little time.
pub const SHARDS: usize = 64;
/// Keys that [`KeyedState::warm`] looks ahead.
pub const WARM_KEYS: usize = 64;
/// The tables of a smaller state stay in the processor's cache.
const CACHED_BYTES: usize = 8 << 20;
/// Files of one shard that are looked through for a key before some are joined.
const RUNS: usize = 6;

/// Values by key, both bytes.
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
    /// A checkpoint has it.
    saved: bool,
}

impl KeyedState {
    /// No keys yet.
    pub fn new(budget: MemoryBudget) -> Self {
        Self { shards: (0..SHARDS).map(|_| Shard::default()).collect(), memory: 0, budget: budget.reserve() }
    }

    /// The value of a key.
    ///
    /// # Errors
    /// If the disk cannot be read.
    pub fn get(&self, key: &[u8]) -> Result<Option<Cow<'_, [u8]>>> {
        let hash = hash_key(key);
        Ok(self.shards[shard_of(hash)].get(hash, key)?.flatten())
    }

    /// Says which keys come next; the first [`WARM_KEYS`] count. Their cache misses then overlap, so that a large state is about as fast
    /// as a small one.
    pub fn warm<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) {
        if self.memory < CACHED_BYTES {
            return;
        }
        let hashes: SmallVec<[u64; WARM_KEYS]> = keys.take(WARM_KEYS).map(hash_key).collect();
        for hash in hashes {
            self.shards[shard_of(hash)].table.warm(hash);
        }
    }

    /// Gives a key a value.
    ///
    /// # Errors
    /// If the disk does not take what memory has no room for.
    pub fn put(&mut self, key: &[u8], value: &[u8]) -> Result<()> {
        self.write(hash_key(key), key, Some(value))
    }

    /// Removes a key.
    ///
    /// # Errors
    /// As for [`KeyedState::put`].
    pub fn remove(&mut self, key: &[u8]) -> Result<()> {
        self.write(hash_key(key), key, None)
    }

    /// Takes a record of a checkpoint, unless the key has a newer one: parts are read from the newest to the oldest. Returns whether it was taken.
    ///
    /// # Errors
    /// As for [`KeyedState::put`].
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

    /// Bytes of memory that the keys take.
    pub fn memory(&self) -> usize {
        self.memory
    }

    /// Lets go of the keys of these shards, out of [`SHARDS`], whose value is not to be kept; `keep` is asked once for each key.
    ///
    /// # Errors
    /// If the disk cannot be read or written.
    pub fn retain(&mut self, shards: Range<usize>, keep: &mut dyn FnMut(&[u8]) -> bool) -> Result<()> {
        let folder = Folder(self.budget.folder());
        for shard in &mut self.shards[shards] {
            let before = shard.table.size();
            shard.table.retain(!shard.runs.is_empty(), keep);
            self.memory = self.memory + shard.table.size() - before;
            self.budget.update(self.memory as u64);
            let Shard { table, runs } = shard;
            if runs.is_empty() {
                continue;
            }
            let saved = runs.iter().all(|r| r.saved);
            let mut stays = |key: &[u8], value: Option<&[u8]>| {
                // What memory knows is newer, and was asked for already.
                table.get(hash_key(key), key).is_none() && value.map_or(!saved, &mut *keep)
            };
            let compacted = Run::write(&folder, &mut Merge::new(readers(runs)?), &mut stays)?;
            *runs = compacted.map(|run| OnDisk { run: Arc::new(run), saved }).into_iter().collect();
        }
        Ok(())
    }

    /// All records, those that say that a key was removed among them, in no order.
    ///
    /// # Errors
    /// If the disk cannot be read.
    pub fn each(&self, take: &mut dyn FnMut(&[u8], &[u8])) -> Result<()> {
        for Shard { table, runs } in &self.shards {
            for record in table.newest() {
                if let Some(value) = record.value {
                    take(record.key, value);
                }
            }
            let mut rest = Merge::new(readers(runs)?);
            while let Some((key, value)) = rest.current() {
                if let Some(value) = value.filter(|_| table.get(hash_key(key), key).is_none()) {
                    take(key, value);
                }
                rest.advance()?;
            }
        }
        Ok(())
    }

    /// Takes all that there is for saved.
    pub fn mark_clean(&mut self) {
        for shard in &mut self.shards {
            shard.table.mark_clean();
            shard.runs.iter_mut().for_each(|run| run.saved = true);
        }
    }

    /// The former name of [`KeyedState::mark_clean`].
    #[deprecated(note = "use `mark_clean`")]
    pub fn save(&mut self) {
        self.mark_clean();
    }

    /// What has changed since the last call, or since [`KeyedState::save`], with facts that are no keys. What is not to be kept is left out,
    /// also where parts are joined later.
    pub(crate) fn changes(
        &mut self,
        layout: &Arc<Layout>,
        facts: HashMap<String, String>,
        keep: Keep,
    ) -> Changes {
        let (mut pieces, mut runs) = (Vec::new(), Vec::new());
        for shard in &mut self.shards {
            shard.table.changes(&mut pieces);
            for run in shard.runs.iter_mut().filter(|run| !run.saved) {
                run.saved = true;
                runs.push(run.run.clone());
            }
        }
        Changes::new(layout.clone(), facts, keep, pieces, runs)
    }

    /// Brings the largest table to disk.
    fn spill(&mut self) -> Result<()> {
        let folder = Folder(self.budget.folder());
        let Some(shard) = self.shards.iter_mut().max_by_key(|shard| shard.table.size()) else {
            return Ok(());
        };
        let (size, saved) = (shard.table.size(), shard.table.is_clean());
        shard.compact(&folder)?;
        let mut records = SortedLog::new(shard.table.take());
        if let Some(run) = Run::write(&folder, &mut records, &mut |_, _| true)? {
            shard.runs.insert(0, OnDisk { run: Arc::new(run), saved });
        }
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

impl Shard {
    /// What is known of a key: nothing, that it was removed, or its value.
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

    /// Joins files if there are many. Those that no checkpoint has wait until one has them, or it would get the others again.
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

/// Which of several parts, given by size from the oldest to the newest, are to be joined: all from this one on. None while there are at most
/// `most`. Each byte is written anew a few times at most, since one part is joined with others only once they are not much smaller together; and
/// what is left is each time larger than all that is newer, so that there are few.
pub(crate) fn oldest_to_compact(sizes: &[u64], most: usize) -> Option<usize> {
    if sizes.len() <= most {
        return None;
    }
    let mut newer: u64 = sizes.iter().sum();
    sizes[..sizes.len() - 1].iter().position(|&size| {
        newer -= size;
        size <= 2 * newer
    })
}
