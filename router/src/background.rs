//! Background work that outlives the request that started it and ends with the process.

use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Runs background work. Clones share their state.
#[derive(Clone)]
pub(crate) struct Background {
    pub(crate) tasks: TaskTracker,
    pub(crate) stop: CancellationToken,
}

impl Background {
    /// Runs something until it is done or the process stops.
    pub(crate) fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        let stop = self.stop.clone();
        self.tasks.spawn(async move {
            stop.run_until_cancelled(work).await;
        });
    }
}
