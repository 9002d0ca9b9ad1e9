//! Column pruning: works backwards from the sinks to find the columns that each vertex must output.

use std::collections::BTreeSet;

use arrow_schema::{Schema, SchemaRef};
use conveyor_expr::Expr;
use conveyor_model::Columns;

use super::flow::{Kind, Vertex};
use super::timeline::computing;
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

/// The columns that an expression uses. Falls back to all if it does not compile, which typing rules out.
pub(crate) fn columns_of(sql: &str, input: &SchemaRef) -> BTreeSet<String> {
    match Expr::compile(sql, input) {
        Ok(expr) => expr.columns().clone(),
        Err(_) => input.fields().iter().map(|f| f.name().clone()).collect(),
    }
}
