//! Live reporting of why a source or sink is stalled, such as an unreachable or throttling server.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use crate::Clock;

/// The current waits of one node. Clones share their state.
#[derive(Clone, Default)]
pub struct Waits(Arc<Inner>);

#[derive(Default)]
struct Inner {
    clock: OnceLock<Arc<dyn Clock>>,
    now: Mutex<Now>,
    answers: AtomicU64,
}

#[derive(Default)]
struct Now {
    next: u64,
    /// The reason and start time, by waiter id.
    waits: BTreeMap<u64, (String, u64)>,
}

/// An ongoing wait.
#[derive(Debug, Clone, PartialEq)]
pub struct Wait {
    /// The reason, as a sentence.
    pub why: String,
    /// Its duration so far.
    pub seconds: f64,
}

impl Waits {
    /// Sets the clock that times the waits.
    pub fn set_clock(&self, clock: &Arc<dyn Clock>) {
        self.0.clock.get_or_init(|| clock.clone());
    }

    /// Creates a handle for reporting waits.
    pub fn place(&self) -> Waiting {
        let mut now = self.now();
        now.next += 1;
        Waiting { all: self.clone(), number: now.next }
    }

    /// The longest ongoing wait.
    pub fn longest(&self) -> Option<Wait> {
        let (why, since_us) = self.now().waits.values().min_by_key(|(_, since_us)| *since_us).cloned()?;
        Some(Wait { why, seconds: self.clock_us().saturating_sub(since_us) as f64 / 1e6 })
    }

    fn clock_us(&self) -> u64 {
        self.0.clock.get().map_or(0, |clock| clock.monotonic_us())
    }

    fn now(&self) -> MutexGuard<'_, Now> {
        // Nothing can panic while it is held.
        self.0.now.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Waits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Waits").field(&self.longest()).finish()
    }
}

/// A handle through which part of a connector reports a wait. Dropping it ends the wait.
#[derive(Debug)]
pub struct Waiting {
    all: Waits,
    number: u64,
}

impl Waiting {
    /// A handle whose reports are discarded.
    pub fn unseen() -> Self {
        Waits::default().place()
    }

    /// Another handle for the same node, for a wait that begins and ends independently.
    #[must_use]
    pub fn another(&self) -> Self {
        self.all.place()
    }

    /// Begins a wait. Calling it again updates the reason but keeps the start time.
    pub fn begin(&self, why: impl fmt::Display) {
        let (why, now_us) = (why.to_string(), self.all.clock_us());
        self.all.now().waits.entry(self.number).or_insert_with(|| (String::new(), now_us)).0 = why;
    }

    /// Records that the external system has answered a request. A call that makes many requests is not taken
    /// to hang while they are answered.
    pub fn answered(&self) {
        self.all.0.answers.fetch_add(1, Relaxed);
    }

    /// How many answers all handles of the node have recorded.
    pub fn answers(&self) -> u64 {
        self.all.0.answers.load(Relaxed)
    }

    /// Ends the wait.
    pub fn end(&self) {
        self.all.now().waits.remove(&self.number);
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.end();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Default)]
    struct ByHand(AtomicU64);

    impl Clock for ByHand {
        fn wall_us(&self) -> i64 {
            0
        }

        fn monotonic_us(&self) -> u64 {
            self.0.load(Relaxed)
        }
    }

    #[test]
    fn the_longest_wait_is_told_until_it_is_over() {
        let clock = Arc::new(ByHand::default());
        let waits = Waits::default();
        waits.set_clock(&(clock.clone() as Arc<dyn Clock>));
        let (one, other) = (waits.place(), waits.place());
        let told = || waits.longest().map(|wait| (wait.why, wait.seconds));
        one.begin("refused");
        clock.0.store(2_000_000, Relaxed);
        other.begin("too busy");
        one.begin("no route");
        clock.0.store(5_000_000, Relaxed);
        assert_eq!(told(), Some(("no route".into(), 5.0)));
        one.end();
        assert_eq!(told(), Some(("too busy".into(), 3.0)));
        drop(other);
        assert_eq!(told(), None);
    }
}
