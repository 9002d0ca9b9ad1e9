//! Quantifies lost state: how many rows would be duplicated or lost.

use std::collections::BTreeMap;

use conveyor_model::RowCounters;
use conveyor_model::connector::Registry;
use conveyor_model::plan::{Node, NodeInput, Plan, SourcePlan};

use crate::diff::{ObjectKind, PlanDiff, StateChange, StateVerdict, sources};

impl PlanDiff {
    /// Allows any edit of an `aggregate`, `top` or `join` that holds nothing. Under the same id it keeps its
    /// watermark. `is_empty` is asked with the step's id.
    pub fn spare_empty_steps(&mut self, old: &Plan, new: &Plan, is_empty: impl Fn(&str) -> bool) {
        for state in self.states.iter_mut().filter(|s| {
            s.of == ObjectKind::Step && matches!(s.verdict, StateVerdict::Drop | StateVerdict::Rebuild)
        }) {
            let follows_changes = [old, new]
                .into_iter()
                .any(|plan| crate::diff::incremental::find(plan, &state.name).is_some());
            if !follows_changes && is_empty(&state.name) && !changes_kind(&state.name, old, new) {
                (state.verdict, state.reason) = (StateVerdict::Migrate, "the step holds nothing".to_owned());
            }
        }
    }

    /// Adds row counts to lost state, from the node counters of `old`. A step with an empty buffer loses
    /// nothing.
    pub fn weigh(
        &mut self,
        old: &Plan,
        new: &Plan,
        totals: &BTreeMap<String, RowCounters>,
        registry: &Registry,
    ) {
        for state in self.states.iter_mut().filter(|s| s.verdict == StateVerdict::Drop) {
            match state.of {
                ObjectKind::Source => {
                    if let Some(reason) = reread_reason(state, old, new, totals, registry) {
                        state.reason = reason;
                    }
                }
                ObjectKind::Step => match held_rows(&state.name, old, totals) {
                    Some(0) if !changes_kind(&state.name, old, new) => {
                        (state.verdict, state.reason) =
                            (StateVerdict::Migrate, "no rows are buffered".to_owned());
                    }
                    Some(0) | None => {}
                    Some(rows) => state.reason = format!("{rows} {}", state.reason),
                },
                _ => {}
            }
        }
    }
}

/// The effect of a source's lost positions if `new` reads the same data again, under any name.
fn reread_reason(
    lost: &StateChange,
    old: &Plan,
    new: &Plan,
    totals: &BTreeMap<String, RowCounters>,
    registry: &Registry,
) -> Option<String> {
    let (before, after) = (sources(old), sources(new));
    let gone = before.get(lost.name.as_str())?;
    let is_it = |node: &&Node| matches!(&node.input, NodeInput::Source(source) if source.name == lost.name);
    let read = totals.get(&old.nodes.iter().find(is_it)?.name)?.rows_in;
    if read == 0 {
        return None;
    }
    let twice = format!("the {read} rows that it has read are written a second time");
    if after.contains_key(lost.name.as_str()) {
        return Some(format!("{}; {twice}", lost.reason));
    }
    // Sniffed settings may differ, because there may be newer files.
    let connector = registry.sources.get(gone.connector.as_str())?;
    let same = |source: &SourcePlan| {
        source.connector == gone.connector && connector.place(&source.config) == connector.place(&gone.config)
    };
    let mut come = after.iter().filter(|(name, _)| !before.contains_key(*name));
    let (name, _) = come.find(|(_, source)| same(source))?;
    let called =
        format!("it is called `{name}` here, which makes it a new source that is read from the start");
    Some(format!("{called}: {twice}; rename it back to `{}` to resume it", lost.name))
}

/// Whether another kind of step takes this id. It could not read the saved state.
fn changes_kind(id: &str, old: &Plan, new: &Plan) -> bool {
    keyword(new, id).is_some_and(|now| Some(now) != keyword(old, id))
}

fn keyword<'p>(plan: &'p Plan, id: &str) -> Option<&'p str> {
    plan.nodes.iter().flat_map(|node| &node.steps).find(|step| step.id == id).map(|step| step.op.keyword())
}

/// Rows that a step holds: those that entered its node and have not left it. `None` for a step that never holds rows.
fn held_rows(id: &str, old: &Plan, totals: &BTreeMap<String, RowCounters>) -> Option<u64> {
    let node = old
        .nodes
        .iter()
        .find(|node| node.steps.iter().any(|step| step.id == id && step.op.properties().holds_rows))?;
    let counted = totals.get(&node.name)?;
    let ended = counted.rows_out + counted.dead_letters + counted.filtered;
    Some((counted.rows_in + counted.expanded).saturating_sub(ended))
}
