//! Ends the plan of a replay at each `aggregate`, `top` or `join`, with a sink into its inbox. Refuses it if the step no longer holds its state.

use conveyor_model::functions;
use conveyor_model::transform::RemoteStep;
use std::collections::{BTreeMap, BTreeSet};

use conveyor_engine::{PORTS, carries_dead_letters, has_kept, inbox_key, input_name};
use conveyor_model::connector::Registry;
use conveyor_model::manifest::{Manifest, TaskAck};
use conveyor_model::plan::{
    Delivery, Edge, Mode, Node, NodeInput, NodeOutput, Partition, Plan, Port, Retry, SinkPlan,
};
use conveyor_model::runs::{self, LaterRuns, Output, Roles};
use conveyor_model::step::{Op, Step};
use conveyor_model::windows::{Emit, Join, JoinType, TimeCondition};
use conveyor_model::{Error, NodeId, Result};

use super::inbox_sink::{Input, SPEC, damaged};
use crate::codes;

const READ_AGAIN: &str = "correct the input and read it again with `--reset`, or purge these dead letters";

pub(super) fn has_state(node: &Node) -> bool {
    node.steps.first().is_some_and(Step::folds_rows)
}

fn needs_groups(step: &Step) -> bool {
    matches!(RemoteStep::of(&step.op), Ok(Some(of)) if functions::group_key(&of.config).is_some())
}

/// Whether a step's results depend on rows that a replay does not have.
pub(super) fn needs_other_rows(step: &Step) -> bool {
    step.folds_rows() || needs_groups(step)
}

pub(super) fn is_inbox(node: &Node) -> bool {
    matches!(&node.output, NodeOutput::Sink(sink) if sink.connector == SPEC.name)
}

/// The error for rows whose results are final.
pub(super) fn closed(why: String) -> Error {
    Error::bad_input(codes::REPLAY_INTO_STATE, why).help(format!(
        "without a join or `over`, `--apart` groups them among themselves, and writes further rows for the same keys and windows; or {READ_AGAIN}"
    ))
}

/// The error for rows that would reach a function without the other rows of their group.
pub(super) fn splits_group(replay: &Plan, apart: bool) -> Option<Error> {
    let mut reached = BTreeSet::from([NodeId(0)]);
    while let Some(node) = reached.pop_first().map(|id| replay.node(id)) {
        if let Some(step) = node.steps.iter().find(|step| needs_groups(step)) {
            let why = format!("the function `{}` needs all rows of a group at once", step.name);
            return Some(Error::bad_input(codes::REPLAY_INTO_STATE, why).help(READ_AGAIN));
        }
        reached.extend(replay.outputs(node.id).map(|edge| edge.to).filter(|_| apart || !has_state(node)));
    }
    None
}

/// For each input of a join, what its rows can name as their source.
pub(super) fn sources(plan: &Plan, join: &Node) -> [BTreeSet<String>; 2] {
    PORTS.map(|port| {
        let mut open: BTreeSet<NodeId> =
            plan.inputs(join.id).filter(|edge| edge.port() == port).map(|edge| edge.from).collect();
        let mut names = BTreeSet::new();
        while let Some(node) = open.pop_last().map(|id| plan.node(id)) {
            if let NodeInput::Source(source) = &node.input {
                names.insert(source.name.clone());
            }
            names.extend(node.steps.iter().map(|step| step.name.clone()));
            open.extend(plan.inputs(node.id).map(|edge| edge.from));
        }
        names
    })
}

/// A pipeline with its newest checkpoint.
pub(super) struct Held<'a> {
    pub(super) plan: &'a Plan,
    pub(super) checkpoint: Option<Manifest>,
    pub(super) registry: &'a Registry,
}

impl Held<'_> {
    /// The part of `replay` that comes before these steps, with their inboxes as sinks.
    pub(super) fn cut(&self, replay: &Plan) -> Result<Plan> {
        let mut cut = Plan { nodes: Vec::new(), edges: Vec::new(), ..replay.clone() };
        let mut numbers = BTreeMap::<NodeId, Vec<NodeId>>::new();
        for (node, port) in replay.nodes.iter().flat_map(|node| PORTS.map(|port| (node, port))) {
            let (to, first) = (NodeId(cut.nodes.len() as u32), cut.edges.len());
            for edge in replay.inputs(node.id).filter(|edge| edge.port() == port) {
                let is_from_inbox = has_state(replay.node(edge.from));
                let partition = if is_from_inbox || has_state(node) {
                    Partition::RoundRobin
                } else {
                    edge.partition.clone()
                };
                let senders =
                    numbers.get(&edge.from).filter(|_| !is_from_inbox || carries_dead_letters(edge));
                cut.edges.extend(senders.into_iter().flatten().map(|&from| Edge {
                    from,
                    to,
                    partition: partition.clone(),
                    ..edge.clone()
                }));
            }
            let kept = match cut.edges.get(first) {
                Some(edge) if has_state(node) => self.inbox(node, edge, replay)?,
                None if !cut.nodes.is_empty() => continue,
                _ => node.clone(),
            };
            numbers.entry(node.id).or_default().push(to);
            cut.nodes.push(Node { id: to, ..kept });
        }
        Ok(cut)
    }

    fn acks(&self, node: &Node) -> impl Iterator<Item = &TaskAck> {
        let tasks = self.checkpoint.iter().flat_map(|checkpoint| &checkpoint.tasks);
        tasks.filter(|task| task.node == node.name && task.ack.status.is_some()).map(|task| &task.ack)
    }

    /// The pipeline's own node for one of a replay.
    fn original(&self, node: &Node) -> &Node {
        self.plan.nodes.iter().find(|own| own.name == node.name).expect("a replay keeps the names of nodes")
    }

    fn inbox(&self, node: &Node, edge: &Edge, replay: &Plan) -> Result<Node> {
        let (step, port) = (&self.original(node).steps[0], edge.port());
        let Some(checkpoint) = self.checkpoint.as_ref().filter(|_| self.acks(node).next().is_some()) else {
            let why = format!(
                "the dead letters lead into the step `{}`, which the last checkpoint does not have",
                step.name
            );
            return Err(
                Error::bad_input(codes::REPLAY_INTO_STATE, why).help("run or apply this manifest first")
            );
        };
        let (mut reached, mut outlasts_run) = (BTreeSet::from([(node.id, port == Port::Right)]), true);
        while let Some((id, is_right)) = reached.pop_first() {
            if has_state(replay.node(id)) {
                outlasts_run &=
                    self.outlasts_run(checkpoint, self.original(replay.node(id)), is_right, id == node.id)?;
            }
            reached.extend(replay.outputs(id).map(|edge| (edge.to, edge.port() == Port::Right)));
        }
        let name = input_name(&node.name, port);
        let input = Input {
            pipeline: self.plan.pipeline.clone(),
            key: conveyor_store::stored_state_key::text(&inbox_key(&name, checkpoint.forgotten)),
            step: step.clone(),
            is_right: port == Port::Right,
            watermark: self.acks(node).filter_map(|ack| ack.status?.watermark).max(),
            open_at: (!outlasts_run).then_some(checkpoint.epoch),
        };
        let sink = SinkPlan {
            name: input_name(&step.name, port),
            connector: SPEC.name.to_owned(),
            config: serde_json::to_value(input).map_err(damaged)?,
            delivery: Delivery::ExactlyOnce,
            retry: Retry::default(),
        };
        Ok(Node {
            name,
            parallelism: 1,
            steps: Vec::new(),
            output: NodeOutput::Sink(sink.into()),
            schema: edge.schema.clone(),
            ..node.clone()
        })
    }

    /// Whether a step can also take rows on this input in a later run. Fails if it cannot take them even now.
    fn outlasts_run(
        &self,
        checkpoint: &Manifest,
        node: &Node,
        is_right: bool,
        is_first: bool,
    ) -> Result<bool> {
        let (step, side, role) =
            (&node.steps[0], usize::from(is_right), Roles::of(self.plan, self.registry).get(node.id));
        let because = |why: &str| {
            format!("the dead letters lead through the {} step `{}`, {why}", step.op.keyword(), step.name)
        };
        let refused =
            |why, help: &str| Err(Error::bad_input(codes::REPLAY_INTO_STATE, because(why)).help(help));
        let has_written = checkpoint.totals.get(&node.name).is_some_and(|rows| rows.produced > 0);
        if role.inputs()[side] == runs::Input::FullResult {
            return if is_first {
                refused("whose input each run computes again", "correct the manifest, and run the job again")
            } else {
                Ok(true)
            };
        }
        if role.inputs()[side] == runs::Input::Kept && has_kept(checkpoint, &node.name, PORTS[side]) {
            let is_strict = has_written
                && role.output() == Output::NewRows
                && LaterRuns::of(self.plan) != Some(LaterRuns::Lenient);
            if is_strict && changes_results(step, is_right) {
                return refused(
                    "and could change results that were appended",
                    &format!("set `existing: replace` on the file sink, or upsert by key; or {READ_AGAIN}"),
                );
            }
            return Ok(true);
        }
        if step.grouping().is_some_and(|grouping| grouping.emit == Emit::Updates) {
            return Ok(true);
        }
        let is_job = self.plan.mode == Mode::Job;
        // A drain clears `finished` in all acks, also of tasks whose input has ended.
        let is_open = |ack: &TaskAck| {
            ack.status.is_some_and(|status| status.watermark.is_some() || status.open_windows > 0)
        };
        if self.acks(node).any(|ack| ack.finished) || (has_written && !self.acks(node).any(is_open)) {
            return Err(closed(because("which has written its results and no longer holds their state")));
        }
        Ok(!is_job)
    }
}

/// Whether a new row on this input of a join can replace a result.
fn changes_results(step: &Step, is_right: bool) -> bool {
    let Op::Extension(extension) = &step.op else { return false };
    extension.settings::<Join>().is_ok_and(|join| {
        let is_as_of = join.times.is_some_and(|times| matches!(times.condition, TimeCondition::AsOf { .. }));
        join.join_type == JoinType::Full || (is_right && (is_as_of || join.join_type == JoinType::Left))
    })
}
