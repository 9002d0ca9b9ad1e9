//! Decides which failed rows of a script its `ignore_errors` options accept.

use conveyor_engine::Summary;
use conveyor_epoch::reset::upstream;
use conveyor_model::plan::{Node, Plan};
use conveyor_planner::ignores_errors;

/// The names of the nodes with failed rows that no option accepts.
pub(crate) fn unaccepted<'a>(plan: &Plan, summary: &'a Summary) -> Vec<&'a str> {
    let failed = summary.nodes.iter().filter(|node| node.totals.dead_letters > 0);
    failed
        .map(|node| node.name.as_str())
        .filter(|name| !plan.nodes.iter().any(|node| node.name == *name && may_lose_rows(plan, node)))
        .collect()
}

/// Counters do not say from which source a row has come, so every source that feeds the node must have the option.
fn may_lose_rows(plan: &Plan, node: &Node) -> bool {
    let mut sources = upstream(plan, node).into_iter().filter(|earlier| earlier.source().is_some());
    sources.all(|source| ignores_errors(plan, source))
}
