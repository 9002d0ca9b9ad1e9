//! Keeps a rebuild from replacing the progress of an incremental job, or its output, which may be the only copy of its rows.

use conveyor_model::plan::{Node, Plan, SinkPlan};
use conveyor_model::rebuild::{Claim, Clearable, Support, is_rebuild};
use conveyor_model::relational::is_script;
use conveyor_model::{Error, PipelineId, Result};

use super::outcome;
use crate::answer::{Answer, NoAnswer, ask};
use crate::codes;
use crate::start::input::{self, DISCARDED_BY_REBUILD, Input, MissingInput};
use crate::start::{Caller, Checks, Request};

/// What a rebuild would replace in one target.
struct Facts<'a> {
    /// Why the rows that the pipeline wrote there as an incremental job cannot be read again.
    loss: Option<&'a String>,
    /// The same for any sink of the pipeline. A claim does not name its sink.
    any_loss: Option<&'a String>,
    content: Answer<Content>,
    /// The pipelines among the claims that are scripts, whose output is no collection.
    scripts: Vec<PipelineId>,
}

struct Content {
    claims: Vec<Claim>,
    /// Counted only if input is missing.
    rows: Option<Clearable>,
}

/// Refuses a rebuild under the name of an incremental pipeline that writes elsewhere. `--reset` does not allow it: that flag is meant for the rebuild.
pub(super) fn check_name(request: Request<'_>) -> Result<()> {
    let Request { state, old, plan, accept, .. } = request;
    let Some(old) = old.filter(|old| is_incremental(old) && state.committed.is_some() && !accept.state_loss)
    else {
        return Ok(());
    };
    let Some((_, sink)) = left_behind(request, old).into_iter().next() else { return Ok(()) };
    let name = &plan.pipeline.name;
    let message =
        format!("`{name}` is the name of an incremental pipeline that writes to {}", request.place(sink));
    let rename = if is_script(plan) { "Rename the script's file" } else { "Give the rebuild another name" };
    Err(Error::bad_input(codes::NAME_OF_JOB, message)
        .because("a rebuild of that name would discard the pipeline's record of what it has read")
        .help(format!(
            "nothing was changed. {rename}; or add --accept-state-loss if that pipeline will not run again"
        )))
}

/// The sinks of `old` that store rows in a target that the rebuild does not have.
fn left_behind<'p>(request: Request<'_>, old: &'p Plan) -> Vec<(&'p Node, &'p SinkPlan)> {
    let Request { plan: rebuild, registry, .. } = request;
    let storing = old.sinks().filter(|(_, sink)| Support::of(sink, registry) != Support::KeepsNothing);
    storing.filter(|(_, sink)| !rebuild.sinks().any(|(_, new)| registry.same_target(sink, new))).collect()
}

/// Returns the new record of missing input, if it has changed.
pub(super) async fn check(checks: &Checks<'_>, request: Request<'_>) -> Result<Option<MissingInput>> {
    let Request { state, old, plan, registry, .. } = request;
    let recorded = checks.store.missing_input(&plan.pipeline).await?;
    let before = match old {
        Some(old) => Some(old.clone()),
        None => checks.last_plan(&plan.pipeline).await?,
    };
    let before = before.filter(is_incremental);
    let earlier_sinks = Vec::from_iter(before.iter().flat_map(Plan::sinks));
    let mut missing = recorded.clone();
    for (node, _) in &earlier_sinks {
        if let Some(loss) = input::gather(checks, request, node).await.possible_loss() {
            missing.insert(node.name.clone(), loss);
        }
    }
    for (node, sink) in plan.sinks() {
        let writer = earlier_sinks.iter().find(|(_, earlier)| registry.same_target(earlier, sink));
        let loss = writer.and_then(|(node, _)| missing.get(&node.name));
        let facts = gather(checks, request, (node, sink), loss, &missing).await?;
        decide(request, sink, facts).map_err(|error| error.at(&sink.name))?;
    }
    if let Some(before) = before.as_ref().filter(|_| state.newest_published().is_some()) {
        for (node, _) in left_behind(request, before) {
            missing.entry(node.name.clone()).or_insert_with(|| DISCARDED_BY_REBUILD.to_owned());
        }
    }
    Ok(Some(missing).filter(|missing| *missing != recorded))
}

async fn gather<'a>(
    checks: &Checks<'_>,
    request: Request<'_>,
    sink: (&Node, &SinkPlan),
    loss: Option<&'a String>,
    missing: &'a MissingInput,
) -> Result<Facts<'a>> {
    let question = async {
        let mut committer = checks.targets.open(request.plan, sink, request.state).await?;
        // This fails with `target-exists` for output that must not be replaced.
        committer.ledger().await?;
        let rows = if loss.is_some() { committer.clearable().await? } else { None };
        let claims = match committer.as_rebuildable() {
            Some(target) => target.claims().await?,
            None => Vec::new(),
        };
        Ok(Content { claims, rows })
    };
    let content = ask(checks.time_limit_unless(needs_claims(request, sink.1)), question).await;
    let mut scripts = Vec::new();
    if let Answer::Given(content) = &content
        && !request.accept.state_loss
    {
        for claim in &content.claims {
            if !is_own(request, claim)
                && let Some(plan) = checks.last_plan(&claim.pipeline).await?
                && is_script(&plan)
                && !is_rebuild(&plan)
            {
                scripts.push(plan.pipeline);
            }
        }
    }
    Ok(Facts { loss, any_loss: missing.values().next(), content, scripts })
}

fn decide(request: Request<'_>, sink: &SinkPlan, facts: Facts<'_>) -> Result<()> {
    let content = match facts.content {
        Answer::Given(content) => content,
        Answer::Missing(why) => return decide_unanswered(request, sink, facts.loss, why),
    };
    if request.accept.state_loss {
        return Ok(());
    }
    let mut loss = facts.loss.filter(|_| matches!(content.rows, Some(Clearable::Table(1..))));
    for claim in &content.claims {
        if is_own(request, claim) {
            loss = loss.or(facts.any_loss);
        } else if !facts.scripts.contains(&claim.pipeline) {
            return Err(claimed(&request.place(sink), claim));
        }
    }
    let input = loss.cloned().map_or(Input::Available, Input::Gone);
    outcome::decide(request, sink, &request.place(sink), &input).map(drop)
}

fn decide_unanswered(
    request: Request<'_>,
    sink: &SinkPlan,
    loss: Option<&String>,
    why: NoAnswer,
) -> Result<()> {
    let whether = "the rebuild would replace the only copy of rows";
    match why {
        NoAnswer::Failed(error) if request.caller == Caller::Run || error.code() == codes::TARGET_EXISTS => {
            Err(error)
        }
        why if loss.is_some() => Err(why.into_error(&sink.name, whether)),
        why if why.is_temporary() && needs_claims(request, sink) => {
            let alternative = "if only sidecars can reach the target, and no other job has written \
                               there, add --accept-state-loss once";
            Err(why.refusal(&sink.name, whether, Some(alternative)))
        }
        // A router may lack the credentials of the sidecars. Their start checks a table again, and waits for it.
        NoAnswer::TimedOut | NoAnswer::Failed(_) => Ok(()),
    }
}

/// Whether the target may have the rows of another job, which neither an earlier check nor the task would find.
fn needs_claims(request: Request<'_>, sink: &SinkPlan) -> bool {
    let was_admitted = request.old.is_some_and(|old| {
        is_rebuild(old)
            && old.sinks().any(|(_, earlier)| {
                request.registry.same_target(earlier, sink)
                    && Support::of(earlier, request.registry) == Support::of(sink, request.registry)
            })
    });
    request.needs_check_before_start(sink) && !was_admitted && !request.accept.state_loss
}

/// Whether a claim is that of this pipeline, under this log.
fn is_own(Request { state, plan, .. }: Request<'_>, claim: &Claim) -> bool {
    claim.pipeline == plan.pipeline
        && state.newest_published().is_some()
        && claim.life.as_ref().is_none_or(|life| *life == state.life)
}

/// The scripts of 0.3.0 wrote ledgers, but replaced their output as rebuilds do.
fn is_incremental(plan: &Plan) -> bool {
    !is_rebuild(plan) && !is_script(plan)
}

fn claimed(place: &str, claim: &Claim) -> Error {
    Error::bad_input(
        codes::TARGET_EXISTS,
        format!("{place} has rows that the job {} has collected", claim.pipeline),
    )
    .because("a rebuild would replace them, and they may be the only copy")
    .help("give the sink another path; or add --accept-state-loss once to replace them")
}
