//! Finds the output that a reset may delete, because the next run is proven to write its rows again (ADR 55).
//!
//! Nothing here refuses a start. Without that proof, the output goes to the trash.

use std::collections::{BTreeMap, BTreeSet};

use conveyor_model::Incarnation;
use conveyor_model::plan::Node;
use conveyor_model::rebuild::is_rebuild;
use conveyor_model::reset::Superseded;
use conveyor_model::sink::Holdings;

use super::removals::Removals;
use super::{Checks, Request, input};
use crate::answer::{Answer, ask};

/// `holdings` has the answers of the targets, by the name of the sink's node.
pub(super) async fn find(
    checks: &Checks<'_>,
    request: Request<'_>,
    removals: &Removals,
    holdings: &BTreeMap<String, Holdings>,
) -> Option<Superseded> {
    let Request { state, plan, accept, registry, .. } = request;
    if !accept.reset || accept.state_loss || is_rebuild(plan) || request.was_rebuild() {
        return None;
    }
    let reset = state.committed.as_ref()?.epoch;
    let mut sinks = BTreeSet::new();
    for (node, sink) in plan.sinks() {
        if request.has_trash(sink)
            && removals.permitted.covers(sink, registry)
            && !removals.with_kept_rows.contains(&sink.name)
            && holdings.get(&node.name).is_some_and(replaces_only_checked_rows)
            && has_all_input(checks, request, node).await
        {
            sinks.insert(sink.name.clone());
        }
    }
    let next_start = Incarnation(state.incarnation.0 + 1);
    (!sinks.is_empty()).then(|| Superseded::new(reset, next_start, sinks))
}

/// Whether the requested plan is proven to read all input of a sink again.
pub(super) async fn has_all_input(checks: &Checks<'_>, request: Request<'_>, node: &Node) -> bool {
    match ask(None, input::is_complete(checks, request, node)).await {
        Answer::Given(is_complete) => is_complete,
        Answer::Missing(_) => false,
    }
}

/// The sources know only what they have read since the last reset. That excludes older rows, and those that replays have corrected.
fn replaces_only_checked_rows(held: &Holdings) -> bool {
    held.replaced && held.rows == held.new
}
