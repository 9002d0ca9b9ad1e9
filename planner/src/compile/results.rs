//! Checks what comes before and after `aggregate`, `top` and `join`, unless they follow changes.

use conveyor_expr::Select;
use conveyor_model::relational::TABLE;
use conveyor_model::step::{OnFail, OnMiss, Op};
use conveyor_model::windows::Emit;

use super::flow::{Kind, OnEvents, Vertex};
use super::{Catalog, order};
use crate::codes;
use crate::diagnostic::Diagnostics;
use crate::graph::Graph;
use crate::steps::windowed::Windowed;

/// What some of a vertex's rows are, with the source or step that made them so.
#[derive(Clone, Copy, Default)]
struct Content<'a> {
    changes: Option<&'a str>,
    updates: Option<&'a str>,
}

pub(super) fn check(
    flow: &[Vertex],
    graph: &Graph,
    catalog: &Catalog,
    diags: &mut Diagnostics,
    notes: &mut Vec<String>,
) {
    let mut contents: Vec<Content<'_>> = Vec::new();
    for vertex in flow {
        let inputs = || vertex.inputs.iter().map(|port| contents[port.from]);
        let mut content = Content {
            changes: inputs().find_map(|input| input.changes),
            updates: inputs().find_map(|input| input.updates),
        };
        content.updates.into_iter().for_each(|step| after_updates(step, vertex, flow, diags));
        match &vertex.kind {
            Kind::Source(_) => {
                content.changes = super::changes::is_stream(vertex, graph, catalog).then_some(&vertex.id);
            }
            Kind::Op(op) => {
                if let Some(step) = Windowed::of(op) {
                    // An as-of join takes the changes of its right input as versions.
                    let mut counted =
                        vertex.inputs.iter().filter(|port| !(port.right && vertex.is_as_of_join()));
                    if let Some(source) = counted.find_map(|port| contents[port.from].changes) {
                        warn_of_changes(source, vertex, diags);
                    }
                    content.changes = None;
                    let emit = step.grouping().map(|grouping| grouping.emit);
                    content.updates =
                        (emit == Some(Emit::Updates) && !vertex.is_incremental()).then_some(&vertex.id);
                }
            }
            // A connector is only asked about settings that it has accepted.
            Kind::Sink(sink) if diags.errors() == 0 => {
                if let Some(step) = content.updates.filter(|_| order::keys(graph, catalog, *sink).is_empty())
                {
                    notes.push(format!(
                        "the sink `{}` has no keys, so it keeps every update of `{step}` as a row",
                        vertex.id
                    ));
                }
            }
            Kind::Sink(_) | Kind::Pass => {}
        }
        contents.push(content);
    }
}

fn warn_of_changes(source: &str, step: &Vertex, diags: &mut Diagnostics) {
    if step.on_events == OnEvents::Count || step.is(TABLE) {
        return;
    }
    if step.on_events == OnEvents::Refuse {
        let message = format!(
            "`{source}` reads a table's changes, and this would take each update and delete for a new row"
        );
        let help = "name the table with its schema, as in `FROM public.orders`, or put `table: {key: [id]}` after the source; to compute over the changes themselves, add `changes: rows` to this step";
        return diags.error_help(codes::CHANGES_AS_ROWS, &step.at, message, help.to_owned());
    }
    let message = format!(
        "`{source}` reads a table's changes: an update or delete stops the run, unless the steps use `_change`"
    );
    let help = "for results over the table's current rows, put `table: {key: [id]}` after the source; this does not matter if the \
                table only gets inserts";
    diags.warning(codes::CHANGES_AS_ROWS, &step.at, message, help.to_owned());
}

fn after_updates(step: &str, vertex: &Vertex, flow: &[Vertex], diags: &mut Diagnostics) {
    let drops_rows = match &vertex.kind {
        Kind::Op(op) if op.is_stateful() => {
            let message = format!(
                "`{}` cannot follow `{step}`, which has `emit: updates`: it would take each update as a new row",
                op.keyword()
            );
            let help =
                format!("give `{step}` a `window` and `emit: final`, or do this step in the sink's database");
            return diags.error_help(codes::STATE_AFTER_UPDATES, &vertex.at, message, help);
        }
        Kind::Op(op) => drops_rows(op, &flow[vertex.inputs[0].from].schema),
        _ => false,
    };
    if drops_rows || vertex.inputs.iter().any(|port| port.when.is_some()) {
        let message = format!(
            "this filters the updates of `{step}`: once a group stops passing, a sink that upserts stops the run, and another keeps its last row that passed"
        );
        let help = format!("filter before `{step}`, or when the sink's target is read");
        diags.warning(codes::FILTERED_UPDATES, &vertex.at, message, help);
    }
}

/// Whether a stateless step may drop a row.
pub(super) fn drops_rows(op: &Op, input: &arrow_schema::SchemaRef) -> bool {
    match op {
        Op::Filter { .. } => true,
        Op::Validate { on_fail, .. } => *on_fail != OnFail::Fail,
        Op::Sql { query } => Select::compile(query, input).is_ok_and(|select| select.condition().is_some()),
        _ => op.lookup().is_some_and(|lookup| lookup.on_miss == OnMiss::Drop),
    }
}
