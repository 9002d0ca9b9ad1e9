//! Routes clients' rows to the `flight` sources that run here.

use std::sync::Arc;

use async_trait::async_trait;
use conveyor_connector_flight::{Intake, Offered, subtask_of};
use conveyor_flight::{Committed, Ingest, Put};
use conveyor_model::{PipelineId, Result};

/// Hands what clients put to the sources' tasks.
pub(crate) struct Feeds(pub(crate) Arc<Intake>);

#[async_trait]
impl Ingest for Feeds {
    async fn put(&self, pipeline: &PipelineId, put: Put) -> Result<Option<Committed>> {
        let Put { source, producer, sequence, rows } = put;
        let accepted = self.0.put(pipeline, Offered { source, producer, sequence, rows }).await?;
        Ok(accepted.map(|accepted| accepted.committed))
    }

    async fn last_sequence(
        &self,
        pipeline: &PipelineId,
        source: &str,
        producer: &str,
    ) -> Result<Option<u64>> {
        self.0.last_sequence(pipeline, source, producer).await
    }

    fn subtask_of(&self, producer: &str, subtasks: u32) -> u32 {
        subtask_of(producer, subtasks)
    }
}
