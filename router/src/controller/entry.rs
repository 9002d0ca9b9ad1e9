//! The leader's state for one pipeline.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use conveyor_epoch::EpochMetrics;
use conveyor_model::log::{Phase, PipelineState, What};
use conveyor_model::manifest::ManifestRef;
use conveyor_model::plan::{Delivery, Node, NodeOutput, Plan};
use conveyor_model::progress::Report;
use conveyor_model::{Incarnation, TaskId};
use conveyor_planner::Placement;
use tokio_util::sync::CancellationToken;

use crate::assignment::{Assignee, Assignment};
use crate::deployment::SharedDeployment;
use crate::listeners::Port;
use crate::monitor::{Monitor, Reports, Tasks};
use crate::reconcile::{CommitsBefore, wants_run};
use crate::restarts::Restarts;
use crate::runner::RunId;

/// Maximum reports buffered for an incarnation before this router drives it.
const EARLY: usize = 1 << 14;

/// A pipeline.
pub(crate) struct Entry {
    pub(crate) state: PipelineState,
    /// The assignment recorded in the log.
    pub(crate) assignment: Option<Assignment>,
    pub(crate) plan: Option<(ManifestRef, Arc<Plan>)>,
    /// Its plan is being loaded.
    pub(crate) loading: bool,
    /// A phase change is being proposed.
    pub(crate) noting: bool,
    pub(crate) run: Option<Run>,
    /// The incarnation inherited from the previous leader, until this one starts another.
    pub(crate) inherited: Option<Incarnation>,
    pub(crate) early: EarlyReports,
    pub(crate) restarts: Restarts,
    /// Why it cannot run now.
    pub(crate) waiting: Option<String>,
    /// Why the last run ended; cleared on restart.
    pub(crate) ended: Option<String>,
    /// Counters by sidecar.
    pub(crate) metrics: Reports,
    pub(crate) monitor: Monitor,
    pub(crate) epochs: Arc<EpochMetrics>,
    pub(crate) wake_us: Option<u64>,
    /// Where rebalancing wants its next incarnation.
    pub(crate) target: Option<Placement>,
    /// The ports of its sources. It keeps them between two incarnations.
    pub(crate) ports: Vec<Port>,
    /// The boot ids of the sidecars on which it could not run. They are used only if no other can take it.
    pub(crate) avoided: BTreeSet<String>,
}

impl Entry {
    pub(crate) fn new(state: PipelineState) -> Self {
        Self {
            assignment: Assignment::parse(&state.assignment),
            inherited: Some(state.incarnation),
            state,
            plan: None,
            loading: false,
            noting: false,
            run: None,
            early: EarlyReports::default(),
            restarts: Restarts::default(),
            waiting: None,
            ended: None,
            metrics: BTreeMap::new(),
            monitor: Monitor::default(),
            epochs: Arc::default(),
            wake_us: None,
            target: None,
            ports: Vec::new(),
            avoided: BTreeSet::new(),
        }
    }

    /// Applies the log's current state.
    pub(crate) fn update(&mut self, state: PipelineState) {
        if state.assignment != self.state.assignment {
            self.assignment = Assignment::parse(&state.assignment);
        }
        if state.version != self.state.version {
            // A new plan may succeed where the old one failed.
            self.restarts.succeeded();
            self.waiting = None;
        }
        let stopped = |phase| matches!(phase, Phase::Paused | Phase::Failed | Phase::Finished);
        if stopped(self.state.phase) && !stopped(state.phase) {
            // A user has asked for a retry.
            self.restarts.succeeded();
        }
        if state.plan.is_none() {
            self.monitor = Monitor::default();
        }
        self.state = state;
    }

    /// Adds the current counters to its history.
    pub(crate) fn sample(&mut self, at_us: i64) {
        let tasks = match self.run.as_ref().and_then(|run| run.deployment.as_ref()) {
            _ if self.state.plan.is_none() => return,
            Some(run) => Tasks::Running {
                plan: &run.runs,
                members: run.assignment.members.len(),
                reports: &self.metrics,
            },
            None if wants_run(&self.state) => Tasks::Unknown,
            None => Tasks::Stopped,
        };
        self.monitor.sample(at_us, tasks);
    }

    /// Takes the reason for a restart. `None` if the preceding change explains it: the pipeline is new or was
    /// resumed.
    pub(crate) fn reason_to_start(&mut self) -> Option<String> {
        let ended = self.ended.take();
        match self.state.phase {
            Phase::Pending => None,
            _ if ended.is_some() => ended,
            _ if self.inherited == Some(self.state.incarnation) => {
                Some("the leader changed, and not all of its tasks were still running".to_owned())
            }
            _ => None,
        }
    }

    /// Whether its current plan has committed an epoch.
    pub(crate) fn has_worked(&self) -> bool {
        let edit = self.state.history.iter().rfind(|change| change.what == What::Plan);
        self.state
            .committed
            .as_ref()
            .is_some_and(|last| edit.is_none_or(|edit| edit.incarnation < last.incarnation))
    }

    /// Whether one of its tasks waits for an external system.
    pub(crate) fn is_blocked(&self) -> bool {
        self.metrics.values().flat_map(|member| &member.nodes).any(|node| node.waits.is_some())
    }

    /// The planned restarts before which its run should commit.
    pub(crate) fn commits_before(&self, run: &Run) -> CommitsBefore {
        let has_read = run.adopted || run.deployment.as_ref().is_some_and(|d| d.has_started());
        if !has_read || run.holds_rows() {
            return CommitsBefore::Nothing;
        }
        // An edit decides which state to keep from the committed epoch. That holds for later epochs only if they are of
        // the same plan version.
        let both = run.deployment.as_ref().zip(self.state.committed.as_ref());
        let same_version =
            both.is_some_and(|(d, last)| d.continues_version || last.incarnation == d.incarnation);
        // The edit may be the fix for what blocks it.
        let can_end = run.handover_us.is_some() || !self.is_blocked();
        if run.repeats_rows() && same_version && can_end {
            CommitsBefore::MovesAndEdits
        } else {
            CommitsBefore::Moves
        }
    }

    /// The plan, if it is the current one.
    pub(crate) fn current_plan(&self) -> Option<Arc<Plan>> {
        let (reference, plan) = self.plan.as_ref()?;
        (Some(reference) == self.state.plan.as_ref()).then(|| plan.clone())
    }

    /// Whether this incarnation's members may keep running: it is running, starting, or may be adopted.
    pub(crate) fn is_current(&self, incarnation: Incarnation) -> bool {
        if self.deployment_of(incarnation).is_some() {
            return true;
        }
        let open = self.run.as_ref().is_some_and(|run| run.deployment.is_none())
            || self.inherited == Some(incarnation);
        let newest = self.state.incarnation;
        wants_run(&self.state) && (incarnation > newest || incarnation == newest && open)
    }

    /// The crew of this incarnation, if it is the one that runs.
    pub(crate) fn deployment_of(&self, incarnation: Incarnation) -> Option<&SharedDeployment> {
        self.run.as_ref()?.deployment.as_ref().filter(|c| c.incarnation == incarnation)
    }
}

/// An incarnation that this router drives.
pub(crate) struct Run {
    pub(crate) id: RunId,
    pub(crate) version: u64,
    pub(crate) plan: Arc<Plan>,
    /// An earlier leader started it.
    pub(crate) adopted: bool,
    /// When its handover times out, if one has begun.
    pub(crate) handover_us: Option<u64>,
    pub(crate) members: Vec<Assignee>,
    /// Set once the log has issued the incarnation.
    pub(crate) deployment: Option<SharedDeployment>,
    pub(crate) drain: CancellationToken,
    pub(crate) stop: CancellationToken,
    /// The lost process, if that is why it was stopped.
    pub(crate) lost: Option<String>,
    /// The boot id of the sidecar that has reported the first failure.
    pub(crate) failed_on: Option<String>,
    /// Sidecars that have reported as members.
    pub(crate) heard: BTreeSet<String>,
    /// Its load on each sidecar.
    pub(crate) load: BTreeMap<String, Load>,
    /// Since when one of its services has been only on other sidecars than the stage that uses it.
    pub(crate) service_moved_us: Option<u64>,
}

impl Run {
    /// Whether a step buffers rows to order them. A drain would emit them too early.
    pub(crate) fn holds_rows(&self) -> bool {
        self.plan.nodes.iter().flat_map(|node| &node.steps).any(|step| step.op.properties().holds_rows)
    }

    /// Whether a sink would get the uncommitted rows again after a stop.
    pub(crate) fn repeats_rows(&self) -> bool {
        let repeats = |node: &Node| matches!(&node.output, NodeOutput::Sink(sink) if sink.delivery == Delivery::AtLeastOnce);
        self.plan.nodes.iter().any(repeats)
    }

    /// Whether the log has moved on from this run: to another plan version, another start, or a reset.
    pub(crate) fn is_outdated(&self, state: &PipelineState) -> bool {
        let incarnation = self.deployment.as_ref().map(|deployment| deployment.incarnation);
        self.version != state.version
            || incarnation.is_some_and(|own| own < state.incarnation)
            || incarnation == Some(state.incarnation) && state.phase == Phase::Pending
    }
}

/// The load of tasks on a sidecar.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Load {
    /// How many there are.
    pub(crate) tasks: u32,
    /// Memory that their channel credits may use.
    pub(crate) bytes: u64,
}

impl Load {
    /// A plan's load on each sidecar.
    pub(crate) fn of(plan: &Plan, placed: impl Iterator<Item = (TaskId, String)>) -> BTreeMap<String, Self> {
        let mut all: BTreeMap<String, Self> = BTreeMap::new();
        for (task, sidecar) in placed {
            let load = all.entry(sidecar).or_default();
            load.tasks += 1;
            load.bytes = load.bytes.saturating_add(conveyor_planner::window_bytes(plan, task.node));
        }
        all
    }
}

/// Reports received for an incarnation before this router drives it.
#[derive(Default)]
pub(crate) struct EarlyReports {
    incarnation: Incarnation,
    reports: Vec<Report>,
    running: BTreeSet<u32>,
}

impl EarlyReports {
    /// Buffers a report, unless it is from an older incarnation or the buffer is full.
    pub(crate) fn push(&mut self, incarnation: Incarnation, report: Report) {
        if incarnation > self.incarnation {
            *self = Self { incarnation, ..Self::default() };
        }
        if incarnation < self.incarnation || self.reports.len() >= EARLY {
            return;
        }
        if let Report::Running { member } = report {
            self.running.insert(member);
        }
        self.reports.push(report);
    }

    /// Whether this many members have reported that they are running.
    pub(crate) fn all_run(&self, incarnation: Incarnation, members: usize) -> bool {
        self.incarnation == incarnation && self.running.len() == members
    }

    /// Takes the reports of an incarnation.
    pub(crate) fn take(&mut self, incarnation: Incarnation) -> Vec<Report> {
        let all = std::mem::take(self);
        if all.incarnation == incarnation { all.reports } else { Vec::new() }
    }
}
