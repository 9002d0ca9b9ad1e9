//! `onRedelivery: error`: stops a job that would add a new delivery of its input to a sink that says `existing: replace`.

use conveyor_model::log::PipelineState;
use conveyor_model::plan::Plan;
use conveyor_model::plan_options::PlanOption;
use conveyor_model::runs::{Output, Roles, WriteMode};
use conveyor_model::{Error, Result};

use super::{Checks, only_copy};
use crate::codes;

pub(super) async fn check(
    checks: &Checks<'_>,
    state: &PipelineState,
    old: Option<&Plan>,
    plan: &Plan,
) -> Result<()> {
    if !PlanOption::RefusesRedelivery.is_set(plan) || state.committed.is_none() {
        return Ok(());
    }
    let (registry, roles) = (checks.targets.registry, Roles::of(plan, checks.targets.registry));
    for (node, sink) in plan.sinks().filter(|(node, _)| roles.get(node.id).output() == Output::NewRows) {
        let mode =
            registry.sinks.get(sink.connector.as_str()).map(|of| of.write_mode(&sink.config, sink.delivery));
        if mode == Some(WriteMode::Replace)
            && let Some(why) = only_copy::missing_input(checks, state, old, plan, node).await?
        {
            let message =
                "the sink has `existing: replace`, but this job would add the new input to the earlier rows";
            return Err(Error::bad_input(codes::INPUT_MAY_REPEAT, message).at(&sink.name).because(why).help(
                "to replace them, set `laterRuns: rebuild` and add --accept-state-loss once; to add to them, set `onRedelivery: append`",
            ));
        }
    }
    Ok(())
}
