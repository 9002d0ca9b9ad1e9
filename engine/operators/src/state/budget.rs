//! The memory budget shared by all keyed state of a process.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// A state updates the shared total only after changing by this many bytes.
const STEP: u64 = 64 << 10;

/// A memory budget for keyed state, which clones share.
#[derive(Debug, Clone)]
pub struct MemoryBudget(Arc<Pool>, #[cfg(test)] bool);

#[derive(Debug)]
struct Pool {
    memory_bytes: u64,
    folder: PathBuf,
    states: AtomicU64,
    used: AtomicU64,
    spilled: AtomicU64,
}

impl MemoryBudget {
    /// Allows `memory_bytes` in memory; the rest spills to files in `folder`.
    pub fn new(memory_bytes: u64, folder: PathBuf) -> Self {
        let (states, used, spilled) = Default::default();
        Self(
            Arc::new(Pool { memory_bytes, folder, states, used, spilled }),
            #[cfg(test)]
            false,
        )
    }

    /// The same budget, with which a join of whole inputs merges them. Releases up to format level 3 have stored such state.
    #[cfg(test)]
    pub(crate) fn with_merge_join(self, merges: bool) -> Self {
        Self(self.0, merges)
    }

    #[cfg(test)]
    pub(crate) fn has_merge_join(&self) -> bool {
        self.1
    }

    /// The bytes that it allows in memory.
    pub fn limit_bytes(&self) -> u64 {
        self.0.memory_bytes
    }

    /// Bytes that `aggregate`, `top` and `join` have moved from memory to disk so far.
    pub fn spilled_bytes(&self) -> u64 {
        self.0.spilled.load(Relaxed)
    }

    /// Registers another state.
    pub(super) fn reserve(self) -> Reservation {
        self.0.states.fetch_add(1, Relaxed);
        Reservation { budget: self.0, reported: 0 }
    }
}

impl Default for MemoryBudget {
    fn default() -> Self {
        Self::new(1 << 30, std::env::temp_dir())
    }
}

/// One state's share of the budget.
pub(super) struct Reservation {
    budget: Arc<Pool>,
    reported: u64,
}

impl Reservation {
    pub(super) fn folder(&self) -> PathBuf {
        self.budget.folder.clone()
    }

    /// The memory that this state may use whatever the others do.
    pub(super) fn share(&self) -> u64 {
        self.budget.memory_bytes / self.budget.states.load(Relaxed)
    }

    pub(super) fn total(&self) -> u64 {
        self.budget.memory_bytes
    }

    pub(super) fn count_spilled(&self, bytes: usize) {
        self.budget.spilled.fetch_add(bytes as u64, Relaxed);
    }

    /// Records the state's size.
    pub(super) fn update(&mut self, bytes: u64) {
        if bytes.abs_diff(self.reported) >= STEP {
            self.budget.used.fetch_add(bytes.wrapping_sub(self.reported), Relaxed);
            self.reported = bytes;
        }
    }

    /// Whether a state of this size must spill: the budget is exhausted and it exceeds its fair share.
    pub(super) fn is_exceeded(&mut self, bytes: u64) -> bool {
        self.update(bytes);
        let Pool { memory_bytes, used, .. } = &*self.budget;
        used.load(Relaxed) - self.reported + bytes > *memory_bytes && bytes > self.share()
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.budget.used.fetch_sub(self.reported, Relaxed);
        self.budget.states.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn states_share_one_bound_and_the_largest_gives_way() {
        let budget = MemoryBudget::new(100 * STEP, PathBuf::new());
        let (mut large, mut small) = (budget.clone().reserve(), budget.reserve());
        assert!(!large.is_exceeded(90 * STEP), "it may have what the other leaves");
        assert!(!small.is_exceeded(20 * STEP));
        assert!(large.is_exceeded(90 * STEP) && !large.is_exceeded(80 * STEP));
        drop(small);
        assert!(!large.is_exceeded(100 * STEP) && large.is_exceeded(100 * STEP + 1));
    }
}
