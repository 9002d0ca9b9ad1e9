//! What all plans of a simulation have in common.

use std::collections::BTreeMap;

use arrow::datatypes::SchemaRef;
use conveyor_model::plan::{
    Delivery, DlqPlan, Edge, EventTime, Forget, Mode, Node, NodeInput, NodeOutput, Partition, Plan, Retry,
    SinkPlan, SourcePlan, Wishes,
};
use conveyor_model::predicate::Predicate;
use conveyor_model::step::{Op, Step};
use conveyor_model::{NodeId, PipelineId, simulation};
use serde_json::Value;

use crate::target;

/// The retry policy for external systems.
pub(crate) const PATIENT: Retry = Retry { max_retries: 20, base_ms: 20, max_ms: 200 };

/// The pipeline of this name.
pub(crate) fn id(name: &str) -> PipelineId {
    PipelineId::new("default", name)
}

/// A number of subtasks.
pub(crate) fn parallelism(most: u64) -> u32 {
    1 + simulation::below(most) as u32
}

/// A source.
pub(crate) fn source(
    name: &str,
    connector: &str,
    config: Value,
    schema: &SchemaRef,
    event_time: Option<EventTime>,
) -> NodeInput {
    NodeInput::Source(Box::new(SourcePlan {
        name: name.into(),
        connector: connector.into(),
        config,
        full_schema: schema.clone(),
        projection: schema.fields().iter().map(|f| f.name().clone()).collect(),
        predicate: Predicate::default(),
        event_time,
        omitted: conveyor_model::dropped::Omitted::default(),
        retry: PATIENT,
    }))
}

/// A sink that writes the simulation's table.
pub(crate) fn table() -> NodeOutput {
    sink(target::NAME, Value::Null)
}

/// A sink.
pub(crate) fn sink(connector: &str, config: Value) -> NodeOutput {
    // Edits commit first only for such a sink. The table keeps its ledger in any case.
    let repeats = connector == target::NAME && crate::world::with(|world| world.planned);
    NodeOutput::Sink(Box::new(SinkPlan {
        name: "out".into(),
        connector: connector.into(),
        config,
        delivery: if repeats { Delivery::AtLeastOnce } else { Delivery::ExactlyOnce },
        retry: PATIENT,
    }))
}

/// A step that keeps the schema.
pub(crate) fn step(id: &str, op: Op, schema: &SchemaRef) -> Step {
    Step { id: id.into(), name: id.into(), op, input: schema.clone(), output: schema.clone() }
}

/// A node without its number.
pub(crate) struct NodeDraft {
    pub(crate) name: &'static str,
    pub(crate) parallelism: u32,
    pub(crate) input: NodeInput,
    pub(crate) steps: Vec<Step>,
    pub(crate) output: NodeOutput,
}

/// Builds a plan from nodes, and edges between their indices. The seed chooses the rest.
pub(crate) fn plan(
    name: &str,
    mode: Mode,
    schema: &SchemaRef,
    parts: Vec<NodeDraft>,
    edges: Vec<(u32, u32, Partition)>,
) -> Plan {
    let nodes: Vec<Node> = (0..)
        .zip(parts)
        .map(|(id, part)| Node {
            id: NodeId(id),
            name: part.name.into(),
            parallelism: part.parallelism,
            input: part.input,
            steps: part.steps,
            output: part.output,
            schema: schema.clone(),
        })
        .collect();
    let edge = |(from, to, partition): (u32, u32, Partition)| Edge {
        name: format!("{}->{}", nodes[from as usize].name, nodes[to as usize].name),
        from: NodeId(from),
        to: NodeId(to),
        partition,
        when: None,
        projection: None,
        schema: schema.clone(),
        window_bytes: 0,
        role: Default::default(),
        capacity: None,
    };
    let edges = edges.into_iter().map(edge).collect();
    let mut plan = Plan {
        format: conveyor_model::level::NEWEST,
        pipeline: id(name),
        mode,
        delivery: Delivery::ExactlyOnce,
        checkpoint_interval_ms: 0,
        nodes,
        edges,
        lookups: BTreeMap::new(),
        dlq: DlqPlan {
            enabled: true,
            path: None,
            max_retries: 3,
            max_ratio: 1.0,
            whole_rows: false,
            store: None,
        },
        forget: Forget::default(),
        placement: Wishes::default(),
        schemas: Default::default(),
        facts: Default::default(),
    };
    vary(&mut plan);
    plan
}

/// Varies what must not affect the output: checkpoint interval, windows and placement.
pub(crate) fn vary(plan: &mut Plan) {
    plan.checkpoint_interval_ms = 150 + simulation::below(450);
    plan.placement.spread = simulation::happens(850);
    let window_bytes = 1 << (9 + simulation::below(6));
    plan.edges.iter_mut().for_each(|edge| edge.window_bytes = window_bytes);
}
