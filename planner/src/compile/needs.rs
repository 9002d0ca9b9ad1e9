//! Column pruning: works backwards from the sinks to find the columns that each vertex must output.

use std::collections::BTreeSet;

use arrow_schema::{Schema, SchemaRef};
use conveyor_model::Columns;

use super::flow::{Kind, Vertex};
use crate::steps::context::output::columns_of;
use crate::steps::context::timeline::{has_time, maps_rows};
use crate::steps::windowed::Windowed;
use crate::steps::{join, operation};

/// All columns of each vertex, so that dead letters contain whole rows.
pub(crate) fn everything(flow: &[Vertex]) -> Vec<BTreeSet<String>> {
    flow.iter().map(|v| v.schema.fields().iter().map(|f| f.name().clone()).collect()).collect()
}

/// Columns of each vertex's rows that are needed after it (for a sink: that it writes).
pub(crate) fn needed(flow: &[Vertex], event_time: impl Fn(usize) -> Option<String>) -> Vec<BTreeSet<String>> {
    let mut needed: Vec<BTreeSet<String>> = vec![BTreeSet::new(); flow.len()];
    for (v, vertex) in flow.iter().enumerate() {
        if let Kind::Source(source) = vertex.kind
            && let Some(column) = event_time(source)
        {
            needed[computing(flow, v, &column).pop().unwrap_or(v)].insert(column);
        }
    }
    for v in (0..flow.len()).rev() {
        let vertex = &flow[v];
        if let Kind::Sink(_) = vertex.kind {
            needed[v].extend(vertex.schema.fields().iter().map(|f| f.name().clone()));
        }
        at_least_one(&mut needed[v], &vertex.schema);
        for port in &vertex.inputs {
            let input = &flow[port.from].schema;
            let mut columns = match vertex.windowed() {
                Some(Windowed::Join(join)) if port.right => {
                    let join = join::narrowed(join, &needed[v], &flow[vertex.inputs[0].from].schema);
                    join.right.fields().iter().map(|f| f.name().clone()).collect()
                }
                _ => before(&vertex.kind, &needed[v], input),
            };
            if let Some(when) = &port.when {
                columns.extend(columns_of(when, input));
            }
            at_least_one(&mut columns, input);
            needed[port.from].extend(columns);
        }
    }
    needed
}

/// Rows without columns cannot be counted.
fn at_least_one(columns: &mut BTreeSet<String>, schema: &Schema) {
    if columns.is_empty()
        && let Some(first) = schema.fields().first()
    {
        columns.insert(first.name().clone());
    }
}

/// The input columns that a vertex needs in order to output `after`.
pub(crate) fn before(kind: &Kind, after: &BTreeSet<String>, input: &SchemaRef) -> BTreeSet<String> {
    let mut columns = after.clone();
    if let Kind::Op(op) = kind {
        operation(op).needs(&mut columns, input);
    }
    let there = Columns::of(input);
    columns.retain(|c| there.has(c));
    columns
}

/// The vertex at the end of each path on which steps compute the event time of the source at `source`.
pub(crate) fn computing(flow: &[Vertex], source: usize, column: &str) -> Vec<usize> {
    // The number of paths on which rows without the time reach each vertex; at most 2.
    let (mut paths, mut found) = (vec![0; flow.len()], Vec::new());
    paths[source] = usize::from(!has_time(&flow[source].schema, column));
    for (v, vertex) in flow.iter().enumerate().skip(source + 1) {
        let count = vertex.inputs.iter().map(|port| paths[port.from]).sum::<usize>().min(2);
        match &vertex.kind {
            _ if count == 0 => {}
            Kind::Op(op) if !maps_rows(op, &flow[vertex.inputs[0].from].schema) => {}
            Kind::Op(_) if has_time(&vertex.schema, column) => found.extend(std::iter::repeat_n(v, count)),
            _ => paths[v] = count,
        }
    }
    found
}
