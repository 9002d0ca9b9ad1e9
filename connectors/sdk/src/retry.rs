//! Retries of errors of the kind `Unavailable`, with jitter, reported while they last and limited in time.

use std::sync::Arc;
use std::time::Duration;

use conveyor_model::retry::{RetryPolicy, jitter_seed};
use conveyor_model::waits::Waiting;
use conveyor_model::{Error, Kind, Result};
use tokio::time::Instant;

/// The retry state of one operation.
#[derive(Clone)]
pub struct Retry {
    policy: RetryPolicy,
    limit: Duration,
    logged_after: Duration,
    waiting: Arc<Waiting>,
    since: Option<Instant>,
    /// The code that was last logged.
    logged: &'static str,
    reported: bool,
}

impl Retry {
    /// Retries until `limit` after the first failure, and logs failures that last for `logged_after`.
    pub fn new(policy: RetryPolicy, limit: Duration, logged_after: Duration) -> Self {
        let waiting = Arc::new(Waiting::unseen());
        Self { policy, limit, logged_after, waiting, since: None, logged: "", reported: false }
    }

    /// Shows each wait in the pipeline's status.
    pub fn set_waiting(&mut self, waiting: Waiting) {
        self.waiting = Arc::new(waiting);
    }

    /// The backoff before the next attempt.
    ///
    /// # Errors
    /// `error`, if it is not retryable or retries have timed out.
    pub fn after(&mut self, error: Error) -> Result<Duration> {
        let waited = self.since.get_or_insert_with(Instant::now).elapsed();
        if error.kind() != Kind::Unavailable || waited >= self.limit {
            return Err(error);
        }
        if waited >= self.logged_after && std::mem::replace(&mut self.logged, error.code()) != error.code() {
            tracing::warn!(%error, "will try again");
        }
        self.waiting.begin(&error);
        self.reported = true;
        Ok(self.policy.with_jitter(jitter_seed()).delay_after(waited))
    }

    /// Waits as [`Retry::after`] says.
    pub async fn pause(&mut self, error: Error) -> Result<()> {
        tokio::time::sleep(self.after(error)?).await;
        Ok(())
    }

    /// Records that a step succeeded. The timeout keeps running, since a later step may fail every time.
    pub fn on_progress(&mut self) {
        self.waiting.answered();
        if std::mem::take(&mut self.reported) {
            self.waiting.end();
        }
    }

    /// Records that the operation succeeded.
    pub fn done(&mut self) {
        self.on_progress();
        (self.since, self.logged) = (None, "");
    }
}

/// Waits before a call is repeated, for a caller that counts its own retries.
pub async fn pause(policy: RetryPolicy, retries: u32) {
    tokio::time::sleep(policy.with_jitter(jitter_seed()).delay(retries)).await;
}
