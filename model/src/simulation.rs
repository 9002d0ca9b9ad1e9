//! Whether this thread runs a simulated cluster, and the chance that its parts share: everything repeats with the seed.
//!
//! Only with the feature `simulation`; without it [`on`] is `false` at compile time and nothing of this remains.

#[cfg(feature = "simulation")]
use std::cell::Cell;

#[cfg(feature = "simulation")]
thread_local! {
    static STATE: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Makes this thread one of a simulation with this seed.
#[cfg(feature = "simulation")]
pub fn enter(seed: u64) {
    STATE.set(Some(seed));
}

/// Whether this thread runs a simulation: then nothing may leave it, and nothing may wait for another thread.
#[cfg(feature = "simulation")]
pub fn on() -> bool {
    STATE.get().is_some()
}

/// Whether this thread runs a simulation: never in this build.
#[cfg(not(feature = "simulation"))]
#[inline]
pub const fn on() -> bool {
    false
}

/// The next number of the simulation's chance (SplitMix64).
///
/// # Panics
/// Outside of a simulation.
#[cfg(feature = "simulation")]
pub fn next() -> u64 {
    let state = STATE.get().expect("only called in a simulation");
    STATE.set(Some(state.wrapping_add(crate::hash::GOLDEN_GAMMA)));
    crate::hash::splitmix64(state)
}

/// A number below `n`, which is not 0.
#[cfg(feature = "simulation")]
pub fn below(n: u64) -> u64 {
    next() % n
}

/// True `share` times of a thousand.
#[cfg(feature = "simulation")]
pub fn happens(share: u64) -> bool {
    below(1000) < share
}
