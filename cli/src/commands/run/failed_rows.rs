//! Decides which failed rows of a script its `ignore_errors` options accept.
//!
//! The option covers the rows of one reader's files, until a join or an aggregate makes other rows of them.

use std::collections::BTreeMap;

use conveyor_engine::Summary;
use conveyor_epoch::reset::upstream;
use conveyor_model::RowCounters;
use conveyor_model::plan::{Node, Plan};
use conveyor_model::windows::Aggregate;
use conveyor_planner::ignores_errors;

/// The number of failed rows that no option accepts, by the name of each node that has some.
pub(crate) fn unaccepted<'a>(plan: &Plan, summary: &'a Summary) -> BTreeMap<&'a str, u64> {
    let mut by_node = BTreeMap::new();
    for counted in summary.nodes.iter().filter(|node| node.totals.dead_letters > 0) {
        let planned = plan.nodes.iter().find(|node| node.name == counted.name);
        let accepted = planned.map_or(0, |node| accepted(plan, node, &counted.totals));
        if accepted < counted.totals.dead_letters {
            by_node.insert(counted.name.as_str(), counted.totals.dead_letters - accepted);
        }
    }
    by_node
}

/// The number of a node's failed rows that are accepted. Counters do not say from which source a row has come,
/// so all sources before the node must have the option.
fn accepted(plan: &Plan, node: &Node, totals: &RowCounters) -> u64 {
    for earlier in upstream(plan, node) {
        let is_strict_source = earlier.source().is_some() && !ignores_errors(plan, earlier);
        if is_strict_source || (earlier.id != node.id && combines_rows(earlier)) {
            return 0;
        }
    }
    if combines_rows(node) {
        // Input that was not folded has failed on its way in. The node's other dead letters are results.
        totals.dead_letters.min(totals.rows_in.saturating_sub(totals.folded))
    } else {
        totals.dead_letters
    }
}

fn combines_rows(node: &Node) -> bool {
    node.steps.first().is_some_and(|step| step.is_join() || step.op.keyword() == Aggregate::KEYWORD)
}
