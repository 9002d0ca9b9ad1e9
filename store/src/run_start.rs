//! The time at which the current run of a job has started. It is the value of `now()` in every process and after every resumption.

use conveyor_model::{Error, PipelineId, Result};

use crate::store::Store;
use crate::{codes, paths};

impl Store {
    /// Replaces the record.
    ///
    /// # Errors
    /// If the store is unavailable.
    pub async fn put_run_start(&self, id: &PipelineId, time_us: i64) -> Result<()> {
        let key = paths::run_start(id);
        self.objects.delete(&key).await?;
        self.objects.create(&key, time_us.to_string().into()).await.map(drop)
    }

    pub(crate) async fn get_run_start(&self, id: &PipelineId) -> Result<Option<i64>> {
        let key = paths::run_start(id);
        let time_us = self.objects.get(&key).await?.map(|bytes| serde_json::from_slice(&bytes));
        time_us.transpose().map_err(|why| {
            Error::corrupt(codes::FORMAT_UNKNOWN, "the start time of the run is damaged")
                .in_split(&key)
                .because(why)
                .help("delete this file; the run then continues with the current time")
        })
    }
}
