//! The open windows of a committed epoch, and what they wait for.

use std::collections::BTreeSet;
use std::fmt;

use conveyor_model::Watermark;
use conveyor_model::facts::RecordsSplit;
use conveyor_model::manifest::{Manifest, NamedAck, TaskAck};
use conveyor_model::plan::{Node, NodeInput, Plan};
use conveyor_model::step::{Op, Step};
use conveyor_model::windows::Join;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The state of an `aggregate`, `top` or `join` at the last commit. Times are in microseconds since 1970.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct StepWindows {
    /// Name of the step.
    pub step: String,
    /// Windows whose results are not written yet: all sessions, or the other windows of the subtask that has most.
    pub open: u64,
    /// The end of the first of them. Absent if they have none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oldest_end_us: Option<i64>,
    /// The end of the last of them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub newest_end_us: Option<i64>,
    /// The watermark of the step's input.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub watermark_us: Option<i64>,
    /// Size of the state, in memory and on disk.
    pub state_bytes: u64,
    /// Rows or groups in the state.
    pub rows_held: u64,
    /// In a result that follows changes: the rows that have failed in this step or right after it, and that the source still has.
    /// The result is incomplete until they are corrected there. Absent if there are none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub missing_rows: Option<u64>,
    /// The input that holds back the watermark. Absent if no window is open, or if they close at the end of input.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waits_for: Option<AwaitedInput>,
    /// What closes the open windows, apart from a final drain.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub help: Option<String>,
}

/// The input of a step that is furthest behind in event time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct AwaitedInput {
    /// Name of the source.
    pub source: String,
    /// Its file or partition. Absent if all of them are finished or idle.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub split: Option<String>,
}

impl StepWindows {
    /// Whether a plan has a step that can have open windows.
    pub fn are_possible(plan: &Plan) -> bool {
        plan.nodes.iter().flat_map(|node| &node.steps).any(Step::folds_rows)
    }

    /// The steps of `plan` that have state in an epoch, which an earlier plan may have committed.
    pub fn all(plan: &Plan, epoch: &Manifest) -> Vec<Self> {
        plan.nodes.iter().filter_map(|node| Self::of(plan, node, epoch)).collect()
    }

    fn of(plan: &Plan, node: &Node, epoch: &Manifest) -> Option<Self> {
        let step = node.steps.first().filter(|step| step.folds_rows())?;
        // An edit may have renamed the node of an unnamed step.
        let has_state = |task: &&NamedAck| task.ack.state.keys().any(|key| key.step_id() == Some(&step.id));
        let (subtasks, sessions) = (epoch.tasks.iter().filter(has_state), step.has_sessions());
        let status = subtasks.filter_map(|task| task.ack.status).reduce(|a, b| a.plus(b, sessions))?;
        let time = |at: Option<Watermark>| {
            at.filter(|at| ![Watermark::MIN, Watermark::MAX].contains(at)).map(|at| at.0)
        };
        let is_open = status.open_windows > 0;
        let oldest_end_us = time(status.oldest_end).filter(|_| is_open);
        let waits_for = oldest_end_us.filter(|_| by_watermark(step)).and_then(|_| slowest(plan, node, epoch));
        let help = match &waits_for {
            None => "windows close when the job has read all its input",
            Some(awaited) if has_idle_timeout(plan, &awaited.source) => {
                "windows close when newer rows arrive there, or when it has been quiet for its `idleTimeout` and another input is ahead. \
                 With `maxLag` in its `eventTime`, they follow the clock"
            }
            Some(_) => {
                "windows close when newer rows arrive there. If it stays quiet, set `idleTimeout` in its `eventTime` to \
                 follow the other inputs, or `maxLag` to follow the clock"
            }
        };
        Some(Self {
            step: step.name.clone(),
            open: status.open_windows,
            oldest_end_us,
            newest_end_us: time(status.newest_end).filter(|_| is_open),
            watermark_us: time(status.watermark),
            state_bytes: status.bytes,
            rows_held: status.rows_held,
            missing_rows: epoch.missing_rows.get(&step.id).copied(),
            waits_for,
            help: is_open.then(|| help.to_owned()),
        })
    }
}

/// One line: how many windows are open, which, and what they wait for.
impl fmt::Display for StepWindows {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.open {
            // The count is a lower bound: all waiting rows of a join count as one.
            1 if self.oldest_end_us < self.newest_end_us => write!(f, "{}: several open windows", self.step)?,
            1 => write!(f, "{}: 1 open window", self.step)?,
            open => write!(f, "{}: {open} open windows", self.step)?,
        }
        match (self.oldest_end_us.map(Watermark), self.newest_end_us.map(Watermark)) {
            (Some(first), Some(last)) if first < last => write!(f, ", ending from {first} to {last}")?,
            (Some(end), _) => write!(f, ", ending at {end}")?,
            (None, _) => {}
        }
        let Some(AwaitedInput { source, split }) = &self.waits_for else { return Ok(()) };
        let watermark = self.watermark_us.map_or(Watermark::MIN, Watermark);
        write!(f, "; the watermark ({watermark}) waits for the source `{source}`")?;
        split.iter().try_for_each(|split| write!(f, ", split `{split}`"))
    }
}

fn has_idle_timeout(plan: &Plan, name: &str) -> bool {
    let mut times =
        plan.sources().filter(|(_, source)| source.name == name).flat_map(|(_, source)| &source.event_time);
    times.any(|time| time.idle_timeout_ms.is_some())
}

/// Whether the step closes windows before the end of input.
fn by_watermark(step: &Step) -> bool {
    match &step.op {
        Op::Extension(join) if step.is_join() => {
            join.settings().is_ok_and(|join: Join| join.retention.by_watermark)
        }
        _ => step.grouping().is_some_and(|grouping| grouping.retention.by_watermark),
    }
}

/// The source before `node` with the least watermark. Idle subtasks count only if all are idle.
fn slowest(plan: &Plan, node: &Node, epoch: &Manifest) -> Option<AwaitedInput> {
    let (mut upstream, mut subtasks) = (BTreeSet::from([node.id]), Vec::new());
    for node in plan.nodes.iter().rev() {
        if !upstream.contains(&node.id) {
            continue;
        }
        upstream.extend(plan.inputs(node.id).map(|edge| edge.from));
        if let NodeInput::Source(source) = &node.input {
            let reading = epoch.tasks.iter().filter(|task| task.node == node.name && !task.ack.finished);
            subtasks.extend(reading.map(|task| (&source.name, &task.ack)));
        }
    }
    let is_idle = |ack: &TaskAck| ack.idle.as_ref().is_some_and(|idle| idle.task);
    let (source, ack) = subtasks.into_iter().min_by_key(|(_, ack)| (is_idle(ack), ack.watermark))?;
    let holding = ack.positions.iter().filter(|(split, state)| {
        let is_idle = ack.idle.as_ref().is_some_and(|idle| idle.splits.contains(*split));
        !state.done && !is_idle && RecordsSplit::parse(split).is_none()
    });
    let split = holding.min_by_key(|(_, state)| state.event_time_max_us).map(|(split, _)| split.clone());
    Some(AwaitedInput { source: source.clone(), split })
}
