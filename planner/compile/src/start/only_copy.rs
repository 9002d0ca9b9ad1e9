//! Refuses to replace output whose input the sources no longer have.
//!
//! A reset that keeps such output records that in the store, because a later start may be the one that replaces it.

use std::collections::BTreeMap;

use conveyor_epoch::reset::one_time_source;
use conveyor_model::plan::{Node, SinkPlan};
use conveyor_model::sink::Holdings;
use conveyor_model::{Error, Result};

use super::input::{self, DISCARDED_BY_REBUILD, MissingInput};
use super::removals::Removals;
use super::{Checks, Request};
use crate::answer::{Answer, ask};
use crate::codes;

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

/// A target whose rows may be the only copy.
struct Facts {
    holdings: Answer<Holdings>,
    /// Why the rows cannot be read again.
    loss: String,
}

enum Decision {
    /// The rows stay, here or in an earlier target to which the sink may return. The loss of their input is recorded.
    Keep { loss: String },
    /// The user has accepted that the rows are removed.
    Remove,
}

/// What [`check`] has found out.
#[derive(Default)]
pub(super) struct Checked {
    /// The new record of missing input, if it has changed.
    pub(super) missing_input: Option<MissingInput>,
    /// The answers of the targets that were asked, by the name of the sink's node.
    pub(super) holdings: BTreeMap<String, Holdings>,
}

pub(super) async fn check(checks: &Checks<'_>, request: Request<'_>, removals: &Removals) -> Result<Checked> {
    let Request { state, plan, registry, .. } = request;
    let has_earlier_output = state.forgotten.is_some() || starts_over(request) && state.committed.is_some();
    if !has_earlier_output {
        return Ok(Checked::default());
    }
    let recorded = checks.store.missing_input(&plan.pipeline).await?;
    let mut missing = recorded.clone();
    let mut holdings = BTreeMap::new();
    for (node, sink) in plan.sinks() {
        let known = Known {
            node,
            sink,
            is_permitted: removals.permitted.covers(sink, registry),
            has_kept_rows: removals.with_kept_rows.contains(&sink.name),
            recorded: recorded.get(&node.name),
        };
        if !applies(request, &known) {
            continue;
        }
        let Some(answer) = ask_target(checks, request, &known).await else { continue };
        if let Answer::Given(held) = &answer {
            holdings.insert(node.name.clone(), held.clone());
        }
        let Some(facts) = gather(checks, request, &known, answer).await else { continue };
        match decide(request, &known, facts)? {
            Decision::Keep { loss } => missing.insert(node.name.clone(), loss),
            Decision::Remove => missing.remove(&node.name),
        };
    }
    Ok(Checked { missing_input: Some(missing).filter(|missing| *missing != recorded), holdings })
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
            || old.facts().reset_replaces != request.reset_replaces()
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

/// `None` if no input is missing.
async fn gather(
    checks: &Checks<'_>,
    request: Request<'_>,
    known: &Known<'_>,
    holdings: Answer<Holdings>,
) -> Option<Facts> {
    let may_have_earlier_rows = match &holdings {
        Answer::Given(held) => known.has_kept_rows || held.rows > held.new,
        Answer::Missing(_) => true,
    };
    let loss = match known.recorded {
        Some(recorded) if may_have_earlier_rows => recorded.clone(),
        _ if request.was_rebuild() => DISCARDED_BY_REBUILD.to_owned(),
        _ if starts_over(request) => input::gather(checks, request, known.node).await.possible_loss()?,
        _ => return None,
    };
    Some(Facts { holdings, loss })
}

fn decide(request: Request<'_>, known: &Known<'_>, Facts { holdings, loss }: Facts) -> Result<Decision> {
    let sink = known.sink;
    if !known.is_permitted {
        return Ok(Decision::Keep { loss });
    }
    let place = match holdings {
        Answer::Given(held) if held.replaced && (known.has_kept_rows || held.rows > 0) => held.place,
        // A target that does not answer may have rows.
        Answer::Missing(_) if request.is_set_to_replace(sink) => sink.name.clone(),
        Answer::Missing(why) if needs_answer(request, known) => {
            let whether = "the reset would delete rows that cannot be read again";
            let alternative =
                format!("if there are such rows, --accept-state-loss {}", request.disposal(sink));
            return Err(why.refusal(&sink.name, whether, Some(&alternative)));
        }
        Answer::Given(_) | Answer::Missing(_) => return Ok(Decision::Keep { loss }),
    };
    if !request.accept.state_loss {
        return Err(refusal(request, sink, &place, loss).at(&sink.name));
    }
    Ok(Decision::Remove)
}

pub(super) fn refusal(request: Request<'_>, sink: &SinkPlan, place: &str, loss: String) -> Error {
    let message = format!("replacing {place} would delete rows that cannot be read again");
    Error::bad_input(codes::RESET_LOSES_ROWS, message).because(loss).help(format!(
        "nothing was changed. To keep the rows, restore the input or give the sink a new path; \
         --accept-state-loss {}",
        request.disposal(sink)
    ))
}
