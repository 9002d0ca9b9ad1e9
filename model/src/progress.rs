//! Messages between a pipeline's control loop and its tasks, within one process or across several.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::facts::TaskCounts;
use crate::manifest::{ManifestRef, TaskAck};
use crate::{Epoch, Error, NodeId, TaskId, Watermark};

/// State broadcast by the control loop. Level-triggered: members act on the newest value and may miss others.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Progress {
    /// All members have recovered, so tasks may open and run.
    pub start: bool,
    /// The newest epoch whose barrier sources must emit.
    pub inject: Epoch,
    /// The newest aborted epoch.
    pub aborted: Epoch,
    /// The newest committed epoch, 0 for none.
    pub committed: Epoch,
    /// Its manifest; none before the first epoch.
    pub manifest: Option<Arc<ManifestRef>>,
    /// The newest epoch that all targets have applied.
    pub published: Epoch,
    /// Sources must stop reading.
    pub drain: bool,
    /// Rows that each source task may read for one epoch if a sink writes at the commit; 0 until this control
    /// loop has timed the publishing of an epoch.
    pub epoch_rows: u64,
    /// The drain is final: a step closes all its windows when its input has ended. Every task knows this before
    /// the drain ends any source.
    pub close_windows: bool,
    /// For each node that takes combined rows, the greatest watermark of its subtasks in the epoch `committed`.
    /// Also for each source with several subtasks and an open split.
    /// Empty until this control loop has committed an epoch.
    pub watermarks: BTreeMap<NodeId, Watermark>,
}

/// [`Progress::epoch_rows`] before anything is known about the targets.
pub const FIRST_EPOCH_ROWS: u64 = 512;

/// A process's share of one incarnation, numbered from 0 in the order of the assignment.
pub type Member = u32;

/// A report from a member or task to the control loop.
#[derive(Debug)]
pub enum Report {
    /// The member has published what was committed before this incarnation, and can start.
    Recovered {
        /// Who.
        member: Member,
    },
    /// All tasks of the member are open and run.
    Running {
        /// Who.
        member: Member,
    },
    /// A task's part of an epoch is durable. Cumulative since the last committed epoch.
    Ack {
        /// The epoch.
        epoch: Epoch,
        /// The task's part.
        ack: Box<TaskAck>,
        /// Rows sent by edge, `(index in the plan, rows)`.
        sent: Vec<(usize, u64)>,
        /// Dead letters by code.
        codes: BTreeMap<String, u64>,
        /// What else the task has counted.
        counts: TaskCounts,
    },
    /// A task could not make its part durable; its rows carry over to the next epoch.
    Refused {
        /// The epoch.
        epoch: Epoch,
        /// The task.
        task: TaskId,
        /// Why.
        why: String,
    },
    /// A source task has ended; `whole` says that nothing was left to read.
    SourceEnded {
        /// The task.
        task: TaskId,
        /// Its input was read to the end.
        whole: bool,
    },
    /// A source task has acknowledged a published epoch upstream.
    Acknowledged {
        /// The task.
        task: TaskId,
        /// The epoch.
        epoch: Epoch,
    },
    /// The member's targets have applied an epoch.
    Published {
        /// Who.
        member: Member,
        /// The epoch.
        epoch: Epoch,
    },
    /// Too many rows fail: stop after one more epoch.
    Ratio(Error),
    /// There is something for the next epoch to commit.
    Changed,
    /// Requests an early epoch: sources may read no more, a client waits, or a sink has staged a lot.
    /// During an epoch it extends the timeout, so that a source can finish a large transaction.
    Full,
    /// A fatal error ended the incarnation.
    Failed(Error),
}
