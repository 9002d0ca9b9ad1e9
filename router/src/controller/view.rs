//! Status queries on the control loop's state.

use std::collections::BTreeMap;

use conveyor_api::windows::StepWindows;
use conveyor_epoch::{Durations, EpochSnapshot};
use conveyor_model::PipelineId;
use conveyor_model::cold_sort::ColdSort as _;
use conveyor_model::log::Phase;
use conveyor_model::plan::Plan;
use conveyor_proto::v1;
use serde::{Deserialize, Serialize};

use super::Controller;
use super::entry::Entry;
use crate::assignment::Assignment;
use crate::control::types::{
    DurationBucket, EdgeStatus, EpochStatus, Live, NodeStatus, ServiceStatus, SetAsideFile, SidecarStatus,
    WaitStatus,
};
use crate::monitor::{Measured, Reports};
use crate::services::{Need, RowHosts};
use crate::sidecars::Sidecar;

/// A status query.
pub(crate) enum Question {
    /// All pipelines, without counters: `Vec<(PipelineId, PipelineView)>`.
    Pipelines,
    /// The same with their counters.
    Counters,
    /// One pipeline with its counters: `Option<PipelineView>`.
    Pipeline(PipelineId),
    /// The figures of all pipelines, or all measurements of one: `Vec<(PipelineId, Measured)>`.
    Measured(Option<PipelineId>),
    /// `Option<Timeline>`.
    Timeline(PipelineId),
    /// All sidecars: `Vec<SidecarStatus>`.
    Sidecars,
    /// The sidecars that can reach a service: `Result<BTreeSet<String>, String>`.
    Hosts(Need),
    /// The sidecars for a request for rows: `Result<Vec<String>, String>`.
    RowHosts(PipelineId, RowHosts),
}

/// A query's result, as the JSON that is sent to the caller.
pub(crate) type Answer = serde_json::Value;

/// A pipeline as the leader runs it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct PipelineView {
    /// Its assignment.
    pub(crate) assignment: Option<Assignment>,
    /// Why it cannot run now.
    pub(crate) waiting: Option<String>,
    pub(crate) live: Live,
    /// Names of the nodes that run, by their numbers.
    #[serde(default)]
    pub(crate) names: Vec<String>,
    /// The plan that runs has a step that can have open windows.
    #[serde(default)]
    pub(crate) has_windows: bool,
}

impl Controller {
    pub(super) fn look(&self, question: &Question) -> Answer {
        match question {
            Question::Pipelines => self.views(false),
            Question::Counters => self.views(true),
            Question::Pipeline(id) => json(&self.entries.get(id).map(|entry| self.view(entry, true))),
            Question::Timeline(id) => json(
                &self.entries.get(id).map(|entry| entry.monitor.history.timeline(&entry.epochs.recent())),
            ),
            Question::Measured(only) => {
                let wanted = self.entries.iter().filter(|(id, entry)| {
                    entry.state.plan.is_some() && only.as_ref().is_none_or(|only| only == *id)
                });
                json(&wanted.map(|(id, entry)| (id, measured(entry, only.is_some()))).collect::<Vec<_>>())
            }
            Question::Sidecars => {
                let status = |(name, sidecar): (&String, &Sidecar)| {
                    let tasks = self.loads.get(name).map_or(0, |l| l.tasks);
                    status(sidecar, tasks, self.now_us())
                };
                json(&self.fleet.iter().map(status).collect::<Vec<_>>())
            }
            Question::RowHosts(id, wanted) => json(&self.row_hosts(id, wanted)),
            Question::Hosts(need) => json(&need.hosts(&self.fleet.available().collect::<Vec<_>>())),
        }
    }

    fn views(&self, counters: bool) -> Answer {
        let all: Vec<(&PipelineId, PipelineView)> =
            self.entries.iter().map(|(id, entry)| (id, self.view(entry, counters))).collect();
        json(&all)
    }

    fn view(&self, entry: &Entry, counters: bool) -> PipelineView {
        let deployment = entry.run.as_ref().and_then(|r| r.deployment.as_ref());
        let (failures, last_failure) = failures(entry, deployment.is_some_and(|c| c.has_committed()));
        let mut view = PipelineView {
            assignment: deployment.map(|c| c.assignment.clone()),
            waiting: self.awaited_raise().or_else(|| entry.waiting.clone()),
            live: Live { failures, last_failure, ..Live::default() },
            ..PipelineView::default()
        };
        if let Some(deployment) = deployment.filter(|_| counters) {
            view.count(&deployment.runs, &entry.metrics, &entry.epochs.snapshot(self.now_us()));
        }
        view
    }
}

impl PipelineView {
    /// Adds the counters of the members that run `plan`.
    pub(crate) fn count(&mut self, plan: &Plan, reports: &Reports, epochs: &EpochSnapshot) {
        self.has_windows = StepWindows::are_possible(plan);
        let Self { live, names, .. } = self;
        live.epochs = Some(EpochStatus {
            commits: epochs.commits,
            failures: epochs.failures,
            age_seconds: epochs.age_seconds,
            last_duration_seconds: epochs.last_duration_seconds,
            duration_seconds: epochs.durations.seconds,
            durations: durations(&epochs.durations),
        });
        *names = plan.nodes.iter().map(|node| node.name.clone()).collect();
        live.nodes = nodes(reports.values());
        live.nodes.cold_sort_by_key(|node| names.iter().position(|name| *name == node.name));
        live.edges = edges(reports.values());
        for edge in &mut live.edges {
            edge.senders = senders(plan, &edge.name);
        }
    }
}

fn measured(entry: &Entry, detail: bool) -> Measured {
    let mut measured = entry.monitor.measured(detail);
    // Without a deployment, the pipeline may have been reset since its last commit here.
    let last = entry.deployment_of(entry.state.incarnation).and_then(|_| entry.epochs.last_commit());
    measured.figures.dead_letters = last.map(|last| last.dead_letters);
    measured.figures.committed_at_us = last.map(|last| last.at_us);
    if let Some(deployment) = entry.run.as_ref().and_then(|run| run.deployment.as_ref()) {
        measured.figures.listeners =
            entry.ports.iter().filter_map(|port| port.listener(&deployment.assignment)).collect();
    }
    measured
}

/// Consecutive failures and the last error. A permanently failed pipeline has at least one, even from an
/// earlier leader.
fn failures(entry: &Entry, committed: bool) -> (u32, Option<String>) {
    let last = entry.restarts.last.clone();
    if entry.state.phase == Phase::Failed {
        let reason = Some(entry.state.reason.clone()).filter(|reason| !reason.is_empty());
        return (entry.restarts.failures.max(1), last.or(reason));
    }
    (if committed { 0 } else { entry.restarts.failures }, last)
}

/// Tasks that send on an edge.
fn senders(plan: &Plan, edge: &str) -> u32 {
    let found = plan.edges.iter().find(|e| e.name == edge);
    found.map_or(1, |e| plan.node(e.from).parallelism)
}

fn json(value: &impl Serialize) -> Answer {
    serde_json::to_value(value).expect("views are JSON with text keys")
}

fn durations(durations: &Durations) -> Vec<DurationBucket> {
    let one = |&(bound, epochs): &(f64, u64)| DurationBucket {
        at_most_seconds: (bound < f64::MAX).then_some(bound),
        epochs,
    };
    durations.buckets.iter().map(one).collect()
}

/// Counters of all members together, by node.
pub(crate) fn nodes<'a>(members: impl Iterator<Item = &'a v1::MemberMetrics>) -> Vec<NodeStatus> {
    let mut all: BTreeMap<&str, NodeStatus> = BTreeMap::new();
    for one in members.flat_map(|m| &m.nodes) {
        let first = !all.contains_key(one.name.as_str());
        let node = all.entry(&one.name).or_default();
        node.name.clone_from(&one.name);
        node.counters.add(&one.counters.unwrap_or_default().into());
        for (code, rows) in &one.rejected {
            *node.rejected.entry(code.clone()).or_default() += rows;
        }
        // A subtask without a watermark holds back the whole node.
        node.watermark_us = if first { one.watermark } else { node.watermark_us.min(one.watermark) };
        node.idle = one.idle && (first || node.idle);
        node.set_aside.count += one.set_aside;
        let newest =
            one.aside.iter().map(|f| SetAsideFile { name: f.name.clone(), reason: f.reason.clone() });
        node.set_aside.newest.extend(newest);
        if let Some(wait) = &one.waits
            && node.waits.as_ref().is_none_or(|longest| longest.seconds < wait.seconds)
        {
            node.waits = Some(WaitStatus { reason: wait.why.clone(), seconds: wait.seconds });
        }
    }
    all.into_values().collect()
}

/// Counters of all members together, by edge.
fn edges<'a>(members: impl Iterator<Item = &'a v1::MemberMetrics>) -> Vec<EdgeStatus> {
    let mut all: BTreeMap<&str, EdgeStatus> = BTreeMap::new();
    for one in members.flat_map(|m| &m.edges) {
        let edge = all.entry(&one.name).or_default();
        edge.name.clone_from(&one.name);
        edge.rows += one.rows;
        edge.bytes += one.bytes;
        edge.batches += one.batches;
        edge.credits_available += one.credits_available;
        edge.window_bytes += one.window;
        edge.starved_seconds += one.starved_seconds;
    }
    all.into_values().collect()
}

fn status(sidecar: &Sidecar, tasks: u32, now_us: u64) -> SidecarStatus {
    let hello = &sidecar.hello;
    let given = |text: &String| (!text.is_empty()).then(|| text.clone());
    let service = |s: &v1::FoundService| ServiceStatus {
        address: s.address.clone(),
        protocol: s.protocol.clone(),
        names: s.names.clone(),
        name: given(&s.name),
        kind: given(&s.kind),
        version: given(&s.version),
    };
    SidecarStatus {
        id: hello.sidecar.clone(),
        boot: hello.boot.clone(),
        endpoint: hello.endpoint.clone(),
        version: hello.version.clone(),
        log_version: Some(hello.level),
        labels: hello.labels.iter().map(|(k, v)| (k.clone(), v.clone())).collect(),
        sources: hello.sources.clone(),
        sinks: hello.sinks.clone(),
        lookups: hello.lookups.clone(),
        cores: hello.cores,
        memory_bytes: hello.memory_bytes,
        resident_bytes: sidecar.resident_bytes,
        cpu_cores: sidecar.cpu_cores,
        attached: sidecar.session.is_some(),
        draining: sidecar.draining,
        lease_ms: sidecar.expires_us.saturating_sub(now_us) / 1000,
        tasks,
        pipelines: sidecar.running.iter().map(|(id, _)| id.to_string()).collect(),
        services: sidecar.services.iter().map(service).collect(),
        only_services: hello.only_services,
        allow_python: hello.starts_processes,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(rows_in: u64, watermark: Option<i64>, idle: bool) -> v1::MemberMetrics {
        let counters = Some(v1::RowCounters { rows_in, ..v1::RowCounters::default() });
        let node =
            v1::NodeMetrics { name: "n".into(), counters, watermark, idle, ..v1::NodeMetrics::default() };
        v1::MemberMetrics { nodes: vec![node], ..v1::MemberMetrics::default() }
    }

    #[test]
    fn members_are_added_up_and_the_slowest_watermark_counts() {
        let all = nodes([node(3, Some(9), true), node(4, Some(7), true)].iter());
        assert_eq!((all[0].counters.rows_in, all[0].watermark_us, all[0].idle), (7, Some(7), true));
        let all = nodes([node(3, Some(9), true), node(4, None, false)].iter());
        assert_eq!((all[0].watermark_us, all[0].idle), (None, false));
    }
}
