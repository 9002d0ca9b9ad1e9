//! Records in a plan which tables a source reads again when they are altered, or when a `table` step lacks their rows (ADR 50).

use std::collections::BTreeSet;
use std::sync::Arc;

use conveyor_model::NodeId;
use conveyor_model::changes::{self, CHANGE, LSN, MISSING, SEQ, TIME};
use conveyor_model::facts::SchemaFact;
use conveyor_model::plan::{NodeInput, Plan};
use conveyor_model::relational::TABLE;
use conveyor_model::results::{SourceTable, can_recompute, starts_with};

use super::Catalog;

pub(super) fn store(plan: &mut Plan, catalog: &Catalog) {
    for at in 0..plan.nodes.len() {
        if let Some(tables) = used(plan, plan.nodes[at].id, catalog)
            && let NodeInput::Source(source) = &mut plan.nodes[at].input
        {
            SourceTable::store(&tables, Arc::make_mut(&mut source.full_schema));
        }
    }
}

/// The tables and columns that a source delivers; `None` if reading them again would affect anything but its own `table` steps.
fn used(plan: &Plan, node: NodeId, catalog: &Catalog) -> Option<Vec<SourceTable>> {
    let source =
        plan.node(node).source().filter(|source| SchemaFact::KEEPS_REJECTED.is_set(&source.full_schema))?;
    let mut tables = SourceTable::all(&catalog.sources.get(&source.name)?.schema);
    // Such a column, as `_extra`, may depend on all others.
    let is_unknown = |name: &String| {
        ![CHANGE, changes::TABLE, SEQ, LSN, TIME, MISSING].contains(&name.as_str())
            && tables.iter().all(|table| !table.columns.contains_key(name))
    };
    if (!can_recompute(plan) || source.projection.iter().any(is_unknown))
        && tables.iter().all(|table| table.prefix.is_empty())
    {
        return None;
    }
    for table in &mut tables {
        let is_read = |name: &String| source.projection.contains(&format!("{}{name}", table.prefix));
        table.columns.retain(|name, _| is_read(name) || table.key.contains(name));
        table.steps = steps(plan, node, table)?;
    }
    tables.retain(|table| !table.steps.is_empty());
    (!tables.is_empty()).then_some(tables)
}

/// The `table` steps that may get the rows of a table; `None` if one of them has another source too.
fn steps(plan: &Plan, source: NodeId, table: &SourceTable) -> Option<BTreeSet<String>> {
    let column = table.key.first().map(|name| format!("{}{name}", table.prefix)).unwrap_or_default();
    let (mut reached, mut steps) = (BTreeSet::from([source]), BTreeSet::new());
    for node in &plan.nodes {
        let (ours, others): (Vec<_>, Vec<_>) =
            plan.inputs(node.id).filter(|edge| !edge.carries_dead_letters()).partition(|edge| {
                reached.contains(&edge.from)
                    && (edge.from != source
                        || table.prefix.is_empty()
                        || edge.schema.index_of(&column).is_ok())
            });
        match (ours.is_empty(), others.is_empty()) {
            (true, _) => {}
            (false, false) => return None,
            _ if starts_with(node, TABLE) => _ = steps.insert(node.name.clone()),
            _ => _ = reached.insert(node.id),
        }
    }
    Some(steps)
}
