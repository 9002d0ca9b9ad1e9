//! `dlq.ratioOf: step`: applies `dlq.maxRatio` to the rows that reach each step in one run of a job.

use std::collections::BTreeMap;

use conveyor_model::facts::{RunCounts, Stage, TaskCounts};
use conveyor_model::manifest::{Manifest, TaskAck};
use conveyor_model::plan::Plan;
use conveyor_model::rebuild::is_rebuild;
use conveyor_model::{Epoch, Error, TaskId};

use crate::codes;

/// The counts of a run after a further epoch.
pub(crate) fn add(
    before: Option<RunCounts>,
    plan: &Plan,
    epoch: Epoch,
    acks: &[TaskAck],
    counts: &BTreeMap<TaskId, TaskCounts>,
) -> Option<RunCounts> {
    if !plan.facts.ratio_of_step {
        return before;
    }
    let mut run = before.unwrap_or_else(|| RunCounts::new(Epoch(epoch.0.saturating_sub(1))));
    for ack in acks {
        let node = plan.node(ack.task.node);
        let mut failed_outside_steps = ack.counters.dead_letters;
        if let Some(of_task) = counts.get(&ack.task) {
            for step in &node.steps {
                let Some(&reached) = of_task.reached.get(&step.id) else { continue };
                let failed = of_task.failed.get(&step.id).copied().unwrap_or(0);
                run.add(Stage::Step(step.id.clone()), reached, failed);
                failed_outside_steps = failed_outside_steps.saturating_sub(failed);
            }
        }
        let reached = ack.counters.rows_in + ack.counters.expanded;
        run.add(Stage::Node(node.name.clone()), reached, failed_outside_steps);
    }
    Some(run)
}

/// The error of a finished run in which too many rows of a step have failed.
pub fn failure(plan: &Plan, run: &RunCounts) -> Option<Error> {
    let help = match is_rebuild(plan) {
        true => {
            "no output was replaced. `conveyorctl dlq show` lists the rows: fix them, or raise `dlq.maxRatio`"
        }
        false => {
            "the other rows were written. `conveyorctl dlq show` lists the failed ones: replay them, or raise `dlq.maxRatio`"
        }
    };
    let (step, why) = exceeded(plan, run, u64::MAX)?;
    Some(Error::runtime(codes::DLQ_RATIO, why).at(step).help(help))
}

/// If this checkpoint ends a failed run of an incremental job, the last epoch before that run.
pub fn failed_since(plan: &Plan, last: &Manifest) -> Option<Epoch> {
    let run = last.run.as_ref()?;
    let has_failed = last.finished && !is_rebuild(plan) && exceeded(plan, run, u64::MAX).is_some();
    has_failed.then_some(run.after)
}

/// The error for the start after such a run, of whose dead letters `open` are left.
pub fn still_failing(plan: &Plan, last: &Manifest, open: u64) -> Option<Error> {
    let run = last.run.as_ref()?;
    let (step, why) = exceeded(plan, run, open)?;
    let help = "repair them with `conveyorctl dlq replay`, discard them with `conveyorctl dlq purge`, or raise `dlq.maxRatio`";
    Some(
        Error::runtime(codes::DLQ_RATIO, "the output still lacks the rows that failed in the last run")
            .at(step)
            .because(why)
            .help(help),
    )
}

/// The first step over the limit if at most `open` of its failed rows count, and its numbers.
fn exceeded<'r>(plan: &Plan, run: &'r RunCounts, open: u64) -> Option<(&'r str, String)> {
    if !plan.facts.ratio_of_step {
        return None;
    }
    for (stage, counts) in &run.stages {
        let failed = counts.failed.min(open);
        let rows = counts.reached.max(counts.failed);
        if failed as f64 > plan.dlq.max_ratio * rows as f64 {
            let allowed = 100.0 * plan.dlq.max_ratio;
            let why = format!(
                "{failed} of the {rows} rows that reached this step failed, \
                 and dlq.maxRatio allows {allowed:.1} %"
            );
            return Some((stage.name(), why));
        }
    }
    None
}
