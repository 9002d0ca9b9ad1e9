//! Deterministic simulation: a thread-local flag and a shared, seeded random number generator.
//!
//! Needs the `simulation` feature; without it [`on`] is a constant `false` and all of this compiles away.

#[cfg(feature = "simulation")]
use std::cell::Cell;

#[cfg(feature = "simulation")]
thread_local! {
    static STATE: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Starts a simulation with this seed on the current thread.
#[cfg(feature = "simulation")]
pub fn enter(seed: u64) {
    STATE.set(Some(seed));
}

/// Whether this thread runs a simulation. If so, no work may move to another thread or wait for one.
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

/// The simulation's next random number (SplitMix64).
///
/// # Panics
/// Outside of a simulation.
#[cfg(feature = "simulation")]
pub fn next() -> u64 {
    let state = STATE.get().expect("only called in a simulation");
    STATE.set(Some(state.wrapping_add(crate::hash::GOLDEN_GAMMA)));
    crate::hash::splitmix64(state)
}

/// A random number below `n`, which must not be 0.
#[cfg(feature = "simulation")]
pub fn below(n: u64) -> u64 {
    next() % n
}

/// True with a probability of `share` in 1000.
#[cfg(feature = "simulation")]
pub fn happens(share: u64) -> bool {
    below(1000) < share
}
