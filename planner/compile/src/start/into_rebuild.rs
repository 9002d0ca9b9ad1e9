//! Keeps a rebuild from replacing the progress of an incremental job, or its output, which may be the only copy of its rows.

use std::collections::BTreeMap;

use conveyor_model::log::PipelineState;
use conveyor_model::plan::{Node, Plan, SinkPlan};
use conveyor_model::rebuild::{Claim, Clearable, Support, is_rebuild};
use conveyor_model::relational::is_script;
use conveyor_model::{Error, Result};

use super::only_copy::{DISCARDED_BY_REBUILD, missing_or_unknown, refusal, stored_checkpoint};
use super::{Caller, Checks};
use crate::codes;
use crate::migration::Accept;

/// Refuses a rebuild under the name of an incremental pipeline that writes elsewhere. `--reset` does not allow it: that flag is meant for the rebuild.
pub(super) fn check_name(
    checks: &Checks<'_>,
    state: &PipelineState,
    old: Option<&Plan>,
    plan: &Plan,
    accept: Accept,
) -> Result<()> {
    let Some(old) = old.filter(|old| is_incremental(old) && state.committed.is_some() && !accept.state_loss)
    else {
        return Ok(());
    };
    let Some((_, sink)) = left_behind(checks, old, plan).into_iter().next() else { return Ok(()) };
    let name = &plan.pipeline.name;
    let message =
        format!("`{name}` is the name of an incremental pipeline that writes to {}", place(checks, sink));
    let rename = if is_script(plan) { "Rename the script's file" } else { "Give the rebuild another name" };
    Err(Error::bad_input(codes::NAME_OF_JOB, message)
        .because("a rebuild of that name would discard the pipeline's record of what it has read")
        .help(format!(
            "nothing was changed. {rename}; or add --accept-state-loss if that pipeline will not run again"
        )))
}

/// The sinks of `old` that store rows in a target that `rebuild` does not have.
fn left_behind<'p>(checks: &Checks<'_>, old: &'p Plan, rebuild: &Plan) -> Vec<(&'p Node, &'p SinkPlan)> {
    let registry = checks.targets.registry;
    let storing = old.sinks().filter(|(_, sink)| Support::of(sink, registry) != Support::KeepsNothing);
    storing.filter(|(_, sink)| !rebuild.sinks().any(|(_, new)| registry.same_target(sink, new))).collect()
}

/// Returns the new record of missing input, if it has changed.
pub(super) async fn check(
    checks: &Checks<'_>,
    state: &PipelineState,
    old: Option<&Plan>,
    plan: &Plan,
    accept: Accept,
) -> Result<Option<BTreeMap<String, String>>> {
    let recorded = checks.store.missing_input(&plan.pipeline).await?;
    let before = match old {
        Some(old) => Some(old.clone()),
        None => stored_checkpoint(checks, &plan.pipeline).await.ok().flatten().map(|(_, plan)| plan),
    };
    let (before, mut missing) = (before.filter(is_incremental), recorded.clone());
    let earlier_sinks = Vec::from_iter(before.iter().flat_map(Plan::sinks));
    for (node, _) in &earlier_sinks {
        missing.extend(
            missing_or_unknown(checks, state, old, plan, node).await.map(|why| (node.name.clone(), why)),
        );
    }
    for (node, sink) in plan.sinks() {
        let same =
            earlier_sinks.iter().find(|(_, earlier)| checks.targets.registry.same_target(earlier, sink));
        let mut why = same.and_then(|(node, _)| missing.get(&node.name));
        let asked = checks.in_time(async {
            let mut committer = checks.targets.open(plan, (node, sink), state).await?;
            committer.ledger().await?;
            let rows = if why.is_some() { committer.clearable().await? } else { None };
            Ok::<_, Error>((committer.claims().await?, rows))
        });
        let (claims, rows) = match asked.await.unwrap_or_else(|| Err(no_answer())) {
            Ok(found) => found,
            // A router may lack the credentials of the sidecars. Their start checks a table again, and waits for it.
            Err(error)
                if why.is_none()
                    && checks.caller == Caller::Server
                    && error.code() != codes::TARGET_EXISTS =>
            {
                continue;
            }
            Err(error) => return Err(error.at(&sink.name)),
        };
        why = why.filter(|_| matches!(rows, Some(Clearable::Table(1..))));
        for claim in claims.iter().filter(|_| !accept.state_loss) {
            let is_known = state.newest_published().is_some()
                && claim.life.as_ref().is_none_or(|life| *life == state.life);
            if claim.pipeline == plan.pipeline && is_known {
                why = why.or(missing.values().next());
            } else if !is_of_script(checks, claim).await {
                return Err(claimed(&place(checks, sink), claim).at(&sink.name));
            }
        }
        if let Some(why) = why.filter(|_| !accept.state_loss) {
            return Err(refusal(&place(checks, sink), why.clone()).at(&sink.name));
        }
    }
    if let Some(before) = before.as_ref().filter(|_| state.newest_published().is_some()) {
        for (node, _) in left_behind(checks, before, plan) {
            missing.entry(node.name.clone()).or_insert_with(|| DISCARDED_BY_REBUILD.to_owned());
        }
    }
    Ok(Some(missing).filter(|missing| *missing != recorded))
}

/// The scripts of 0.3.0 wrote ledgers, but replaced their output as rebuilds do.
fn is_incremental(plan: &Plan) -> bool {
    !is_rebuild(plan) && !is_script(plan)
}

async fn is_of_script(checks: &Checks<'_>, claim: &Claim) -> bool {
    stored_checkpoint(checks, &claim.pipeline)
        .await
        .ok()
        .flatten()
        .is_some_and(|(_, plan)| is_script(&plan) && !is_rebuild(&plan))
}

fn place(checks: &Checks<'_>, sink: &SinkPlan) -> String {
    let connector = checks.targets.registry.sinks.get(sink.connector.as_str());
    connector.and_then(|of| of.destination(&sink.config)).unwrap_or_else(|| sink.name.clone())
}

fn claimed(place: &str, claim: &Claim) -> Error {
    Error::bad_input(
        codes::TARGET_EXISTS,
        format!("{place} has rows that the job {} has collected", claim.pipeline),
    )
    .because("a rebuild would replace them, and they may be the only copy")
    .help("give the sink another path; or add --accept-state-loss once to replace them")
}

fn no_answer() -> Error {
    Error::unavailable(
        codes::TARGET_UNCHECKED,
        "the target does not answer in time, so its rows cannot be checked before a rebuild replaces them",
    )
    .help("apply the pipeline again when the target is reachable from the routers")
}
