//! Warns where `now()` in a stream decides the ids by which a target removes duplicates.
//!
//! After a crash, the uncommitted rows are read again and get another time. A sink that delivers at least once has written them already.

use std::collections::BTreeSet;

use conveyor_model::message::READ_TIME;
use conveyor_model::plan::Delivery;
use conveyor_model::step::Op;

use super::flow::{Kind, Vertex};
use super::needs::before;
use super::{Catalog, order};
use crate::codes;
use crate::diagnostic::Diagnostics;
use crate::graph::Graph;
use crate::steps::context::output::columns_of;
use crate::steps::context::timeline::copies;

/// What depends on the time of reading in the rows of one vertex.
#[derive(Default, Clone)]
struct Dependent {
    columns: BTreeSet<String>,
    /// The rows are results of a step that has grouped or ordered by such a column.
    identities: bool,
}

pub(super) fn check(flow: &[Vertex], graph: &Graph, catalog: &Catalog, diags: &mut Diagnostics) {
    if diags.errors() > 0 || flow.iter().all(|vertex| vertex.schema.index_of(READ_TIME).is_err()) {
        return;
    }
    let mut all = Vec::<Dependent>::new();
    for vertex in flow {
        let mut own = Dependent::default();
        for port in &vertex.inputs {
            let after = through(vertex, &flow[port.from], &all[port.from]);
            own.columns.extend(after.columns);
            own.identities |= after.identities;
        }
        own.columns.extend(vertex.schema.index_of(READ_TIME).is_ok().then(|| READ_TIME.to_owned()));
        if let Kind::Sink(sink) = vertex.kind
            && changes_ids(&own, sink, graph, catalog)
        {
            let message = format!(
                "the sink `{}` delivers at least once, and now() decides its keys or ids: after a crash, a row can be written again under others",
                vertex.id
            );
            let help = "use a time from the data there, such as the record's timestamp";
            diags.warning(codes::DATA_UNCLEAR, &vertex.at, message, help.to_owned());
        }
        all.push(own);
    }
}

fn through(vertex: &Vertex, from: &Vertex, input: &Dependent) -> Dependent {
    let Some(op) = vertex.op() else { return input.clone() };
    let is_dependent = |read: &BTreeSet<String>| !read.is_disjoint(&input.columns);
    let uses_time = is_dependent(&before(&vertex.kind, &BTreeSet::new(), &from.schema));
    let mut columns =
        BTreeSet::from_iter(input.columns.iter().flat_map(|name| copies(op, name, &from.schema)));
    if let Op::Compute { columns: made } = op {
        let made = made.iter().filter(|column| is_dependent(&columns_of(&column.expr, &from.schema)));
        columns.extend(made.map(|column| column.name.clone()));
    } else if uses_time {
        let names = vertex.schema.fields().iter().map(|field| field.name());
        columns.extend(names.filter(|name| from.schema.index_of(name).is_err()).cloned());
    }
    Dependent { columns, identities: input.identities || uses_time && vertex.windowed().is_some() }
}

fn changes_ids(rows: &Dependent, sink: usize, graph: &Graph, catalog: &Catalog) -> bool {
    let Some(def) = &graph.sinks[sink].def.connector else { return false };
    let Some(connector) = catalog.registry.sinks.get(def.name.as_str()) else { return false };
    connector.delivery(&def.config).min(graph.delivery) == Delivery::AtLeastOnce
        && (order::keys(graph, catalog, sink).iter().any(|key| rows.columns.contains(key))
            || rows.identities && (connector.descriptor().abilities.sends_identities)(&def.config))
}
