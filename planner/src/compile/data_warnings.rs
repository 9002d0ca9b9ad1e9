//! Reports the warnings of source connectors, except those about a text column that a step converts, or a field that is only passed on.

use std::collections::BTreeSet;

use arrow_schema::SchemaRef;
use conveyor_expr::{Expr, Select};
use conveyor_model::facts::message::TextColumn;
use conveyor_model::step::Op;

use super::Catalog;
use super::flow::{Kind, Vertex};
use super::needs::needed;
use crate::codes;
use crate::diagnostic::Diagnostics;
use crate::graph::Graph;

/// Adds each source's warnings.
pub(super) fn report(graph: &Graph, catalog: &Catalog, flow: &[Vertex], diags: &mut Diagnostics) {
    for (source, def) in graph.sources.iter().enumerate() {
        let name = &def.name.value;
        let Some(warnings) = catalog.warnings.get(name).filter(|all| !all.is_empty()) else { continue };
        let converted = converted(flow, source);
        let unused =
            if def.keeps_other_fields.is_some() { unused(flow, graph, source) } else { BTreeSet::new() };
        let is_settled = |warning: &str| {
            converted.iter().any(|column| TextColumn::new(column).is_in(warning))
                || unused.iter().any(|column| TextColumn::new(column).is_subject_of(warning))
        };
        let at = def.connector.as_ref().map_or(&def.name.at, |c| &c.at);
        for warning in warnings.iter().filter(|warning| !is_settled(warning)) {
            diags.warning(codes::DATA_UNCLEAR, at, format!("{name}: {warning}"), None);
        }
    }
}

/// The columns of a source that are never decoded.
fn unused(flow: &[Vertex], graph: &Graph, source: usize) -> BTreeSet<String> {
    let needed = needed(flow, |source| Some(graph.sources[source].event_time.as_ref()?.value.column.clone()));
    let own = flow.iter().zip(&needed).filter(|(vertex, _)| vertex.kind == Kind::Source(source));
    let names = own.flat_map(|(vertex, needed)| {
        vertex.schema.fields().iter().map(|field| field.name()).filter(|name| !needed.contains(*name))
    });
    names.cloned().collect()
}

/// The columns that steps after a source convert.
fn converted(flow: &[Vertex], source: usize) -> BTreeSet<String> {
    let (mut follows, mut columns) = (Vec::<bool>::new(), BTreeSet::new());
    for vertex in flow {
        let input = vertex.inputs.iter().find(|port| follows[port.from]);
        if let (Some(port), Kind::Op(op)) = (input, &vertex.kind) {
            columns.extend(converts(op, &flow[port.from].schema));
        }
        follows.push(input.is_some() || vertex.kind == Kind::Source(source));
    }
    columns
}

/// The columns that a step casts, or from which it computes a number, date or time.
fn converts(op: &Op, input: &SchemaRef) -> Vec<String> {
    match op {
        Op::Cast { columns } => columns.iter().map(|column| column.name.clone()).collect(),
        Op::Compute { columns } => {
            let all =
                columns.iter().filter_map(|column| Some((column, Expr::compile(&column.expr, input).ok()?)));
            let typed = all.filter(|(column, expr)| {
                expr.data_type().is_primitive() || expr.columns().contains(&column.name)
            });
            typed.flat_map(|(_, expr)| expr.columns().clone()).collect()
        }
        // Those that it uses, and does not pass on as text.
        Op::Sql { query } => Select::compile(query, input).map_or(Vec::new(), |select| {
            let output = select.schema();
            let is_text =
                |name: &str| output.field_with_name(name).is_ok_and(|field| field.data_type().is_string());
            select.columns().iter().filter(|name| !is_text(name)).cloned().collect()
        }),
        _ => Vec::new(),
    }
}
