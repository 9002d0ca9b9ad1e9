//! The simulated disks of a simulation's machines, by data directory.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use conveyor_model::simulation;
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;

use crate::disk::Disk;
use crate::simdisk::{Fault, SimDisk};

thread_local! {
    static DISKS: RefCell<BTreeMap<String, SimDisk>> = const { RefCell::new(BTreeMap::new()) };
}

/// The simulated disk of a data directory, which always exists.
pub(crate) fn disk(dir: &Path) -> Arc<dyn Disk> {
    Arc::new(simulated(dir))
}

fn simulated(dir: &Path) -> SimDisk {
    DISKS.with_borrow_mut(|all| all.entry(dir.display().to_string()).or_default().clone())
}

/// Power-cycles the machine of this data directory: unsynced data survives in full, in part, or not at all.
pub fn lose_power(dir: &Path) {
    simulated(dir).restart(&mut ChaCha8Rng::seed_from_u64(simulation::next()));
}

/// Schedules a crash of this data directory's machine during one of its next `within` disk operations.
/// [`has_died`] reports whether it has happened.
pub fn die_within(dir: &Path, within: u64) {
    simulated(dir).plan(simulation::below(within.max(1)), Fault::Crash);
}

/// Cancels a scheduled crash.
pub fn calm(dir: &Path) {
    simulated(dir).calm();
}

/// Whether a scheduled crash has happened.
pub fn has_died(dir: &Path) -> bool {
    simulated(dir).crashed()
}
