//! The replicated log: its commands, their outcomes, and the state it keeps per pipeline.
//!
//! Entries hold references, hashes and [stored objects](crate::stored), never rows. The state machine (`raft::ClusterState`) is pure.

use async_trait::async_trait;
use serde::{Deserialize, Serialize};

use crate::manifest::ManifestRef;
use crate::stored::ObjectWrite;
use crate::{Epoch, Incarnation, PipelineId, Result, Watermark};

/// A pipeline's lifecycle phase.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// Planned, not started.
    #[default]
    Pending,
    /// Tasks are running.
    Running,
    /// Paused by a user or by the dead-letter ratio limit.
    Paused,
    /// Sources have stopped; rows in flight are being finished.
    Draining,
    /// Running, but epochs keep failing.
    Degraded,
    /// Stopped by an error.
    Failed,
    /// A job that has committed its last epoch.
    Finished,
}

/// A command to the log. Pure data: no clock is read when it is applied.
#[derive(Debug, Clone, PartialEq)]
pub enum Command {
    /// Registers a stored plan as the pipeline's newest version. Repeating it with the same hash is a no-op.
    PutPlan {
        /// The pipeline.
        pipeline: PipelineId,
        /// Object key and SHA-256 of the plan.
        plan: ManifestRef,
        /// The version that the caller saw, 0 for none: compare-and-set.
        expect_version: u64,
        /// Precondition: the committed epoch that the plan was made for, 0 for none. `None` skips the check.
        expect_epoch: Option<Epoch>,
        /// Also discards the committed epoch of the previous version, as [`Command::Reset`] does.
        reset: bool,
        /// Wall time of the proposal, in microseconds since 1970. Informational only.
        at_us: i64,
    },
    /// Starts a new incarnation: fences all older tasks and clears a pending epoch.
    NewIncarnation {
        /// The pipeline.
        pipeline: PipelineId,
        /// The incarnation that the caller saw.
        expect: Incarnation,
        /// Which task runs where; opaque here.
        assignment: String,
        /// The reason for the restart, in one sentence; empty if the preceding change explains it.
        reason: String,
        /// A random id for this start, which also becomes [`PipelineState::life`] if that is unset. Empty if
        /// the log has readers that do not support it.
        life: String,
        /// Wall time of the proposal, in microseconds since 1970. Informational only.
        at_us: i64,
    },
    /// Allocates a new epoch.
    BeginEpoch {
        /// The pipeline.
        pipeline: PipelineId,
        /// Caller's incarnation.
        incarnation: Incarnation,
    },
    /// The commit point.
    CommitEpoch {
        /// The pipeline.
        pipeline: PipelineId,
        /// Plan version that ran.
        version: u64,
        /// Caller's incarnation.
        incarnation: Incarnation,
        /// The pending epoch.
        epoch: Epoch,
        /// The committed epoch that the manifest names as its parent.
        parent: Option<Epoch>,
        /// The manifest.
        manifest: ManifestRef,
        /// The pipeline's watermark in it.
        watermark: Option<Watermark>,
        /// The pipeline has finished with this epoch.
        last: bool,
        /// Wall time of the proposal, in microseconds since 1970. Informational only.
        at_us: i64,
    },
    /// Aborts the pending epoch.
    AbortEpoch {
        /// The pipeline.
        pipeline: PipelineId,
        /// Caller's incarnation.
        incarnation: Incarnation,
        /// The pending epoch.
        epoch: Epoch,
        /// Wall time of the proposal, in microseconds since 1970. Informational only.
        at_us: i64,
    },
    /// Changes the phase.
    SetPhase {
        /// The pipeline.
        pipeline: PipelineId,
        /// Caller's incarnation.
        incarnation: Incarnation,
        /// The new phase.
        phase: Phase,
        /// Why, one sentence.
        reason: String,
        /// Everything committed is published to all targets, even if the phase does not imply it.
        published: bool,
        /// The engine, not a user, is pausing the pipeline.
        by_engine: bool,
        /// Preconditions.
        expect: Expected,
        /// Wall time of the proposal, in microseconds since 1970. Informational only.
        at_us: i64,
    },
    /// Drains the pipeline and then closes its open windows; see [`PipelineState::closing`].
    DrainFinal {
        /// The pipeline.
        pipeline: PipelineId,
        /// The incarnation that the caller saw.
        incarnation: Incarnation,
        /// Why, one sentence.
        reason: String,
        /// Preconditions.
        expect: Expected,
        /// Wall time of the proposal, in microseconds since 1970. Informational only.
        at_us: i64,
    },
    /// Discards the committed epoch at a user's request. Epoch numbers keep increasing.
    Reset {
        /// The pipeline.
        pipeline: PipelineId,
        /// The incarnation that the caller saw.
        expect: Incarnation,
        /// Precondition: the plan version that the caller saw. `None` skips the check.
        expect_version: Option<u64>,
        /// Wall time of the proposal, in microseconds since 1970. Informational only.
        at_us: i64,
    },
    /// Removes the pipeline's plan. Epoch and incarnation counters are kept, so that no number is reused.
    DeletePipeline {
        /// The pipeline.
        pipeline: PipelineId,
        /// The version that the caller saw.
        expect_version: u64,
        /// Refuse if committed data may be unpublished: it may have advanced since the caller checked.
        published: bool,
    },
    /// Restores a pipeline from a backup into a log that never had it. Epochs and incarnations skip ahead by
    /// [`RESTORED_AHEAD`], so that no number issued by the lost cluster after the backup is reused.
    RestorePipeline {
        /// The pipeline.
        pipeline: PipelineId,
        /// Its state in the backup.
        state: Box<PipelineState>,
        /// Identifies the backup; restoring the same one again is a no-op.
        backup: String,
        /// Set to replace a deleted pipeline of this name: the incarnation that the caller saw. Numbering
        /// then continues above both pipelines' numbers.
        over_deleted: Option<Incarnation>,
        /// Wall time of the proposal, in microseconds since 1970. Informational only.
        at_us: i64,
    },
    /// Writes stored objects and applies commands on pipelines: all of it, or nothing if any part is refused. The outcome is that of the
    /// last command, if there is one. Only for a replicated log.
    ChangeObjects {
        /// The revision of the stored objects that the caller saw.
        expect_revision: u64,
        /// The changes of objects.
        writes: Vec<ObjectWrite>,
        /// Commands of the other kinds.
        commands: Vec<Command>,
    },
}

/// Preconditions of a command. Fields that are `None` are not checked.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Expected {
    /// The version of the plan.
    pub version: Option<u64>,
    /// The phase.
    pub phase: Option<Phase>,
}

impl Command {
    /// The pipeline that the command applies to. For [`Command::ChangeObjects`], an id with empty names.
    pub fn pipeline(&self) -> &PipelineId {
        static NONE: PipelineId = PipelineId { namespace: String::new(), name: String::new() };
        match self {
            Command::ChangeObjects { .. } => &NONE,
            Command::PutPlan { pipeline, .. }
            | Command::NewIncarnation { pipeline, .. }
            | Command::BeginEpoch { pipeline, .. }
            | Command::CommitEpoch { pipeline, .. }
            | Command::AbortEpoch { pipeline, .. }
            | Command::SetPhase { pipeline, .. }
            | Command::DrainFinal { pipeline, .. }
            | Command::Reset { pipeline, .. }
            | Command::DeletePipeline { pipeline, .. }
            | Command::RestorePipeline { pipeline, .. } => pipeline,
        }
    }
}

/// The result of a command. Replaying a command gives the same result.
#[derive(Debug, Clone, PartialEq)]
pub enum Outcome {
    /// Plan stored under this version.
    PlanVersion(u64),
    /// The new incarnation.
    Incarnation(Incarnation),
    /// The new epoch, now pending.
    Begun(Epoch),
    /// Done.
    Done,
    /// Refused; nothing changed.
    Refused(Refusal),
}

/// Why a command was refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// No such pipeline.
    #[error("the log has no such pipeline")]
    UnknownPipeline,
    /// Another incarnation is current.
    #[error("incarnation {got} is fenced: {current} is current")]
    Fenced {
        /// The caller's.
        got: Incarnation,
        /// The current one.
        current: Incarnation,
    },
    /// An epoch is pending already.
    #[error("epoch {0} is already pending")]
    EpochPending(Epoch),
    /// The epoch is not the pending one.
    #[error("epoch {got} is not pending (pending: {pending:?})")]
    NotPending {
        /// The caller's.
        got: Epoch,
        /// The pending one.
        pending: Option<Epoch>,
    },
    /// The manifest's parent is not the committed epoch.
    #[error("parent epoch {got:?} is not the committed one ({committed:?})")]
    WrongParent {
        /// The caller's.
        got: Option<Epoch>,
        /// The committed one.
        committed: Option<Epoch>,
    },
    /// The plan has another version.
    #[error("plan version {got} is stale: {current} is current")]
    StalePlan {
        /// The caller's.
        got: u64,
        /// The current one.
        current: u64,
    },
    /// The pipeline is in another phase.
    #[error("the phase is now {current:?}, not {got:?}")]
    OtherPhase {
        /// The caller's.
        got: Phase,
        /// The current one.
        current: Phase,
    },
    /// Targets may not have the committed epoch yet.
    #[error("not all targets are known to have epoch {0}")]
    Unpublished(Epoch),
    /// The watermark would decrease.
    #[error("the watermark would go back from {committed} to {got}")]
    WatermarkBack {
        /// The caller's.
        got: Watermark,
        /// The committed one.
        committed: Watermark,
    },
    /// The stored objects have another revision.
    #[error("the stored objects have changed")]
    StaleObjects,
}

/// A committed epoch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Committed {
    /// The epoch.
    pub epoch: Epoch,
    /// The incarnation that committed it.
    pub incarnation: Incarnation,
    /// Its manifest.
    pub manifest: ManifestRef,
}

/// The log's state for one pipeline: a few hundred bytes.
///
/// Backups store it as JSON. Older backups lack fields; newer ones with extra fields are never misread.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct PipelineState {
    /// Newest plan version, 0 for none.
    pub version: u64,
    /// Its plan.
    pub plan: Option<ManifestRef>,
    /// Current incarnation, 0 before the first start.
    pub incarnation: Incarnation,
    /// Which task runs where.
    pub assignment: String,
    /// Phase.
    pub phase: Phase,
    /// Why.
    pub reason: String,
    /// Paused by the engine rather than by a user.
    pub by_engine: bool,
    /// Newest committed epoch.
    pub committed: Option<Committed>,
    /// The epoch between `BeginEpoch` and its commit or abort.
    pub pending: Option<Epoch>,
    /// The number that the next epoch gets; 1 at first.
    pub next_epoch: u64,
    /// Consecutive aborted epochs.
    pub fail_streak: u32,
    /// Watermark of the committed epoch.
    pub watermark: Option<Watermark>,
    /// Newest epoch committed before a reset. Its output remains, so targets' ledgers may have reached it.
    pub forgotten: Option<Epoch>,
    /// Newest epoch known to be published to all targets when the pipeline ended.
    pub settled: Option<Epoch>,
    /// The last [`HISTORY`] changes, oldest first.
    pub history: Vec<Change>,
    /// Its last [`PLANS`] plan versions, oldest first.
    pub plans: Vec<PlanVersion>,
    /// A random id, assigned at the first start and kept through resets, deletions and backups, that
    /// distinguishes it from namesakes in other logs. Empty before the first start and in older logs.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub life: String,
    /// The first incarnation with that id. Data from earlier ones is the pipeline's too, but carries no id.
    #[serde(default, skip_serializing_if = "is_none")]
    pub life_began: Incarnation,
    /// Random id of the newest start. Distinguishes logs that share a life id after a data directory copy.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub start: String,
    /// During a final drain, the incarnation in which it was requested. That one drains as usual, since its members
    /// would learn of the request at different times. Later ones close all windows, and only they end the drain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub closing: Option<Incarnation>,
}

/// Omits a field that the first release's state lacks.
fn is_none(incarnation: &Incarnation) -> bool {
    *incarnation == Incarnation(0)
}

/// Number of changes kept in a pipeline's history.
pub const HISTORY: usize = 32;

/// Number of plan versions kept for rollback.
pub const PLANS: usize = 16;

/// Numbers that a restored pipeline skips: more than a cluster issues between a backup and its loss.
pub const RESTORED_AHEAD: u64 = 1_000_000;

/// Maximum length of a reason in the history, in bytes.
pub const REASON: usize = 240;

/// An entry in a pipeline's history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Change {
    /// When it was proposed, microseconds since 1970.
    pub at_us: i64,
    /// The kind of change.
    pub what: What,
    /// Plan version after it.
    pub version: u64,
    /// Incarnation after it.
    pub incarnation: Incarnation,
    /// Phase after it.
    pub phase: Phase,
    /// The reason, truncated to [`REASON`] bytes.
    pub reason: String,
}

/// The kind of a history entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum What {
    /// A new plan version.
    Plan,
    /// A new incarnation.
    Start,
    /// The phase or its reason changed.
    Phase,
    /// Progress was discarded.
    Reset,
    /// Restored from the backup named in the reason.
    Restore,
}

/// A version of a pipeline's plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PlanVersion {
    /// The version.
    pub version: u64,
    /// The plan.
    pub plan: ManifestRef,
    /// When it was proposed, microseconds since 1970.
    pub at_us: i64,
}

impl PipelineState {
    /// Whether everything committed is known to be published. Not tracked while the pipeline runs.
    pub fn is_settled(&self) -> bool {
        self.settled.is_some() && self.settled == self.committed.as_ref().map(|c| c.epoch)
    }

    /// The phase shown to users: a job counts as finished only once all targets have its rows.
    pub fn visible_phase(&self) -> Phase {
        if self.phase == Phase::Finished && !self.is_settled() { Phase::Running } else { self.phase }
    }

    /// Whether it was paused because too many rows failed, rather than by a user.
    pub fn paused_itself(&self) -> bool {
        self.phase == Phase::Paused && self.by_engine
    }

    /// Whether the current incarnation was started to close all windows.
    pub fn closes_windows(&self) -> bool {
        self.closing.is_some_and(|requested_in| self.incarnation > requested_in)
    }

    /// The newest epoch that any target of the pipeline can have applied.
    pub fn newest_published(&self) -> Option<Epoch> {
        self.committed.as_ref().map(|c| c.epoch).max(self.forgotten)
    }
}

/// The client interface of the log: a single durable voter in `run`, three routers in a cluster.
#[async_trait]
pub trait Log: Send + Sync {
    /// Appends a command, waits until it is durable and applied, and returns the outcome.
    ///
    /// # Errors
    /// If the log cannot be written or has no leader. The command may still have been applied, so read before
    /// retrying.
    async fn propose(&self, command: Command) -> Result<Outcome>;

    /// The pipeline's state, as of all commands applied before the call.
    ///
    /// # Errors
    /// When the log cannot be read.
    async fn read(&self, pipeline: &PipelineId) -> Result<Option<PipelineState>>;

    /// All pipelines, in order.
    ///
    /// # Errors
    /// When the log cannot be read.
    async fn list(&self) -> Result<Vec<(PipelineId, PipelineState)>>;
}
