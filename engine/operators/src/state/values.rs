//! The values by key of a [`StepState`](super::StepState). Each starts with its time slot, by which it expires.

use std::borrow::Cow;

use conveyor_model::Result;

use super::disk::Folder;
use super::stored::Raw;
use super::{Shard, shard_of};
use crate::partition::hash_key;

/// Bytes of the slot at the start of a value.
pub(super) const SLOT_BYTES: usize = 8;
/// Growth that is not worth a sweep.
const SLACK_BYTES: u64 = 4 << 10;
/// Memory budget for each shard. A small budget has few shards, so that it does not spill tiny files.
const SHARD_BYTES: u64 = 8 << 20;

/// The slot of a stored value.
pub(super) fn slot_of(value: &[u8]) -> i64 {
    value.first_chunk().map_or(i64::MIN, |slot| i64::from_le_bytes(*slot))
}

pub(super) struct Values {
    /// A power of two of them.
    shards: Vec<Shard>,
    folder: Folder,
    pub(super) memory: usize,
    disk: u64,
    /// The memory that the files take.
    pub(super) index_bytes: usize,
    /// Values of earlier slots have expired.
    pub(super) first_slot: i64,
    /// The greatest slot that may have values.
    pub(super) last_slot: Option<i64>,
    /// The size after the last sweep.
    swept: u64,
    /// Values have expired or were removed since then.
    has_garbage: bool,
    /// Nothing was written since the last checkpoint.
    is_clean: bool,
}

impl Values {
    pub(super) fn new(budget: u64, folder: Folder) -> Self {
        let shards = (budget / SHARD_BYTES).clamp(1, 16).next_power_of_two();
        Self {
            shards: (0..shards).map(|_| Shard::default()).collect(),
            folder,
            memory: 0,
            disk: 0,
            index_bytes: 0,
            first_slot: i64::MIN,
            last_slot: None,
            swept: 0,
            has_garbage: false,
            is_clean: false,
        }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.memory as u64 + self.disk
    }

    pub(super) fn count(&self) -> usize {
        let on_disk = self.shards.iter().flat_map(|shard| &shard.runs).map(|run| run.run.records);
        self.shards.iter().map(|shard| shard.table.keys()).chain(on_disk).sum()
    }

    pub(super) fn each(&self, visit: super::Visit<'_>) -> Result<()> {
        self.shards.iter().try_for_each(|shard| shard.each(visit))
    }

    fn locate(&self, key: &[u8]) -> (u64, usize) {
        let hash = hash_key(key);
        (hash, shard_of(hash) & (self.shards.len() - 1))
    }

    /// `None` if the key is unknown, `Some(None)` for a tombstone. The value may have expired.
    pub(super) fn get(&self, key: &[u8]) -> Result<Option<Option<Cow<'_, [u8]>>>> {
        let (hash, shard) = self.locate(key);
        self.shards[shard].get(hash, key)
    }

    pub(super) fn write(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<()> {
        // Right after a checkpoint all tombstones can be dropped, and no rewritten file needs an upload.
        let is_first = std::mem::take(&mut self.is_clean);
        if is_first && self.has_garbage && self.bytes() > self.swept + self.swept / 2 + SLACK_BYTES {
            self.sweep()?;
        }
        self.has_garbage |= value.is_none();
        self.last_slot = self.last_slot.max(value.map(slot_of));
        let (hash, shard) = self.locate(key);
        let table = &mut self.shards[shard].table;
        let before = table.size();
        table.put(hash, key, value);
        table.compact_if_sparse();
        self.memory = self.memory + table.size() - before;
        Ok(())
    }

    /// Lets the values of all slots before `slot` expire.
    pub(super) fn expire_before(&mut self, slot: i64) {
        self.has_garbage |= slot > self.first_slot;
        self.first_slot = self.first_slot.max(slot);
        if self.last_slot.is_some_and(|last| last < slot) {
            self.clear();
        }
    }

    pub(super) fn clear(&mut self) {
        self.shards.fill_with(Shard::default);
        self.measure();
        (self.swept, self.last_slot) = (0, None);
    }

    /// Frees expired and superseded values, and saved tombstones.
    pub(super) fn sweep(&mut self) -> Result<()> {
        for shard in &mut self.shards {
            shard.retain(&self.folder, &mut |value| slot_of(value) >= self.first_slot)?;
            shard.table.compact();
        }
        self.measure();
        (self.swept, self.has_garbage) = (self.bytes(), false);
        Ok(())
    }

    /// Moves the largest table to disk.
    pub(super) fn spill(&mut self) -> Result<()> {
        if let Some(shard) = self.shards.iter_mut().max_by_key(|shard| shard.table.size()) {
            shard.compact_unsaved(&self.folder)?;
            shard.spill(&self.folder)?;
        }
        self.measure();
        Ok(())
    }

    fn measure(&mut self) {
        self.memory = self.shards.iter().map(|shard| shard.table.size()).sum();
        let runs = self.shards.iter().flat_map(|shard| &shard.runs);
        self.index_bytes = runs.clone().map(|run| run.run.memory()).sum();
        self.disk = runs.map(|run| run.run.len()).sum();
    }

    /// Takes the unsaved records, or all of them.
    pub(super) fn changes(&mut self, everything: bool) -> Raw {
        let mut raw = Raw::default();
        for shard in &mut self.shards {
            if everything {
                shard.table.mark_unsaved();
                shard.runs.iter_mut().for_each(|run| run.saved = false);
            }
            shard.changes(&mut raw);
        }
        self.is_clean = true;
        raw
    }

    pub(super) fn mark_clean(&mut self) {
        self.shards.iter_mut().for_each(Shard::mark_clean);
        self.is_clean = true;
    }
}
