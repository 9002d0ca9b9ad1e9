//! Runs blocking work off the async threads.

use conveyor_model::simulation;
use tokio::task::{JoinError, spawn_blocking};

/// Runs `work` on a blocking thread, or inline in a simulation, which is single-threaded.
/// Fails if the process is shutting down or the work panics.
pub(crate) async fn run<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    if simulation::on() { Ok(work()) } else { spawn_blocking(work).await }
}
