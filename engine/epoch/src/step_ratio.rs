//! `dlq.ratioOf: step`: applies `dlq.maxRatio` to the rows that reach each step in one run of a job.
//!
//! Acks and checkpoints are released structs without a field for steps. So a task reports the counts under reserved keys among its
//! error codes, and a checkpoint has them under reserved keys of [`Manifest::totals`].

use std::collections::BTreeMap;

use conveyor_model::manifest::{Manifest, TaskAck};
use conveyor_model::plan::Plan;
use conveyor_model::plan_options::PlanOption;
use conveyor_model::rebuild::is_rebuild;
use conveyor_model::{Epoch, Error, RowCounters, TaskId};

use crate::codes;

/// Before the id of a step, among a task's codes: the rows that have reached it.
pub const REACHED: &str = "#reached ";
/// Likewise: the rows that have failed in it.
pub const FAILED: &str = "#failed ";
/// Before the id of a step, among the totals. Its failed rows are in `filtered`, so that sums of `dead_letters` stay right.
const STEP: &str = "#step ";
/// Likewise before the name of a node, for its connector, its service and the conditions of its edges.
const NODE: &str = "#node ";
/// Among the totals: `rows_in` is the last epoch before the run.
const RUN: &str = "#run";

type Totals = BTreeMap<String, RowCounters>;

/// Whether a key is neither an error code nor the name of a node.
pub(crate) fn is_reserved(key: &str) -> bool {
    key.starts_with('#')
}

/// Adds the counts of an epoch.
pub(crate) fn add(
    totals: &mut Totals,
    plan: &Plan,
    epoch: Epoch,
    acks: &[TaskAck],
    codes: &BTreeMap<TaskId, BTreeMap<String, u64>>,
) {
    if !PlanOption::RatioOfStep.is_set(plan) {
        return;
    }
    let counts = |rows_in, filtered| RowCounters { rows_in, filtered, ..RowCounters::default() };
    totals.entry(RUN.to_owned()).or_insert(counts(epoch.0.saturating_sub(1), 0));
    for ack in acks {
        let (node, own) = (plan.node(ack.task.node), ack.counters);
        let mut elsewhere = own.dead_letters;
        for step in &node.steps {
            let count = |prefix| codes.get(&ack.task)?.get(&format!("{prefix}{}", step.id)).copied();
            let Some(reached) = count(REACHED) else { continue };
            let failed = count(FAILED).unwrap_or(0);
            totals.entry(format!("{STEP}{}", step.id)).or_default().add(&counts(reached, failed));
            elsewhere = elsewhere.saturating_sub(failed);
        }
        totals
            .entry(format!("{NODE}{}", node.name))
            .or_default()
            .add(&counts(own.rows_in + own.expanded, elsewhere));
    }
}

/// The error of a finished run in which too many rows of a step have failed.
pub fn failure(plan: &Plan, totals: &Totals) -> Option<Error> {
    let help = match is_rebuild(plan) {
        true => {
            "no output was replaced. `conveyorctl dlq show` lists the rows: fix them, or raise `dlq.maxRatio`"
        }
        false => {
            "the other rows were written. `conveyorctl dlq show` lists the failed ones: replay them, or raise `dlq.maxRatio`"
        }
    };
    let (step, why) = exceeded(plan, totals, u64::MAX)?;
    Some(Error::runtime(codes::DLQ_RATIO, why).at(step).help(help))
}

/// If this checkpoint ends a failed run of an incremental job, the last epoch before that run.
pub fn failed_since(plan: &Plan, last: &Manifest) -> Option<Epoch> {
    exceeded(plan, &last.totals, u64::MAX).filter(|_| last.finished && !is_rebuild(plan))?;
    Some(Epoch(last.totals.get(RUN)?.rows_in))
}

/// The error for the start after such a run, of whose dead letters `open` are left.
pub fn still_failing(plan: &Plan, last: &Manifest, open: u64) -> Option<Error> {
    let (step, why) = exceeded(plan, &last.totals, open)?;
    let help = "repair them with `conveyorctl dlq replay`, discard them with `conveyorctl dlq purge`, or raise `dlq.maxRatio`";
    Some(
        Error::runtime(codes::DLQ_RATIO, "the output still lacks the rows that failed in the last run")
            .at(step)
            .because(why)
            .help(help),
    )
}

/// The first step over the limit if at most `open` of its failed rows count, and its numbers.
fn exceeded<'t>(plan: &Plan, totals: &'t Totals, open: u64) -> Option<(&'t str, String)> {
    totals.iter().filter(|_| PlanOption::RatioOfStep.is_set(plan)).find_map(|(key, counts)| {
        let step = key.strip_prefix(STEP).or(key.strip_prefix(NODE))?;
        let (failed, rows, allowed) = (counts.filtered.min(open), counts.rows_in.max(counts.filtered), 100.0 * plan.dlq.max_ratio);
        (failed as f64 > plan.dlq.max_ratio * rows as f64)
            .then(|| (step, format!("{failed} of the {rows} rows that reached this step failed, and dlq.maxRatio allows {allowed:.1} %")))
    })
}
