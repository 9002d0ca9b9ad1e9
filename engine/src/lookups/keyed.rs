//! Lookup tables that are queried by key on demand instead of being loaded.

use std::sync::Arc;
use std::time::Duration;

use arrow::array::RecordBatch;
use conveyor_epoch::Backoff;
use conveyor_model::lookup::KeyedTable;
use conveyor_model::plan::Retry;
use conveyor_model::{Error, Result};
use tokio::runtime::Handle;

use crate::codes;

/// Queries a table by key.
#[derive(Clone)]
pub struct Keyed {
    name: Arc<str>,
    table: Arc<dyn KeyedTable>,
    refresh: Option<Duration>,
    /// The control runtime, where a connector may wait as long as it needs.
    control: Handle,
}

impl Keyed {
    /// Wraps a table opened on the current runtime, which also runs its queries. Results are cached for
    /// `refresh`.
    pub(super) fn new(name: &str, table: Arc<dyn KeyedTable>, refresh: Option<Duration>) -> Self {
        Self { name: name.into(), table, refresh, control: Handle::current() }
    }

    /// How long results are cached; `None` means until they are evicted.
    pub fn refresh(&self) -> Option<Duration> {
        self.refresh
    }

    /// As [`KeyedTable::concurrency`].
    pub fn concurrency(&self) -> usize {
        self.table.concurrency().max(1)
    }

    /// Fetches the rows with these keys, retrying for a while on `Unavailable`.
    ///
    /// # Errors
    /// The connector's error, with the table's name.
    pub async fn find(&self, keys: RecordBatch) -> Result<Vec<RecordBatch>> {
        let table = self.table.clone();
        let asked = self.control.spawn(async move {
            let mut backoff = Backoff::new(Retry::default());
            loop {
                match table.find(&keys).await {
                    Ok(found) => return Ok(found),
                    Err(error) => tokio::time::sleep(backoff.after(error)?).await,
                }
            }
        });
        let found = asked
            .await
            .map_err(|e| Error::runtime(codes::LOOKUP_STOPPED, "a table lookup was cancelled").because(e));
        found.and_then(|found| found).map_err(|e| e.at(format!("lookup {}", self.name)))
    }
}
