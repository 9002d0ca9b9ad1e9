//! Matches the state of steps without a name by what it means: their kind, key, window, input and functions (ADR 49).
//!
//! The id of such a step depends on its place in a query, so the same id may stand for other state after an edit.

use std::collections::{BTreeMap, BTreeSet};

use conveyor_expr::conjuncts;
use conveyor_model::plan::{Node, Plan, Port};
use conveyor_model::rebuild::is_rebuild;
use conveyor_model::step::{NamedExpr, Op, Step};
use serde_json::json;

use super::window_edits::{PORTS, Upstream, find, windowed};
use super::{ObjectKind, StateChange, StateVerdict};
use crate::lineage;
use crate::steps::aggregate;
use crate::steps::windowed::Windowed;

struct Meaning<'p> {
    step: &'p Step,
    /// See [`input`].
    input: BTreeSet<String>,
    functions: BTreeSet<String>,
}

/// Whether the planner has made its id, as in `q.aggregate-7e9b-2`.
pub(super) fn is_unnamed(step: &Step) -> bool {
    let hash =
        step.id.rsplit_once(&format!("{}-", step.op.keyword())).and_then(|(_, rest)| rest.split('-').next());
    hash.is_some_and(|hash| hash.len() == 4 && hash.bytes().all(|b| b.is_ascii_hexdigit()))
}

/// Steps with different shapes cannot use each other's state.
fn shape(step: &Step) -> String {
    let keys = match Windowed::of(&step.op) {
        Some(Windowed::Join(join)) => json!(BTreeSet::from_iter(join.on)),
        _ => json!(step.grouping().map(|groups| (BTreeSet::from_iter(groups.key), groups.window))),
    };
    json!([step.op.keyword(), keys, step.op.setting::<serde_json::Value>("orderBy")]).to_string()
}

/// The sources, conditions and transformations before one input of a node, whatever their order and their ids.
pub(super) fn input(plan: &Plan, node: &Node, port: Port) -> BTreeSet<String> {
    let Upstream { sources, mut conditions, steps } = Upstream::of(plan, node, port);
    let mut facts = BTreeSet::from_iter(sources.iter().map(|name| format!("source {name}")));
    // A query names a computed column by its expression.
    let definition =
        |name: &str, sql: &str| (name != sql.replace('"', "")).then(|| format!("{name} = {sql}"));
    for step in steps {
        match &step.op {
            Op::Filter { expr } => _ = conditions.insert(expr.clone()),
            Op::Project { columns } => {
                facts.extend(columns.iter().filter_map(|(name, from)| definition(name, from)))
            }
            Op::Compute { columns } => {
                facts.extend(columns.iter().filter_map(|column| definition(&column.name, &column.expr)))
            }
            _ if step.folds_rows() => _ = facts.insert(shape(step)),
            other => _ = facts.insert(json!(other).to_string()),
        }
    }
    facts.extend(conditions.iter().flat_map(|condition| conjuncts(condition)));
    facts
}

/// The unnamed steps of a plan by their shape, in the plan's order.
fn meanings(plan: &Plan) -> BTreeMap<String, Vec<Meaning<'_>>> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for (node, step) in windowed(plan).filter(|(_, step)| is_unnamed(step)) {
        let input = PORTS.iter().flat_map(|&port| {
            input(plan, node, port).into_iter().map(move |fact| format!("{port:?} {fact}"))
        });
        let functions =
            step.op.setting::<Vec<NamedExpr>>("compute").into_iter().flatten().map(|result| result.expr);
        all.entry(shape(step)).or_default().push(Meaning {
            step,
            input: input.collect(),
            functions: functions.collect(),
        });
    }
    all
}

/// For the id of each unnamed step of `new` that continues one of `old`, that step.
pub(super) fn predecessors<'o>(old: &'o Plan, new: &Plan) -> BTreeMap<String, &'o Step> {
    let (before, mut all) = (meanings(old), BTreeMap::new());
    for (shape, after) in meanings(new) {
        let Some(before) = before.get(&shape) else { continue };
        all.extend(
            pairs(before, &after).into_iter().map(|(a, b)| (after[b].step.id.clone(), before[a].step)),
        );
    }
    all
}

/// Pairs steps of one shape. A rule applies only to the steps that earlier rules have left, and only where it leaves no choice.
fn pairs(old: &[Meaning<'_>], new: &[Meaning<'_>]) -> Vec<(usize, usize)> {
    let distinctive = |all: &[Meaning<'_>], at: usize| {
        Vec::from_iter(
            all[at].input.iter().filter(|fact| all.iter().any(|other| !other.input.contains(*fact))).cloned(),
        )
    };
    let same_input = |a: usize, b: usize| old[a].input == new[b].input;
    let same_step = |a: usize, b: usize| same_input(a, b) && old[a].step.op == new[b].step.op;
    let same_distinction =
        |a, b| !distinctive(old, a).is_empty() && distinctive(old, a) == distinctive(new, b);
    let rules: [&dyn Fn(usize, usize) -> bool; 6] = [
        &|a, b| same_step(a, b) && a == b,
        &same_step,
        &|a, b| same_input(a, b) && !old[a].functions.is_disjoint(&new[b].functions),
        &same_input,
        &same_distinction,
        &|a, b| {
            old[a].functions == new[b].functions
                && a == b
                && old.len() == new.len()
                && old.iter().filter(|other| other.functions == old[a].functions).count() == 1
        },
    ];
    let (mut left, mut found) =
        (Vec::from_iter((0..old.len()).flat_map(|a| (0..new.len()).map(move |b| (a, b)))), Vec::new());
    let competes = |x: &(usize, usize), y: &(usize, usize)| x.0 == y.0 || x.1 == y.1;
    for rule in rules {
        let possible = Vec::from_iter(left.iter().copied().filter(|(a, b)| rule(*a, *b)));
        found.extend(possible.iter().filter(|x| possible.iter().filter(|y| competes(x, y)).count() == 1));
        left.retain(|x| !found.iter().any(|y| competes(x, y)));
    }
    // One step was edited in its place.
    found.extend(left.iter().filter(|(a, b)| left.len() == 1 && a == b));
    found
}

/// Whether the same id in two plans may stand for other state.
pub(super) fn may_be_mistaken(before: &Step, after: &Step) -> bool {
    is_unnamed(before) && shape(before) == shape(after)
}

/// Corrects the verdicts on state that would give wrong results.
pub(super) fn judge(states: &mut [StateChange], old: &Plan, new: &Plan) {
    if is_rebuild(new)
        || (&old.nodes, &old.edges) == (&new.nodes, &new.edges)
        || windowed(old).next().is_none()
    {
        return;
    }
    let continued = predecessors(old, new);
    let [origins, new_origins] = [old, new].map(|plan| lineage::state_origins(plan).unwrap_or_default());
    for state in
        states.iter_mut().filter(|state| state.of == ObjectKind::Step && state.verdict != StateVerdict::Drop)
    {
        let Some(((was, before), (is, after))) = find(old, &state.name).zip(find(new, &state.name)) else {
            continue;
        };
        let ([left, right], now) =
            (PORTS.map(|port| input(old, was, port)), PORTS.map(|port| input(new, is, port)));
        let replaced = origins.iter().find(|(key, from)| {
            key.0 == state.name
                && !from.is_empty()
                && new_origins.get(key).is_some_and(|now| !now.is_empty() && now.is_disjoint(from))
        });
        let (verdict, why) = if may_be_mistaken(before, after)
            && continued.get(&after.id).is_none_or(|step| step.id != after.id)
        {
            (StateVerdict::Drop, "another step takes its place".to_owned())
        } else if left != right && now == [right, left] {
            (StateVerdict::Drop, "its two inputs are swapped".to_owned())
        } else if let Some(((_, column), _)) =
            replaced.filter(|_| is_unnamed(after) && after.id.contains('.'))
        {
            (StateVerdict::Drop, format!("`{column}` now stands for another column"))
        } else if let Some(column) =
            deciding_gap(before, after, new).filter(|_| state.verdict == StateVerdict::Migrate)
        {
            (StateVerdict::Rebuild, format!("a later step needs `{column}`, which was not kept"))
        } else {
            continue;
        };
        (state.verdict, state.reason) = (
            verdict,
            format!(
                "{why}, so the results that it has not written yet would be lost or wrong; write them first with `drain --final` (or `run --final`) under the previous manifest"
            ),
        );
    }
}

/// An output column that is null for the rows in the state, and that decides about other results, as in a `HAVING`.
fn deciding_gap(before: &Step, after: &Step, plan: &Plan) -> Option<String> {
    let outputs = after.output.fields().iter().map(|field| field.name());
    let gaps: Vec<&String> = match (Windowed::of(&before.op)?, Windowed::of(&after.op)?) {
        (Windowed::Aggregate(old), Windowed::Aggregate(new)) => {
            let kept = aggregate::typed(&old, &before.input).ok()?;
            let is_new = |name: &&String| {
                let mut alone = new.clone();
                alone.compute.retain(|result| result.name == **name);
                aggregate::typed(&alone, &after.input).is_ok_and(|typed| {
                    typed.calls().iter().any(|call| kept.calls().iter().all(|old| old.id != call.id))
                })
            };
            outputs.filter(is_new).collect()
        }
        _ => outputs.filter(|name| before.output.index_of(name).is_err()).collect(),
    };
    lineage::deciding_column(plan, &after.id, &gaps).ok()?
}
