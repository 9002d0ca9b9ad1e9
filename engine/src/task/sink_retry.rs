//! Retry limits for a sink that is unavailable, keeps failing epochs or hangs: long enough to ride out an
//! outage, but bounded.

use std::time::Duration;

use conveyor_epoch::Backoff;
use conveyor_model::plan::Retry;
use conveyor_model::progress::Progress;
use conveyor_model::waits::Waiting;
use conveyor_model::{Error, Kind, Result};
use tokio::sync::watch;

use crate::codes;

/// The incarnation ends after a task fails this many epochs in a row, over at least this long.
const REFUSED: (u32, Duration) = (5, Duration::from_secs(5 * 60));
/// A sink call is considered hung after this many aborted epochs, over at least this long. A large file on a
/// slow link also takes a long time.
const UNANSWERED: (u32, Duration) = (10, Duration::from_secs(30 * 60));

/// Why a task's part of an epoch is not durable.
pub(crate) struct Failure {
    pub(crate) error: Error,
    /// Unrecoverable: the task's buffered rows are lost.
    pub(crate) fatal: bool,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self { fatal: error.kind() != Kind::Unavailable, error }
    }
}

/// Retry state for one call to a sink.
pub(crate) struct Attempts {
    backoff: Backoff,
    first: Option<Error>,
}

impl Attempts {
    pub(crate) fn new(retry: Retry) -> Self {
        Self { backoff: Backoff::new(retry), first: None }
    }

    /// The delay before the next attempt.
    /// Fails if there is no next attempt. If the sink lost rows in an outage, the outage is the error that users
    /// need to see.
    pub(crate) fn after(&mut self, error: Error) -> Result<Duration, Failure> {
        if error.kind() != Kind::Unavailable {
            return Err(Failure { error: self.first.take().unwrap_or(error), fatal: true });
        }
        self.first.get_or_insert_with(|| again(&error));
        Ok(self.backoff.after(error)?)
    }
}

fn again(error: &Error) -> Error {
    let copy = error.place().split.iter().fold(error.duplicate(), Error::in_split);
    error.place().object.iter().fold(copy, Error::at)
}

/// Counts the epochs that a task refuses in a row.
#[derive(Debug, Default)]
pub(crate) struct Refusals(Option<(u32, u64)>);

impl Refusals {
    /// Resets the count after a success.
    pub(crate) fn none(&mut self) {
        self.0 = None;
    }

    /// Counts a failure and returns whether the limit is reached.
    pub(crate) fn record(&mut self, now_us: u64) -> bool {
        let (count, since_us) = self.0.get_or_insert((0, now_us));
        *count += 1;
        *count >= REFUSED.0 && now_us.saturating_sub(*since_us) >= REFUSED.1.as_micros() as u64
    }
}

/// Awaits a sink call, giving up if it hangs.
/// Fails with `Unavailable` if epochs keep being aborted meanwhile, and the target answers no request.
pub(crate) async fn with_deadline<T>(
    progress: &watch::Receiver<Progress>,
    waiting: &Waiting,
    answer: impl Future<Output = T>,
) -> Result<T, Failure> {
    // Both are cancel-safe: what is dropped here ends with its task.
    tokio::select! {
        biased;
        answer = answer => Ok(answer),
        () = silence(progress, waiting) => {
            let (epochs, time) = UNANSWERED;
            let minutes = time.as_secs() / 60;
            let what = format!("the sink has not answered for {minutes} minutes, in which {epochs} epochs were aborted");
            let error = Error::unavailable(codes::SINK_SILENT, what)
                .help("check the target; the pipeline resumes from its committed epoch when it is started again");
            Err(Failure { error, fatal: true })
        }
    }
}

async fn silence(progress: &watch::Receiver<Progress>, waiting: &Waiting) {
    loop {
        let answers = waiting.answers();
        deadline(progress.clone()).await;
        if waiting.answers() == answers {
            return;
        }
    }
}

async fn deadline(mut progress: watch::Receiver<Progress>) {
    let (epochs, time) = UNANSWERED;
    let given_up = async {
        let mut last = progress.borrow().aborted;
        for _ in 0..epochs {
            match progress.wait_for(|p| p.aborted > last).await.map(|p| p.aborted) {
                Ok(aborted) => last = aborted,
                // The control loop is gone: this task is about to be cancelled.
                Err(_) => std::future::pending().await,
            }
        }
    };
    tokio::join!(given_up, tokio::time::sleep(time));
}
