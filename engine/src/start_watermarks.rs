//! Restores each task's watermark after a restart.
//!
//! A task resumes with its watermark at the barrier. If that is unknown (after a plan edit or a change of
//! parallelism) or lagged behind its inputs, the task gets the combined watermark of its inputs.
//!
//! Tasks with windows, and those between them and the sources, are not raised to their inputs: a step may hold its
//! output back, and an idle input may count. They wait for the watermarks that their senders repeat at the start.

use std::collections::{BTreeMap, BTreeSet};

use conveyor_model::facts::StateKey;
use conveyor_model::manifest::{Manifest, NamedAck, TaskAck};
use conveyor_model::plan::{Mode, Node, NodeInput, Plan};
use conveyor_model::windows::Join;
use conveyor_model::{NodeId, TaskId, Watermark};

use crate::edge::watermarks::combined;
use crate::topology;

/// Watermarks of all tasks of a plan, and what was idle.
#[derive(Debug, Default)]
pub(crate) struct StartWatermarks {
    tasks: BTreeMap<TaskId, Mark>,
    greatest: BTreeMap<NodeId, Watermark>,
    idle: BTreeMap<String, BTreeSet<String>>,
}

/// A watermark, and whether it holds back downstream tasks.
type Mark = (Watermark, bool);

impl StartWatermarks {
    /// Restores the watermarks of `plan` from a manifest, except for the sources in `forgotten`.
    pub(crate) fn of(manifest: &Manifest, plan: &Plan, forgotten: &BTreeSet<String>) -> Self {
        // Also after a finished job: a step that emits updates keeps its watermark.
        let greatest = plan.nodes.iter().filter_map(|node| Some((node.id, greatest(manifest, node)?)));
        let mut all = Self { greatest: greatest.collect(), ..Self::default() };
        if manifest.finished {
            // A finished job that runs again may read rows older than those it read before.
            return all;
        }
        let newest = manifest.tasks.iter().filter_map(|t| t.ack.watermark).max().unwrap_or(Watermark::MIN);
        for node in &plan.nodes {
            let of_node = |t: &&NamedAck| t.node == node.name && !forgotten.contains(&t.node);
            let saved: Vec<Saved<'_>> = manifest
                .tasks
                .iter()
                .filter(of_node)
                .map(|t| Saved { ack: &t.ack, is_idle: is_idle(&t.ack, node, plan.mode, newest) })
                .collect();
            all.idle.insert(node.name.clone(), saved.iter().flat_map(Saved::idle_splits).collect());
            for subtask in 0..node.parallelism {
                let mark = all.mark(plan, node, subtask, &saved);
                all.tasks.insert(TaskId { node: node.id, subtask }, mark);
            }
        }
        all
    }

    /// Gives a new step the watermark of a removed one with the same windows and source, as after a rename, so that it
    /// writes none of them again. `limits` has the latest possible watermarks of steps.
    pub(crate) fn inherit(
        &mut self,
        manifest: &Manifest,
        before: &Plan,
        plan: &Plan,
        forgotten: &BTreeSet<String>,
        limits: &BTreeMap<String, Watermark>,
    ) {
        for node in windows_only_in(plan, before).filter(|_| !manifest.finished) {
            let sources = &topology::source_names(plan, node.id) - forgotten;
            let is_former = |old: &&Node| {
                has_same_windows(old, node) && !sources.is_disjoint(&topology::source_names(before, old.id))
            };
            let reached =
                windows_only_in(before, plan).filter(is_former).filter_map(|old| greatest(manifest, old));
            let limit = limits.get(&node.steps[0].id).copied().unwrap_or(Watermark::MAX);
            if let Some(watermark) = reached.filter(|&watermark| watermark <= limit).max() {
                self.greatest.insert(node.id, watermark);
                let tasks = (0..node.parallelism).map(|subtask| TaskId { node: node.id, subtask });
                self.tasks.extend(tasks.map(|task| (task, (watermark, true))));
            }
        }
    }

    fn mark(&self, plan: &Plan, node: &Node, subtask: u32, saved: &[Saved<'_>]) -> Mark {
        let same = saved.iter().find(|s| s.ack.task.subtask == subtask);
        let own = match same.filter(|_| saved.len() == node.parallelism as usize) {
            Some(same) => same.mark(),
            None if saved.is_empty() => (Watermark::MIN, true),
            None => combined(saved.iter().map(Saved::mark)),
        };
        if matches!(node.input, NodeInput::Source(_)) {
            return own;
        }
        if saved.iter().any(|saved| saved.ack.status.is_some())
            || topology::reaches(plan, node.id, topology::has_windows)
        {
            let least = saved.iter().map(|saved| saved.mark().0).min();
            return (least.unwrap_or(Watermark::MIN), true);
        }
        let senders = plan.inputs(node.id).flat_map(|edge| topology::senders(plan, edge, subtask));
        let (watermark, holds) = combined(senders.filter_map(|task| self.tasks.get(&task).copied()));
        (own.0.max(watermark), holds)
    }

    /// The watermark that a task starts from.
    pub(crate) fn task(&self, task: TaskId) -> Watermark {
        self.tasks.get(&task).map_or(Watermark::MIN, |(watermark, _)| *watermark)
    }

    /// An upper bound for the watermarks with which the subtasks of an `aggregate` start.
    pub(crate) fn greatest(&self, node: NodeId) -> Watermark {
        self.greatest.get(&node).copied().unwrap_or(Watermark::MIN)
    }

    /// A source's open splits that were idle.
    pub(crate) fn idle_splits(&self, node: &str) -> BTreeSet<String> {
        self.idle.get(node).cloned().unwrap_or_default()
    }
}

/// The greatest watermark of the tasks that had a node's name or the state of its first step.
fn greatest(manifest: &Manifest, node: &Node) -> Option<Watermark> {
    let step = &StateKey::step(&node.steps.first()?.id);
    let tasks = manifest.tasks.iter().filter(|t| t.node == node.name || t.ack.state.contains_key(step));
    let all =
        tasks.flat_map(|task| [task.ack.watermark, task.ack.status.and_then(|status| status.watermark)]);
    all.flatten().filter(|&watermark| watermark < Watermark::MAX).max()
}

/// The nodes with windows whose name `other` lacks.
fn windows_only_in<'p>(plan: &'p Plan, other: &'p Plan) -> impl Iterator<Item = &'p Node> {
    plan.nodes
        .iter()
        .filter(|node| topology::has_windows(node) && other.nodes.iter().all(|known| known.name != node.name))
}

fn has_same_windows(a: &Node, b: &Node) -> bool {
    let window = |node: &Node| Some(node.steps[0].grouping()?.window?.0);
    let condition = |node: &Node| Some(topology::settings::<Join>(node, Join::KEYWORD)?.times?.condition);
    a.steps[0].op.keyword() == b.steps[0].op.keyword()
        && window(a) == window(b)
        && condition(a) == condition(b)
}

/// What a task had acknowledged.
struct Saved<'a> {
    ack: &'a TaskAck,
    is_idle: bool,
}

impl Saved<'_> {
    fn mark(&self) -> Mark {
        (self.ack.watermark.unwrap_or(Watermark::MIN), !self.is_idle && !self.ack.finished)
    }

    fn idle_splits(&self) -> Vec<String> {
        match &self.ack.idle {
            Some(idle) => idle.splits.iter().cloned().collect(),
            None if self.is_idle => self.ack.positions.keys().cloned().collect(),
            None => Vec::new(),
        }
    }
}

/// Whether a source task was idle. Older manifests omit this, which could stall the watermark. There, a task
/// is idle if it had no rows in the epoch and has no open split or lags by more than its idle timeout.
fn is_idle(ack: &TaskAck, node: &Node, mode: Mode, newest: Watermark) -> bool {
    if let Some(idle) = &ack.idle {
        return idle.task;
    }
    let NodeInput::Source(source) = &node.input else { return false };
    let timeout_ms = source.event_time.as_ref().and_then(|e| e.idle_timeout_ms);
    let behind_us = newest.0.saturating_sub(ack.watermark.unwrap_or(Watermark::MIN).0);
    let far = timeout_ms.is_some_and(|ms| u64::try_from(behind_us).is_ok_and(|us| us / 1000 >= ms));
    mode == Mode::Streaming && ack.counters.rows_in == 0 && (far || ack.positions.values().all(|s| s.done))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use conveyor_model::manifest::Idle;
    use conveyor_model::plan::{EventTime, Late, Partition};
    use conveyor_model::{Incarnation, NodeId, Position, RowCounters, SplitState};

    use super::*;
    use crate::testing::plans::plan;

    /// Two subtasks of a source with an idle timeout of a second, a step and a sink.
    fn chain() -> Plan {
        let mut plan = plan(Mode::Streaming);
        let times = EventTime {
            column: "t".into(),
            allowed_lateness_ms: 0,
            idle_timeout_ms: Some(1000),
            late: Late::Keep,
            ..EventTime::default()
        };
        let source = plan.source("src", 2, Some(times));
        let step = plan.stage("step", 2, Vec::new());
        let sink = plan.sink("out", 1);
        plan.edge(source, step, Partition::RoundRobin);
        plan.edge(step, sink, Partition::RoundRobin);
        plan.0
    }

    fn ack(node: &str, subtask: u32, watermark: Option<i64>, rows_in: u64) -> NamedAck {
        let state = SplitState { position: Position(0.into()), done: false, event_time_max_us: watermark };
        let positions = watermark.map(|_| (format!("s{subtask}"), state)).into_iter().collect();
        let ack = TaskAck {
            task: TaskId { node: NodeId(0), subtask },
            positions: if node == "src" { positions } else { BTreeMap::new() },
            whole: false,
            state: BTreeMap::new(),
            staged: Vec::new(),
            dead_letters: Vec::new(),
            counters: RowCounters { rows_in, ..RowCounters::default() },
            watermark: watermark.map(Watermark),
            idle: None,
            status: None,
            finished: false,
        };
        NamedAck { node: node.into(), ack }
    }

    fn manifest(tasks: Vec<NamedAck>) -> Manifest {
        Manifest {
            format: conveyor_model::manifest::FORMAT,
            pipeline: chain().pipeline,
            plan_version: 1,
            plan: None,
            incarnation: Incarnation(1),
            epoch: conveyor_model::Epoch(1),
            parent: None,
            tasks,
            watermark: None,
            finished: false,
            totals: BTreeMap::new(),
            rejected: BTreeMap::new(),
            forgotten: None,
            restored: None,
            undone_replays: Default::default(),
            run: None,
            missing_rows: Default::default(),
            written_us: 0,
        }
    }

    /// Watermarks of all tasks, in plan order.
    fn marks(manifest: &Manifest, plan: &Plan) -> Vec<i64> {
        let marks = StartWatermarks::of(manifest, plan, &BTreeSet::new());
        marks.tasks.values().map(|(watermark, _)| watermark.0).collect()
    }

    #[test]
    fn an_older_manifest_whose_watermark_stood_still_goes_on() {
        const NONE: i64 = i64::MIN;
        let rest = |at: Option<i64>| [ack("step", 0, at, 9), ack("step", 1, at, 9), ack("out", 0, at, 9)];
        let saved = |first, second, at| manifest([vec![first, second], rest(at).to_vec()].concat());
        let empty = saved(ack("src", 0, Some(9_000_000), 5), ack("src", 1, None, 0), None);
        assert_eq!(marks(&empty, &chain()), [9_000_000, NONE, 9_000_000, 9_000_000, 9_000_000]);
        let idle = saved(ack("src", 0, Some(9_000_000), 5), ack("src", 1, Some(70), 0), Some(70));
        assert_eq!(marks(&idle, &chain()), [9_000_000, 70, 9_000_000, 9_000_000, 9_000_000]);
        let quiet = StartWatermarks::of(&idle, &chain(), &BTreeSet::new()).idle_splits("src");
        assert_eq!(quiet, BTreeSet::from(["s1".to_owned()]));
        let near = saved(ack("src", 0, Some(900_000), 5), ack("src", 1, Some(70), 0), Some(70));
        assert_eq!(
            marks(&near, &chain()),
            [900_000, 70, 70, 70, 70],
            "it has been quiet for less than its timeout"
        );
        let slow = saved(ack("src", 0, Some(9_000_000), 5), ack("src", 1, Some(70), 1), Some(70));
        assert_eq!(marks(&slow, &chain()), [9_000_000, 70, 70, 70, 70], "it is slow, not idle");
    }

    #[test]
    fn each_subtask_has_its_own_again_and_others_what_all_had() {
        let mut saved = manifest(vec![
            ack("src", 0, Some(50), 1),
            ack("src", 1, Some(90), 1),
            ack("step", 0, Some(60), 1),
            ack("step", 1, Some(55), 1),
            ack("out", 0, Some(55), 1),
        ]);
        assert_eq!(marks(&saved, &chain()), [50, 90, 60, 55, 55]);
        let mut wider = chain();
        wider.nodes[0].parallelism = 3;
        assert_eq!(marks(&saved, &wider), [50, 50, 50, 60, 55, 55]);
        saved.tasks[0].ack.idle = Some(Idle { task: true, ..Idle::default() });
        assert_eq!(marks(&saved, &wider), [90, 90, 90, 90, 90, 90], "an idle one holds nobody back");
        saved.finished = true;
        assert_eq!(marks(&saved, &chain()), Vec::<i64>::new(), "a finished job begins again");
    }
}
