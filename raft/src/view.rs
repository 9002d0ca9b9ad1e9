//! A read-only view of a log, even while another process writes it. No lock, repair or creation.

use std::path::Path;

use async_trait::async_trait;
use conveyor_model::log::{Command, Log, Outcome, PipelineState};
use conveyor_model::{Error, PipelineId, Result};

use crate::disk::{Disk, RealDisk};
use crate::{ClusterState, codes, recover};

/// Read attempts before errors in concurrently changing files are treated as corruption.
const READ_ATTEMPTS: usize = 8;

/// The state of a log at the time it was opened.
///
/// An incomplete final record, either being written or torn by a crash, is ignored and left untouched. A
/// complete but unacknowledged entry may be visible.
pub struct LogView {
    state: ClusterState,
}

impl LogView {
    /// Reads the log in `dir`, which must exist.
    ///
    /// # Errors
    /// `log-corrupt` if an acknowledged entry is damaged, `log-version` or `proto-unknown` if a newer version wrote it,
    /// `log-io` if it cannot be read.
    pub fn open(dir: &Path) -> Result<Self> {
        Self::open_on(&RealDisk, dir)
    }

    pub(crate) fn open_on(disk: &dyn Disk, dir: &Path) -> Result<Self> {
        let mut result = recover::read_log(disk, dir);
        for _ in 1..READ_ATTEMPTS {
            // During a read, a snapshot may replace segments or a record may be half written. Real corruption
            // gives the same error every time.
            match &result {
                Err(_) => result = recover::read_log(disk, dir),
                Ok(_) => break,
            }
        }
        result.map(|found| Self { state: found.state })
    }
}

#[async_trait]
impl Log for LogView {
    async fn propose(&self, _: Command) -> Result<Outcome> {
        Err(Error::runtime(codes::LOG_READ_ONLY, "this log was opened read-only, and accepts no commands"))
    }

    async fn read(&self, pipeline: &PipelineId) -> Result<Option<PipelineState>> {
        Ok(self.state.pipelines().get(pipeline).cloned())
    }

    async fn list(&self) -> Result<Vec<(PipelineId, PipelineState)>> {
        Ok(self.state.pipelines().iter().map(|(id, state)| (id.clone(), state.clone())).collect())
    }
}
