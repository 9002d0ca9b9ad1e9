//! The [`Receipt`] of a rebuild's last result in each target without a ledger.
//!
//! A receipt that is missing or damaged proves nothing, so the next run uses the trash.

use conveyor_model::rebuild::Receipt;
use conveyor_model::{Kind, PipelineId, Result};
use serde::{Deserialize, Serialize};

use crate::{Store, paths, store};

const FORMAT: u32 = 1;
const WHAT: &str = "receipt of a result";

#[derive(Serialize, Deserialize)]
struct Stored {
    format: u32,
    receipt: Receipt,
}

impl Store {
    pub(crate) async fn read_receipt(&self, id: &PipelineId, target: u64) -> Result<Option<Receipt>> {
        let key = paths::receipt(id, target);
        let Some(bytes) = self.objects.get(&key).await? else { return Ok(None) };
        match self.parse::<Stored>(WHAT, &key, &bytes, FORMAT) {
            Err(error) if error.kind() == Kind::Corrupt => Ok(None),
            stored => Ok(Some(stored?.receipt)),
        }
    }

    pub(crate) async fn replace_receipt(
        &self,
        id: &PipelineId,
        target: u64,
        receipt: &Receipt,
    ) -> Result<()> {
        let key = paths::receipt(id, target);
        let bytes = store::to_json(WHAT, &Stored { format: FORMAT, receipt: receipt.clone() })?;
        self.objects.delete(&key).await?;
        self.objects.create(&key, bytes).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_format_is_read_and_written() {
        let golden = r#"{"format":1,"receipt":{"selection":"00ff","version":"12 1000000"}}"#;
        let stored: Stored = serde_json::from_str(golden).unwrap();
        assert_eq!(serde_json::to_string(&stored).unwrap(), golden);
    }
}
