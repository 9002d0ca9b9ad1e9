//! One call to a remote transform, repeated until it is answered or its rows are shown to be at fault.

use std::sync::Arc;
use std::time::Duration;

use conveyor_model::dead_letter::RowError;
use conveyor_model::transform::{Answer, CallError, Transform};
use conveyor_model::{Batch, Kind, Result};
use tokio::sync::RwLock;
use tokio::time::Instant;

use crate::service_wait::ServiceWait;

/// A row becomes a dead letter after this many calls in a row were lost that had only this row and were alone in flight.
const LOSSES: u32 = 3;

/// How a call has ended. The durations are those of the last attempt.
pub(super) enum Outcome {
    Answered(Answer, Duration),
    /// Some of the rows cause an exception.
    Raised(RowError),
    /// The service died or hung while it had only these rows.
    Lost(RowError, Duration),
}

/// Makes the calls of one subtask.
pub(super) struct Caller {
    pub(super) transform: Arc<dyn Transform>,
    pub(super) wait: ServiceWait,
    /// See [`Shared::remote_calls`](crate::task::Shared::remote_calls).
    pub(super) exclusive: Arc<RwLock<()>>,
}

impl Caller {
    /// Calls the service, at first together with other calls unless `alone`.
    ///
    /// # Errors
    /// What stops the pipeline.
    pub(super) async fn call(&self, rows: &Batch, alone: bool) -> Result<Outcome> {
        if !alone {
            let _shared = self.exclusive.read().await;
            match self.attempt(rows).await? {
                // The rows of any call in flight may be the cause.
                Outcome::Lost(..) => {}
                outcome => return Ok(outcome),
            }
        }
        let _alone = self.exclusive.write().await;
        // Splitting harms no row, so one loss is reason enough for it.
        let mut left = if rows.num_rows() == 1 { LOSSES } else { 1 };
        loop {
            left -= 1;
            match self.attempt(rows).await? {
                Outcome::Lost(..) if left > 0 => {}
                outcome => return Ok(outcome),
            }
        }
    }

    /// Calls until the service has had the rows.
    async fn attempt(&self, rows: &Batch) -> Result<Outcome> {
        let mut retries = 0_u32;
        loop {
            let began = Instant::now();
            let result = self.wait.watch(self.transform.call(rows)).await?;
            let took = began.elapsed();
            let outcome = match result {
                Ok(answer) => Outcome::Answered(answer, took),
                Err(CallError::Raised(error)) => Outcome::Raised(error),
                Err(CallError::Lost(error)) => {
                    // The pause keeps the next call from reaching a process that is still exiting.
                    self.wait.back_off(format!("{} [{}]", error.message, error.code), 0).await?;
                    return Ok(Outcome::Lost(error, took));
                }
                Err(CallError::Failed(error)) if error.kind() == Kind::Unavailable => {
                    self.wait.back_off(error, retries).await?;
                    retries = retries.saturating_add(1);
                    continue;
                }
                Err(CallError::Failed(error)) => return Err(error),
            };
            self.wait.answered();
            return Ok(outcome);
        }
    }
}
