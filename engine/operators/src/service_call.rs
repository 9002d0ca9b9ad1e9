//! One call to a service, repeated until it is answered or its rows are shown to be at fault.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use conveyor_model::dead_letter::RowError;
use conveyor_model::transform::CallError;
use conveyor_model::{Kind, Result};
use parking_lot::Mutex;
use tokio::sync::RwLock;
use tokio::time::Instant;

use crate::service_wait::ServiceWait;

/// Rows that fail together are split into this many calls. More than two, since each round may cost a restart of the service.
const PARTS: usize = 8;
/// A row is at fault if its call is lost once after each of these numbers of answered probes. They grow, so that a service that
/// dies at regular intervals fails a probe.
const PROBES: [u32; 3] = [1, 4, 16];

/// The offset and length of each call into which a failed call with this many rows is split, from the last to the first.
pub fn parts(rows: usize) -> impl Iterator<Item = (usize, usize)> {
    let each = rows.div_ceil(PARTS);
    (0..rows).step_by(each).rev().map(move |from| (from, each.min(rows - from)))
}

/// A service whose calls can be repeated and split.
#[async_trait]
pub trait Callee: Send + Sync {
    /// What a call sends.
    type Rows: Clone + Send + Sync;
    /// What it returns.
    type Answer: Send;

    /// The number of rows.
    fn count(rows: &Self::Rows) -> usize;

    /// The first `count` rows.
    fn head(rows: &Self::Rows, count: usize) -> Self::Rows;

    /// Makes one attempt.
    async fn call(&self, rows: &Self::Rows) -> Result<Self::Answer, CallError>;
}

/// How a call has ended. The durations are those of the last attempt.
pub enum Outcome<A> {
    /// The answer, and how long it took.
    Answered(A, Duration),
    /// Some of the rows cause an exception.
    Raised(RowError),
    /// The service died or hung while it had only these rows.
    Lost(RowError, Duration),
}

/// Makes the calls of one subtask.
pub struct Caller<S: Callee> {
    service: S,
    wait: ServiceWait,
    /// See [`Shared::remote_calls`](crate::task::Shared::remote_calls).
    exclusive: Arc<RwLock<()>>,
    /// A row of the last answered call. Unlike an empty call, it reaches the user's function and whatever that depends on.
    probe: Mutex<Option<S::Rows>>,
}

impl<S: Callee> Caller<S> {
    /// Callers that share `exclusive` make no call while one of them calls alone.
    pub fn new(service: S, wait: ServiceWait, exclusive: Arc<RwLock<()>>) -> Self {
        Self { service, wait, exclusive, probe: Mutex::new(None) }
    }

    /// The wait for the service.
    pub fn wait(&self) -> &ServiceWait {
        &self.wait
    }

    /// Calls the service, at first together with other calls unless `alone`.
    pub async fn call(&self, rows: &S::Rows, alone: bool) -> Result<Outcome<S::Answer>> {
        if !alone {
            let _shared = self.exclusive.read().await;
            match self.attempt(rows).await? {
                // The rows of any call in flight may be the cause.
                Outcome::Lost(..) => {}
                outcome => return Ok(outcome),
            }
        }
        let _alone = self.exclusive.write().await;
        if S::count(rows) > 1 {
            // Splitting harms no row, so one loss is reason enough for it.
            return self.attempt(rows).await;
        }
        let mut losses = 0;
        loop {
            let is_stable = self.answers_probes(rows, PROBES[losses]).await?;
            match self.attempt(rows).await? {
                Outcome::Lost(..) if !is_stable => losses = 0,
                Outcome::Lost(..) if losses + 1 < PROBES.len() => losses += 1,
                outcome => return Ok(outcome),
            }
        }
    }

    /// Whether the service survives this many calls without the `suspect` row.
    async fn answers_probes(&self, suspect: &S::Rows, count: u32) -> Result<bool> {
        let probe = self.probe.lock().clone().unwrap_or_else(|| S::head(suspect, 0));
        for _ in 0..count {
            if let Outcome::Lost(..) = self.attempt(&probe).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Calls until the service has had the rows.
    async fn attempt(&self, rows: &S::Rows) -> Result<Outcome<S::Answer>> {
        let mut retries = 0_u32;
        loop {
            let began = Instant::now();
            let result = self.wait.watch(self.service.call(rows)).await?;
            let took = began.elapsed();
            let outcome = match result {
                Ok(answer) => {
                    *self.probe.lock() = Some(S::head(rows, S::count(rows).min(1)));
                    Outcome::Answered(answer, took)
                }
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
