//! Waiting for a service that is down or silent: reports why, and limits the wait during a drain.

use std::fmt::Display;
use std::time::Duration;

use conveyor_model::progress::Progress;
use conveyor_model::retry::{RetryPolicy, jitter_seed};
use conveyor_model::waits::Waiting;
use conveyor_model::{Error, Result};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::codes;

/// A call without an answer is reported as a wait after this long.
const SILENT: Duration = Duration::from_secs(2);
/// A drain is given up after this long without an answer.
const DRAIN_LIMIT: Duration = Duration::from_secs(30);
/// Delays between calls to a service that is down.
const RETRY: RetryPolicy = RetryPolicy::new(Duration::from_millis(50), Duration::from_secs(1));

/// The wait of one subtask for one service, shared by its calls.
pub struct ServiceWait {
    waiting: Waiting,
    /// Tells of a drain; `None` if the caller limits its own waits.
    progress: Option<watch::Receiver<Progress>>,
    outage: Mutex<Outage>,
}

/// What has happened since the last answer.
#[derive(Default)]
struct Outage {
    /// Kept because it usually names the cause, whereas later errors only say that the service is down.
    first_error: Option<String>,
    /// When a drain was first held up.
    draining_since: Option<Instant>,
}

impl ServiceWait {
    /// Reports to `waiting`. With `progress`, a drain limits the wait.
    pub fn new(waiting: Waiting, progress: Option<watch::Receiver<Progress>>) -> Self {
        Self { waiting, progress, outage: Mutex::default() }
    }

    /// Awaits a call, and reports a wait while it takes long.
    /// Fails with `service-silent` if a drain has waited too long.
    pub(crate) async fn watch<T>(&self, call: impl Future<Output = T>) -> Result<T> {
        let began = Instant::now();
        let mut call = std::pin::pin!(call);
        loop {
            if let Ok(answer) = tokio::time::timeout(SILENT, &mut call).await {
                return Ok(answer);
            }
            self.report(format!("a call has had no answer for {} s", began.elapsed().as_secs()))?;
        }
    }

    /// Reports a failed call, and waits before the next. `retries` counts the failures before this one.
    pub(crate) async fn back_off(&self, error: impl Display, retries: u32) -> Result<()> {
        let error = error.to_string();
        self.outage.lock().first_error.get_or_insert_with(|| {
            tracing::warn!(%error, "a call to a service failed; will try again");
            error.clone()
        });
        self.report(error)?;
        tokio::time::sleep(RETRY.with_jitter(jitter_seed()).delay(retries)).await;
        Ok(())
    }

    /// Ends the wait.
    pub fn answered(&self) {
        *self.outage.lock() = Outage::default();
        self.waiting.end();
    }

    fn report(&self, latest: String) -> Result<()> {
        let mut outage = self.outage.lock();
        let why = match &outage.first_error {
            Some(first) if *first != latest => format!("{latest}; the first error: {first}"),
            _ => latest,
        };
        self.waiting.begin(&why);
        let draining = self.progress.as_ref().is_some_and(|progress| progress.borrow().drain);
        if draining && outage.draining_since.get_or_insert_with(Instant::now).elapsed() >= DRAIN_LIMIT {
            let what = format!(
                "the pipeline stops without a last commit, because a service has not answered for {} s",
                DRAIN_LIMIT.as_secs()
            );
            return Err(Error::unavailable(codes::SERVICE_SILENT, what).because(why).help(
                "check the service; the pipeline resumes from its committed epoch when it is started again",
            ));
        }
        Ok(())
    }
}
