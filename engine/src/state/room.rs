//! The memory that all keyed state of a process shares.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// Bytes by which a state may change before the others are told.
const STEP: u64 = 64 << 10;

/// Room for keys. Clones are the same room.
#[derive(Debug, Clone)]
pub struct Room(Arc<Budget>);

#[derive(Debug)]
struct Budget {
    memory_bytes: u64,
    folder: PathBuf,
    states: AtomicU64,
    used: AtomicU64,
}

impl Room {
    /// So many bytes of memory; what is beyond goes into files in `folder`.
    pub fn new(memory_bytes: u64, folder: PathBuf) -> Self {
        Self(Arc::new(Budget { memory_bytes, folder, states: AtomicU64::new(0), used: AtomicU64::new(0) }))
    }

    /// The share of one more state.
    pub(super) fn share(self) -> Share {
        self.0.states.fetch_add(1, Relaxed);
        Share { budget: self.0, told: 0 }
    }
}

impl Default for Room {
    fn default() -> Self {
        Self::new(1 << 30, std::env::temp_dir())
    }
}

/// What one state takes of a room.
pub(super) struct Share {
    budget: Arc<Budget>,
    told: u64,
}

impl Share {
    pub(super) fn folder(&self) -> PathBuf {
        self.budget.folder.clone()
    }

    /// Notes how much the state has.
    pub(super) fn note(&mut self, bytes: u64) {
        if bytes.abs_diff(self.told) >= STEP {
            self.budget.used.fetch_add(bytes.wrapping_sub(self.told), Relaxed);
            self.told = bytes;
        }
    }

    /// Whether a state of this size has to move keys to disk: the room is full, and it has more than an equal part.
    pub(super) fn is_exceeded(&mut self, bytes: u64) -> bool {
        self.note(bytes);
        let Budget { memory_bytes, states, used, .. } = &*self.budget;
        used.load(Relaxed) - self.told + bytes > *memory_bytes && bytes > memory_bytes / states.load(Relaxed)
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.budget.used.fetch_sub(self.told, Relaxed);
        self.budget.states.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn states_share_one_bound_and_the_largest_gives_way() {
        let room = Room::new(100 * STEP, PathBuf::new());
        let (mut large, mut small) = (room.clone().share(), room.share());
        assert!(!large.is_exceeded(90 * STEP), "it may have what the other leaves");
        assert!(!small.is_exceeded(20 * STEP));
        assert!(large.is_exceeded(90 * STEP) && !large.is_exceeded(80 * STEP));
        drop(small);
        assert!(!large.is_exceeded(100 * STEP) && large.is_exceeded(100 * STEP + 1));
    }
}
