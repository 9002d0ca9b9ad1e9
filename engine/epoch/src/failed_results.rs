//! Applies `dlq.maxRatio` to the results of a job's `aggregate`, `top` and `join`, of which few may stand for many rows.

use conveyor_model::plan::Plan;
use conveyor_model::step::Step;
use conveyor_model::{Error, RowCounters};

use crate::codes;

/// The error for a finished run in which too many results of a step became dead letters. `counters` gets a node's name.
pub fn check(plan: &Plan, counters: impl Fn(&str) -> RowCounters) -> Option<Error> {
    // For each node: the results that lead to its output, and how many of them have failed on the way.
    let mut outputs: Vec<(u64, u64)> = Vec::new();
    for node in &plan.nodes {
        let own = counters(&node.name);
        let mut senders: Vec<_> =
            plan.inputs(node.id).filter(|edge| !edge.carries_dead_letters()).map(|edge| edge.from).collect();
        senders.dedup();
        let inputs = senders.iter().filter_map(|from| outputs.get(from.0 as usize));
        let (results, failed) = inputs.fold((0, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1));
        let of_input = own.dead_letters.min(own.rows_in.saturating_sub(own.folded));
        let before = match results {
            0 => (0, 0),
            _ => (results.max(own.rows_in) + own.expanded, failed + of_input),
        };
        let after = match node.steps.first().is_some_and(Step::folds_rows) {
            true => (own.produced + own.expanded, own.dead_letters - of_input),
            false => before,
        };
        let is_over = |(results, failed): &(u64, u64)| {
            *failed as f64 > plan.dlq.max_ratio * *results.max(failed) as f64
        };
        if let Some((results, failed)) = [before, after].into_iter().find(is_over) {
            let allowed = 100.0 * plan.dlq.max_ratio;
            let why = format!("{failed} of {results} results failed, and dlq.maxRatio allows {allowed:.1} %");
            return Some(Error::runtime(codes::DLQ_RATIO, why).at(&node.name).help(
                "the other results were written. Inspect the dead letters (`conveyorctl dlq show`) and fix the manifest, \
                 or raise dlq.maxRatio",
            ));
        }
        outputs.push(after);
    }
    None
}
