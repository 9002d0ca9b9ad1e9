//! Results that follow changes: the tables that a source can read again, and the targets that are filled again (ADR 50).

use std::collections::{BTreeMap, BTreeSet};

use crate::codes;
use crate::error::Error;
use crate::facts::Refill;
pub use crate::facts::SourceTable;
use crate::ids::{Epoch, NodeId};
use crate::manifest::Manifest;
use crate::plan::{Node, Plan};
use crate::relational::{CONSOLIDATE, TABLE};
use crate::step::Step;
use crate::windows::Aggregate;

/// The ids of the `table` steps whose sources can fill them again, each with the name of that source.
pub fn reloadable(plan: &Plan) -> BTreeMap<String, &str> {
    let mut all = BTreeMap::new();
    for (_, source) in plan.sources() {
        let steps = SourceTable::all(&source.full_schema).into_iter().flat_map(|table| table.steps);
        all.extend(steps.map(|step| (step, source.name.as_str())));
    }
    all
}

/// The first step of a node, if it follows changes.
pub fn first(node: &Node) -> Option<&Step> {
    node.steps.first().filter(|step| step.op.incremental().is_some())
}

/// Whether that step has this keyword.
pub fn starts_with(node: &Node, keyword: &str) -> bool {
    first(node).is_some_and(|step| step.op.keyword() == keyword)
}

/// The nodes from the first step that follows changes to `consolidate`.
pub fn changing(plan: &Plan) -> BTreeSet<NodeId> {
    let mut all = BTreeSet::new();
    for node in &plan.nodes {
        let gets_changes = plan.inputs(node.id).any(|edge| {
            all.contains(&edge.from)
                && !starts_with(plan.node(edge.from), CONSOLIDATE)
                && !edge.carries_dead_letters()
        });
        all.extend((gets_changes || first(node).is_some()).then_some(node.id));
    }
    all
}

/// Whether the plan has results, and `table` steps hold all their input.
pub fn can_recompute(plan: &Plan) -> bool {
    all_begin_with(plan, |node| starts_with(node, TABLE))
}

/// Whether the plan has results, and all their input is held by `table` steps or summed up by running totals. Both can emit all their rows again.
#[doc(hidden)]
pub fn can_repeat(plan: &Plan) -> bool {
    all_begin_with(plan, |node| starts_with(node, TABLE) || running_total(node).is_some())
}

/// Whether the plan has results, and rows become changes only in nodes that `is_first` accepts.
fn all_begin_with(plan: &Plan, is_first: impl Fn(&Node) -> bool) -> bool {
    let nodes = changing(plan);
    let is_held = |node: &NodeId| {
        is_first(plan.node(*node)) || plan.inputs(*node).all(|edge| nodes.contains(&edge.from))
    };
    !nodes.is_empty() && nodes.iter().all(is_held)
}

/// The first step of a node, if it keeps totals of rows that are never retracted.
#[doc(hidden)]
pub fn running_total(node: &Node) -> Option<&Step> {
    let only_adds = |step: &&Step| step.op.incremental().is_some_and(|settings| !settings.has_retractions);
    first(node).filter(|step| step.op.keyword() == Aggregate::KEYWORD).filter(only_adds)
}

/// See [`Incremental::version`](crate::relational::Incremental::version); `None` if the plan has no results.
#[doc(hidden)]
pub fn version(plan: &Plan) -> Option<i64> {
    plan.nodes.iter().find_map(|node| Some(first(node)?.op.incremental()?.version))
}

/// Whether the sources can give all that input again. Other sources may no longer have the rows that a result was made of.
#[doc(hidden)]
pub fn can_reload(plan: &Plan) -> bool {
    let reloadable = reloadable(plan);
    can_recompute(plan)
        && plan.nodes.iter().all(|node| !starts_with(node, TABLE) || reloadable.contains_key(&node.name))
}

/// The step that follows changes and is nearest before the end of a node.
#[doc(hidden)]
pub fn nearest<'p>(plan: &'p Plan, node: &'p Node) -> Option<&'p Step> {
    std::iter::successors(Some(node), |node| Some(plan.node(plan.inputs(node.id).next()?.from)))
        .find_map(first)
}

/// The `consolidate` step before the sink of a result. Its node has its id as name.
pub fn consolidation<'p>(plan: &'p Plan, sink: &'p Node) -> Option<&'p Step> {
    nearest(plan, sink)
}

/// The number of different rows that a sink's result has at a checkpoint.
pub fn rows(plan: &Plan, sink: &Node, checkpoint: &Manifest) -> u64 {
    let step = consolidation(plan, sink).map(|step| &step.id);
    let tasks = checkpoint.tasks.iter().filter(|task| Some(&task.node) == step);
    tasks.filter_map(|task| Some(task.ack.status?.rows_held)).sum()
}

/// Has the target of a sink filled again when the plan starts. `after` makes the plan differ from an earlier one that did so.
pub fn refill(plan: &mut Plan, sink: NodeId, after: Epoch) {
    let node = plan.node(sink);
    let step = consolidation(plan, node).map(|step| step.id.clone());
    let refill = node.sink().map(|sink| Refill { sink: sink.name.clone(), after });
    plan.forget.steps.extend(step);
    plan.update_facts(|facts| facts.refills.extend(refill));
}

/// The names of the sinks for which [`refill`] was called.
pub fn refilled(plan: &Plan) -> BTreeSet<&str> {
    plan.refills().map(|(sink, _)| sink).collect()
}

/// What a committer has to know about the next epoch of a result.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ResultEpoch {
    /// See [`rows`].
    pub rows: u64,
    /// The epoch has all rows of the result, and no deletes for the earlier ones.
    pub is_whole: bool,
    /// It is whole, and the sources could give its input again if the pipeline's state were lost.
    pub is_reloadable: bool,
}

/// The error after which the manifest is planned and started again, without the user.
pub fn plan_outdated(why: impl Into<String>) -> Error {
    Error::bad_input(codes::PLAN_OUTDATED, why.into())
        .help("if the pipeline does not continue by itself, run or apply its manifest again")
}

/// [`plan_outdated`] for a target that has lost its rows.
pub fn target_emptied() -> Error {
    plan_outdated("the target no longer has the rows of the result")
}
