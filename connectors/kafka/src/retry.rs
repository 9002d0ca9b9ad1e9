//! Retries for brokers and the registry, reported while they last and limited in time.

use std::sync::Arc;
use std::time::Duration;

use conveyor_model::retry::{RetryPolicy, jitter_seed};
use conveyor_model::waits::Waiting;
use conveyor_model::{Error, Kind, Result};
use tokio::time::Instant;

use crate::codes;
use crate::wire::Client;

const RETRY: RetryPolicy = RetryPolicy::new(Duration::from_millis(5), Duration::from_secs(2));
/// Shorter failures, such as a leader change, are not logged.
const LOGGED_AFTER: Duration = Duration::from_secs(2);
/// How long [`retry_until_ready`] tries after the first failure.
const READY_TIMEOUT: Duration = Duration::from_secs(30);

/// The retry state of one operation.
#[derive(Clone)]
pub(super) struct Retry {
    limit: Duration,
    waiting: Arc<Waiting>,
    since: Option<Instant>,
    /// The code that was last logged.
    logged: &'static str,
    reported: bool,
}

impl Retry {
    pub(super) fn new(limit_ms: u64) -> Self {
        let waiting = Arc::new(Waiting::unseen());
        Self { limit: Duration::from_millis(limit_ms), waiting, since: None, logged: "", reported: false }
    }

    pub(super) fn set_waiting(&mut self, waiting: Waiting) {
        self.waiting = Arc::new(waiting);
    }

    /// The backoff before the next attempt.
    ///
    /// # Errors
    /// `error`, if it is not retryable or retries have timed out.
    pub(super) fn after(&mut self, error: Error) -> Result<Duration> {
        let waited = self.since.get_or_insert_with(Instant::now).elapsed();
        if error.kind() != Kind::Unavailable || waited >= self.limit {
            return Err(error);
        }
        if waited >= LOGGED_AFTER && std::mem::replace(&mut self.logged, error.code()) != error.code() {
            tracing::warn!(%error, "will try again");
        }
        self.waiting.begin(&error);
        self.reported = true;
        Ok(pause_after(waited))
    }

    /// Waits as [`Retry::after`] says.
    pub(super) async fn pause(&mut self, error: Error) -> Result<()> {
        tokio::time::sleep(self.after(error)?).await;
        Ok(())
    }

    /// Records that a step succeeded. The timeout keeps running, since a later step may fail every time.
    pub(super) fn on_progress(&mut self) {
        self.waiting.answered();
        if std::mem::take(&mut self.reported) {
            self.waiting.end();
        }
    }

    /// Records that the operation succeeded.
    pub(super) fn done(&mut self) {
        self.on_progress();
        (self.since, self.logged) = (None, "");
    }
}

/// Retries while brokers report "not ready", as for a new topic. Other errors are returned at once.
pub(super) async fn retry_until_ready<T, F: Future<Output = Result<T>>>(work: impl Fn() -> F) -> Result<T> {
    retry_briefly(None, work).await
}

/// Like [`retry_until_ready`], and also waits for the cluster to replace a broker that is unreachable.
pub(super) async fn retry_over_failover<T, F: Future<Output = Result<T>>>(
    client: &Client,
    work: impl Fn() -> F,
) -> Result<T> {
    retry_briefly(Some(client), work).await
}

async fn retry_briefly<T, F: Future<Output = Result<T>>>(
    failover: Option<&Client>,
    work: impl Fn() -> F,
) -> Result<T> {
    let mut first_failure = None;
    loop {
        let error = match work().await {
            Ok(value) => return Ok(value),
            Err(error) => error,
        };
        let passes = match error.code() {
            codes::KAFKA_NOT_READY | codes::KAFKA_TOPIC_AWAY => true,
            codes::KAFKA_UNREACHABLE => failover.is_some_and(Client::may_fail_over),
            _ => false,
        };
        let waited = first_failure.get_or_insert_with(Instant::now).elapsed();
        if !passes || waited >= READY_TIMEOUT {
            return Err(error);
        }
        tokio::time::sleep(pause_after(waited)).await;
    }
}

fn pause_after(waited: Duration) -> Duration {
    RETRY.with_jitter(jitter_seed()).delay_after(waited)
}
