//! The values that identify the instance of a job. Its name may leave some out.

use std::collections::BTreeMap;

use bytes::Bytes;
use conveyor_model::{PipelineId, Result};
use serde::{Deserialize, Serialize};

use crate::{Store, paths};

const FORMAT: u32 = 1;

#[derive(Serialize, Deserialize)]
struct Stored {
    format: u32,
    values: BTreeMap<String, String>,
}

impl Store {
    /// The values of an instance, if they were recorded.
    ///
    /// # Errors
    /// If the store is unavailable, or the object is damaged.
    pub async fn instance_values(&self, id: &PipelineId) -> Result<Option<BTreeMap<String, String>>> {
        let key = paths::instance(id);
        let Some(bytes) = self.objects.get(&key).await? else { return Ok(None) };
        let stored: Stored = self.parse("instance record", &key, &bytes, FORMAT)?;
        Ok(Some(stored.values))
    }

    /// Records the values of an instance, replacing an earlier record.
    pub async fn put_instance_values(&self, id: &PipelineId, values: BTreeMap<String, String>) -> Result<()> {
        let key = paths::instance(id);
        let bytes = serde_json::to_vec(&Stored { format: FORMAT, values }).expect("it consists of text");
        self.objects.delete(&key).await?;
        self.objects.create(&key, Bytes::from(bytes)).await.map(drop)
    }
}
