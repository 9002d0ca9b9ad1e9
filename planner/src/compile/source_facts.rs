//! Checks steps against what a source knows beyond the types of its columns: their order, and the keys of its tables.

use std::collections::{BTreeMap, BTreeSet};

use conveyor_model::changes;
use conveyor_model::relational::{KEYS, TABLE, UNORDERED};
use conveyor_model::step::{NamedExpr, Op};
use conveyor_query::ordered_columns;
use serde::de::DeserializeOwned;

use super::Catalog;
use super::flow::{Kind, OnEvents, Vertex};
use crate::codes;
use crate::diagnostic::Diagnostics;
use crate::steps::context::timeline::copies;
use crate::steps::lookup::prefixed;
use crate::steps::windowed::Windowed;

pub(super) fn check(flow: &[Vertex], catalog: &Catalog, diags: &mut Diagnostics) {
    // Earlier releases accept the others.
    let is_checked = |vertex: &Vertex| vertex.on_events == OnEvents::Refuse;
    for (start, source) in flow
        .iter()
        .enumerate()
        .filter(|(_, of)| matches!(of.kind, Kind::Source(_)) && flow.iter().any(is_checked))
    {
        let (unordered, keys): (Vec<String>, Vec<BTreeSet<String>>) =
            (fact(catalog, source, UNORDERED), fact(catalog, source, KEYS));
        // For each vertex, its columns that are copies of the source's.
        let mut all = vec![BTreeMap::new(); flow.len()];
        all[start].extend(unordered.iter().chain(keys.iter().flatten()).map(|name| (name.clone(), name)));
        for (v, vertex) in flow.iter().enumerate().skip(start + 1) {
            let mut input = BTreeMap::new();
            for port in &vertex.inputs {
                match vertex.windowed() {
                    Some(Windowed::Join(join)) if port.right => {
                        input.extend(join.select.iter().filter_map(|(new, from)| {
                            Some((prefixed(&join.result, new), *all[port.from].get(from)?))
                        }));
                    }
                    _ => input.extend(all[port.from].clone()),
                }
            }
            let Some(op) = vertex.op().filter(|_| !input.is_empty()) else {
                all[v] = input;
                continue;
            };
            if is_checked(vertex)
                && let Some(column) =
                    ordered(op).iter().filter_map(|name| input.get(name)).find(|of| unordered.contains(of))
            {
                let message = format!(
                    "`{column}` of `{}` is read as text, which has another order than its type in the database",
                    source.id
                );
                let help = format!(
                    "declare it in the source, as in `schema: {{{column}: \"decimal(18, 2)\"}}`, or `string` to order it as text; rank an enum with CASE"
                );
                diags.error_help(codes::BAD_ORDER, &vertex.at, message, help);
            }
            check_key(vertex, &input, (source, &keys), diags);
            let before = &flow[vertex.inputs[0].from].schema;
            let is_kept = |name: &str, from| {
                vertex
                    .schema
                    .field_with_name(name)
                    .is_ok_and(|field| field.data_type().is_string() || !unordered.contains(from))
            };
            all[v].extend(
                input
                    .iter()
                    .flat_map(|(name, from)| copies(op, name, before).into_iter().map(|copy| (copy, *from)))
                    .filter(|(name, from)| is_kept(name, *from)),
            );
        }
    }
}

/// A `table` step must have one of the source's `keys`. `input` has the source's name of each column.
fn check_key(
    vertex: &Vertex,
    input: &BTreeMap<String, &String>,
    (source, keys): (&Vertex, &[BTreeSet<String>]),
    diags: &mut Diagnostics,
) {
    if let Some(Windowed::Other(table)) = vertex.windowed().filter(|_| vertex.is(TABLE) && !keys.is_empty()) {
        let key: Option<BTreeSet<_>> = table
            .key
            .iter()
            .filter(|name| *name != changes::TABLE)
            .map(|name| input.get(name).map(|of| (*of).clone()))
            .collect();
        if !keys.iter().any(|own| own.is_empty() || Some(own) == key.as_ref()) {
            let message = format!(
                "the key is not that of a table of `{}`, so an update of it would leave the old row",
                source.id
            );
            let help = format!(
                "write `key: [{}]`; for the newest row by another key, add `top` after this",
                Vec::from_iter(keys[0].clone()).join(", ")
            );
            diags.error_help(codes::KEY_NOT_UNIQUE, &vertex.at, message, help);
        }
    }
}

fn fact<T: DeserializeOwned + Default>(catalog: &Catalog, source: &Vertex, key: &str) -> T {
    catalog
        .sources
        .get(&source.id)
        .and_then(|found| serde_json::from_str(found.schema.metadata().get(key)?).ok())
        .unwrap_or_default()
}

/// The input columns whose order a step uses.
fn ordered(op: &Op) -> BTreeSet<String> {
    let (mut values, mut terms) = (
        op.setting::<Vec<NamedExpr>>("compute").unwrap_or_default(),
        op.setting::<Vec<String>>("orderBy").unwrap_or_default(),
    );
    match (op, Windowed::of(op)) {
        (Op::Sql { query }, _) => return ordered_columns(query),
        (Op::Filter { expr }, _) => terms.push(expr.clone()),
        (Op::Compute { columns }, _) => values.clone_from(columns),
        (_, Some(Windowed::Top(top))) => terms.extend(top.order_by.into_iter().map(|term| term.expr)),
        (_, Some(Windowed::Join(join))) => terms.extend(join.filter),
        _ => {}
    }
    let all = values
        .into_iter()
        .map(|value| value.expr)
        .chain(terms.iter().map(|term| format!("rank() OVER (ORDER BY {term}\n)")));
    all.flat_map(|value| ordered_columns(&format!("SELECT {value}\n FROM input"))).collect()
}
