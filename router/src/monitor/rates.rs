//! Computes the rates of stages and links from members' reports, and adds them up.

use std::collections::{BTreeMap, VecDeque};

use conveyor_api::activity::{Backlog, Figures, LinkActivity, NodeWait, StageActivity};
use conveyor_model::Watermark;
use conveyor_model::cold_sort::ColdSort as _;
use conveyor_model::facts::EdgeName;
use conveyor_model::plan::{NodeInput, NodeOutput, Plan};
use conveyor_proto::v1;

use super::{Measured, Reports};
use crate::controller::view;
use crate::graph;

/// One member's counters now and, if there are any, some seconds before.
struct Change<'a, T> {
    now: &'a T,
    before: Option<(&'a T, f64)>,
}

impl<T> Change<'_, T> {
    fn rate(&self, counter: impl Fn(&T) -> f64) -> Option<f64> {
        self.before.map(|(before, seconds)| (counter(self.now) - counter(before)).max(0.0) / seconds)
    }
}

/// The changes that all members report, by the name of the stage or edge.
type Changes<'a, T> = BTreeMap<&'a str, Vec<Change<'a, T>>>;

/// Measures a plan from its members' newest reports and `earlier` ones, oldest first.
pub(super) fn measure(plan: &Plan, reports: &Reports, earlier: &VecDeque<Reports>) -> Measured {
    let nodes = view::nodes(reports.values());
    let waits =
        nodes.iter().filter_map(|node| Some(NodeWait { node: node.name.clone(), wait: node.waits.clone()? }));
    let mut measured = Measured::default();
    measured.figures.waits = waits.collect();
    measured.figures.waits.cold_sort_by(|a, b| b.wait.seconds.total_cmp(&a.wait.seconds));
    // Sums without the stages of one member would be too low.
    if reports.values().any(|report| report.stages.is_empty()) {
        return measured;
    }
    let stages = changes(reports, earlier, |report| &report.stages, |stage| &stage.id);
    let edges = changes(reports, earlier, |report| &report.edges, |edge| &edge.name);
    let starved = |name: &str, senders: u32| {
        Some(rate(edges.get(name)?, |edge| edge.starved_seconds)? / f64::from(senders))
    };
    let (mut sources, mut sinks) = (Vec::new(), Vec::new());
    for node in &plan.nodes {
        let backpressure =
            sum(plan.outputs(node.id).map(|edge| starved(&edge.name, node.parallelism))).map(share);
        let watermark_us =
            nodes.iter().find(|status| status.name == node.name).and_then(|status| status.watermark_us);
        let watermark_us = watermark_us.filter(|us| *us != Watermark::MAX.0);
        sources.extend(matches!(node.input, NodeInput::Source(_)).then_some(measured.stages.len()));
        for id in node.stage_ids() {
            let counted = stages.get(id.as_str()).map(|members| stage(members)).unwrap_or_default();
            measured.stages.push(StageActivity { id, backpressure, watermark_us, ..counted });
        }
        sinks.extend(matches!(node.output, NodeOutput::Sink(_)).then_some(measured.stages.len() - 1));
    }
    for link in graph::links(plan) {
        let (rows_per_second, backpressure) =
            match plan.edges.iter().find(|edge| !link.fused && edge.name == link.id) {
                Some(edge) => (
                    edges.get(link.id.as_str()).and_then(|members| rate(members, |edge| edge.rows as f64)),
                    sum(plan
                        .outputs(edge.from)
                        .filter(|one| {
                            one.name == edge.name
                                || EdgeName::parse(&one.name).accompanies(&EdgeName::parse(&edge.name))
                        })
                        .map(|one| starved(&one.name, plan.node(edge.from).parallelism)))
                    .map(share),
                ),
                None => (
                    stages
                        .get(link.from.as_str())
                        .and_then(|members| rate(members, |stage| stage.rows_out as f64)),
                    None,
                ),
            };
        measured.links.push(LinkActivity { id: link.id, rows_per_second, backpressure });
    }
    let all = &measured.stages;
    let latencies = stages.values().flatten().filter_map(|member| member.now.latency_seconds);
    measured.figures = Figures {
        rows_in_per_second: sum(sources.iter().map(|at| all[*at].rows_in_per_second)),
        rows_out_per_second: sum(sinks.iter().map(|at| all[*at].rows_out_per_second)),
        errors_per_second: sum(all.iter().map(|stage| stage.errors_per_second)),
        latency_seconds: latencies.reduce(f64::max).map(round),
        backlog: all.iter().filter_map(|stage| stage.backlog).reduce(add_sources),
        ..measured.figures
    };
    measured
}

/// Pairs each item of the members' reports with the oldest earlier one of the same member and incarnation.
fn changes<'a, T>(
    reports: &'a Reports,
    earlier: &'a VecDeque<Reports>,
    items: fn(&v1::MemberMetrics) -> &[T],
    name: fn(&T) -> &str,
) -> Changes<'a, T> {
    let mut all = Changes::new();
    for (member, report) in reports {
        let mut olds = earlier.iter().filter_map(|reports| reports.get(member));
        let old = olds.find(|old| old.incarnation == report.incarnation).and_then(|old| {
            let elapsed_us = report.at_us?.checked_sub(old.at_us?).filter(|us| *us > 0)?;
            Some((items(old), elapsed_us as f64 / 1e6))
        });
        for (at, now) in items(report).iter().enumerate() {
            let before = old.and_then(|(old, seconds)| {
                Some((old.get(at).filter(|old| name(old) == name(now))?, seconds))
            });
            all.entry(name(now)).or_default().push(Change { now, before });
        }
    }
    all
}

fn stage(members: &[Change<'_, v1::StageMetrics>]) -> StageActivity {
    let now = || members.iter().map(|member| member.now);
    let mut subtasks = members.iter().flat_map(|member| {
        (0..member.now.busy_seconds.len())
            .map(|at| member.rate(|stage| stage.busy_seconds.get(at).copied().unwrap_or(0.0)))
    });
    let backlog = Backlog {
        records: now().map(|stage| stage.backlog_records).sum(),
        bytes: now().map(|stage| stage.backlog_bytes).sum(),
        files: now().map(|stage| stage.backlog_files).sum(),
    };
    let states = || now().filter_map(|stage| stage.state);
    let sessions = states().any(|state| state.sessions);
    StageActivity {
        rows_in: now().map(|stage| stage.rows_in).sum(),
        rows_out: now().map(|stage| stage.rows_out).sum(),
        errors: now().map(|stage| stage.errors).sum(),
        busy_seconds: round(now().flat_map(|stage| &stage.busy_seconds).sum()),
        rows_in_per_second: rate(members, |stage| stage.rows_in as f64),
        rows_out_per_second: rate(members, |stage| stage.rows_out as f64),
        errors_per_second: rate(members, |stage| stage.errors as f64),
        busy: subtasks.try_fold(0.0, |most, busy| Some(f64::max(most, busy?))).map(share),
        late_rows: now().map(|stage| stage.late_rows).sum(),
        state_bytes: states().map(|state| state.bytes).reduce(u64::saturating_add),
        open_windows: states().map(|state| state.open_windows).reduce(if sessions {
            u64::saturating_add
        } else {
            u64::max
        }),
        backlog: Some(backlog).filter(|backlog| *backlog != Backlog::default()),
        ..StageActivity::default()
    }
}

/// Sources count in different units, so each unit is summed over those that have it.
fn add_sources(a: Backlog, b: Backlog) -> Backlog {
    let add = |a: Option<u64>, b: Option<u64>| a.into_iter().chain(b).reduce(u64::saturating_add);
    Backlog { records: add(a.records, b.records), bytes: add(a.bytes, b.bytes), files: add(a.files, b.files) }
}

fn rate<T>(members: &[Change<'_, T>], counter: fn(&T) -> f64) -> Option<f64> {
    sum(members.iter().map(|member| member.rate(counter)))
}

/// Unknown if any part is.
fn sum(mut parts: impl Iterator<Item = Option<f64>>) -> Option<f64> {
    parts.try_fold(0.0, |total, part| Some(total + part?)).map(round)
}

fn share(value: f64) -> f64 {
    round(value.min(1.0))
}

/// Further digits are noise, and would triple the size of a history in JSON.
fn round(value: f64) -> f64 {
    (value * 1e3).round() / 1e3
}
