//! Recovers a data directory that was lost or restored from a backup, by catching its log up with the store.

use conveyor_engine::SystemClock;
use conveyor_model::log::{Command, Outcome, PlanVersion};
use conveyor_model::manifest::Manifests as _;
use conveyor_model::plan::Plan;
use conveyor_model::{Clock as _, Error, Incarnation, PipelineId, Result};
use conveyor_router::control::restore::newest;

use crate::codes;
use crate::node::Node;
use crate::output::talk;

/// Advances the log to the store's newest epoch of a pipeline. Does nothing if the log already has that epoch
/// and no other process has started the pipeline.
/// Fails if the store is unavailable, or the newest epoch is corrupt.
pub(super) async fn bring_up(node: &Node, plan: &Plan) -> Result<()> {
    let id = &plan.pipeline;
    let known = node.log.read(id).await?;
    let mut state = known.clone().unwrap_or_default();
    if state.plan.is_none() {
        // Interrupted between the two commands below, or lost with the log.
        (state.committed, state.forgotten) = (None, None);
    }
    let newer = newest::bring_up(&node.store, id, &mut state).await?;
    let Some(holder) = node.store.holder(id).await? else { return Ok(()) };
    if state.life.is_empty() {
        (state.life, state.life_began) = (holder.life.clone(), Incarnation(1));
    }
    let overtaken = holder.incarnation > state.incarnation
        || holder.incarnation == state.incarnation && holder.start != state.start;
    let at_us = SystemClock::new().wall_us();
    if state.plan.is_none() && !newer && overtaken && holder.life == state.life {
        // It ended before its first commit, so no epoch names a plan.
        let plan = node.store.put_plan(plan).await?;
        (state.version, state.plan) = (state.version + 1, Some(plan.clone()));
        state.plans.push(PlanVersion { version: state.version, plan, at_us });
    }
    if state.plan.is_none() || holder.life != state.life || !newer && !overtaken {
        return Ok(());
    }
    newest::count_on(&mut state, &holder);
    let epoch = state.committed.as_ref().map_or(0, |committed| committed.epoch.0);
    let mut over_deleted = known.as_ref().map(|known| known.incarnation);
    if let Some(known) = known.filter(|known| known.plan.is_some()) {
        let expect_version = known.version;
        let delete = Command::DeletePipeline { pipeline: id.clone(), expect_version, published: false };
        agreed(node.log.propose(delete).await?, id)?;
        over_deleted = node.log.read(id).await?.map(|deleted| deleted.incarnation);
    }
    // This name is unique.
    let backup = format!("the store, at epoch {epoch}, {}", uuid::Uuid::new_v4().simple());
    let pipeline = id.clone();
    let restore = Command::RestorePipeline { pipeline, state: Box::new(state), backup, over_deleted, at_us };
    agreed(node.log.propose(restore).await?, id)?;
    talk(format_args!("{id} resumes from epoch {epoch}, the newest in its store"));
    Ok(())
}

fn agreed(outcome: Outcome, id: &PipelineId) -> Result<()> {
    match outcome {
        Outcome::Done => Ok(()),
        other => {
            let why = format!("the log refused to resume from the store: {other:?}");
            Err(Error::runtime(codes::RESTORE_REFUSED, why).in_pipeline(id))
        }
    }
}
