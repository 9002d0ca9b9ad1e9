//! Storage of operator state as objects.

use std::collections::BTreeMap;

use async_trait::async_trait;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::input_files::InputFiles;
use crate::rebuild::Receipt;
use crate::reset::{ResetTargets, Superseded};
use crate::{Epoch, Incarnation, PipelineId, Result, TaskId};

/// The objects with the state that a replay of dead letters has added, by step id.
pub type ReplayState = BTreeMap<String, Vec<StateRef>>;

/// Reference to an uploaded snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StateRef {
    /// Object key.
    pub key: String,
    /// SHA-256 in hex. [`StateStore::put_rows`] may use another checksum, prefixed with its name:
    /// `crc32:0a1b2c3d`.
    pub sha256: String,
    /// Length in bytes.
    pub bytes: u64,
}

/// Stores operator snapshots. Implemented in `store` on an object store.
#[async_trait]
pub trait StateStore: Send + Sync {
    /// Uploads a snapshot under a unique name, create-if-absent.
    ///
    /// # Errors
    /// If the upload fails.
    async fn put(
        &self,
        pipeline: &PipelineId,
        incarnation: Incarnation,
        task: TaskId,
        step: &str,
        snapshot: Bytes,
    ) -> Result<StateRef>;

    /// Like `put`, for staged rows and large state. All of a pipeline's data may pass here, so it may use a faster checksum.
    ///
    /// # Errors
    /// If the upload fails.
    async fn put_rows(
        &self,
        pipeline: &PipelineId,
        incarnation: Incarnation,
        task: TaskId,
        step: &str,
        rows: Bytes,
    ) -> Result<StateRef> {
        self.put(pipeline, incarnation, task, step, rows).await
    }

    /// A reference that contains a small object itself, if that saves this store requests.
    fn inline(&self, _bytes: &[u8]) -> Option<StateRef> {
        None
    }

    /// The same even where a write is cheap. A rebuild is often so short that its few writes take much of its time.
    fn inline_in_rebuild(&self, bytes: &[u8]) -> Option<StateRef> {
        self.inline(bytes)
    }

    /// Reads a snapshot and checks its hash and length.
    ///
    /// # Errors
    /// `Corrupt` if they differ.
    async fn get(&self, reference: &StateRef) -> Result<Bytes>;

    /// The recorded start of a job's current run, in microseconds since 1970.
    ///
    /// # Errors
    /// If the store is unavailable, or the record is damaged.
    async fn run_start(&self, _pipeline: &PipelineId) -> Result<Option<i64>> {
        Ok(None)
    }

    /// The recorded targets of the reset that followed this epoch. Without a record, the reset holds for all targets of the stored plan.
    ///
    /// # Errors
    /// If the store is unavailable, or the record is damaged.
    async fn reset_targets(&self, _pipeline: &PipelineId, _reset: Epoch) -> Result<Option<ResetTargets>> {
        Ok(None)
    }

    /// The output that the pipeline's last reset may delete. Without a record, all that it removes goes to the trash.
    ///
    /// # Errors
    /// If the store is unavailable.
    async fn superseded(&self, _pipeline: &PipelineId) -> Result<Option<Superseded>> {
        Ok(None)
    }

    /// Whether the current run of a rebuild lacks input files that the last published result of this sink had.
    ///
    /// # Errors
    /// If the store is unavailable.
    async fn has_lost_files(&self, _pipeline: &PipelineId, _sink: &str) -> Result<bool> {
        Ok(false)
    }

    /// The files with which the current run of a rebuild began.
    ///
    /// # Errors
    /// If the store is unavailable.
    async fn input_files(&self, _pipeline: &PipelineId) -> Result<InputFiles> {
        Ok(InputFiles::default())
    }

    /// Records that this sink has published the result of the current input files.
    ///
    /// # Errors
    /// If the store is unavailable.
    async fn forget_lost_files(&self, _pipeline: &PipelineId, _sink: &str) -> Result<()> {
        Ok(())
    }

    /// The receipt of the last result that a rebuild has published to a target. `target` is a hash of its location.
    ///
    /// # Errors
    /// If the store is unavailable.
    async fn receipt(&self, _pipeline: &PipelineId, _target: u64) -> Result<Option<Receipt>> {
        Ok(None)
    }

    /// Replaces that receipt.
    ///
    /// # Errors
    /// If the store is unavailable.
    async fn put_receipt(&self, _pipeline: &PipelineId, _target: u64, _receipt: &Receipt) -> Result<()> {
        Ok(())
    }

    /// What a finished replay has added to a pipeline's state. Replays are numbered from 0, without gaps.
    ///
    /// # Errors
    /// If the store is unavailable, or the record is damaged.
    async fn replay_state(&self, _pipeline: &PipelineId, _number: u64) -> Result<Option<ReplayState>> {
        Ok(None)
    }
}
