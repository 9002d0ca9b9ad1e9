//! The plan of a replay: the part of a pipeline's plan from an entry point on, with dead letters as its source.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arrow::datatypes::{Schema, SchemaRef};
use conveyor_engine::carries_dead_letters;
use conveyor_engine::lineage::{downstream, row_edges, sinks_after};
use conveyor_model::connector::Registry;
use conveyor_model::credit::MAX_WINDOW;
use conveyor_model::dropped::{Omitted, Required};
use conveyor_model::facts::{EdgeName, EdgeRole, FailedAt, RecordEdits, SchemaFact};
use conveyor_model::plan::{
    Edge, Mode, Node, NodeInput, NodeOutput, Partition, Plan, Port, Retry, SourcePlan,
};
use conveyor_model::step::Step;
use conveyor_model::transform::RemoteStep;
use conveyor_model::{Error, NodeId, PipelineId, Result};

use super::source::{CONNECTOR, Config};
use crate::codes;

/// Where rows re-enter.
#[derive(Debug, Clone, PartialEq)]
pub struct Entry {
    pub(super) node: NodeId,
    /// Number of the node's steps that are skipped.
    pub(super) skip: usize,
    /// Schema that rows have there.
    pub(super) schema: SchemaRef,
    /// The source, if whole records re-enter. They are as the input has them, apart from `edits`.
    source: Option<SourcePlan>,
    pub(super) edits: RecordEdits,
    /// The indices of the only edges that rows take from the node; `None` for all that match.
    edges: Option<BTreeSet<usize>>,
    /// The name under which they have failed in the condition of that one edge.
    condition: Option<String>,
    /// The input of the step.
    pub(super) port: Port,
}

impl Entry {
    /// Finds the step, branch, source or sink with this operator id. Raw records re-enter at their source.
    ///
    /// # Errors
    /// `step-gone` if the current plan has none.
    pub fn find(plan: &Plan, operator: &str, raw: bool) -> Result<Self> {
        if let Some(entry) = Self::branch(plan, operator) {
            return Ok(entry);
        }
        for node in &plan.nodes {
            if FailedAt::parse(operator) == FailedAt::RightInput(&node.name)
                && let Some(edge) = plan.inputs(node.id).find(|edge| edge.port() == Port::Right)
            {
                return Ok(Self {
                    skip: 0,
                    schema: edge.schema.clone(),
                    port: Port::Right,
                    ..Self::after(node)
                });
            }
            if let Some(skip) = node.steps.iter().position(|s| s.id == operator) {
                return Ok(Self::before(node, skip));
            }
            match &node.input {
                NodeInput::Source(source) if source.name == operator => {
                    return Ok(if raw { Self::of_records(node) } else { Self::before(node, 0) });
                }
                _ if node.name == operator => return Ok(Self::after(node)),
                _ => {}
            }
        }
        Err(Error::bad_input(
            codes::STEP_GONE,
            format!("the current manifest has no step `{operator}` to replay the rows into"),
        )
        .in_pipeline(&plan.pipeline)
        .help(format!("if the step was edited or renamed, give it `name: {operator}`; otherwise replay with a manifest that \
         still has it, or purge these dead letters")))
    }
}

impl Entry {
    /// The entry point after the first `skip` steps of a node.
    pub(super) fn before(node: &Node, skip: usize) -> Self {
        Self {
            node: node.id,
            skip,
            schema: node.steps.get(skip).map_or(&node.schema, |step| &step.input).clone(),
            source: None,
            edits: RecordEdits::Unknown,
            edges: None,
            condition: None,
            port: Port::Main,
        }
    }

    /// The entry point after all steps of a node.
    fn after(node: &Node) -> Self {
        Self::before(node, node.steps.len())
    }

    /// The entry point for whole records of the source that a node reads.
    pub(super) fn of_records(node: &Node) -> Self {
        Self { source: node.source().cloned(), ..Self::before(node, 0) }
    }

    /// The entry point for rows that take only some edges of a node.
    pub(super) fn on_edges(plan: &Plan, node: &Node, edges: &[&Edge]) -> Self {
        let indices =
            (0..plan.edges.len()).filter(|at| edges.iter().any(|edge| std::ptr::eq(*edge, &plan.edges[*at])));
        Self { edges: Some(indices.collect()), ..Self::after(node) }
    }

    pub(super) fn takes_records(&self) -> bool {
        self.source.is_some()
    }

    /// The sinks that rows reach from here.
    pub(super) fn sinks(&self, plan: &Plan) -> BTreeSet<String> {
        match &self.edges {
            Some(edges) => edges.iter().flat_map(|at| sinks_after(plan, plan.edges[*at].to)).collect(),
            None => sinks_after(plan, self.node),
        }
    }

    /// The steps that rows can pass on their way here, in plan order.
    pub(super) fn upstream<'p>(&self, plan: &'p Plan) -> Vec<&'p Step> {
        let is_input = |edge: &Edge| edge.to == self.node && edge.port() == self.port;
        let leads_here = |node: &&Node| {
            downstream(plan, node.id).iter().any(|next| row_edges(plan, next.id).any(is_input))
        };
        let earlier = plan.nodes.iter().filter(leads_here).flat_map(|node| &node.steps);
        earlier.chain(&plan.node(self.node).steps[..self.skip]).collect()
    }

    /// The entry point for a row that failed in an edge's condition. It already took the other edges, unless
    /// it was recorded under the edge's own name, in which case it took none.
    fn branch(plan: &Plan, operator: &str) -> Option<Self> {
        let name = conveyor_store::stored_edge_name::current(edge_name(operator));
        let exact = plan.edges.iter().position(|edge| edge.name == name);
        let index = exact.or_else(|| similar(plan, &name))?;
        let entry = Self::after(plan.node(plan.edges[index].from));
        Some(match FailedAt::parse(operator) {
            FailedAt::Condition(_) => {
                Self { edges: Some([index].into()), condition: Some(operator.to_owned()), ..entry }
            }
            _ => entry,
        })
    }

    /// Columns that rows have here and that rows of this schema lack.
    pub fn lacking(&self, rows: &Schema) -> Vec<String> {
        let optional = conveyor_model::replica::unchanged_columns();
        let names = self.schema.fields().iter().filter(|f| ***f != optional).map(|f| f.name());
        names.filter(|name| rows.field_with_name(name).is_err()).cloned().collect()
    }
}

/// The edge in whose condition a row has failed. Older dead letters have its name as their operator id.
fn edge_name(operator: &str) -> &str {
    match FailedAt::parse(operator) {
        FailedAt::Condition(edge) => edge,
        _ => operator,
    }
}

/// Finds the same branch after an upstream edit: the only edge to it, or the only one from the same step.
fn similar(plan: &Plan, edge: &str) -> Option<usize> {
    let name = EdgeName::parse(edge);
    let (from, to) = name.ends()?;
    let leads_there = |edge: &Edge| plan.node(edge.to).name == to && edge.port() != Port::Partial;
    let there: Vec<usize> = (0..plan.edges.len()).filter(|&e| leads_there(&plan.edges[e])).collect();
    let mut same = there.iter().copied().filter(|&e| {
        let sender = plan.node(plan.edges[e].from);
        sender.name == from || sender.steps.iter().any(|step| step.id == from)
    });
    match (&there[..], same.next(), same.next()) {
        ([only], ..) => Some(*only),
        (_, Some(only), None) => Some(only),
        _ => None,
    }
}

fn refuse_changes(derived: &Plan) -> Result<()> {
    if let Some(node) = derived.nodes.iter().find(|node| conveyor_model::relational::is_result(&node.schema))
    {
        return Err(Error::bad_input(
            codes::NOT_ON_CHANGES,
            "these rows cannot be replayed, because their table may have changed since",
        )
        .at(&node.name)
        .help(
            "correct the source table or the target; an edit of the steps after `table` computes all results again",
        ));
    }
    Ok(())
}

/// Derives the plan of one replay.
///
/// # Errors
/// If the settings of the dead-letter source cannot be serialized.
pub fn derive(plan: &Plan, entry: &Entry, id: PipelineId, file: String, registry: &Registry) -> Result<Plan> {
    let source = entry.source.as_ref();
    let connector = source.map(|s| s.connector.clone()).unwrap_or_default();
    let config = Config { file, source: source.map(|s| s.config.clone()), connector };
    let config = serde_json::to_value(config)
        .map_err(|e| Error::runtime(codes::REPLAY_CONFIG, "a replay cannot be planned").because(e))?;
    let (full_schema, projection) = match &entry.source {
        Some(source) => {
            let checked = Required::of(source, plan.mode, registry).map(|mut required| {
                required.rejects = true;
                required.attach(&source.full_schema)
            });
            let mut schema = checked.unwrap_or_else(|| source.full_schema.clone());
            SchemaFact::RECORD_EDITS.set(Arc::make_mut(&mut schema), &entry.edits);
            (schema, source.projection.clone())
        }
        None => (entry.schema.clone(), entry.schema.fields().iter().map(|f| f.name().clone()).collect()),
    };
    let at = plan.node(entry.node);
    let source = SourcePlan {
        name: at.name.clone(),
        connector: CONNECTOR.to_string(),
        config,
        full_schema,
        projection,
        // A filter that was pushed into the source is no step of the plan.
        predicate: entry.source.as_ref().map(|source| source.predicate.clone()).unwrap_or_default(),
        event_time: None,
        omitted: Omitted::default(),
        retry: Retry::default(),
    };
    let first = Node {
        input: NodeInput::Source(Box::new(source)),
        steps: at.steps[entry.skip..].to_vec(),
        // One subtask reads the dead letters, so it needs all subtasks' keys if the node deduplicates.
        parallelism: 1,
        ..at.clone()
    };
    let mut derived = below(plan, first, entry);
    refuse_changes(&derived)?;
    if let Some(step) = at.steps.get(entry.skip)
        && (step.folds_rows() || RemoteStep::of(&step.op)?.is_some())
    {
        detach_source(&mut derived, &entry.schema, entry.port);
    }
    // A result's identity begins with its step's name. Under the same name, these results would pass for duplicates of
    // the pipeline's own.
    let suffix = id.name.strip_prefix(&plan.pipeline.name).unwrap_or_default();
    let steps = derived.nodes.iter_mut().flat_map(|node| &mut node.steps);
    steps.filter(|step| step.folds_rows()).for_each(|step| step.name.push_str(suffix));
    derived.pipeline = id;
    derived.facts = plan.facts.of_replay();
    derived.mode = Mode::Job;
    for node in &mut derived.nodes {
        if let NodeOutput::Sink(sink) = &mut node.output
            && let Some(connector) = registry.sinks.get(sink.connector.as_str())
        {
            sink.config = connector.for_replay(sink.config.take());
        }
    }
    // All rows of a replay have failed before, so their failure ratio says nothing about the live data.
    derived.dlq.max_ratio = 1.0;
    Ok(derived)
}

/// Moves the source of the first node into a node of its own, for a first step that takes its rows from edges.
fn detach_source(plan: &mut Plan, schema: &SchemaRef, port: Port) {
    plan.nodes.iter_mut().for_each(|node| node.id.0 += 1);
    for edge in &mut plan.edges {
        (edge.from.0, edge.to.0) = (edge.from.0 + 1, edge.to.0 + 1);
    }
    let first = &mut plan.nodes[0];
    let source = Node {
        id: NodeId(0),
        name: format!("{}.{CONNECTOR}", first.name),
        parallelism: 1,
        input: std::mem::replace(&mut first.input, NodeInput::Edges),
        steps: Vec::new(),
        output: NodeOutput::Edges,
        schema: schema.clone(),
    };
    let role = if port == Port::Right { EdgeRole::Right } else { EdgeRole::Main };
    let edge = Edge {
        name: EdgeName::new(&source.name, &first.name).with_role(role).to_string(),
        role,
        capacity: None,
        from: source.id,
        to: first.id,
        partition: Partition::Forward,
        when: None,
        projection: None,
        schema: schema.clone(),
        window_bytes: plan.edges.first().map_or(MAX_WINDOW, |edge| edge.window_bytes),
    };
    plan.nodes.insert(0, source);
    plan.edges.insert(0, edge);
}

/// The renumbered plan of `first` and all nodes downstream of it, through the edges of the entry.
fn below(plan: &Plan, first: Node, entry: &Entry) -> Plan {
    let start = first.id;
    let takes = |(index, edge): &(usize, &Edge)| {
        edge.from != start
            || carries_dead_letters(edge)
            || entry.edges.as_ref().is_none_or(|only| only.contains(index))
    };
    let mut taken: Vec<Edge> =
        plan.edges.iter().enumerate().filter(takes).map(|(_, edge)| edge.clone()).collect();
    // Such an edge is found by the name of its ordinary one, which may change here.
    taken.retain(|edge| edge.port() != Port::Partial);
    if let (Some(kept_as), Some(edge)) = (&entry.condition, taken.iter_mut().find(|edge| edge.from == start))
    {
        // A row that fails there again is the same dead letter.
        edge_name(kept_as).clone_into(&mut edge.name);
    }
    let mut numbers = BTreeMap::from([(start, NodeId(0))]);
    let mut nodes = vec![Node { id: NodeId(0), ..first }];
    for node in &plan.nodes {
        let reached = taken.iter().any(|e| e.to == node.id && numbers.contains_key(&e.from));
        if reached && !numbers.contains_key(&node.id) {
            let id = NodeId(nodes.len() as u32);
            numbers.insert(node.id, id);
            nodes.push(Node { id, ..node.clone() });
        }
    }
    let mut edges = Vec::new();
    for mut edge in taken {
        if let (Some(&from), Some(&to)) = (numbers.get(&edge.from), numbers.get(&edge.to)) {
            (edge.from, edge.to) = (from, to);
            if from == NodeId(0) && edge.partition == Partition::Forward {
                edge.partition = Partition::RoundRobin;
            }
            edges.push(edge);
        }
    }
    Plan { nodes, edges, ..plan.clone() }
}
