//! The effect of edits on steps that follow changes. Their results are computed again from the rows of the `table` steps, and from running totals.

use std::collections::{BTreeMap, BTreeSet};

use conveyor_model::message::TOMBSTONE;
use conveyor_model::plan::{Node, Plan, Port};
use conveyor_model::relational::{CONSOLIDATE, TABLE};
use conveyor_model::results::{
    can_recompute, can_repeat, changing, first, reloadable, running_total, starts_with, version,
};
use conveyor_model::step::{Op, Step};

use super::StateVerdict::{self, Drop, Keep, Migrate, Rebuild};
use super::meaning::is_unnamed;
use super::window_edits::{INPUT_CHANGES, Upstream, add_note};
use super::{ObjectKind, PlanDiff, StateChange, sources};
use crate::steps::operation;

/// The step of this id, if it follows changes.
pub(crate) fn find<'p>(plan: &'p Plan, id: &str) -> Option<&'p Step> {
    plan.nodes.iter().filter_map(first).find(|step| step.id == id)
}

/// Sources, conditions and steps.
type Path<'p> = (BTreeSet<&'p str>, BTreeSet<String>, Vec<(&'p str, Option<&'p Op>)>);

/// What the rows without retractions pass on their way to a node, if they come from sources of `old`.
fn history<'p>(plan: &'p Plan, node: &Node, old: &Plan) -> Vec<Path<'p>> {
    let (nodes, known) = (changing(plan), sources(old));
    let paths = plan
        .inputs(node.id)
        .filter(|edge| !nodes.contains(&edge.from))
        .map(|edge| Upstream::of_edges(plan, vec![edge]));
    let paths = paths.filter(|path| path.sources.iter().any(|source| known.contains_key(source))).map(|Upstream { sources, conditions, steps }| {
        let steps = steps.into_iter().filter(|step| !step.id.ends_with(".columns"));
        let only_picks = |op: &Op| matches!(op, Op::Project { columns } if columns.iter().all(|(new, old)| new == old));
        let mut steps = Vec::from_iter(steps.map(|step| (step.id.as_str(), Some(&step.op).filter(|op| !only_picks(op)))));
        steps.sort_by_key(|(id, _)| *id);
        (sources, conditions, steps)
    });
    paths.collect()
}

/// The sources that deliver their tombstones to a `table`.
fn sources_of_tombstones(plan: &Plan) -> BTreeSet<&str> {
    let tables = plan.nodes.iter().filter(|node| {
        first(node).is_some_and(|step| step.op.keyword() == TABLE && step.input.index_of(TOMBSTONE).is_ok())
    });
    tables.flat_map(|node| Upstream::of(plan, node, Port::Main).sources).collect()
}

/// Whether rows get to a step as they did before. Plans from before format level 6 dropped tombstones, and passing them on changes
/// how filters and lists of columns are planned. So those are not compared for a source that starts to deliver tombstones.
fn is_same_history<'p>(before: Vec<Path<'p>>, now: Vec<Path<'p>>, old: &Plan, new: &Plan) -> bool {
    let starting = &sources_of_tombstones(new) - &sources_of_tombstones(old);
    let comparable = |mut paths: Vec<Path<'p>>| {
        for (_, conditions, steps) in
            paths.iter_mut().filter(|path| path.0.iter().any(|of| starting.contains(of)))
        {
            conditions.clear();
            steps.retain(|(_, op)| !matches!(op, None | Some(Op::Filter { .. } | Op::Project { .. })));
        }
        paths
    };
    comparable(before) == comparable(now)
}

/// Whether other rows get to a step than before, but with the same values.
fn differs_only_in_filters(before: &[Path<'_>], now: &[Path<'_>]) -> bool {
    fn values<'p>((sources, _, steps): &Path<'p>) -> (BTreeSet<&'p str>, Vec<&'p Op>) {
        let ops = steps.iter().filter_map(|(_, op)| *op).filter(|op| !matches!(op, Op::Filter { .. }));
        (sources.clone(), ops.collect())
    }
    before.iter().map(values).eq(now.iter().map(values))
}

/// Whether the step of this id is a running total in both plans.
fn stays_running_total(id: &str, old: &Plan, new: &Plan) -> bool {
    [old, new].iter().all(|plan| plan.nodes.iter().filter_map(running_total).any(|step| step.id == id))
}

/// Whether the query of a running total has another one. Their ids follow their order, so only their filters tell them apart.
fn has_sibling(total: &Step, plan: &Plan) -> bool {
    let query = |step: &Step| step.id.rsplit_once('.').map(|(query, _)| query.to_owned());
    let mut others = plan.nodes.iter().filter_map(running_total).filter(|step| step.id != total.id);
    is_unnamed(total) && others.any(|other| query(other) == query(total))
}

/// Replaces the verdicts on steps that follow changes, before or after the edit.
pub(super) fn judge(states: &mut Vec<StateChange>, old: &Plan, new: &Plan) {
    let recomputes = version(old) != version(new);
    let explained = |verdict, why: &str| {
        (
            verdict,
            if matches!(verdict, Drop | Rebuild) {
                format!("{why}; a reset reads all rows again")
            } else {
                why.to_owned()
            },
        )
    };
    for state in states.iter_mut().filter(|state| state.of == ObjectKind::Step) {
        let is_replaced = new.nodes.iter().flat_map(|node| &node.steps).any(|step| step.id == state.name);
        let reason = state.reason.clone();
        let (verdict, why) = match (find(old, &state.name), find(new, &state.name)) {
            (None, None) => continue,
            (Some(_), Some(_)) if !recomputes => (Keep, ""),
            // The rules of the `aggregate` step apply.
            _ if stays_running_total(&state.name, old, new) => (state.verdict, reason.as_str()),
            (Some(before), after) if after.is_some() || !is_replaced => after_edit(before, after),
            _ => {
                (Drop, "it starts or stops following changes, so its results would start again from no rows")
            }
        };
        (state.verdict, state.reason) = explained(verdict, why);
    }
    for node in changing(new).into_iter().map(|node| new.node(node)) {
        let (now, before) =
            (history(new, node, old), old.nodes.iter().find(|before| before.name == node.name));
        let total = running_total(node).filter(|step| stays_running_total(&step.id, old, new));
        let is_total = total.is_some();
        let why = match before {
            Some(before) if now.is_empty() && !history(old, before, old).is_empty() => {
                "its source is renamed or replaced, but it holds the rows of the previous one"
            }
            _ if now.is_empty() => continue,
            None => "it starts without the rows read so far, so its results would leave them out",
            Some(_) if recomputes && !starts_with(node, TABLE) && !(is_total && can_repeat(new)) => {
                "the results must be computed again, but no `table` step has kept its input"
            }
            Some(before) if !is_same_history(history(old, before, old), now.clone(), old, new) => {
                if let Some(total) =
                    total.filter(|total| !has_sibling(total, old) && !has_sibling(total, new))
                    && differs_only_in_filters(&history(old, before, old), &now)
                {
                    let own = states
                        .iter_mut()
                        .filter(|state| state.of == ObjectKind::Step && state.name == total.id);
                    own.for_each(|state| add_note(state, INPUT_CHANGES));
                    continue;
                }
                "the steps before it change, but it holds the rows as the previous steps made them"
            }
            Some(_) => continue,
        };
        let is_it = |state: &StateChange| state.of == ObjectKind::Step && state.name == node.name;
        states.retain(|state| !is_it(state) || state.verdict == Drop);
        if !states.iter().any(is_it) {
            let ((verdict, reason), name) = (explained(Rebuild, why), node.name.clone());
            let what = format!(
                "{} of the step {name}",
                first(node).map_or("earlier input", |step| operation(&step.op).state_name())
            );
            states.push(StateChange {
                is_discarded: false,
                of: ObjectKind::Step,
                name,
                what,
                verdict,
                reason,
            });
        }
    }
}

impl PlanDiff {
    /// Whether a loss would leave results that follow changes incomplete or outdated for good, so that only a reset can accept it.
    pub fn requires_reset(&self, new: &Plan) -> bool {
        let mut lost = self.states.iter().filter(|state| matches!(state.verdict, Drop | Rebuild));
        let reloadable = if can_recompute(new) { reloadable(new) } else { BTreeMap::new() };
        let nodes = Vec::from_iter(changing(new).into_iter().map(|node| new.node(node)));
        lost.any(|state| {
            nodes.iter().any(|node| match state.of {
                // A sink whose keys are forgotten starts with an empty target, or not at all.
                ObjectKind::Step => {
                    node.name == state.name && !(starts_with(node, CONSOLIDATE) && state.verdict == Drop)
                }
                ObjectKind::Source => {
                    !reloadable.contains_key(&node.name)
                        && history(new, node, new).iter().any(|path| path.0.contains(state.name.as_str()))
                }
                _ => false,
            })
        })
    }
}

/// The verdict on one step when results are computed again.
fn after_edit(before: &Step, after: Option<&Step>) -> (StateVerdict, &'static str) {
    if [before].into_iter().chain(after).all(|step| ![TABLE, CONSOLIDATE].contains(&step.op.keyword())) {
        return (Migrate, "results are computed again from the kept rows");
    }
    let Some(after) = after.filter(|after| after.op.keyword() == before.op.keyword()) else {
        return (Drop, "the step is removed, renamed or replaced");
    };
    let key = |step: &Step| {
        let key = step.grouping().map(|groups| groups.key).unwrap_or_default();
        let columns = Vec::from_iter(
            step.input.fields().iter().filter(|field| key.is_empty() || key.contains(field.name())).cloned(),
        );
        (key, columns)
    };
    let held = || {
        after.output.fields().iter().map(|field| {
            before.output.field_with_name(field.name()).ok().map(|old| old.data_type() == field.data_type())
        })
    };
    match after.op.keyword() {
        _ if key(before) != key(after) => (
            Drop,
            "the columns that identify a row change, so earlier rows could no longer be updated or deleted",
        ),
        TABLE if held().any(|same| same == Some(false)) => (Drop, "the type of a column changes"),
        TABLE if held().any(|same| same.is_none()) => {
            (Rebuild, "it has not kept a column that is now needed, which would be null in the rows so far")
        }
        _ => (Keep, ""),
    }
}
