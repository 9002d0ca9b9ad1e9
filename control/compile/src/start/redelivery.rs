//! `onRedelivery: error`: stops a job that would add a new delivery of its input to a sink that says `existing: replace`.

use conveyor_model::plan::SinkPlan;
use conveyor_model::runs::{Output, Roles};
use conveyor_model::{Error, Result};

use super::input::{self, Input};
use super::{Checks, Request};
use crate::codes;

pub(super) async fn check(checks: &Checks<'_>, request: Request<'_>) -> Result<()> {
    let Request { state, plan, registry, .. } = request;
    if !plan.facts.refuses_redelivery || state.committed.is_none() {
        return Ok(());
    }
    let roles = Roles::of(plan, registry);
    for (node, sink) in plan.sinks() {
        if roles.get(node.id).output() == Output::NewRows && request.is_set_to_replace(sink) {
            decide(sink, input::gather(checks, request, node).await)?;
        }
    }
    Ok(())
}

fn decide(sink: &SinkPlan, input: Input) -> Result<()> {
    match input {
        Input::Complete | Input::Available => Ok(()),
        // No task repeats this check.
        Input::Unknown(error) => Err(error),
        Input::Gone(what) => {
            let message =
                "the sink has `existing: replace`, but this job would add the new input to the earlier rows";
            Err(Error::bad_input(codes::INPUT_MAY_REPEAT, message).at(&sink.name).because(what).help(
                "to replace them, set `laterRuns: rebuild` and add --accept-state-loss once; to add to \
                 them, set `onRedelivery: append`",
            ))
        }
    }
}
