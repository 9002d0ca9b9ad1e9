//! The retry policy: exponential backoff with jitter. Each caller decides which errors it retries, and for how long.

use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use crate::hash::splitmix64;

/// Delays between attempts. Pure: equal policies give equal delays.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RetryPolicy {
    first: Duration,
    max: Duration,
    seed: Option<u64>,
}

impl RetryPolicy {
    /// Delays from `first` up to `max`, without jitter.
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self { first, max, seed: None }
    }

    /// Shortens each delay by up to a quarter, so that callers with different seeds do not retry in step. See [`jitter_seed`].
    #[must_use]
    pub const fn with_jitter(self, seed: Option<u64>) -> Self {
        Self { seed, ..self }
    }

    /// The delay after this many earlier retries: it doubles with each.
    pub fn delay(&self, retries: u32) -> Duration {
        self.limit(self.first.saturating_mul(2_u32.saturating_pow(retries)), retries.into())
    }

    /// The delay after waiting this long: half of it. For polling something that is usually ready soon.
    pub fn delay_after(&self, elapsed: Duration) -> Duration {
        self.limit((elapsed / 2).max(self.first), elapsed.as_micros() as u64)
    }

    fn limit(&self, delay: Duration, salt: u64) -> Duration {
        let delay = delay.min(self.max);
        let share = self.seed.map_or(0, |seed| splitmix64(seed ^ splitmix64(salt)) % 256);
        delay - delay / 1024 * share as u32
    }
}

/// A seed that differs with each call and in each process.
///
/// `None` in a simulation, whose own seed must decide the whole run; its network and stores spread the retries.
pub fn jitter_seed() -> Option<u64> {
    (!crate::simulation::on()).then(|| RandomState::new().hash_one(()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const POLICY: RetryPolicy = RetryPolicy::new(Duration::from_millis(100), Duration::from_millis(500));

    #[test]
    fn delays_grow_up_to_the_maximum() {
        assert_eq!([0, 1, 2, 3, u32::MAX].map(|n| POLICY.delay(n).as_millis()), [100, 200, 400, 500, 500]);
        let after = |ms| POLICY.delay_after(Duration::from_millis(ms)).as_millis();
        assert_eq!([0, 600, 9000].map(after), [100, 300, 500]);
    }

    #[test]
    fn jitter_only_shortens_and_depends_on_the_seed() {
        let delays = |seed| (0..50).map(|n| POLICY.with_jitter(seed).delay(n)).collect::<Vec<_>>();
        for (jittered, full) in delays(Some(1)).into_iter().zip(delays(None)) {
            assert!(full * 3 / 4 <= jittered && jittered <= full, "{jittered:?} of {full:?}");
        }
        assert_eq!(delays(Some(1)), delays(Some(1)));
        assert_ne!(delays(Some(1))[10..], delays(Some(2))[10..], "also at the maximum");
        assert_ne!(jitter_seed(), jitter_seed());
    }
}
