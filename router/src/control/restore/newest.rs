//! Advances a backed-up pipeline to the newest epoch in the store, as it may have run on since.

use conveyor_model::life::Holder;
use conveyor_model::log::{Committed, PLANS, Phase, PipelineState, PlanVersion};
use conveyor_model::{Epoch, PipelineId, Result};
use conveyor_store::Store;

/// Advances a pipeline's state to the newest epoch in its store. Returns false if it is already there.
///
/// # Errors
/// If the store is unavailable or the newest epoch is damaged.
pub async fn bring_up(store: &Store, id: &PipelineId, state: &mut PipelineState) -> Result<bool> {
    let Some((reference, manifest)) = store.newest(id).await? else { return Ok(false) };
    let known = state.newest_published();
    if Some(manifest.epoch) <= known {
        return Ok(false);
    }
    let reset = (manifest.parent.is_none() && manifest.restored.is_none()).then_some(known).flatten();
    state.forgotten = state.forgotten.max(manifest.forgotten).max(reset);
    state.committed =
        Some(Committed { epoch: manifest.epoch, incarnation: manifest.incarnation, manifest: reference });
    state.watermark = manifest.watermark;
    state.settled = None;
    state.incarnation = state.incarnation.max(manifest.incarnation);
    state.next_epoch = state.next_epoch.max(Epoch(manifest.epoch.0 + 1).0);
    if let Some(plan) = manifest.plan.filter(|_| manifest.plan_version > state.version) {
        state.version = manifest.plan_version;
        state.plan = Some(plan.clone());
        state.plans.push(PlanVersion { version: state.version, plan, at_us: manifest.written_us });
        let surplus = state.plans.len().saturating_sub(PLANS);
        state.plans.drain(..surplus);
    }
    if state.phase == Phase::Finished {
        // Its targets may not have all of it yet.
        state.phase = Phase::Pending;
    }
    Ok(true)
}

/// Advances a pipeline's numbers to the newest start in its store, if that is of the same life.
///
/// An earlier restore may have begun epochs without leaving a manifest. It skipped as many epochs as incarnations, so
/// doing the same here gets past them.
pub fn count_on(state: &mut PipelineState, newest: &Holder) {
    if newest.life == state.life && newest.incarnation > state.incarnation {
        state.next_epoch = state.next_epoch.saturating_add(newest.incarnation.0 - state.incarnation.0);
        state.incarnation = newest.incarnation;
    }
}
