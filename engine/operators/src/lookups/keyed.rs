//! Lookup tables that are queried by key on demand instead of being loaded.

use std::sync::Arc;
use std::time::Duration;

use arrow::array::RecordBatch;
use async_trait::async_trait;
use conveyor_epoch::Backoff;
use conveyor_model::dead_letter::RowError;
use conveyor_model::lookup::{KeyedTable, LiveTable};
use conveyor_model::plan::Retry;
use conveyor_model::progress::Progress;
use conveyor_model::telemetry::{SpanContext, Trace};
use conveyor_model::transform::CallError;
use conveyor_model::waits::{Waiting, Waits};
use conveyor_model::{Error, Result};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use crate::codes;
use crate::service_call::{Callee, Caller, Outcome, parts};
use crate::service_wait::ServiceWait;

/// The result of a query.
#[derive(Default)]
pub(crate) struct Found {
    pub(crate) rows: Vec<RecordBatch>,
    /// The indices of the keys that make a service fail.
    pub(crate) failed: Vec<(usize, RowError)>,
}

struct Opened(Arc<dyn KeyedTable>);

#[async_trait]
impl Callee for Opened {
    type Rows = RecordBatch;
    type Answer = Vec<RecordBatch>;

    fn count(keys: &RecordBatch) -> usize {
        keys.num_rows()
    }

    fn head(keys: &RecordBatch, count: usize) -> RecordBatch {
        keys.slice(0, count)
    }

    async fn call(&self, keys: &RecordBatch) -> Result<Vec<RecordBatch>, CallError> {
        self.0.call(keys).await
    }
}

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
    caller: Arc<Caller<Opened>>,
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
        let wait = ServiceWait::new(Waiting::unseen(), None);
        let caller = Arc::new(Caller::new(Opened(table.clone()), wait, Arc::default()));
        Self { name: name.into(), table, refresh, control: Handle::current(), is_service, caller }
    }

    /// The same table, reporting its waits to a task's node.
    pub(super) fn for_task(
        &self,
        waits: &Waits,
        progress: &watch::Receiver<Progress>,
        calls: &Arc<tokio::sync::RwLock<()>>,
    ) -> Self {
        let wait = ServiceWait::new(waits.place(), self.is_service.then(|| progress.clone()));
        let caller = Caller::new(Opened(self.table.clone()), wait, calls.clone());
        Self { caller: Arc::new(caller), ..self.clone() }
    }

    /// How long results are cached; `None` means until they are evicted.
    pub fn refresh(&self) -> Option<Duration> {
        self.refresh
    }

    /// As [`KeyedTable::as_live`].
    pub(crate) fn as_live(&self) -> Option<&dyn LiveTable> {
        self.table.as_live()
    }

    /// As [`KeyedTable::concurrency`].
    pub fn concurrency(&self) -> usize {
        self.table.concurrency().max(1)
    }

    /// Fetches the rows with these keys, retrying on `Unavailable`: for a while, or without limit if it is a service.
    ///
    /// # Errors
    /// The connector's error, with the table's name. A key that makes a service fail is an error too.
    pub async fn find(&self, keys: RecordBatch) -> Result<Vec<RecordBatch>> {
        let Found { rows, failed } = self.query(keys).await?;
        let Some((_, error)) = failed.into_iter().next() else { return Ok(rows) };
        Err(Error::runtime(codes::LOOKUP_STOPPED, error.message).at(format!("lookup {}", self.name)))
    }

    /// Like [`Self::find`], but lists the keys that make a service fail.
    pub(crate) async fn query(&self, keys: RecordBatch) -> Result<Found> {
        let (keyed, trace) = (self.clone(), Trace::from_iter(SpanContext::current()));
        let asked = AbortOnDropHandle::new(self.control.spawn(async move {
            if keyed.is_service {
                trace.scope(keyed.ask_service(&keys)).await
            } else {
                keyed.ask_table(&keys).await
            }
        }));
        let found = asked
            .await
            .map_err(|e| Error::runtime(codes::LOOKUP_STOPPED, "a table lookup was cancelled").because(e));
        found.and_then(|found| found).map_err(|e| e.at(format!("lookup {}", self.name)))
    }

    async fn ask_table(&self, keys: &RecordBatch) -> Result<Found> {
        let (mut backoff, wait) = (Backoff::new(Retry::default()), self.caller.wait());
        loop {
            match wait.watch(self.table.find(keys)).await? {
                Ok(rows) => {
                    wait.answered();
                    return Ok(Found { rows, failed: Vec::new() });
                }
                Err(error) => tokio::time::sleep(backoff.after(error)?).await,
            }
        }
    }

    /// Splits a call that fails until single keys remain.
    async fn ask_service(&self, keys: &RecordBatch) -> Result<Found> {
        let (mut found, mut pending) = (Found::default(), vec![(0, keys.num_rows(), false)]);
        while let Some((start, count, alone)) = pending.pop() {
            let (error, alone) = match self.caller.call(&keys.slice(start, count), alone).await? {
                Outcome::Answered(rows, _) => {
                    found.rows.extend(rows);
                    continue;
                }
                Outcome::Raised(error) => (error, false),
                Outcome::Lost(error, _) => (error, true),
            };
            if count > 1 {
                pending.extend(parts(count).map(|(from, length)| (start + from, length, alone)));
            } else {
                found.failed.push((start, error));
            }
        }
        Ok(found)
    }
}
