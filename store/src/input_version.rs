//! The version of the input with which the current run of a rebuild began. It is opaque, and only compared.

use conveyor_model::{PipelineId, Result};

use crate::paths;
use crate::store::Store;

impl Store {
    /// Whether this version is the recorded one.
    ///
    /// # Errors
    /// If the store is unavailable.
    pub async fn has_input_version(&self, id: &PipelineId, version: &str) -> Result<bool> {
        Ok(self.objects.get(&paths::input_version(id)).await?.is_some_and(|found| found == version))
    }

    /// Replaces the record. `None` says that the version is unknown.
    pub async fn put_input_version(&self, id: &PipelineId, version: Option<String>) -> Result<()> {
        let key = paths::input_version(id);
        self.objects.delete(&key).await?;
        let Some(version) = version else { return Ok(()) };
        self.objects.create(&key, version.into()).await.map(drop)
    }
}
