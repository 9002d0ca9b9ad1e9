//! Tells sidecars where pipelines run, so that they can locate edges for clients.

use std::collections::BTreeMap;

use conveyor_model::log::{Log as _, Phase};
use conveyor_model::{PipelineId, Result};
use conveyor_proto::{pipeline_from_wire, v1};

use crate::assignment::Assignment;
use crate::control::forward::{LeaderClient, Question};
use crate::controller::view::PipelineView;

/// Pipelines that are running or about to, with their plans and any placements.
/// Fails if no leader responds or the request is invalid.
pub(super) async fn running(
    leader_client: &LeaderClient,
    request: v1::RunningRequest,
) -> Result<Vec<v1::RunningPipeline>> {
    let wanted = request.pipeline.map(|id| pipeline_from_wire("request", Some(id))).transpose()?;
    let views: Vec<(PipelineId, PipelineView)> = leader_client.ask(&Question::Pipelines).await?;
    let mut views: BTreeMap<PipelineId, PipelineView> = views.into_iter().collect();
    let mut found = Vec::new();
    for (id, state) in leader_client.hub().log().list().await? {
        if wanted.as_ref().is_some_and(|wanted| *wanted != id) {
            continue;
        }
        let assignment = views.remove(&id).and_then(|view| view.assignment);
        let over = match state.phase {
            Phase::Finished => true,
            // A request by name must learn that the pipeline is not running, rather than that it does not
            // exist.
            Phase::Paused | Phase::Failed => wanted.is_none(),
            _ => false,
        };
        if assignment.is_none() && over {
            continue;
        }
        // An edit may be planned already; what counts is the version that runs.
        let version = assignment.as_ref().map_or(state.version, |a| a.version);
        let plan = state.plans.iter().find(|v| v.version == version).map(|v| &v.plan);
        let Some(plan) = plan.or(state.plan.as_ref().filter(|_| state.version == version)) else {
            continue;
        };
        found.push(v1::RunningPipeline {
            pipeline: Some((&id).into()),
            plan: Some(plan.into()),
            tasks: assignment.as_ref().map(tasks).unwrap_or_default(),
        });
    }
    Ok(found)
}

fn tasks(assignment: &Assignment) -> Vec<v1::PlacedTask> {
    let placed = assignment.placed().filter_map(|(task, member)| {
        let crewman = assignment.members.get(member as usize)?;
        let (sidecar, endpoint) = (crewman.sidecar.clone(), crewman.endpoint.clone());
        Some(v1::PlacedTask { task: Some(task.into()), member, sidecar, endpoint })
    });
    placed.collect()
}
