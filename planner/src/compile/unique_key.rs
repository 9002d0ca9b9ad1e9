//! Checks that some columns identify the rows of a result. A computed column counts as all that it reads, so `consolidate`
//! checks the rows too.

use std::collections::BTreeSet;

use conveyor_model::step::Op;
use conveyor_model::windows::Join;

use super::flow::{Port, Vertex};
use super::needs::before;
use crate::steps::context::output::columns_of;
use crate::steps::lookup::prefixed;
use crate::steps::windowed::Windowed;

type Columns = BTreeSet<String>;

/// A key column that `known` lacks, with the id of its step. `None` also where no key can be derived.
pub(super) fn missing<'f>(flow: &'f [Vertex], ports: &[Port], known: Columns) -> Option<(String, &'f str)> {
    ports.iter().find_map(|port| of_vertex(flow, &flow[port.from], &known))
}

fn of_vertex<'f>(flow: &'f [Vertex], vertex: &'f Vertex, known: &Columns) -> Option<(String, &'f str)> {
    let input = &flow[vertex.inputs.first().filter(|_| vertex.has_changes)?.from].schema;
    let lacks = |key: &[String]| {
        Some((key.iter().find(|column| !known.contains(*column))?.clone(), vertex.id.as_str()))
    };
    let earlier = match (vertex.windowed(), vertex.op()) {
        (Some(Windowed::Join(join)), _) => return of_join(flow, vertex, &join, known),
        (Some(Windowed::Top(top)), _) => {
            let has_rank = top.limit == 1 || top.rank.is_some_and(|rank| known.contains(&rank));
            (top.ties || !has_rank || lacks(&top.grouping.key).is_some()).then(|| known.clone())?
        }
        (Some(step), _) => return lacks(&step.grouping()?.key),
        (_, Some(Op::Compute { columns })) => {
            let read = |name: &String| {
                columns
                    .iter()
                    .find(|made| made.name == *name)
                    .map_or([name.clone()].into(), |made| columns_of(&made.expr, input))
            };
            known.iter().flat_map(read).collect()
        }
        (_, Some(Op::Sql { query })) => {
            let select = conveyor_expr::Select::compile(query, input).ok()?;
            let kept = vertex
                .schema
                .fields()
                .iter()
                .zip(select.outputs())
                .filter(|(field, _)| known.contains(field.name()));
            kept.flat_map(|(_, (expr, _))| expr.columns().clone()).collect()
        }
        _ => before(&vertex.kind, known, input),
    };
    missing(flow, &vertex.inputs, earlier)
}

fn of_join<'f>(
    flow: &'f [Vertex],
    vertex: &Vertex,
    join: &Join,
    known: &Columns,
) -> Option<(String, &'f str)> {
    let (right, left): (Vec<_>, Vec<_>) = vertex.inputs.iter().cloned().partition(|port| port.right);
    let taken = join.select.iter().filter(|(new, _)| known.contains(&prefixed(&join.result, new)));
    let (mut ours, mut theirs) = (known.clone(), Columns::from_iter(taken.map(|(_, from)| from.clone())));
    for (a, b) in &join.on {
        if ours.contains(a) || theirs.contains(b) {
            ours.insert(a.clone());
            theirs.insert(b.clone());
        }
    }
    // A row of one side gives the whole key of the other.
    let (left_key, right_key): (Columns, Columns) = join.on.iter().cloned().unzip();
    match missing(flow, &left, ours.clone()) {
        lacking if vertex.op()?.only().is_some() => lacking,
        None => missing(flow, &right, &theirs | &right_key),
        Some(_) if missing(flow, &right, theirs).is_none() => missing(flow, &left, &ours | &left_key),
        lacking => lacking,
    }
}
