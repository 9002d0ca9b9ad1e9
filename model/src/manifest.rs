//! What one epoch commits: positions, operator state, staged objects, dead letters, counters, watermark.
//!
//! A manifest is an object in the object store; the log holds its reference and hash only.

use std::collections::{BTreeMap, BTreeSet};

use async_trait::async_trait;
use serde::{Deserialize, Serialize};

use crate::life::Holder;
pub use crate::markers::{HELD_ROWS, RESTORED, STAGED_ROWS};
use crate::state::StateRef;
use crate::step_status::StepStatus;
use crate::{Epoch, Incarnation, PipelineId, Positions, Result, RowCounters, TaskId, Watermark};

/// The manifest format version. Readers reject versions they do not know.
pub const FORMAT: u32 = 1;

/// An object that holds rows of an epoch and is not yet visible to readers of the target.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StagedRef {
    /// The object's current location, in a sink-specific form.
    pub staged: String,
    /// Its location once published, in a sink-specific form.
    pub publish: String,
    /// Rows in it.
    pub rows: u64,
    /// Bytes in it.
    pub bytes: u64,
}

/// What one task reports for an epoch: cumulative since the last committed epoch.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TaskAck {
    /// The task.
    pub task: TaskId,
    /// Positions at the barrier; sources only.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub positions: Positions,
    /// The positions cover all of the task's splits; see [`crate::source::Source::positions_are_whole`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub whole: bool,
    /// Uploaded state, by [`StateKey`](crate::facts::StateKey).
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub state: BTreeMap<String, StateRef>,
    /// Output staged since the last committed epoch; sinks only. The manifest of a rebuild lists that of the whole run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub staged: Vec<StagedRef>,
    /// Dead letters staged since the last committed epoch.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub dead_letters: Vec<StagedRef>,
    /// Rows since the last committed epoch.
    pub counters: RowCounters,
    /// The task's watermark at the barrier or, if it has ended, the last one before the end.
    pub watermark: Option<Watermark>,
    /// What was idle at the barrier. `None` in manifests that predate this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub idle: Option<Idle>,
    /// The state of the `aggregate`, `top` or `join` with which the task begins.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub status: Option<StepStatus>,
    /// The task's input has ended and all of it is in this epoch.
    #[serde(default)]
    pub finished: bool,
}

/// The parts of a task that were idle at a barrier and so did not hold back the watermark.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Idle {
    /// The whole task.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub task: bool,
    /// Open splits that were idle; sources only.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub splits: BTreeSet<String>,
}

/// Reference to a manifest: object key and SHA-256 of its bytes in lower-case hex.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ManifestRef {
    /// Object key.
    pub key: String,
    /// SHA-256 in hex.
    pub sha256: String,
}

/// Everything needed to resume from an epoch.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Manifest {
    /// [`FORMAT`].
    pub format: u32,
    /// The pipeline.
    pub pipeline: PipelineId,
    /// Plan version that ran.
    pub plan_version: u64,
    /// The plan under which this epoch is published. `None` in manifests that predate this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<ManifestRef>,
    /// Incarnation that wrote it.
    pub incarnation: Incarnation,
    /// The epoch.
    pub epoch: Epoch,
    /// The committed epoch before it.
    pub parent: Option<(Epoch, ManifestRef)>,
    /// The last epoch before a reset. `None` if there was none, and in manifests that predate this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forgotten: Option<Epoch>,
    /// One entry per task, with node names so that they can be matched after a plan edit.
    pub tasks: Vec<NamedAck>,
    /// The watermark over all sinks; never decreases from one manifest to the next.
    pub watermark: Option<Watermark>,
    /// Every source has ended and all its rows are committed with this epoch.
    pub finished: bool,
    /// Rows since the pipeline's first epoch, by node name.
    pub totals: BTreeMap<String, RowCounters>,
    /// Dead letters since then, by node name and code. Excludes epochs that predate this field.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub rejected: BTreeMap<String, BTreeMap<String, u64>>,
    /// Wall time of writing, microseconds since 1970.
    pub written_us: i64,
}

impl Manifest {
    /// What the subtasks of a sink's node have staged.
    pub fn staged(&self, node: &str) -> Vec<StagedRef> {
        self.tasks.iter().filter(|task| task.node == node).flat_map(|task| task.ack.staged.clone()).collect()
    }

    /// Where all sources resume after this epoch.
    pub fn positions(&self) -> Positions {
        self.tasks.iter().flat_map(|task| task.ack.positions.clone()).collect()
    }
}

/// An ack with its node's name, which is stable across plan changes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NamedAck {
    /// Name of the node in the plan.
    pub node: String,
    /// What it reported.
    #[serde(flatten)]
    pub ack: TaskAck,
}

/// Stores epoch manifests. Implemented in `store` on an object store.
#[async_trait]
pub trait Manifests: Send + Sync {
    /// Writes a manifest, create-if-absent, and returns its reference.
    ///
    /// # Errors
    /// `Fenced` if a different manifest has this name; `Unavailable` if the store is unreachable.
    async fn write(&self, manifest: &Manifest) -> Result<ManifestRef>;

    /// Reads a manifest and checks its hash.
    ///
    /// # Errors
    /// `Corrupt` if the hash differs: there is no silent fall-back to the parent.
    async fn read(&self, pipeline: &PipelineId, reference: &ManifestRef) -> Result<Manifest>;

    /// The newest start, from any log, that has claimed this pipeline's objects; `None` if there is none.
    ///
    /// # Errors
    /// `Corrupt` if the claim cannot be read, `Unavailable` if the store is unreachable.
    async fn holder(&self, _pipeline: &PipelineId) -> Result<Option<Holder>> {
        Ok(None)
    }

    /// Claims the pipeline's objects for a start. Idempotent. Returns the resulting holder, which is another
    /// start if that won the race.
    ///
    /// # Errors
    /// As [`Manifests::holder`].
    async fn hold(&self, _pipeline: &PipelineId, by: &Holder) -> Result<Holder> {
        Ok(by.clone())
    }

    /// The location of the pipeline's objects, for display.
    fn place(&self, _pipeline: &PipelineId) -> Option<String> {
        None
    }

    /// Whether the objects are in a service that charges for each request.
    fn is_remote(&self) -> bool {
        false
    }

    /// Retains the last checkpoint of a day as a savepoint.
    ///
    /// # Errors
    /// If the store is unreachable.
    async fn retain_daily(&self, _pipeline: &PipelineId, _checkpoint: &ManifestRef) -> Result<()> {
        Ok(())
    }

    /// Keeps the last `keep` manifests and everything they refer to, and deletes the rest.
    ///
    /// # Errors
    /// If the store is unreachable; nothing is lost, and the next call retries.
    async fn clean_up(&self, pipeline: &PipelineId, committed: &ManifestRef, keep: usize) -> Result<()>;
}
