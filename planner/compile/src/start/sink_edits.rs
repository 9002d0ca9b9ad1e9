//! Edits of sinks whose effect depends on more than the plans: a target at a new address, a dead one, and files that are open.

use conveyor_epoch::{moved, open_files};
use conveyor_model::log::PipelineState;
use conveyor_model::plan::Plan;
use conveyor_model::{Kind, Result};
use conveyor_planner::ObjectKind;

use super::{Caller, Checks, Warning};
use crate::codes;
use crate::migration::{self, Accept, can_commit};

/// Like [`migration::migrate`], with those edits.
pub(super) async fn migrate(
    checks: &Checks<'_>,
    state: &PipelineState,
    old: Option<&Plan>,
    plan: Plan,
    accept: Accept,
) -> Result<Plan> {
    let (store, registry) = (checks.store, checks.targets.registry);
    let mut migrated = match migration::migrate(store, registry, state, old, plan.clone(), accept).await {
        Err(error)
            if error.code() == codes::STATE_WOULD_BE_LOST
                && only_moves(checks, state, old, &plan).await? =>
        {
            migration::migrate(store, registry, state, old, plan, Accept { state_loss: true, ..accept })
                .await?
        }
        migrated => migrated?,
    };
    if accept.reset || state.is_settled() || old == Some(&migrated) && !accept.state_loss {
        return Ok(migrated);
    }
    // The start reports a damaged checkpoint.
    let Ok(Some((last, before))) = checks.checkpoint(state, old).await else { return Ok(migrated) };
    if accept.state_loss {
        let dead = dead_sinks(checks, state, &before, &migrated).await.into_iter().map(moved::abandoned);
        let open = open_files::affected(&before, &migrated, registry).into_iter().map(str::to_owned);
        migrated.forget.steps.extend(dead.chain(open));
    }
    // A server drains a running pipeline before such an edit.
    if checks.caller == Caller::Run || !can_commit(state) {
        open_files::check(&last, &before, &migrated, registry)?;
    }
    Ok(migrated)
}

/// Whether all that an edit seems to lose are the ledgers of targets that have only moved.
async fn only_moves(
    checks: &Checks<'_>,
    state: &PipelineState,
    old: Option<&Plan>,
    plan: &Plan,
) -> Result<bool> {
    let Some((last, before)) = checks.checkpoint(state, old).await? else { return Ok(false) };
    let mut diff = migration::diff(checks.store, checks.targets.registry, state, old, plan).await?;
    for (node, sink) in moved::candidates(&before, plan, checks.targets.registry) {
        let asked = checks.in_time(async {
            let mut target = checks.targets.open(plan, (node, sink), state).await?;
            moved::is_same(target.as_mut(), &state.life, &last, state.is_settled(), checks.store).await
        });
        if matches!(asked.await, Some(Ok(true))) {
            diff.states.retain(|lost| (lost.of, &lost.name) != (ObjectKind::Sink, &sink.name));
        }
    }
    Ok(diff.loses_state().is_empty())
}

/// The names of the removed sinks that may lack a checkpoint, and whose targets do not answer.
async fn dead_sinks<'p>(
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
        let asked = async { checks.targets.open(old, (node, sink), state).await?.ledger().await };
        let answer = tokio::time::timeout(super::TARGETS_WITHIN, asked).await.ok();
        if answer.is_none_or(|answer| answer.is_err_and(|error| error.kind() == Kind::Unavailable)) {
            dead.push(sink.name.as_str());
        }
    }
    dead
}

pub(super) async fn warnings(
    checks: &Checks<'_>,
    state: &PipelineState,
    old: &Plan,
    plan: &Plan,
) -> Vec<Warning> {
    Vec::from_iter(dead_sinks(checks, state, old, plan).await.into_iter().map(|sink| Warning {
        code: codes::SINK_ABANDONED,
        message: format!(
            "the removed sink {sink} does not answer, so the rows of its last checkpoint may never reach it"
        ),
        help: "if its target has moved, keep the sink and edit its address".to_owned(),
    }))
}
