//! Passes the deletes of a source to the steps that apply them: tombstones to `table`, and tombstones or changes to an as-of join.
//!
//! They travel among the other rows, because they must stay in order with them. Further columns mark them and hold their key and time.

mod as_of;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arrow_schema::{FieldRef, Schema};
use conveyor_model::changes::{CHANGE, TIME};
use conveyor_model::message::{self, Edits, KEY, READ_TIME_STEP, TIMESTAMP, TOMBSTONE, Tombstones};
use conveyor_model::relational::TABLE;
use conveyor_model::step::Op;
use conveyor_model::transform::RemoteStep;

use super::Catalog;
use super::flow::{Kind, Port, Vertex, both, consumers, upstream};
use crate::codes;
use crate::diagnostic::Diagnostics;
use crate::graph::Graph;

/// Ends the id of the step before the right input of an as-of join. Gaining it is no edit.
pub(crate) const DELETES: &str = ".deletes";

/// How a source delivers deletes.
#[derive(Clone, Copy, PartialEq)]
enum Deletes {
    /// With what the source does if no step applies them.
    Records(Tombstones),
    Changes,
}

impl Deletes {
    fn condition(self) -> String {
        match self {
            Self::Records(_) => TOMBSTONE.to_owned(),
            Self::Changes => format!("{CHANGE} = 'delete'"),
        }
    }

    /// A condition that a delete passes, unless it is false without the values that the delete lacks.
    fn or(self, condition: &str) -> String {
        format!("coalesce(({condition}\n), {})", self.condition())
    }
}

/// A vertex whose rows include deletes.
#[derive(Clone)]
struct Carrier {
    deletes: Deletes,
    /// The columns that it must pass on.
    columns: Vec<FieldRef>,
    /// Its conditions let deletes pass. They may not if other steps would get changes that they have filtered out.
    relaxes: bool,
}

pub(super) fn pass_on(
    flow: Vec<Vertex>,
    graph: &Graph,
    catalog: &Catalog,
    diags: &mut Diagnostics,
) -> Vec<Vertex> {
    let of_source = |vertex: &Vertex| {
        let Kind::Source(index) = vertex.kind else { return None };
        let source = &graph.sources[index];
        let has_kinds = vertex.schema.field_with_name(CHANGE).is_ok_and(|of| of.data_type().is_string());
        if has_kinds && super::changes::is_stream(vertex, graph, catalog) {
            return Some(Deletes::Changes);
        }
        // In a test the rows are given, and no connector has examined the source.
        let def = source.connector.as_ref().filter(|_| catalog.settings.contains_key(&source.name.value))?;
        let abilities = catalog.registry.sources.get(def.name.as_str())?.descriptor().abilities;
        (abilities.reads_records)(&def.config).map(Deletes::Records)
    };
    let (mut carriers, mut takers, counts) = (BTreeMap::new(), BTreeMap::new(), consumers(&flow));
    for (index, taker) in flow.iter().enumerate() {
        let ports = ports_of_deletes(taker, &flow);
        let path = upstream(&flow, &ports, |vertex| vertex.windowed().is_none());
        let Some((source, deletes)) = path.iter().find_map(|at| Some((&flow[*at], of_source(&flow[*at])?)))
        else {
            continue;
        };
        if deletes == Deletes::Changes && taker.is(TABLE) {
            continue;
        }
        let is_obstacle = |vertex: &&Vertex| {
            of_source(vertex).map_or(!passes_deletes(vertex, deletes, source), |own| own != deletes)
        };
        if let Some(obstacle) = path.iter().map(|vertex| &flow[*vertex]).find(is_obstacle) {
            warn_of_obstacle(taker, obstacle, deletes, diags);
            continue;
        }
        let columns: Vec<FieldRef> = match deletes {
            Deletes::Changes => {
                let own = source.schema.fields().iter();
                own.filter(|field| [CHANGE, TIME].contains(&field.name().as_str())).cloned().collect()
            }
            Deletes::Records(_) if taker.is(TABLE) => [KEY, TOMBSTONE].map(message::field).into(),
            Deletes::Records(_) => [KEY, TOMBSTONE, TIMESTAMP].map(message::field).into(),
        };
        let mut is_shared = false;
        for vertex in path {
            is_shared |= counts[vertex] > 1;
            let relaxes = deletes != Deletes::Changes || !is_shared;
            let carrier = carriers.entry(vertex).or_insert(Carrier { deletes, columns: Vec::new(), relaxes });
            if columns.len() > carrier.columns.len() {
                carrier.columns.clone_from(&columns);
            }
        }
        takers.insert(index, deletes);
    }
    if carriers.is_empty() { flow } else { rewritten(flow, &carriers, &takers) }
}

/// The inputs whose deletes a vertex applies.
fn ports_of_deletes(vertex: &Vertex, flow: &[Vertex]) -> Vec<Port> {
    let has_changes = |port: &Port| flow[port.from].schema.index_of(CHANGE).is_ok();
    if vertex.is(TABLE) && !vertex.inputs.iter().any(has_changes) {
        return vertex.inputs.clone();
    }
    vertex.inputs.iter().filter(|port| port.right && vertex.is_as_of_join()).cloned().collect()
}

fn warn_of_obstacle(taker: &Vertex, obstacle: &Vertex, deletes: Deletes, diags: &mut Diagnostics) {
    let what = if deletes == Deletes::Changes { "deletes do not remove" } else { "tombstones do not delete" };
    let message = format!("{what} keys of `{}`, because `{}` comes before it", taker.id, obstacle.id);
    let step = if taker.is(TABLE) { "`table`" } else { "the join" };
    let help = format!("move `{}` after {step}", obstacle.id);
    diags.warning(codes::DATA_UNCLEAR, &taker.at, message, help);
}

/// Whether a step gives one row for a row of nulls, and can pass further columns on.
fn passes_deletes(vertex: &Vertex, deletes: Deletes, source: &Vertex) -> bool {
    let has = |vertex: &Vertex, column| vertex.schema.index_of(column).is_ok();
    match &vertex.kind {
        Kind::Op(
            Op::Filter { .. }
            | Op::Compute { .. }
            | Op::Project { .. }
            | Op::Cast { .. }
            | Op::Mask { .. }
            | Op::Validate { .. }
            | Op::Lookup(_)
            | Op::Parse(_)
            | Op::Flatten(_),
        ) => true,
        // Before a `table` they have the parallelism that keeps the order of a key's rows.
        Kind::Op(op) if ["dedupe", "rate_limit"].contains(&op.keyword()) => true,
        // The engine passes tombstones around a service. Changes are ordinary rows, whose kind and time it must return.
        Kind::Op(op) if op.keyword() == RemoteStep::KEYWORD => {
            deletes != Deletes::Changes || has(vertex, CHANGE) && has(vertex, TIME) == has(source, TIME)
        }
        Kind::Op(op) => op.keyword() == READ_TIME_STEP || Edits::of(op).is_some(),
        Kind::Pass => true,
        Kind::Source(_) | Kind::Sink(_) => false,
    }
}

fn rewritten(
    flow: Vec<Vertex>,
    carriers: &BTreeMap<usize, Carrier>,
    takers: &BTreeMap<usize, Deletes>,
) -> Vec<Vertex> {
    let schemas = Vec::from_iter(flow.iter().map(|vertex| vertex.schema.clone()));
    let (mut all, mut places) = (Vec::<Vertex>::new(), Vec::<usize>::new());
    for (index, mut vertex) in flow.into_iter().enumerate() {
        let (own, is_join) = (carriers.get(&index), vertex.is_as_of_join());
        for (number, port) in vertex.inputs.iter_mut().enumerate() {
            let from = port.from;
            port.from = places[from];
            let Some(Carrier { deletes, .. }) = carriers.get(&from) else { continue };
            if own.is_some() || takers.contains_key(&index) && port.right == is_join {
                if own.is_none_or(|own| own.relaxes) {
                    port.when = port.when.as_deref().map(|when| deletes.or(when));
                }
            } else if *deletes != Deletes::Changes || all[port.from].schema != schemas[from] {
                // Other steps get the rows that they would get if no step applied the deletes.
                let is_filtered = *deletes == Deletes::Records(Tombstones::Filtered);
                let no_tombstone = is_filtered.then(|| format!("NOT {TOMBSTONE}"));
                let when = both(no_tombstone.as_deref(), port.when.take().as_deref());
                let names =
                    schemas[from].fields().iter().map(|field| (field.name().clone(), field.name().clone()));
                all.push(Vertex {
                    id: format!("{}.records-{number}", vertex.id),
                    kind: Kind::Op(Op::Project { columns: names.collect() }),
                    inputs: vec![Port { when, ..Port::of(port.from) }],
                    schema: schemas[from].clone(),
                    asked: None,
                    capacity: None,
                    ..all[port.from].clone()
                });
                port.from = all.len() - 1;
            }
        }
        if let Some(own) = own {
            carry(&mut vertex, own);
        }
        if let Some(deletes) = takers.get(&index) {
            as_of::mark_deletes(&mut vertex, *deletes, &mut all);
        }
        places.push(all.len());
        all.push(vertex);
    }
    all
}

fn carry(vertex: &mut Vertex, carrier: &Carrier) {
    let there = BTreeSet::from_iter(vertex.schema.fields().iter().map(|field| field.name()));
    let added = Vec::from_iter(carrier.columns.iter().filter(|field| !there.contains(field.name())).cloned());
    match &mut vertex.kind {
        Kind::Op(Op::Filter { expr }) if carrier.relaxes => *expr = carrier.deletes.or(expr),
        Kind::Op(Op::Project { columns }) => {
            columns.extend(added.iter().map(|field| (field.name().clone(), field.name().clone())))
        }
        _ => {}
    }
    if !added.is_empty() {
        let fields = Vec::from_iter(vertex.schema.fields().iter().cloned().chain(added));
        vertex.schema = Arc::new(Schema::new(fields));
    }
}
