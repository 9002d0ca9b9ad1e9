//! The record of the targets for which a reset holds.
//!
//! A change adds a numbered version. Replacing the record would leave a moment without one, in which the reset holds for all targets.

use conveyor_model::reset::ResetTargets;
use conveyor_model::{Epoch, PipelineId, Result};
use serde::{Deserialize, Serialize};

use crate::objects::create_same;
use crate::{Store, paths, store};

const FORMAT: u32 = 1;
const WHAT: &str = "record of a reset's targets";

#[derive(Serialize, Deserialize)]
struct Stored {
    format: u32,
    sinks: ResetTargets,
}

impl Store {
    /// Records the targets of the reset that followed the epoch `reset`.
    ///
    /// # Errors
    /// If the store is unavailable, or another process records other targets at the same time.
    pub async fn put_reset_targets(&self, id: &PipelineId, reset: Epoch, sinks: ResetTargets) -> Result<()> {
        let versions = self.objects.list(&paths::reset_versions(id, reset)).await?;
        let key = paths::reset_version(id, reset, versions.len());
        let bytes = store::to_json(WHAT, &Stored { format: FORMAT, sinks })?;
        create_same(self.objects.as_ref(), &key, bytes).await
    }

    pub(crate) async fn get_reset_targets(
        &self,
        id: &PipelineId,
        reset: Epoch,
    ) -> Result<Option<ResetTargets>> {
        let versions = self.objects.list(&paths::reset_versions(id, reset)).await?;
        let Some((key, _)) = versions.last() else { return Ok(None) };
        let bytes = self.objects.get(key).await?.unwrap_or_default();
        let stored: Stored = self.parse(WHAT, key, &bytes, FORMAT)?;
        Ok(Some(stored.sinks))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_format_is_read_and_written() {
        let golden = r#"{"format":1,"sinks":[{"name":"out","connector":"c","config":{"to":"a"},"delivery":"exactly_once","retry":{"maxRetries":1,"baseMs":2,"maxMs":3}}]}"#;
        let stored: Stored = serde_json::from_str(golden).unwrap();
        assert_eq!(serde_json::to_string(&stored).unwrap(), golden);
    }
}
