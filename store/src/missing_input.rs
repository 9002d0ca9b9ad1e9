//! The record that output from before a reset is the only copy of its rows. A reset discards the positions that show this.

use std::collections::BTreeMap;

use conveyor_model::{PipelineId, Result};
use serde::{Deserialize, Serialize};

use crate::{Store, paths, store};

const FORMAT: u32 = 1;

#[derive(Serialize, Deserialize)]
struct Stored {
    format: u32,
    sinks: BTreeMap<String, String>,
}

impl Store {
    /// What the sources lacked at earlier resets, by the node of each sink that has those rows.
    ///
    /// # Errors
    /// If the store is unavailable, or the object is damaged.
    pub async fn missing_input(&self, id: &PipelineId) -> Result<BTreeMap<String, String>> {
        let key = paths::missing_input(id);
        let Some(bytes) = self.objects.get(&key).await? else { return Ok(BTreeMap::new()) };
        let stored: Stored = self.parse("record of missing input", &key, &bytes, FORMAT)?;
        Ok(stored.sinks)
    }

    /// Replaces that record.
    pub async fn put_missing_input(&self, id: &PipelineId, sinks: BTreeMap<String, String>) -> Result<()> {
        let key = paths::missing_input(id);
        let bytes = store::to_json("record of missing input", &Stored { format: FORMAT, sinks })?;
        self.objects.delete(&key).await?;
        self.objects.create(&key, bytes).await.map(drop)
    }
}
