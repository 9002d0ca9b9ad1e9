//! Lookup tables that are queried by key on demand instead of being loaded.

use std::sync::Arc;
use std::time::Duration;

use arrow::array::RecordBatch;
use conveyor_epoch::Backoff;
use conveyor_model::lookup::KeyedTable;
use conveyor_model::plan::Retry;
use conveyor_model::progress::Progress;
use conveyor_model::waits::{Waiting, Waits};
use conveyor_model::{Error, Kind, Result};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use crate::codes;
use crate::service_wait::ServiceWait;

/// Queries a table by key.
#[derive(Clone)]
pub struct Keyed {
    name: Arc<str>,
    table: Arc<dyn KeyedTable>,
    refresh: Option<Duration>,
    /// The control runtime, where a connector may wait as long as it needs.
    control: Handle,
    /// The table is a user's service, which is waited for while it is down.
    is_service: bool,
    wait: Arc<ServiceWait>,
}

impl Keyed {
    /// Wraps a table opened on the current runtime, which also runs its queries. Results are cached for
    /// `refresh`.
    pub(super) fn new(
        name: &str,
        table: Arc<dyn KeyedTable>,
        refresh: Option<Duration>,
        is_service: bool,
    ) -> Self {
        let wait = Arc::new(ServiceWait::new(Waiting::unseen(), None));
        Self { name: name.into(), table, refresh, control: Handle::current(), is_service, wait }
    }

    /// The same table, reporting its waits to a task's node.
    pub(super) fn for_task(&self, waits: &Waits, progress: &watch::Receiver<Progress>) -> Self {
        let wait = ServiceWait::new(waits.place(), self.is_service.then(|| progress.clone()));
        Self { wait: Arc::new(wait), ..self.clone() }
    }

    /// How long results are cached; `None` means until they are evicted.
    pub fn refresh(&self) -> Option<Duration> {
        self.refresh
    }

    /// As [`KeyedTable::concurrency`].
    pub fn concurrency(&self) -> usize {
        self.table.concurrency().max(1)
    }

    /// Fetches the rows with these keys, retrying on `Unavailable`: for a while, or without limit if it is a service.
    ///
    /// # Errors
    /// The connector's error, with the table's name.
    pub async fn find(&self, keys: RecordBatch) -> Result<Vec<RecordBatch>> {
        let keyed = self.clone();
        let asked = AbortOnDropHandle::new(self.control.spawn(async move { keyed.query(&keys).await }));
        let found = asked
            .await
            .map_err(|e| Error::runtime(codes::LOOKUP_STOPPED, "a table lookup was cancelled").because(e));
        found.and_then(|found| found).map_err(|e| e.at(format!("lookup {}", self.name)))
    }

    async fn query(&self, keys: &RecordBatch) -> Result<Vec<RecordBatch>> {
        let mut backoff = Backoff::new(Retry::default());
        let mut retries = 0_u32;
        loop {
            match self.wait.watch(self.table.find(keys)).await? {
                Ok(found) => {
                    self.wait.answered();
                    return Ok(found);
                }
                Err(error) if self.is_service && error.kind() == Kind::Unavailable => {
                    self.wait.back_off(error, retries).await?;
                    retries = retries.saturating_add(1);
                }
                Err(error) => tokio::time::sleep(backoff.after(error)?).await,
            }
        }
    }
}
