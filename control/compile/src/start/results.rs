//! Decides which targets of results are filled again, and refuses those that would keep outdated rows (ADR 50).

use conveyor_model::facts::stop::StopCause;
use conveyor_model::manifest::Manifest;
use conveyor_model::plan::{Forget, Node, Plan, SinkPlan};
use conveyor_model::relational::is_keyed_result;
use conveyor_model::replica::continues_result;
use conveyor_model::results::{self, can_repeat, consolidation};
use conveyor_model::{Epoch, Error, Result};

use super::{Checks, Request};
use crate::answer::{Answer, NoAnswer, ask, if_usable};
use crate::codes;

/// What a target has.
#[derive(Clone, Copy, PartialEq)]
enum Content {
    Empty,
    /// Rows of this sink, which it can replace, up to this epoch.
    Replaceable(Option<Epoch>),
    /// Any other rows.
    Rows,
    /// The sink cannot tell.
    Unknown,
}

async fn gather(checks: &Checks<'_>, request: Request<'_>, sink: (&Node, &SinkPlan)) -> Answer<Content> {
    let question = async {
        let mut committer = checks.targets.open(request.plan, sink, request.state).await?;
        let Some(target) = committer.as_result_target() else { return Ok(Content::Unknown) };
        Ok(if target.is_empty().await? {
            Content::Empty
        } else if target.can_replace_result().await? {
            Content::Replaceable(committer.ledger().await?)
        } else {
            Content::Rows
        })
    };
    ask(checks.time_limit(), question).await
}

fn unanswered(sink: &SinkPlan, why: NoAnswer) -> Error {
    let error = match why {
        NoAnswer::Failed(error) => error,
        NoAnswer::TimedOut => {
            Error::unavailable(codes::NO_ANSWER, "the target of the result does not answer")
                .help("try again when it is up")
        }
    };
    error.at(&sink.name)
}

fn used(sink: &SinkPlan, why: &str) -> Error {
    Error::bad_input(codes::RESULT_TARGET_USED, format!("the target already has rows, and {why}"))
        .at(&sink.name)
        .help(
            "nothing was changed. Drop or empty the table, or delete the topic, and repeat this \
             command; or write to a new one",
        )
}

/// Refuses a reset whose results would not replace the rows of their targets.
pub(super) async fn check_reset(checks: &Checks<'_>, request: Request<'_>) -> Result<()> {
    for (node, sink) in request.plan.sinks().filter(|(node, _)| is_keyed_result(&node.schema)) {
        decide_reset(request.plan, sink, gather(checks, request, (node, sink)).await)?;
    }
    Ok(())
}

fn decide_reset(plan: &Plan, sink: &SinkPlan, content: Answer<Content>) -> Result<()> {
    match content {
        Answer::Given(Content::Empty | Content::Unknown) => Ok(()),
        Answer::Given(Content::Replaceable(_)) if results::can_reload(plan) => Ok(()),
        Answer::Given(Content::Replaceable(_) | Content::Rows) => {
            Err(used(sink, "a reset would not replace them"))
        }
        Answer::Missing(why) => Err(unanswered(sink, why)),
    }
}

/// The requested plan with the targets that are filled again, if there are any.
pub(super) async fn refill(checks: &Checks<'_>, request: Request<'_>) -> Result<Option<Plan>> {
    let Request { state, old, plan, .. } = request;
    if !plan.sinks().any(|(node, _)| is_keyed_result(&node.schema)) {
        return Ok(None);
    }
    let Some((last, before)) = if_usable(checks.checkpoint(state, old).await)?.flatten() else {
        return Ok(None);
    };
    let mut next = plan.clone();
    if old == Some(plan) && last.plan_version == state.version {
        next.forget = Forget::default();
    }
    let request = Request { plan: &next, ..request };
    let mut due = Vec::new();
    for (node, sink) in next.sinks().filter(|(node, _)| is_keyed_result(&node.schema)) {
        let content = gather(checks, request, (node, sink)).await;
        if decide_refill(request, (node, sink), &last, &before, content)? {
            due.push(node.id);
        }
    }
    for sink in &due {
        results::refill(&mut next, *sink, last.epoch);
    }
    Ok((!due.is_empty()).then_some(next))
}

/// The names of the sinks that get their whole result when the requested plan continues from a savepoint of `base`: those with a
/// new target, and those that can replace what later versions have written.
pub(super) async fn refilled_at_restore(
    checks: &Checks<'_>,
    request: Request<'_>,
    base: &Plan,
) -> Vec<String> {
    let Request { plan, registry, .. } = request;
    let mut names = Vec::new();
    for (node, sink) in plan.sinks().filter(|(node, _)| is_keyed_result(&node.schema) && can_repeat(plan)) {
        let is_new = !base.sinks().any(|(_, was)| registry.same_target(was, sink));
        if is_new
            || matches!(
                gather(checks, request, (node, sink)).await,
                Answer::Given(Content::Empty | Content::Replaceable(_))
            )
        {
            names.push(sink.name.clone());
        }
    }
    names
}

/// Whether the target of a result is filled again. `before` is the plan of the checkpoint `last`.
fn decide_refill(
    request: Request<'_>,
    (node, sink): (&Node, &SinkPlan),
    last: &Manifest,
    before: &Plan,
    content: Answer<Content>,
) -> Result<bool> {
    let Request { state, plan, registry, .. } = request;
    let running = request.old.filter(|_| request.is_running());
    let earlier = || [before].into_iter().chain(running);
    let lacks_keys = consolidation(plan, node).is_some_and(|step| plan.forget.steps.contains(&step.id));
    let is_new = lacks_keys || earlier().any(|old| !continues_result(old, sink, registry));
    let has_rows = results::rows(plan, node, last) > 0;
    if !can_repeat(plan) {
        let was_filled = state.is_settled() || StopCause::of(state).has_code(codes::PLAN_OUTDATED);
        return match content {
            Answer::Given(Content::Empty) if has_rows && !is_new && was_filled => Err(emptied(sink)),
            // The task checks for an emptied target too.
            Answer::Given(_) | Answer::Missing(_) => Ok(false),
        };
    }
    let has_other_columns =
        earlier().flat_map(Plan::sinks).any(|(old, was)| was.name == sink.name && old.schema != node.schema);
    let is_changed = is_new || has_other_columns;
    let published =
        if state.is_settled() { Some(last.epoch) } else { last.parent.as_ref().map(|parent| parent.0) };
    match content {
        Answer::Given(Content::Empty) => Ok(is_changed || has_rows),
        Answer::Given(Content::Replaceable(newest)) => Ok(is_changed || newest < published),
        Answer::Given(Content::Rows) if lacks_keys => {
            Err(used(sink, "they have another key than the result"))
        }
        // The start checks a target that may only have moved.
        Answer::Given(Content::Rows) => Ok(false),
        Answer::Given(Content::Unknown) => {
            Ok(is_new && !before.sinks().any(|(_, was)| registry.same_target(was, sink)))
        }
        Answer::Missing(why) if is_changed => Err(unanswered(sink, why)),
        // The start waits for the target, and checks it then.
        Answer::Missing(_) => Ok(false),
    }
}

fn emptied(sink: &SinkPlan) -> Error {
    let why = "the target no longer has the rows of the result, and no `table` step has kept their input";
    Error::runtime(codes::OUTPUT_GONE, why)
        .at(&sink.name)
        .help("restore it; or add `--reset`, which reads all rows again")
}
