//! The rows that only the last checkpoint has. A rollback replaces that checkpoint, so they reach the trash only if they are published first.

use conveyor_model::Result;
use conveyor_model::log::PipelineState;
use conveyor_model::manifest::{Manifest, Manifests as _};
use conveyor_model::plan::{Node, Plan, SinkPlan};

use crate::answer::{Answer, ask};
use crate::start::{Checks, TARGETS_WITHIN};

/// Names the rows that a rollback to `saved` would discard with the checkpoint of `state`.
pub(super) async fn find(
    checks: &Checks<'_>,
    state: &PipelineState,
    saved: &Manifest,
) -> Result<Vec<String>> {
    let (Some(committed), Some(current)) = (&state.committed, &state.plan) else { return Ok(Vec::new()) };
    if state.is_settled() || committed.epoch == saved.epoch {
        return Ok(Vec::new());
    }
    let store = checks.store;
    let last = store.read(&saved.pipeline, &committed.manifest).await?;
    // A copy of the same savepoint has nothing that the next copy lacks.
    if last.restored == saved.restored.or(Some(saved.epoch)) {
        return Ok(Vec::new());
    }
    let plan = store.get_plan(last.plan.as_ref().unwrap_or(current)).await?;
    let mut found = Vec::new();
    for (node, sink) in plan.sinks() {
        if last.has_held_rows(&node.name) {
            found.push(format!("the open files of the sink {}", sink.name));
        } else if lacks_checkpoint(checks, state, &last, &plan, (node, sink)).await {
            found.push(format!("the last checkpoint of the sink {}", sink.name));
        }
    }
    for (node, source) in plan.sources() {
        let tasks = last.tasks.iter().filter(|task| task.node == node.name);
        let mut splits = tasks.flat_map(|task| task.ack.positions.values());
        if splits.any(|split| split.position.holds_messages()) {
            found.push(format!("the messages that wait in the source {}", source.name));
        }
    }
    let letters = Vec::from_iter(last.tasks.iter().flat_map(|task| task.ack.dead_letters.iter().cloned()));
    let question = store.has_published_letters(&plan, &letters);
    // Without an answer, they may be unpublished.
    if !letters.is_empty() && !matches!(ask(Some(TARGETS_WITHIN), question).await, Answer::Given(true)) {
        found.push("the dead letters of the last checkpoint".to_owned());
    }
    Ok(found)
}

/// Whether a target may lack what `last` has staged for it. The log does not record the publishing of a pipeline that has not drained.
async fn lacks_checkpoint(
    checks: &Checks<'_>,
    state: &PipelineState,
    last: &Manifest,
    plan: &Plan,
    sink: (&Node, &SinkPlan),
) -> bool {
    if last.staged(&sink.0.name).iter().all(|object| object.rows == 0) {
        return false;
    }
    let question = async { checks.targets.open(plan, sink, state).await?.ledger().await };
    match ask(Some(TARGETS_WITHIN), question).await {
        Answer::Given(newest) => newest < Some(last.epoch),
        Answer::Missing(_) => true,
    }
}
