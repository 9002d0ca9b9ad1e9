//! Checks that some columns identify the rows of a result. A computed column counts as all that it reads, so `consolidate`
//! checks the rows too.

use std::collections::BTreeSet;

use arrow_schema::SchemaRef;
use conveyor_model::step::Op;
use conveyor_model::windows::Join;

use super::flow::{Port, Vertex};
use super::needs::before;
use crate::steps::context::output::columns_of;
use crate::steps::lookup::prefixed;
use crate::steps::windowed::Windowed;

type Columns = BTreeSet<String>;

/// A key column that `known` lacks, with the id of its step.
type Missing<'f> = Option<(String, &'f str)>;

/// Why the `known` columns do not identify a row, or at least determine the `wanted` one. `None` also where no key can be derived.
pub(super) fn missing<'f>(
    flow: &'f [Vertex],
    ports: &[Port],
    known: &Columns,
    wanted: Option<&String>,
) -> Missing<'f> {
    ports
        .iter()
        .filter(|_| wanted.is_none_or(|wanted| !known.contains(wanted)))
        .find_map(|port| of_vertex(flow, &flow[port.from], known, wanted))
}

fn of_vertex<'f>(
    flow: &'f [Vertex],
    vertex: &'f Vertex,
    known: &Columns,
    wanted: Option<&String>,
) -> Missing<'f> {
    if !vertex.has_changes {
        return wanted.map(|wanted| (wanted.clone(), vertex.id.as_str()));
    }
    let (inputs, input) = (&vertex.inputs, &flow[vertex.inputs[0].from].schema);
    let lacks = |key: &[String]| {
        Some((
            key.iter().find(|column| missing(flow, inputs, known, Some(column)).is_some())?.clone(),
            vertex.id.as_str(),
        ))
    };
    match vertex.windowed() {
        Some(Windowed::Join(join)) => of_join(flow, vertex, &join, known, wanted),
        Some(Windowed::Top(top)) => {
            let has_rank = top.limit == 1 || top.rank.is_some_and(|rank| known.contains(&rank));
            missing(flow, inputs, known, wanted)
                .filter(|_| top.ties || !has_rank || lacks(&top.grouping.key).is_some())
        }
        Some(_) if vertex.unique_keys.iter().any(|key| lacks(key).is_none()) => None,
        Some(step) => lacks(&step.grouping()?.key),
        None => {
            let known = known.iter().flat_map(|name| read_for(vertex, name, input)).collect();
            let Some(wanted) = wanted else { return missing(flow, inputs, &known, None) };
            read_for(vertex, wanted, input)
                .iter()
                .find_map(|wanted| missing(flow, inputs, &known, Some(wanted)))
        }
    }
}

/// The input columns that a stateless step makes a column of.
fn read_for(vertex: &Vertex, name: &String, input: &SchemaRef) -> Columns {
    let same = Columns::from([name.clone()]);
    match vertex.op() {
        Some(Op::Compute { columns }) => {
            columns.iter().find(|made| made.name == *name).map_or(same, |made| columns_of(&made.expr, input))
        }
        Some(Op::Sql { query }) => {
            let select =
                conveyor_expr::Select::compile(query, input).ok().zip(vertex.schema.index_of(name).ok());
            select
                .and_then(|(select, at)| Some(select.outputs().nth(at)?.0.columns().clone()))
                .unwrap_or_default()
        }
        Some(Op::Filter { .. }) => same,
        _ => before(&vertex.kind, &same, input),
    }
}

fn of_join<'f>(
    flow: &'f [Vertex],
    vertex: &Vertex,
    join: &Join,
    known: &Columns,
    wanted: Option<&String>,
) -> Missing<'f> {
    let (right, left): (Vec<_>, Vec<_>) = vertex.inputs.iter().cloned().partition(|port| port.right);
    let taken = |name: &String| {
        join.select.iter().find(|(new, _)| prefixed(&join.result, new) == *name).map(|(_, from)| from)
    };
    let (mut ours, mut theirs) = (known.clone(), Columns::from_iter(known.iter().filter_map(taken).cloned()));
    for (a, b) in &join.on {
        if missing(flow, &left, &ours, Some(a)).is_none() || missing(flow, &right, &theirs, Some(b)).is_none()
        {
            ours.insert(a.clone());
            theirs.insert(b.clone());
        }
    }
    match wanted.map(taken) {
        Some(Some(wanted)) => missing(flow, &right, &theirs, Some(wanted)),
        // Rows that are only added have no known key.
        None if vertex.op()?.only().is_none() => vertex
            .inputs
            .iter()
            .all(|port| flow[port.from].has_changes)
            .then(|| missing(flow, &left, &ours, None).or_else(|| missing(flow, &right, &theirs, None)))?,
        _ => missing(flow, &left, &ours, wanted),
    }
}
