//! Decides which values outside a source's schema no sink needs.
//!
//! The schema gets a *probe*, a made-up field, at the top level and in each struct. The probes then pass through the steps
//! like any other field.

use std::borrow::Cow;
use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use arrow_schema::{DataType, FieldRef, Schema, SchemaRef};
use conveyor_model::dropped::Omitted;
use conveyor_model::message::Edits;
use conveyor_model::plan::Mode;
use conveyor_model::step::Op;
use conveyor_model::transform::RemoteStep;

use super::Catalog;
use super::flow::{Kind, Vertex};
use super::needs::before;
use crate::diagnostic::At;
use crate::graph::{Graph, GraphStep};
use crate::steps::context::output::columns_of;
use crate::steps::context::output::{column, output};
use crate::steps::join;
use crate::steps::windowed::Windowed;

/// A probe's name is this and the index of its column; at the top level, the number of columns.
const PROBE: &str = "conveyor_probe_";

/// The columns that a source of changes adds.
const ADDED: [&str; 3] = ["_change", "_table", "_time"];

/// What the manifest leaves out of each source. Takes the flow before it is optimized.
pub(super) fn omitted(flow: &[Vertex], graph: &Graph, catalog: &Catalog) -> Vec<Omitted> {
    let windowed = Vec::from_iter(flow.iter().map(Vertex::windowed));
    let of_source = |(start, vertex): (usize, &Vertex)| {
        let Kind::Source(source) = vertex.kind else { return None };
        let (def, fields) = (&graph.sources[source], vertex.schema.fields());
        // A column that a setting adds, such as that of a Kafka key, is not inferred either.
        let settings = def.connector.iter().filter_map(|connector| connector.config.as_object());
        let added = settings.flat_map(|settings| settings.values()).filter_map(|value| value.as_str());
        let declared: HashSet<&str> = def.declared.iter().map(|field| field.name().as_str()).collect();
        let named: HashSet<&str> = declared.iter().copied().chain(added).chain(ADDED).collect();
        let is_inferred = def.keeps_other_fields.is_some()
            || declared.is_empty()
            || fields.iter().any(|field| !named.contains(field.name().as_str()));
        let needed = if is_inferred {
            Probing { flow, windowed: &windowed, graph, catalog }.needed(start)
        } else {
            BTreeSet::new()
        };
        let closed =
            fields.iter().enumerate().filter(|(at, field)| match declared.contains(field.name().as_str()) {
                true => field.data_type().is_nested(),
                false => !needed.contains(at) && with_probes(field, *at) != **field,
            });
        let members_of: BTreeSet<_> = closed.map(|(_, field)| field.name().clone()).collect();
        let is_checked = def.connector.as_ref().is_some_and(|def| {
            catalog
                .registry
                .sources
                .get(def.name.as_str())
                .is_some_and(|of| of.must_keep_unplanned(&def.config))
        });
        let mut omitted =
            Omitted { columns: !needed.contains(&fields.len()), members_of, is_complete: false };
        if is_checked && graph.mode == Mode::Streaming && !needed.is_empty() {
            omitted.is_complete = true;
        }
        Some(omitted)
    };
    flow.iter().enumerate().filter_map(of_source).collect()
}

struct Probing<'a> {
    flow: &'a [Vertex],
    /// The settings of each vertex, read once for all sources.
    windowed: &'a [Option<Windowed>],
    graph: &'a Graph,
    catalog: &'a Catalog,
}

impl Probing<'_> {
    /// The probes of a source that reach a sink, or a step that reads them.
    fn needed(&self, source: usize) -> BTreeSet<usize> {
        let fields = self.flow[source].schema.fields();
        let probed = fields.iter().enumerate().map(|(at, field)| with_probes(field, at));
        // For each vertex, the different schemas that the paths from the source give it.
        let (mut schemas, mut needed) = (vec![Vec::new(); self.flow.len()], BTreeSet::new());
        schemas[source].push(schema(probed.chain([probe(fields.len())])));
        for (v, vertex) in self.flow.iter().enumerate().skip(source + 1) {
            for port in &vertex.inputs {
                for input in schemas[port.from].clone() {
                    let after = match &vertex.kind {
                        Kind::Op(op) => {
                            let whole = self.read_whole(v, op, &input);
                            needed.extend(
                                input.fields().iter().filter(|of| whole.contains(of.name())).flat_map(probes),
                            );
                            self.after(v, op, &input, port.right)
                        }
                        Kind::Pass => Some(input.clone()),
                        Kind::Source(_) | Kind::Sink(_) => None,
                    };
                    match after {
                        None => needed.extend(input.fields().iter().flat_map(probes)),
                        Some(after) if after == vertex.schema || schemas[v].contains(&after) => {}
                        Some(after) => schemas[v].push(after),
                    }
                }
            }
        }
        needed
    }

    /// The step of the manifest that a vertex comes from.
    fn written(&self, vertex: &Vertex) -> Option<&GraphStep> {
        let place = |at: &At| (at.file, at.line, at.column);
        self.graph.steps.iter().find(|step| place(&step.at) == place(&vertex.at))
    }

    /// The output of a step for an input with probes; `None` if it cannot take them.
    fn after(&self, v: usize, op: &Op, input: &SchemaRef, is_right: bool) -> Option<SchemaRef> {
        let vertex = &self.flow[v];
        let mut op = Cow::Borrowed(op);
        let mut left = input;
        let passed = || {
            let is_listed = self
                .written(vertex)
                .is_some_and(|step| step.right.is_empty() != is_right && step.body.lists_columns());
            let names = input.fields().iter().map(|field| field.name());
            names
                .filter(move |name| !is_listed && name.contains(PROBE))
                .map(|name| (name.clone(), name.clone()))
        };
        match (&*op, &self.windowed[v]) {
            (Op::Project { columns }, _) => {
                op = Cow::Owned(Op::Project { columns: columns.iter().cloned().chain(passed()).collect() });
            }
            (_, Some(Windowed::Join(join))) if is_right => {
                let mut join = join.clone();
                join.select.extend(passed());
                join.right = input.clone();
                join::set_right(op.to_mut(), &join);
                left = &self.flow[vertex.inputs[0].from].schema;
            }
            _ => {}
        }
        output(&op, left, &self.catalog.lookups).ok()
    }

    /// The columns that a step may use with all their members, although its output does not show that.
    fn read_whole(&self, v: usize, op: &Op, input: &SchemaRef) -> BTreeSet<String> {
        let vertex = &self.flow[v];
        let encodes =
            |sql: &String| conveyor_expr::called_functions(sql).iter().any(|name| name.contains("to_json"));
        let read = || before(&vertex.kind, &BTreeSet::new(), input);
        let is_distinct = || {
            matches!(self.windowed[v], Some(Windowed::Aggregate(_)))
                && vertex.schema == self.flow[vertex.inputs[0].from].schema
                && self.written(vertex).is_some_and(|step| step.kind == "sql")
        };
        match op {
            Op::Cast { columns } => columns.iter().map(|column| column.name.clone()).collect(),
            Op::Compute { columns } => columns
                .iter()
                .filter(|of| encodes(&of.expr))
                .flat_map(|of| columns_of(&of.expr, input))
                .collect(),
            _ if op.keyword() == "dedupe" => read(),
            // A column that is written into its message replaces all members of that field.
            _ if Edits::of(op).is_some() => read(),
            Op::Sql { query } if encodes(query) => read(),
            _ if is_distinct() || matches!(RemoteStep::of(op), Ok(Some(_))) => {
                let (read, names) = (read(), input.fields().iter().map(|field| field.name().clone()));
                let reads_all = names.clone().all(|name| name.contains(PROBE) || read.contains(&name));
                if reads_all { names.collect() } else { read }
            }
            _ => match &self.windowed[v] {
                Some(Windowed::Join(join)) => join.on.iter().cloned().flat_map(<[String; 2]>::from).collect(),
                step => {
                    step.iter().filter_map(Windowed::grouping).flat_map(|groups| groups.key.clone()).collect()
                }
            },
        }
    }
}

fn schema(fields: impl Iterator<Item = FieldRef>) -> SchemaRef {
    Arc::new(Schema::new(Vec::from_iter(fields)))
}

fn probe(number: usize) -> FieldRef {
    column(&format!("{PROBE}{number}"), DataType::Boolean)
}

/// A field with a probe in each of its structs.
fn with_probes(field: &FieldRef, number: usize) -> FieldRef {
    let inner = |field| with_probes(field, number);
    let retyped = |field: &FieldRef, to| Arc::new(field.as_ref().clone().with_data_type(to));
    let data_type = match field.data_type() {
        DataType::Struct(members) => {
            DataType::Struct(members.iter().map(inner).chain([probe(number)]).collect())
        }
        DataType::List(item) => DataType::List(inner(item)),
        DataType::LargeList(item) => DataType::LargeList(inner(item)),
        DataType::FixedSizeList(item, size) => DataType::FixedSizeList(inner(item), *size),
        DataType::Map(entry, sorted) if let DataType::Struct(pair) = entry.data_type() => {
            DataType::Map(retyped(entry, DataType::Struct(pair.iter().map(inner).collect())), *sorted)
        }
        _ => return field.clone(),
    };
    retyped(field, data_type)
}

/// The numbers of the probes in a field. A step may have given them a prefix.
fn probes(field: &FieldRef) -> Vec<usize> {
    match field.data_type() {
        DataType::Struct(members) => members.iter().flat_map(probes).collect(),
        DataType::List(item)
        | DataType::LargeList(item)
        | DataType::FixedSizeList(item, _)
        | DataType::Map(item, _) => probes(item),
        _ => Vec::from_iter(field.name().rsplit_once(PROBE).and_then(|(_, number)| number.parse().ok())),
    }
}
