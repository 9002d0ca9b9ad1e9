//! What one epoch commits: positions, operator state, staged objects, dead letters, counters, watermark.
//!
//! A manifest is an object in the object store; the log holds its reference and hash only.

use std::collections::{BTreeMap, BTreeSet};

use async_trait::async_trait;
use serde::{Deserialize, Serialize};

use crate::facts::{NodeFact, RunCounts, StateKey};
use crate::life::Holder;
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

/// Begins [`StagedRef::staged`] if the rows are in the pipeline's store.
const IN_STORE: &str = "staged-rows:";

impl StagedRef {
    /// Refers to rows that are staged in an object of the pipeline's store.
    pub fn in_store(object: StateRef, rows: u64) -> Self {
        let reference = serde_json::to_string(&object).expect("a reference has only text and numbers");
        let staged = format!("{IN_STORE}{reference}");
        Self { staged, publish: object.key, rows, bytes: object.bytes }
    }

    /// The object that [`Self::in_store`] was given; `None` if the sink has staged the rows elsewhere.
    pub fn store_object(&self) -> Option<StateRef> {
        serde_json::from_str(self.staged.strip_prefix(IN_STORE)?).ok()
    }
}

/// What one task reports for an epoch: cumulative since the last committed epoch.
#[derive(Debug, Clone, PartialEq)]
pub struct TaskAck {
    /// The task.
    pub task: TaskId,
    /// Positions at the barrier; sources only.
    pub positions: Positions,
    /// The positions cover all of the task's splits; see [`crate::source::Source::positions_are_whole`].
    pub whole: bool,
    /// Uploaded state.
    pub state: BTreeMap<StateKey, StateRef>,
    /// Output staged since the last committed epoch; sinks only. The manifest of a rebuild lists that of the whole run.
    pub staged: Vec<StagedRef>,
    /// Dead letters staged since the last committed epoch.
    pub dead_letters: Vec<StagedRef>,
    /// Rows since the last committed epoch.
    pub counters: RowCounters,
    /// The task's watermark at the barrier or, if it has ended, the last one before the end.
    pub watermark: Option<Watermark>,
    /// What was idle at the barrier. `None` in manifests that predate this field.
    pub idle: Option<Idle>,
    /// The state of the `aggregate`, `top` or `join` with which the task begins.
    pub status: Option<StepStatus>,
    /// The task's input has ended and all of it is in this epoch.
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
#[derive(Debug, Clone, PartialEq)]
pub struct Manifest {
    /// [`FORMAT`].
    pub format: u32,
    /// The pipeline.
    pub pipeline: PipelineId,
    /// Plan version that ran.
    pub plan_version: u64,
    /// The plan under which this epoch is published. `None` in manifests that predate this field.
    pub plan: Option<ManifestRef>,
    /// Incarnation that wrote it.
    pub incarnation: Incarnation,
    /// The epoch.
    pub epoch: Epoch,
    /// The committed epoch before it.
    pub parent: Option<(Epoch, ManifestRef)>,
    /// The last epoch before a reset. `None` if there was none, and in manifests that predate this field.
    pub forgotten: Option<Epoch>,
    /// If the checkpoint is a copy of a savepoint: the last epoch whose output stays.
    pub restored: Option<Epoch>,
    /// If it is such a copy: the names of the replays of dead letters that the rollback undoes.
    pub undone_replays: BTreeSet<String>,
    /// One entry per task, with node names so that they can be matched after a plan edit.
    pub tasks: Vec<NamedAck>,
    /// The watermark over all sinks; never decreases from one manifest to the next.
    pub watermark: Option<Watermark>,
    /// Every source has ended and all its rows are committed with this epoch.
    pub finished: bool,
    /// Rows since the pipeline's first epoch, by node name.
    pub totals: BTreeMap<String, RowCounters>,
    /// The counts of the current run of a job with `dlq.ratioOf: step`.
    pub run: Option<RunCounts>,
    /// The rows that are left out of results, because they have failed and their source still has them. The key is the id of the
    /// last step that follows changes and that they have reached.
    pub missing_rows: BTreeMap<String, u64>,
    /// Dead letters since the first epoch, by node name and code. Excludes epochs that predate this field.
    pub rejected: BTreeMap<String, BTreeMap<String, u64>>,
    /// Wall time of writing, microseconds since 1970.
    pub written_us: i64,
}

impl Manifest {
    /// What the subtasks of a sink's node have staged.
    pub fn staged(&self, node: &str) -> Vec<StagedRef> {
        self.tasks.iter().filter(|task| task.node == node).flat_map(|task| task.ack.staged.clone()).collect()
    }

    /// Whether the node with this name has recorded a fact.
    pub fn has_fact(&self, node: &str, fact: NodeFact) -> bool {
        self.tasks.iter().any(|task| task.node == node && task.ack.state.contains_key(&StateKey::Fact(fact)))
    }

    /// Whether a sink's node has rows in files that are still open.
    pub fn has_held_rows(&self, node: &str) -> bool {
        let tasks = self.tasks.iter().filter(|task| task.node == node);
        tasks.flat_map(|task| task.ack.state.keys()).any(|key| matches!(key, StateKey::HeldRows(_)))
    }

    /// Where all sources resume after this epoch.
    pub fn positions(&self) -> Positions {
        self.tasks.iter().flat_map(|task| task.ack.positions.clone()).collect()
    }
}

/// An ack with its node's name, which is stable across plan changes.
#[derive(Debug, Clone, PartialEq)]
pub struct NamedAck {
    /// Name of the node in the plan.
    pub node: String,
    /// What it reported.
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
