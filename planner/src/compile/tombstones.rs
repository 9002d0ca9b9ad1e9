//! Passes the tombstones of a source of keyed records to the `table` steps after it, where they delete their keys.
//!
//! They travel among the other rows, because they must stay in order with them. Two hidden columns mark them and hold their key.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow_schema::Schema;
use conveyor_model::changes::CHANGE;
use conveyor_model::message::{self, Edits, KEY, READ_TIME_STEP, TOMBSTONE, Tombstones};
use conveyor_model::relational::TABLE;
use conveyor_model::step::Op;

use super::Catalog;
use super::flow::{Kind, Port, Vertex, both, upstream};
use crate::codes;
use crate::diagnostic::Diagnostics;
use crate::graph::Graph;

pub(super) fn pass_to_tables(
    flow: Vec<Vertex>,
    graph: &Graph,
    catalog: &Catalog,
    diags: &mut Diagnostics,
) -> Vec<Vertex> {
    let of_source = |vertex: &Vertex| {
        let Kind::Source(index) = vertex.kind else { return None };
        let source = &graph.sources[index];
        // In a test the rows are given, and no connector has examined the source.
        let def = source.connector.as_ref().filter(|_| catalog.settings.contains_key(&source.name.value))?;
        (catalog.registry.sources.get(def.name.as_str())?.descriptor().abilities.reads_records)(&def.config)
    };
    // The vertices whose rows include the tombstones, each with what its source would do without a `table`.
    let mut carriers = BTreeMap::new();
    let mut tables = Vec::new();
    for (index, table) in flow.iter().enumerate().filter(|(_, vertex)| vertex.is(TABLE)) {
        if table.inputs.iter().any(|port| flow[port.from].schema.index_of(CHANGE).is_ok()) {
            continue;
        }
        let path = upstream(&flow, &table.inputs, |vertex| vertex.windowed().is_none());
        let Some(usual) = path.iter().find_map(|vertex| of_source(&flow[*vertex])) else { continue };
        let is_obstacle =
            |vertex: &&Vertex| of_source(vertex).map_or(!passes_tombstones(vertex), |own| own != usual);
        match path.iter().map(|vertex| &flow[*vertex]).find(is_obstacle) {
            Some(obstacle) => {
                let message = format!(
                    "tombstones do not delete keys of `{}`, because `{}` comes before it",
                    table.id, obstacle.id
                );
                let help = "put only `filter`, `compute`, `cast`, `select`, `drop` and `rename` between the topic and `table`";
                diags.warning(codes::DATA_UNCLEAR, &table.at, message, help.to_owned());
            }
            None => {
                carriers.extend(path.into_iter().map(|vertex| (vertex, usual)));
                tables.push(index);
            }
        }
    }
    if carriers.is_empty() { flow } else { rewritten(flow, &carriers, &tables) }
}

/// Whether a step gives one row for a row of nulls, and can pass further columns on.
fn passes_tombstones(vertex: &Vertex) -> bool {
    match &vertex.kind {
        Kind::Op(
            Op::Filter { .. } | Op::Compute { .. } | Op::Project { .. } | Op::Cast { .. } | Op::Mask { .. },
        ) => true,
        Kind::Op(op) => op.keyword() == READ_TIME_STEP || Edits::of(op).is_some(),
        Kind::Pass => true,
        Kind::Source(_) | Kind::Sink(_) => false,
    }
}

/// A condition that a tombstone passes, unless it is false without the record's value.
fn or_tombstone(condition: &str) -> String {
    format!("coalesce(({condition}\n), {TOMBSTONE})")
}

fn rewritten(flow: Vec<Vertex>, carriers: &BTreeMap<usize, Tombstones>, tables: &[usize]) -> Vec<Vertex> {
    let schemas = Vec::from_iter(flow.iter().map(|vertex| vertex.schema.clone()));
    let (mut all, mut places) = (Vec::<Vertex>::new(), Vec::<usize>::new());
    for (index, mut vertex) in flow.into_iter().enumerate() {
        let takes_tombstones = carriers.contains_key(&index) || tables.contains(&index);
        for (number, port) in vertex.inputs.iter_mut().enumerate() {
            let (from, usual) = (port.from, carriers.get(&port.from));
            port.from = places[from];
            match usual {
                None => {}
                Some(_) if takes_tombstones => port.when = port.when.as_deref().map(or_tombstone),
                // Other steps get the rows that they would get without the `table`.
                Some(usual) => {
                    let no_tombstone = (*usual == Tombstones::Filtered).then(|| format!("NOT {TOMBSTONE}"));
                    let when = both(no_tombstone.as_deref(), port.when.take().as_deref());
                    let names = schemas[from]
                        .fields()
                        .iter()
                        .map(|field| (field.name().clone(), field.name().clone()));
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
        }
        if carriers.contains_key(&index) {
            carry(&mut vertex);
        }
        places.push(all.len());
        all.push(vertex);
    }
    all
}

fn carry(vertex: &mut Vertex) {
    let added =
        Vec::from_iter([KEY, TOMBSTONE].into_iter().filter(|name| vertex.schema.index_of(name).is_err()));
    match &mut vertex.kind {
        Kind::Op(Op::Filter { expr }) => *expr = or_tombstone(expr),
        Kind::Op(Op::Project { columns }) => {
            columns.extend(added.iter().map(|name| (name.to_string(), name.to_string())))
        }
        _ => {}
    }
    let fields = vertex.schema.fields().iter().cloned().chain(added.into_iter().map(message::field));
    vertex.schema = Arc::new(Schema::new(Vec::from_iter(fields)));
}
