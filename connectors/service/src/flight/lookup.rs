//! A lookup: sends distinct keys, and gets the rows that have them.

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use conveyor_model::Result;
use conveyor_model::lookup::KeyedTable;
use conveyor_model::transform::CallError;

use super::client::Client;
use crate::failure::Failure;

pub(super) struct Table {
    pub(super) client: Client,
    pub(super) schema: SchemaRef,
}

impl Table {
    async fn ask(&self, keys: &RecordBatch) -> Result<Vec<RecordBatch>, Failure> {
        let (count, most) = (keys.num_rows(), self.client.service.settings.calls.max_batch_rows);
        let mut found = Vec::new();
        // A call without keys is sent too: the engine tests the service with it.
        for start in (0..count.max(1)).step_by(most) {
            let keys = keys.slice(start, most.min(count - start));
            let mut response = self.client.send(self.client.pick().await?, "lookup", &keys).await?;
            response.failed(0)?;
            for rows in &response.rows {
                found.push(response.decoder.fit(&self.schema, rows)?);
            }
        }
        Ok(found)
    }
}

#[async_trait]
impl KeyedTable for Table {
    async fn find(&self, keys: &RecordBatch) -> Result<Vec<RecordBatch>> {
        Ok(self.ask(keys).await?)
    }

    async fn call(&self, keys: &RecordBatch) -> Result<Vec<RecordBatch>, CallError> {
        Ok(self.ask(keys).await?)
    }
}
