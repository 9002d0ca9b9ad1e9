//! Turns the dataflow into a plan: cuts it into nodes, prunes unused columns, and adds the edges.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use arrow_schema::{Schema, SchemaRef};
use conveyor_model::dropped::Omitted;
use conveyor_model::facts::{EdgeName, EdgeRole, PlanFacts, SchemaFact};
use conveyor_model::plan::{
    Edge, Forget, LookupPlan, Node, NodeInput, NodeOutput, Partition, Plan, SinkPlan, SourcePlan,
};
use conveyor_model::step::{Op, Partitioning, Step};
use conveyor_model::transform::RemoteStep;
use conveyor_model::{Columns, NodeId, level};

use super::dlq_sink;
use super::flow::{Kind, Port, Vertex, consumers};
use super::needs::{before, everything, needed};
use super::optimize::Optimized;
use super::order::partitioning;
use super::typing::Known;
use super::{Catalog, Options};
use crate::compile::services::Answers;
use crate::graph::Graph;
use crate::steps::context::output::{TypeError, output};
use crate::steps::windowed::Windowed;
use crate::steps::{Link, aggregate, join, operation};

pub(crate) fn emit(
    optimized: Optimized,
    omitted: Vec<Omitted>,
    known: Known<'_>,
    options: &Options,
    notes: &mut Vec<String>,
) -> Result<Plan, TypeError> {
    let Known { pipeline, graph, catalog, answers } = known;
    let Optimized { mut flow, predicates } = optimized;
    let event_time = |s: usize| graph.sources[s].event_time.as_ref().map(|e| e.value.column.clone());
    let needed = if graph.dlq.whole_rows { everything(&flow) } else { needed(&flow, event_time) };
    for (v, needed) in needed.iter().enumerate().filter(|_| !graph.dlq.whole_rows) {
        if let Some(Windowed::Join(wide)) = flow[v].windowed() {
            let narrow = join::narrowed(wide, needed, &flow[flow[v].inputs[0].from].schema);
            if let Kind::Op(op) = &mut flow[v].kind {
                join::set_right(op, &narrow);
            }
        }
    }
    let mut e = Emitter {
        needed,
        starts: starts(&flow, graph, catalog),
        flow: &flow,
        graph,
        catalog,
        answers,
        options,
        nodes: Vec::new(),
        edges: Vec::new(),
        node_of: Vec::new(),
        out: Vec::new(),
        predicates,
        omitted,
    };
    for v in 0..flow.len() {
        e.vertex(v)?;
    }
    let Emitter { nodes, edges, .. } = e;
    let lookups = lookups(&nodes, graph, catalog);
    for source in nodes.iter().filter_map(Node::source) {
        let (read, all) = (source.projection.len(), source.full_schema.fields().len());
        if read < all {
            notes.push(format!("{}: {read} of {all} columns are read", source.name));
        }
    }
    let mut plan = Plan {
        format: level::NEWEST,
        pipeline: pipeline.clone(),
        mode: graph.mode,
        delivery: graph.delivery,
        checkpoint_interval_ms: graph.checkpoint_ms,
        nodes,
        edges,
        lookups,
        dlq: graph.dlq.clone(),
        forget: Forget::default(),
        placement: graph.placement.clone(),
        schemas: graph.schemas.numbers(),
        facts: PlanFacts { trash_keep_ms: graph.trash_keep_ms, ..PlanFacts::default() },
    };
    if let Some(Link::Query(query)) = graph.steps.first().map(|step| step.body.link()) {
        plan.facts.is_script = query.is_script;
    }
    super::dialect::store(&mut plan, graph, catalog, notes);
    super::capacity::apply(&mut plan, &flow, notes);
    super::incremental::store(&mut plan, &flow, graph, catalog);
    if let Some(later_runs) = crate::rebuild::store(&mut plan, graph, &catalog.registry) {
        crate::later_runs::store(&mut plan, later_runs);
    }
    crate::later_runs::store_code(&mut plan, &catalog.registry);
    super::changes::pass_unchanged(&mut plan, catalog);
    super::source_tables::store(&mut plan, catalog);
    Ok(plan)
}

/// Whether each vertex starts a new node. The others are fused into their predecessor's task.
fn starts(flow: &[Vertex], graph: &Graph, catalog: &Catalog) -> Vec<bool> {
    let count = consumers(flow);
    let alone = |vertex: &Vertex| match &vertex.kind {
        Kind::Source(_) | Kind::Sink(_) => true,
        Kind::Op(op) => op.properties().starts_node() || asks_service(op, graph, catalog),
        Kind::Pass => false,
    };
    // A remote transform has its node to itself, since that node is placed next to the service.
    let remote =
        |vertex: &Vertex| matches!(&vertex.kind, Kind::Op(op) if op.keyword() == RemoteStep::KEYWORD);
    let fits = |vertex: &Vertex| match vertex.inputs.as_slice() {
        [port] => {
            !remote(&flow[port.from])
                && port.when.is_none()
                && count[port.from] == 1
                && flow[port.from].parallelism == vertex.parallelism
        }
        _ => false,
    };
    flow.iter().map(|v| alone(v) || !fits(v)).collect()
}

/// Whether it is a lookup in a user's service. It must run next to that service, which the preceding step may not.
fn asks_service(op: &Op, graph: &Graph, catalog: &Catalog) -> bool {
    let connector = op.lookup_table().and_then(|table| graph.lookups.get(table)?.connector.as_ref());
    connector.and_then(|c| catalog.registry.lookups.get(c.name.as_str())?.service(&c.config)).is_some()
}

struct Emitter<'a> {
    flow: &'a [Vertex],
    graph: &'a Graph,
    catalog: &'a Catalog,
    answers: &'a Answers,
    options: &'a Options,
    needed: Vec<BTreeSet<String>>,
    starts: Vec<bool>,
    nodes: Vec<Node>,
    edges: Vec<Edge>,
    /// Node of each vertex.
    node_of: Vec<usize>,
    /// Output schema of each vertex after column pruning.
    out: Vec<SchemaRef>,
    /// By source.
    omitted: Vec<Omitted>,
    predicates: BTreeMap<String, conveyor_model::predicate::Predicate>,
}

fn identity(columns: &[String]) -> Vec<(String, String)> {
    columns.iter().map(|c| (c.clone(), c.clone())).collect()
}

fn names(schema: &Schema) -> Vec<String> {
    schema.fields().iter().map(|f| f.name().clone()).collect()
}

fn picked(schema: &Schema, columns: &[String]) -> SchemaRef {
    let there = Columns::of(schema);
    let fields = columns.iter().filter_map(|c| there.get(c).cloned());
    Arc::new(Schema::new(fields.collect::<Vec<_>>()))
}

impl Emitter<'_> {
    fn vertex(&mut self, v: usize) -> Result<(), TypeError> {
        let vertex = &self.flow[v];
        let input = match (&vertex.kind, self.starts[v]) {
            (Kind::Source(source), _) => self.source(v, *source),
            (_, true) => self.start_node(v),
            (_, false) => self.fuse(v),
        };
        let schema = match &vertex.kind {
            Kind::Op(op) => self.op(v, op, input)?,
            _ => input,
        };
        let node = self.node_of[v];
        self.nodes[node].schema = schema.clone();
        self.out.push(schema);
        Ok(())
    }

    /// The input columns that the vertex needs, in the order that all inputs share.
    fn wanted(&self, v: usize, from: usize) -> Vec<String> {
        let wide = &self.flow[from].schema;
        // The rows of a database have the columns of all its tables.
        let is_database =
            matches!(self.flow[from].kind, Kind::Source(at) if !self.graph.sources[at].queried.is_empty());
        if self.graph.dlq.whole_rows && !is_database {
            return names(wide);
        }
        let need = before(&self.flow[v].kind, &self.needed[v], wide);
        let mut columns: Vec<String> = names(wide).into_iter().filter(|c| need.contains(c)).collect();
        if columns.is_empty() {
            let sent = Columns::of(&self.out[from]);
            columns.extend(names(wide).into_iter().find(|c| sent.has(c)));
        }
        columns
    }

    fn node(&mut self, v: usize, input: NodeInput, output: NodeOutput, schema: SchemaRef) {
        let vertex = &self.flow[v];
        let index = self.nodes.len();
        self.node_of.push(index);
        self.nodes.push(Node {
            id: NodeId(index as u32),
            name: vertex.id.clone(),
            parallelism: vertex.parallelism,
            input,
            steps: Vec::new(),
            output,
            schema,
        });
    }

    fn source(&mut self, v: usize, source: usize) -> SchemaRef {
        let def = &self.graph.sources[source];
        let mut full = self.flow[v].schema.clone();
        if def.keeps_other_fields.is_some() {
            SchemaFact::KEEPS_MESSAGE.declare(Arc::make_mut(&mut full));
        }
        let projection: Vec<String> =
            names(&full).into_iter().filter(|c| self.needed[v].contains(c)).collect();
        let schema = picked(&full, &projection);
        let (connector, config) =
            def.connector.as_ref().map(|c| (c.name.clone(), c.config.clone())).unwrap_or_default();
        let config = self.catalog.settings.get(&def.name.value).cloned().unwrap_or(config);
        let plan = SourcePlan {
            omitted: self.omitted[source].clone(),
            name: self.flow[v].id.clone(),
            connector,
            config,
            full_schema: full,
            projection,
            predicate: self.predicates.get(&self.flow[v].id).cloned().unwrap_or_default(),
            event_time: super::lateness::event_time(def, self.flow, v, self.graph.mode),
            retry: def.retry.unwrap_or(self.graph.retry),
        };
        self.node(v, NodeInput::Source(Box::new(plan)), NodeOutput::Edges, schema.clone());
        schema
    }

    /// Starts a node with an edge from every input. Returns its input schema.
    fn start_node(&mut self, v: usize) -> SchemaRef {
        let vertex = &self.flow[v];
        let output = match vertex.kind {
            Kind::Sink(sink) => NodeOutput::Sink(Box::new(self.sink(sink))),
            _ => NodeOutput::Edges,
        };
        let index = self.nodes.len();
        let keys = match &vertex.kind {
            Kind::Op(op) => match op.properties().partitioning {
                Partitioning::ByKey(keys) => Some(keys).filter(|keys| !keys.is_empty()),
                Partitioning::Any => None,
            },
            Kind::Sink(sink) if vertex.parallelism > 1 => {
                Some(partitioning(self.graph, self.catalog, *sink, &vertex.schema))
                    .filter(|keys| !keys.is_empty())
            }
            Kind::Source(_) | Kind::Sink(_) | Kind::Pass => None,
        };
        let mut input = Arc::new(Schema::empty());
        let windowed = vertex.windowed();
        for port in &vertex.inputs {
            if let (Some(Windowed::Join(join)), true) = (&windowed, port.right) {
                let keys = join.on.iter().map(|(_, right)| right.clone()).collect();
                self.edges.push(self.edge(vertex, port, &names(&join.right), Some(keys)));
                continue;
            }
            let edge = self.edge(vertex, port, &self.wanted(v, port.from), keys.clone());
            input = edge.schema.clone();
            self.edges.push(edge.clone());
            if let Some(Windowed::Aggregate(step)) = &windowed
                && !vertex.is_incremental()
                && let Some(schema) = aggregate::partial_schema(step, &input)
            {
                let name = EdgeName::parse(&edge.name).with_role(EdgeRole::Partial).to_string();
                self.edges.push(Edge {
                    name,
                    role: EdgeRole::Partial,
                    when: None,
                    projection: None,
                    schema,
                    ..edge
                });
            }
        }
        let takes_dead_letters = self.graph.dlq_sink.is_some_and(|sink| vertex.kind == Kind::Sink(sink));
        if takes_dead_letters {
            input = dlq_sink::schema();
        }
        self.node(v, NodeInput::Edges, output, input.clone());
        if takes_dead_letters {
            let edge =
                |from| dlq_sink::edge(from, &self.nodes[index], keys.clone(), self.options.window_bytes);
            // A side effect has no rows that could fail.
            let senders = self.nodes[..index].iter().filter(|node| !node.schema.fields().is_empty());
            self.edges.extend(senders.map(edge));
        }
        input
    }

    /// The edge for an input of the vertex that starts the next node.
    fn edge(&self, vertex: &Vertex, port: &Port, columns: &[String], keys: Option<Vec<String>>) -> Edge {
        let (sent, from) = (&self.out[port.from], &self.nodes[self.node_of[port.from]]);
        let to = NodeId(self.nodes.len() as u32);
        let role = if port.right { EdgeRole::Right } else { EdgeRole::Main };
        let is_parallel = |edge: &&Edge| edge.from == from.id && edge.to == to && edge.role == role;
        let mut name = EdgeName::new(&from.name, &vertex.id).with_role(role);
        name.number += self.edges.iter().filter(is_parallel).count();
        Edge {
            name: name.to_string(),
            role,
            capacity: None,
            from: from.id,
            to,
            partition: match keys {
                Some(keys) => Partition::Hash(keys),
                None if from.parallelism == vertex.parallelism => Partition::Forward,
                None => Partition::RoundRobin,
            },
            when: port.when.clone(),
            projection: (names(sent) != columns).then(|| identity(columns)),
            schema: picked(sent, columns),
            window_bytes: self.options.window_bytes,
        }
    }

    /// Continues the predecessor's node. After a filter, unused columns are dropped at once so that they are
    /// not copied.
    fn fuse(&mut self, v: usize) -> SchemaRef {
        let from = self.flow[v].inputs[0].from;
        self.node_of.push(self.node_of[from]);
        let columns = self.wanted(v, from);
        let sent = self.out[from].clone();
        let columns: HashSet<&String> = columns.iter().collect();
        let kept: Vec<String> = names(&sent).into_iter().filter(|c| columns.contains(c)).collect();
        let projects = matches!(self.flow[v].kind, Kind::Op(Op::Project { .. }));
        let filters = matches!(self.flow[from].kind, Kind::Op(Op::Filter { .. }));
        if projects || !filters || kept.len() == sent.fields().len() {
            return sent;
        }
        let schema = picked(&sent, &kept);
        let id = format!("{}.columns", self.flow[from].id);
        let op = Op::Project { columns: identity(&kept) };
        self.push_step(v, Step { name: id.clone(), id, op, input: sent, output: schema.clone() });
        schema
    }

    fn push_step(&mut self, v: usize, step: Step) {
        let node = self.node_of[v];
        self.nodes[node].steps.push(step);
    }

    fn op(&mut self, v: usize, op: &Op, input: SchemaRef) -> Result<SchemaRef, TypeError> {
        let op = operation(op).prune(&self.needed[v]).unwrap_or_else(|| op.clone());
        if operation(&op).is_noop() {
            return Ok(input);
        }
        let after = output(&op, &input, &self.catalog.lookups)?;
        let id = self.flow[v].id.clone();
        self.push_step(v, Step { name: id.clone(), id, op, input, output: after.clone() });
        Ok(after)
    }

    fn sink(&self, sink: usize) -> SinkPlan {
        let sink = &self.graph.sinks[sink];
        let (connector, config) =
            sink.def.connector.as_ref().map(|c| (c.name.clone(), c.config.clone())).unwrap_or_default();
        let described = self.answers.sinks.get(&sink.def.name.value).and_then(|answer| answer.as_ref().ok());
        let mut config = described.cloned().unwrap_or(config);
        let registered = self.catalog.registry.sinks.get(connector.as_str());
        if let Some(registered) = registered {
            registered.descriptor().add_planned_defaults(self.graph.mode, &mut config);
            let key = super::table_keys::primary_key(self.catalog).unwrap_or_default();
            config = (registered.descriptor().abilities.with_primary_key)(&config, &key).unwrap_or(config);
        }
        let best = registered.map(|registered| registered.delivery(&config));
        SinkPlan {
            name: sink.def.name.value.clone(),
            delivery: best.map_or(self.graph.delivery, |b| b.min(self.graph.delivery)),
            connector,
            config,
            retry: sink.def.retry.unwrap_or(self.graph.retry),
        }
    }
}

/// The lookups that steps still use, with the columns that they use.
fn lookups(nodes: &[Node], graph: &Graph, catalog: &Catalog) -> BTreeMap<String, LookupPlan> {
    let steps: Vec<_> = nodes.iter().flat_map(|n| &n.steps).filter_map(|step| step.op.lookup()).collect();
    let mut used: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for lookup in &steps {
        let columns = used.entry(&lookup.table).or_default();
        columns.extend(lookup.on.iter().map(|(_, key)| key.as_str()));
        columns.extend(lookup.select.iter().map(|(_, from)| from.as_str()));
    }
    let plan = |(name, columns): (&str, BTreeSet<&str>)| {
        let (def, schema) = (graph.lookups.get(name)?, catalog.lookups.get(name)?);
        let connector = def.connector.as_ref()?;
        let plan = LookupPlan {
            connector: connector.name.clone(),
            config: connector.config.clone(),
            declared: def.declared.clone(),
            projection: names(schema).into_iter().filter(|c| columns.contains(c.as_str())).collect(),
            schema: super::text_columns::without_facts(schema),
            refresh_ms: def.refresh_ms,
        };
        Some((name.to_owned(), plan))
    };
    used.into_iter().filter_map(plan).collect()
}
