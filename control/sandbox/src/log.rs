//! A log that applies its commands at once and stores nothing.

use async_trait::async_trait;
use conveyor_model::log::{Command, Log, Outcome, PipelineState};
use conveyor_model::{PipelineId, Result};
use conveyor_raft::ClusterState;
use parking_lot::Mutex;

#[derive(Default)]
pub(crate) struct MemoryLog(Mutex<ClusterState>);

#[async_trait]
impl Log for MemoryLog {
    async fn propose(&self, command: Command) -> Result<Outcome> {
        Ok(self.0.lock().apply(&command))
    }

    async fn read(&self, pipeline: &PipelineId) -> Result<Option<PipelineState>> {
        Ok(self.0.lock().pipelines().get(pipeline).cloned())
    }

    async fn list(&self) -> Result<Vec<(PipelineId, PipelineState)>> {
        Ok(self.0.lock().pipelines().clone().into_iter().collect())
    }
}
