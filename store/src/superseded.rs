//! The record that the output from before a reset may be deleted. Without it, that output goes to the trash.

use conveyor_model::reset::Superseded;
use conveyor_model::{PipelineId, Result};
use serde::{Deserialize, Serialize};

use crate::{Store, paths, store};

const FORMAT: u32 = 1;
const WHAT: &str = "record of superseded output";

#[derive(Serialize, Deserialize)]
struct Stored {
    format: u32,
    output: Superseded,
}

impl Store {
    /// Replaces or removes the record.
    ///
    /// # Errors
    /// If the store is unavailable.
    pub async fn put_superseded(&self, id: &PipelineId, output: Option<Superseded>) -> Result<()> {
        let key = paths::superseded(id);
        self.objects.delete(&key).await?;
        let Some(output) = output else { return Ok(()) };
        let bytes = store::to_json(WHAT, &Stored { format: FORMAT, output })?;
        self.objects.create(&key, bytes).await.map(drop)
    }

    /// A damaged record proves nothing, so it counts as none.
    pub(crate) async fn get_superseded(&self, id: &PipelineId) -> Result<Option<Superseded>> {
        let key = paths::superseded(id);
        let Some(bytes) = self.objects.get(&key).await? else { return Ok(None) };
        let stored: Result<Stored> = self.parse(WHAT, &key, &bytes, FORMAT);
        Ok(stored.ok().map(|stored| stored.output))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_format_is_read_and_written() {
        let golden = r#"{"format":1,"output":{"reset":5,"incarnation":3,"sinks":["out"]}}"#;
        let stored: Stored = serde_json::from_str(golden).unwrap();
        assert_eq!(serde_json::to_string(&stored).unwrap(), golden);
    }
}
