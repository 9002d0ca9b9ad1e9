//! Decides whether a script that has read all its input has failed. A failed script does not replace its earlier output.
//!
//! The decision depends only on the totals of the last checkpoint, so every process and every restart makes the same one.

use conveyor_model::manifest::Manifest;
use conveyor_model::plan::{NodeInput, Plan};
use conveyor_model::relational::is_script;
use conveyor_model::{Error, RowCounters};

use crate::reset::upstream;
use crate::{codes, failed_results};

/// The error of a finished script with too many dead letters; `None` for other plans. `totals` gets a node's name.
pub fn failure(plan: &Plan, totals: impl Fn(&str) -> RowCounters) -> Option<Error> {
    if !is_script(plan) || plan.pipeline.is_replay() {
        return None;
    }
    let of_sink = plan.sinks().find_map(|(node, sink)| {
        let (mut read, mut most, mut failed) = (0, 0, 0);
        for node in upstream(plan, node) {
            let own = totals(&node.name);
            read += if matches!(node.input, NodeInput::Source(_)) { own.rows_in } else { 0 };
            // A join or an UNNEST makes more rows than were read.
            most = own.produced.max(own.rows_in).max(most);
            failed += own.dead_letters;
        }
        let rows = read.max(most).max(failed);
        let allowed = 100.0 * plan.dlq.max_ratio;
        let why = format!("{failed} of {rows} rows failed, and at most {allowed:.1} % may");
        (failed as f64 > plan.dlq.max_ratio * rows as f64)
            .then(|| Error::runtime(codes::DLQ_RATIO, why).at(&sink.name))
    });
    let help = "no earlier output was replaced. `conveyorctl dlq show` lists the rows; fix the input or the script, and run it again";
    Some(of_sink.or_else(|| failed_results::check(plan, totals))?.help(help))
}

/// The [`failure`] that a checkpoint of this plan records.
pub fn failure_at(plan: &Plan, checkpoint: &Manifest) -> Option<Error> {
    let totals = |node: &str| checkpoint.totals.get(node).copied().unwrap_or_default();
    checkpoint.finished.then(|| failure(plan, totals))?
}
