//! Tasks: one subtask of a node each, on the compute runtime.
//!
//! A task takes rows from its source or its inlets, sends them through its chain, and hands them to its edges or its
//! sink. What all of them share (counters, dead letters, the barrier) is in [`worker`].

pub(crate) mod dead_letters;
pub(crate) mod held_rows;
mod missing_rows;
pub(crate) mod quiet;
pub(crate) mod sink;
pub(crate) mod sink_retry;
pub(crate) mod source;
pub(crate) mod stage;
pub(crate) mod time_order;
pub(crate) mod uncommitted;
pub(crate) mod uploader;
pub(crate) mod worker;

use crate::originals::Originals;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use conveyor_model::plan::Plan;
use conveyor_model::progress::{Progress, Report};
use conveyor_model::state::StateStore;
use conveyor_model::{Clock, Incarnation};
use tokio::runtime::Handle;
use tokio::sync::{RwLock, mpsc, watch};

use crate::branch_order::BranchOrder;
use crate::config::Config;
use crate::error_ratio::ErrorRatio;
use crate::join_schedule::JoinSchedule;
use crate::source_order::SourceOrder;

pub(crate) struct Shared {
    pub(crate) plan: Arc<Plan>,
    pub(crate) incarnation: Incarnation,
    pub(crate) config: Config,
    /// See [`Plan::drain_time`].
    pub(crate) drain_time: Duration,
    /// Whether windows and batches start at one row. A sink that delivers at least once waits for its target in
    /// each write, so a row may take it seconds, and credit cannot be taken back.
    pub(crate) starts_small: bool,
    /// See [`crate::batch_size::least_rows`].
    pub(crate) least_rows: usize,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) state: Arc<dyn StateStore>,
    pub(crate) control: Handle,
    pub(crate) reports: mpsc::UnboundedSender<Report>,
    pub(crate) progress: watch::Receiver<Progress>,
    pub(crate) ratio: Arc<ErrorRatio>,
    pub(crate) joins: JoinSchedule,
    pub(crate) source_order: Arc<SourceOrder>,
    pub(crate) branch_order: BranchOrder,
    pub(crate) originals: Originals,
    pub(crate) uncommitted: AtomicU64,
    /// There is something for the next epoch to commit, and the control loop has been notified.
    pub(crate) changed: AtomicBool,
    /// Event-time column by source name.
    pub(crate) event_times: BTreeMap<String, String>,
    /// Held shared by each call to a transform or lookup service, and exclusively by one whose rows may have crashed it. It covers
    /// all subtasks and steps, since they may use the same service.
    pub(crate) remote_calls: Arc<RwLock<()>>,
}

impl Shared {
    /// Reports to the control loop. If that is gone, this task is about to be cancelled.
    pub(crate) fn report(&self, report: Report) {
        if self.reports.send(report).is_err() {
            tracing::debug!("the control loop has ended before a task");
        }
    }

    /// Whether sources have to wait for a commit.
    pub(crate) fn is_full(&self) -> bool {
        self.uncommitted.load(Relaxed) >= self.config.max_uncommitted_bytes
    }

    /// Reports that there is something to commit, at most once per barrier.
    pub(crate) fn touch(&self) {
        if !self.changed.load(Relaxed) && !self.changed.swap(true, Relaxed) {
            self.report(Report::Changed);
        }
    }

    pub(crate) fn now_us(&self) -> u64 {
        self.clock.monotonic_us()
    }
}
