//! Retry backoff for unavailable systems.

use std::time::Duration;

use conveyor_model::plan::Retry;
use conveyor_model::retry::{RetryPolicy, jitter_seed};
use conveyor_model::waits::Waiting;
use conveyor_model::{Error, Kind};

/// Exponential backoff within the limits of a [`Retry`] policy.
#[derive(Debug)]
pub struct Backoff {
    policy: RetryPolicy,
    max_retries: u32,
    tries: u32,
    waiting: Option<Waiting>,
}

impl Backoff {
    /// Creates a backoff for this policy.
    pub fn new(retry: Retry) -> Self {
        let policy =
            RetryPolicy::new(Duration::from_millis(retry.base_ms), Duration::from_millis(retry.max_ms));
        Self {
            policy: policy.with_jitter(jitter_seed()),
            max_retries: retry.max_retries,
            tries: 0,
            waiting: None,
        }
    }

    /// A backoff that retries indefinitely.
    pub fn patient() -> Self {
        Self::new(Retry { max_retries: u32::MAX, base_ms: 100, max_ms: 5_000 })
    }

    /// Reports the reason for each wait to `waiting`, until an attempt succeeds.
    #[must_use]
    pub fn told(self, waiting: Waiting) -> Self {
        Self { waiting: Some(waiting), ..self }
    }

    /// The delay before the next attempt.
    ///
    /// # Errors
    /// Returns the error itself if it is not `Unavailable` or the retries are exhausted.
    pub fn after(&mut self, error: Error) -> Result<Duration, Error> {
        if error.kind() != Kind::Unavailable || self.tries >= self.max_retries {
            return Err(error);
        }
        self.tries += 1;
        if let Some(waiting) = &self.waiting {
            waiting.begin(&error);
        }
        tracing::warn!(%error, try_number = self.tries, "will try again");
        Ok(self.policy.delay(self.tries - 1))
    }

    /// Resets the backoff after a success.
    pub fn reset(&mut self) {
        self.tries = 0;
        if let Some(waiting) = &self.waiting {
            waiting.end();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backs_off_exponentially_and_gives_up() {
        let mut backoff = Backoff::new(Retry { max_retries: 3, base_ms: 100, max_ms: 250 });
        assert_ne!(backoff.policy, backoff.policy.with_jitter(None));
        backoff.policy = backoff.policy.with_jitter(None);
        let down = || Error::unavailable("down", "the system is down");
        let waits: Vec<_> = (0..3).map(|_| backoff.after(down()).unwrap().as_millis()).collect();
        assert_eq!(waits, [100, 200, 250]);
        assert_eq!(backoff.after(down()).unwrap_err().code(), "down");
        backoff.reset();
        assert!(backoff.after(down()).is_ok());
        assert!(backoff.after(Error::runtime("broken", "for good")).is_err());
    }
}
