//! Gives `now()` its value. The stored plan has only a placeholder, so that it stays the same from run to run.

use std::sync::Arc;

use conveyor_epoch::plan_json;
use conveyor_expr::dialect::clock;
use conveyor_model::plan::Plan;
use conveyor_model::{Error, Result};

use crate::{EngineComponents, codes};

/// The plan with the start of the run in its expressions. Replays, tests and dry runs record none, and run in one process.
pub(crate) async fn filled(plan: &Arc<Plan>, components: &EngineComponents) -> Result<Arc<Plan>> {
    if !plan.facts.uses_run_start && !plan.pipeline.is_replay() {
        return Ok(plan.clone());
    }
    let time_us =
        components.state.run_start(&plan.pipeline).await?.unwrap_or_else(|| components.clock.wall_us());
    let filled = fill(plan, time_us).map_err(|why| {
        Error::bad_input(codes::PLAN_FORMAT, "the time of the run cannot be put into the plan")
            .because(why)
            .help("replace now() with a parameter")
    })?;
    Ok(filled.map_or_else(|| plan.clone(), Arc::new))
}

fn fill(plan: &Plan, time_us: i64) -> serde_json::Result<Option<Plan>> {
    clock::fill(&plan_json::to_value(plan)?, time_us)?.map(plan_json::from_value).transpose()
}
