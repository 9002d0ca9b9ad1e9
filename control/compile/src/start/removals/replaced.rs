//! Finds the earlier output that sinks replace during the run after a reset, such as the files that their ledgers list.
//!
//! If a reset keeps output whose input is gone, the store records that, because a later start may be the one that replaces it.

use conveyor_epoch::reset::one_time_source;
use conveyor_model::Result;
use conveyor_model::plan::{Node, SinkPlan};
use conveyor_model::sink::Holdings;

use super::Removals;
use super::outcome::{self, Outcome};
use crate::answer::{Answer, ask};
use crate::start::input::{self, DISCARDED_BY_REBUILD, Input};
use crate::start::{Checks, Request};

/// What earlier checks and earlier starts have found out about a sink.
struct Known<'a> {
    node: &'a Node,
    sink: &'a SinkPlan,
    /// A reset holds for the sink's target.
    is_permitted: bool,
    /// The target may have rows that no earlier reset was to replace.
    has_kept_rows: bool,
    /// The sink's entry in the record of missing input.
    recorded: Option<&'a String>,
}

/// Adds the outcome for each sink to the list.
pub(super) async fn add(checks: &Checks<'_>, request: Request<'_>, list: &mut Removals) -> Result<()> {
    let Request { state, plan, registry, .. } = request;
    let has_earlier_output = state.forgotten.is_some() || starts_over(request) && state.committed.is_some();
    if !has_earlier_output {
        return Ok(());
    }
    let recorded = checks.store.missing_input(&plan.pipeline).await?;
    let mut missing = recorded.clone();
    for (node, sink) in plan.sinks() {
        let known = Known {
            node,
            sink,
            is_permitted: list.orders.permitted.covers(sink, registry),
            has_kept_rows: list.orders.with_kept_rows.contains(&sink.name),
            recorded: recorded.get(&node.name),
        };
        if !applies(request, &known) {
            continue;
        }
        let Some(holdings) = ask_target(checks, request, &known).await else { continue };
        let input = ask_sources(checks, request, &known, &holdings).await;
        match (decide(request, &known, holdings, &input)?, input.possible_loss()) {
            (Outcome::Deleted, _) => {
                list.superseded.insert(sink.name.clone());
            }
            // The rows stay, here or in an earlier target to which the sink may return.
            (Outcome::Kept, Some(loss)) => {
                missing.insert(node.name.clone(), loss);
            }
            (Outcome::Trashed, Some(_)) => {
                missing.remove(&node.name);
            }
            (Outcome::Kept | Outcome::Trashed, None) => {}
        }
    }
    list.missing_input = Some(missing).filter(|missing| *missing != recorded);
    Ok(())
}

/// A pipeline that was deleted starts over too.
fn starts_over(request: Request<'_>) -> bool {
    request.accept.reset || request.state.plan.is_none()
}

fn applies(request: Request<'_>, known: &Known<'_>) -> bool {
    // The output of a rebuild is defined as the result over its current input.
    if request.was_rebuild() && !known.has_kept_rows {
        return false;
    }
    // Every start protects the rows of a source that cannot be read again at all.
    if one_time_source(request.plan, known.node, request.registry).is_some() {
        return false;
    }
    let is_edited = request.old.is_none_or(|old| {
        old.sinks().all(|(_, before)| before != known.sink)
            || old.facts.reset_replaces != request.reset_replaces()
    });
    starts_over(request) || known.is_permitted && is_edited && known.recorded.is_some()
}

/// Only the target knows what `onReset: replace` would delete there, and its task does not ask the sources.
fn needs_answer(request: Request<'_>, known: &Known<'_>) -> bool {
    known.is_permitted
        && request.reset_replaces()
        && request.can_replace(known.sink)
        && !request.accept.state_loss
}

/// `None` if the sink does not know its rows, and so deletes none.
async fn ask_target(
    checks: &Checks<'_>,
    request: Request<'_>,
    known: &Known<'_>,
) -> Option<Answer<Holdings>> {
    let question = checks.targets.holdings_of(request.plan, (known.node, known.sink), request.state);
    match ask(checks.time_limit_unless(needs_answer(request, known)), question).await {
        Answer::Given(held) => held.map(Answer::Given),
        Answer::Missing(why) => Some(Answer::Missing(why)),
    }
}

/// The sources know only what they have read since the last reset. That excludes older rows, and those that replays have corrected.
async fn ask_sources(
    checks: &Checks<'_>,
    request: Request<'_>,
    known: &Known<'_>,
    holdings: &Answer<Holdings>,
) -> Input {
    let (may_have_earlier_rows, is_replaced) = match holdings {
        Answer::Given(held) => (known.has_kept_rows || held.rows > held.new, held.replaced),
        Answer::Missing(_) => (true, false),
    };
    match known.recorded {
        Some(recorded) if may_have_earlier_rows => Input::Gone(recorded.clone()),
        _ if request.was_rebuild() => Input::Gone(DISCARDED_BY_REBUILD.to_owned()),
        _ if !starts_over(request) => Input::Available,
        _ if is_replaced && !may_have_earlier_rows => input::verify(checks, request, known.node).await,
        _ => input::gather(checks, request, known.node).await,
    }
}

fn decide(
    request: Request<'_>,
    known: &Known<'_>,
    holdings: Answer<Holdings>,
    input: &Input,
) -> Result<Outcome> {
    let sink = known.sink;
    if !known.is_permitted {
        return Ok(Outcome::Kept);
    }
    let place = match holdings {
        Answer::Given(held) if held.replaced && (known.has_kept_rows || held.rows > 0) => held.place,
        // A target that does not answer may have rows.
        Answer::Missing(_) if request.is_set_to_replace(sink) => sink.name.clone(),
        Answer::Missing(why) if needs_answer(request, known) && input.possible_loss().is_some() => {
            let whether = "the reset would delete rows that cannot be read again";
            let alternative =
                format!("if there are such rows, --accept-state-loss {}", request.disposal(sink));
            return Err(why.refusal(&sink.name, whether, Some(&alternative)));
        }
        Answer::Given(_) | Answer::Missing(_) => return Ok(Outcome::Kept),
    };
    outcome::decide(request, sink, &place, input)
}
