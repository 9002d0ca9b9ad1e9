//! Lists and details.

use std::collections::BTreeMap;

use conveyor_model::log::{Phase, PipelineState, What};
use conveyor_model::plan::Plan;
use conveyor_model::{PipelineId, Result, TaskId, Watermark};
use conveyor_raft::{NodeAddress, NodeStatus, Reach, ReplicatedLog, Role};
use futures::future::join_all;

use super::forward::Question;
use super::objects::record::Record;
use super::objects::show_waiting;
use super::types::{
    ClusterStatus, History, HistoryEntry, Live, PipelineStatus, PipelineSummary, PlacedTask, RouterStatus,
    SidecarStatus, VOTER,
};
use super::{Backend, Control, owners, unknown, versions};
use crate::assignment::Assignment;
use crate::controller::view::{self, PipelineView};
use crate::migration;
use crate::standalone::Standalone;

impl Control {
    /// All pipelines, by namespace and name.
    ///
    /// # Errors
    /// If no leader answers.
    pub async fn list(&self) -> Result<Vec<PipelineSummary>> {
        let views: Vec<(PipelineId, PipelineView)> = self.backend().ask(&Question::Pipelines).await?;
        let views: BTreeMap<PipelineId, PipelineView> = views.into_iter().collect();
        // The records are read first: one that no longer waits has its plan by then.
        let (stored, states) = (self.backend().objects().await?, self.log().list().await?);
        let known = states.iter().filter(|(_, state)| state.plan.is_some());
        let now_us = self.0.clock.wall_us();
        let mut listed: BTreeMap<PipelineId, PipelineSummary> =
            known.map(|(id, state)| (id.clone(), summary(id, state, views.get(id), now_us))).collect();
        for (id, record) in Record::listed(&stored) {
            if let Some(waits) = record.waiting {
                let unplanned = summary(&id, &PipelineState::default(), None, now_us);
                show_waiting(listed.entry(id).or_insert(unplanned), waits);
            }
        }
        listed.retain(|id, _| self.namespaces().has(&id.namespace));
        listed.values_mut().for_each(|summary| owners::show(&stored, summary));
        Ok(listed.into_values().collect())
    }

    /// One pipeline in detail.
    ///
    /// # Errors
    /// `unknown-pipeline`, or if no leader answers.
    pub async fn get(&self, id: &PipelineId) -> Result<PipelineStatus> {
        Ok(self.detail(id).await?.0)
    }

    /// As [`Control::get`], and whether it runs a step that can have open windows.
    pub(super) async fn detail(&self, id: &PipelineId) -> Result<(PipelineStatus, bool)> {
        // The record is read first: one that no longer waits has its plan by then.
        let stored = self.stored().await?;
        let waiting = Record::shown(&stored, id).and_then(|record| record.waiting);
        let (state, view): (PipelineState, Option<PipelineView>) =
            match self.backend().applied(id).await?.filter(|state| state.plan.is_some()) {
                Some(state) => (state, self.backend().ask(&Question::Pipeline(id.clone())).await?),
                None if waiting.is_some() => (PipelineState::default(), None),
                None => return Err(unknown(id)),
            };
        let mut summary = summary(id, &state, view.as_ref(), self.0.clock.wall_us());
        if let Some(waits) = waiting {
            show_waiting(&mut summary, waits);
        }
        owners::show(&stored, &mut summary);
        let has_windows = view.as_ref().is_some_and(|view| view.has_windows);
        let status = PipelineStatus {
            summary,
            plan_sha256: state.plan.as_ref().map(|p| p.sha256.clone()).unwrap_or_default(),
            pending_epoch: state.pending.map(|e| e.0),
            epochs_failed: state.fail_streak,
            tasks: view.as_ref().map(placed).unwrap_or_default(),
            windows: Vec::new(),
            live: view.map(|v| v.live).unwrap_or_default(),
        };
        Ok((status, has_windows))
    }

    /// A version of a pipeline's plan, the current one by default.
    ///
    /// # Errors
    /// `unknown-pipeline`, `unknown-version`, or those of the store.
    pub async fn plan_of(&self, id: &PipelineId, version: Option<u64>) -> Result<Plan> {
        self.0.store.get_plan(&versions::retained(id, &self.state(id).await?, version)?.plan).await
    }

    /// Locations of the cluster's store and a plan's dead letters: absolute paths on this router, or URLs.
    pub fn places(&self, plan: &Plan) -> (String, String) {
        let store = &self.0.place.location;
        (absolute(store), absolute(&conveyor_store::dlq::location(store, plan)))
    }

    /// A pipeline's state in the log, including its committed epoch, its last epoch before a reset and its
    /// life id.
    ///
    /// # Errors
    /// `unknown-pipeline`, or the log's error.
    pub async fn known_of(&self, id: &PipelineId) -> Result<PipelineState> {
        self.state(id).await
    }

    /// What has happened to a pipeline, oldest first.
    ///
    /// # Errors
    /// `unknown-pipeline`, or those of the log.
    pub async fn history(&self, id: &PipelineId) -> Result<History> {
        let state = self.state(id).await?;
        let again = self.repeated_versions(&state).await;
        let why = |c: &conveyor_model::log::Change| match again.get(&c.version) {
            Some(earlier) if c.what == What::Plan => format!("the plan of version {earlier} again"),
            _ => c.reason.clone(),
        };
        let change = |c: &conveyor_model::log::Change| HistoryEntry {
            at_us: c.at_us,
            what: c.what,
            version: c.version,
            incarnation: c.incarnation.0,
            phase: c.phase,
            reason: why(c),
        };
        Ok(History {
            changes: state.history.iter().map(change).fold(Vec::new(), deduplicate_history),
            versions: state.plans.iter().map(versions::entry).collect(),
        })
    }

    /// Maps each version that repeats an earlier plan, by rollback or re-apply, to the newest such earlier
    /// version.
    async fn repeated_versions(&self, state: &PipelineState) -> BTreeMap<u64, u64> {
        let read = state.plans.iter().map(|version| async {
            let plan = self.0.store.get_plan(&version.plan).await.ok()?;
            Some((version.version, migration::fingerprint(&plan).ok()?))
        });
        let all: Vec<(u64, String)> = join_all(read).await.into_iter().flatten().collect();
        let before = |at: usize| all[..at].iter().rev().find(|(_, plan)| *plan == all[at].1);
        (0..all.len()).filter_map(|at| Some((all[at].0, before(at)?.0))).collect()
    }

    /// All sidecars that the leader knows to be alive.
    ///
    /// # Errors
    /// If no leader answers.
    pub async fn sidecars(&self) -> Result<Vec<SidecarStatus>> {
        let mut all: Vec<SidecarStatus> = self.backend().ask(&Question::Sidecars).await?;
        all.iter_mut().for_each(|sidecar| sidecar.pipelines.retain(|id| self.namespaces().has_pipeline(id)));
        Ok(all)
    }

    /// The routers, as the leader sees them.
    ///
    /// # Errors
    /// If no leader answers; [`Control::own_status`] always does.
    pub async fn cluster(&self) -> Result<ClusterStatus> {
        self.backend().ask(&Question::Cluster).await
    }

    /// The routers, as this one sees them. Contacts no other router.
    pub fn own_status(&self) -> ClusterStatus {
        self.replicated_log().map_or_else(|_| Standalone::cluster(), |log| cluster_status(log))
    }

    /// This router's metrics. Cluster-wide ones come only from the leader, so that nothing is counted twice.
    /// Fails if the leadership is lost meanwhile.
    pub(crate) async fn metrics_snapshot(&self) -> Result<MetricsSnapshot> {
        let (views, sidecars): (Option<Vec<(PipelineId, PipelineView)>>, _) = match self.backend() {
            Backend::Cluster(routers) => (
                routers.ask_here(view::Question::Counters).await?,
                routers.ask_here(view::Question::Sidecars).await?,
            ),
            own @ Backend::Standalone(_) => {
                (own.ask(&Question::Pipelines).await?, Some(self.sidecars().await?))
            }
        };
        let mut pipelines = Vec::new();
        if let Some(views) = views {
            let mut views: BTreeMap<PipelineId, PipelineView> = views.into_iter().collect();
            for (id, state) in self.log().list().await? {
                if state.plan.is_some() && self.namespaces().has(&id.namespace) {
                    let view = views.remove(&id);
                    let live = view.as_ref().map(|v| v.live.clone()).unwrap_or_default();
                    let summary = summary(&id, &state, view.as_ref(), self.0.clock.wall_us());
                    pipelines.push((summary, live));
                }
            }
        }
        let commits = self.replicated_log().map(|log| log.latency()).unwrap_or_default();
        Ok(MetricsSnapshot {
            router: self.own_status(),
            commits,
            pipelines,
            sidecars: sidecars.unwrap_or_default(),
        })
    }

    /// Adds a router that was started with a new data directory. It catches up as a learner and then votes.
    ///
    /// # Errors
    /// `node-id-known`, `membership-refused`, `stale-cluster` if the members do not match the tag `expect`;
    /// or if it is unreachable or does not catch up in time.
    pub async fn add_router(&self, id: u64, address: &str, expect: Option<u64>) -> Result<()> {
        self.check_address(id, address).await?;
        let address = address.to_owned();
        let _: () = self.backend().ask(&Question::AddRouter { id, address, expect }).await?;
        self.backend().ask(&Question::PromoteRouter { id }).await
    }

    /// Checks that a router to be added is reachable and belongs to this cluster.
    ///
    /// # Errors
    /// `log-unanswered` if it does not respond, `node-refused` if it belongs to another cluster.
    pub async fn check_router(&self, id: u64, address: &str) -> Result<()> {
        self.check_address(id, address).await?;
        self.replicated_log()?
            .is_initialized(&NodeAddress { id, address: address.to_owned() })
            .await
            .map(drop)
    }

    /// Removes a router. Its id must not be used again.
    ///
    /// # Errors
    /// `unknown-member`, `membership-refused`, `stale-cluster` as above, or if no leader answers.
    pub async fn remove_router(&self, id: u64, expect: Option<u64>) -> Result<()> {
        self.replicated_log()?.member(id)?;
        self.backend().ask(&Question::RemoveRouter { id, expect }).await
    }
}

/// Appends a change, unless it only adds the reason for the previous one: the log marks a job as finished at
/// its last commit, and gives the reason once everything is published.
fn deduplicate_history(mut all: Vec<HistoryEntry>, change: HistoryEntry) -> Vec<HistoryEntry> {
    let same = |before: &&mut HistoryEntry| {
        let key = |c: &HistoryEntry| (c.what, c.phase, c.version, c.incarnation);
        change.what == What::Phase && key(before) == key(&change) && before.reason.is_empty()
    };
    match all.last_mut().filter(same) {
        Some(before) => before.reason = change.reason,
        None => all.push(change),
    }
    all
}

/// Makes a folder path absolute; leaves a URL unchanged.
fn absolute(location: &str) -> String {
    if location.contains("://") {
        return location.to_owned();
    }
    let path = std::path::absolute(location);
    path.map_or_else(|_| location.to_owned(), |path| path.display().to_string())
}

/// What [`Control::metrics_snapshot`] gives.
pub(crate) struct MetricsSnapshot {
    pub(crate) router: ClusterStatus,
    /// The number of log commands committed under this leader, and their total latency in seconds.
    pub(crate) commits: (u64, f64),
    pub(crate) pipelines: Vec<(PipelineSummary, Live)>,
    pub(crate) sidecars: Vec<SidecarStatus>,
}

/// The reason shown for a job between its last commit and its end.
const PUBLISHING: &str = "all rows are committed; the last of them are being published";

fn summary(
    id: &PipelineId,
    state: &PipelineState,
    view: Option<&PipelineView>,
    now_us: i64,
) -> PipelineSummary {
    let waiting = view.and_then(|v| v.waiting.clone());
    let assignment = view.and_then(|v| v.assignment.as_ref());
    let phase = state.visible_phase();
    // A pipeline that has ended or is stopping is not waiting, unless it has yet to close its windows.
    let waits = matches!(phase, Phase::Pending | Phase::Running | Phase::Degraded);
    let publishing = (phase != state.phase).then(|| PUBLISHING.to_owned());
    // The log keeps the phase while waiting for sidecars, as tasks may still run; users see that none is
    // known to.
    let waiting = waiting.filter(|_| waits || state.closing.is_some());
    let phase = if waiting.is_some() && waits { Phase::Pending } else { phase };
    let said = publishing.or_else(|| Some(state.reason.clone()).filter(|r| !r.is_empty()));
    PipelineSummary {
        namespace: id.namespace.clone(),
        name: id.name.clone(),
        version: state.version,
        phase,
        reason: waiting.or(said),
        incarnation: state.incarnation.0,
        epoch: state.committed.as_ref().map(|c| c.epoch.0),
        watermark_us: state.watermark.map(|w| w.0),
        watermark_lag_seconds: state.watermark.and_then(|w| lag(w, now_us)),
        sidecars: assignment
            .map(|a| a.members.iter().map(|m| m.sidecar.clone()).collect())
            .unwrap_or_default(),
        waiting: None,
        managed_by: None,
        done: BTreeMap::new(),
    }
}

/// Watermark lag in seconds; `None` without event time or after all sources have ended.
fn lag(watermark: Watermark, now_us: i64) -> Option<f64> {
    let behind = now_us.saturating_sub(watermark.0).max(0);
    (watermark != Watermark::MIN && watermark != Watermark::MAX).then_some(behind as f64 / 1e6)
}

fn placed(view: &PipelineView) -> Vec<PlacedTask> {
    let placement = view.assignment.as_ref().map(Assignment::placement).unwrap_or_default();
    let one = |(task, sidecar): (TaskId, String)| {
        let node = task.node.0;
        // A leader of an earlier version does not send the names.
        let name = view.names.get(node as usize).cloned().unwrap_or_else(|| format!("n{node}"));
        PlacedTask { node, name, subtask: task.subtask, sidecar }
    };
    placement.into_iter().map(one).collect()
}

/// As a node of the log sees it.
pub(crate) fn cluster_status(log: &ReplicatedLog) -> ClusterStatus {
    let status = log.status();
    let leadership = log.leadership();
    // A leader that no majority responds to does not count.
    let followed = |leader: &u64| *leader != status.node || leadership.leads;
    ClusterStatus {
        cluster: log.identity().cluster.clone(),
        node: status.node,
        term: status.term,
        leader: status.leader.filter(followed),
        last_entry: status.last,
        applied_entry: status.applied,
        snapshot_entry: status.snapshot,
        log_version: status.level,
        next_voters: status.next_voters,
        standstill_seconds: status.standstill.map(|since| since.as_secs()),
        routers: status.members.into_iter().map(|node| router_status(node, status.last)).collect(),
    }
}

fn router_status(node: NodeStatus, last: Option<u64>) -> RouterStatus {
    RouterStatus {
        id: node.member.id,
        address: node.member.address,
        role: match node.role {
            Role::Voter => VOTER.to_owned(),
            Role::Learner => "learner".to_owned(),
        },
        matched_entry: node.matched,
        lag_entries: node.matched.map(|matched| last.unwrap_or(0).saturating_sub(matched)),
        answers: match node.reach {
            Reach::Unknown => None,
            Reach::Answers => Some(true),
            Reach::Silent(_) => Some(false),
        },
        silent_seconds: match node.reach {
            Reach::Silent(since) => Some(since.as_secs()),
            Reach::Unknown | Reach::Answers => None,
        },
        log_version: node.level,
    }
}
