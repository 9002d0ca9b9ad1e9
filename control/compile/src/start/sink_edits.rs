//! Edits of sinks whose effect depends on more than the plans: a target at a new address, a dead one, and files that are open.

use conveyor_epoch::{moved, open_files};
use conveyor_model::Result;
use conveyor_model::log::PipelineState;
use conveyor_model::plan::{Node, Plan, SinkPlan};
use conveyor_planner::ObjectKind;

use super::{Checks, Request, TARGETS_WITHIN};
use crate::answer::{Answer, ask, if_usable};
use crate::codes;
use crate::migration::{self, Accept};

/// Like [`migration::migrate`], with those edits.
pub(super) async fn migrate(checks: &Checks<'_>, request: Request<'_>) -> Result<Plan> {
    let Request { state, old, plan, accept, registry, .. } = request;
    let store = checks.store;
    let mut migrated = match migration::migrate(store, registry, state, old, plan.clone(), accept).await {
        Err(error) if error.code() == codes::STATE_WOULD_BE_LOST && only_moves(checks, request).await? => {
            migration::migrate(
                store,
                registry,
                state,
                old,
                plan.clone(),
                Accept { state_loss: true, ..accept },
            )
            .await?
        }
        migrated => migrated?,
    };
    if accept.reset || state.is_settled() || old == Some(&migrated) && !accept.state_loss {
        return Ok(migrated);
    }
    let Some((_, before)) = if_usable(checks.checkpoint(state, old).await)?.flatten() else {
        return Ok(migrated);
    };
    if accept.state_loss {
        let dead = dead_sinks(checks, state, &before, &migrated).await;
        let open = open_files::affected(&before, &migrated, registry).into_iter().map(str::to_owned);
        migrated.forget.steps.extend(open);
        migrated.forget.abandoned_sinks.extend(dead.into_iter().map(str::to_owned));
    }
    Ok(migrated)
}

/// Whether all that an edit seems to lose are the ledgers of targets that have only moved.
async fn only_moves(checks: &Checks<'_>, request: Request<'_>) -> Result<bool> {
    let Request { state, old, plan, .. } = request;
    let Some((last, before)) = checks.checkpoint(state, old).await? else { return Ok(false) };
    let mut diff = migration::diff(checks.store, checks.targets.registry, state, old, plan).await?;
    for (node, sink) in moved::candidates(&before, plan, checks.targets.registry) {
        let question = async {
            let mut target = checks.targets.open(plan, (node, sink), state).await?;
            moved::is_same(target.as_mut(), &state.life, &last, state.is_settled(), checks.store).await
        };
        match ask(checks.time_limit(), question).await {
            Answer::Given(true) => {
                diff.states.retain(|lost| lost.of != ObjectKind::Sink || lost.name != sink.name)
            }
            // Without proof of a move, the edit is refused as one that changes the target.
            Answer::Given(false) | Answer::Missing(_) => {}
        }
    }
    Ok(diff.loses_state().is_empty())
}

/// The names of the removed sinks that may lack a checkpoint, and whose targets do not answer.
pub(super) async fn dead_sinks<'p>(
    checks: &Checks<'_>,
    state: &PipelineState,
    old: &'p Plan,
    plan: &Plan,
) -> Vec<&'p str> {
    let mut dead = Vec::new();
    for (node, sink) in old.sinks() {
        if state.is_settled()
            || plan
                .sinks()
                .any(|(_, now)| now.name == sink.name || checks.targets.registry.same_target(now, sink))
        {
            continue;
        }
        if is_dead(checks, state, old, (node, sink)).await {
            dead.push(sink.name.as_str());
        }
    }
    dead
}

/// Whether the target of a sink of `plan` does not answer.
pub(super) async fn is_dead(
    checks: &Checks<'_>,
    state: &PipelineState,
    plan: &Plan,
    sink: (&Node, &SinkPlan),
) -> bool {
    let question = async { checks.targets.open(plan, sink, state).await?.ledger().await };
    match ask(Some(TARGETS_WITHIN), question).await {
        // A sidecar may have the credentials that this process lacks.
        Answer::Missing(why) => why.is_temporary(),
        Answer::Given(_) => false,
    }
}
