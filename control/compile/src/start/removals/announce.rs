//! The list of removals that `plan` prints. It asks no target, so a start may remove less, or be refused.

use conveyor_api::removals::{Order, Removal, Scope};
use conveyor_model::Result;
use conveyor_model::log::{Phase, PipelineState, What};
use conveyor_model::manifest::Manifest;
use conveyor_model::plan::{Mode, Node, Plan, SinkPlan};
use conveyor_model::rebuild::{Support, is_rebuild};
use conveyor_model::reset::ResetTargets;
use conveyor_model::runs::{Output, Roles, WriteMode};
use conveyor_model::trash::Retention;

use super::orders;
use crate::answer::if_usable;
use crate::migration::Accept;
use crate::start::{Checks, Request};

/// What earlier commands and the current one have ordered for an incremental pipeline.
#[derive(Default)]
struct Ordered {
    /// The targets of a reset whose earlier output may still be there.
    reset: ResetTargets,
    rollback: bool,
}

impl Checks<'_> {
    /// What a start of `plan` with these flags may remove. `old` is the stored plan.
    ///
    /// # Errors
    /// The store's errors.
    pub async fn removals(
        &self,
        state: &PipelineState,
        old: Option<&Plan>,
        plan: &Plan,
        accept: Accept,
    ) -> Result<Vec<Removal>> {
        let request = self.request(state, old, plan, accept);
        let mut ordered = Ordered::default();
        if !is_rebuild(plan) {
            let last = if_usable(self.checkpoint(state, old).await)?.flatten().map(|(last, _)| last);
            if accept.reset || request.was_rebuild() || is_reset_pending(state, plan.mode, last.as_ref()) {
                ordered.reset = orders::at_most(self, request).await?;
            }
            ordered.rollback = !state.is_settled() && last.is_some_and(|last| last.restored.is_some());
        }
        Ok(list(request, &ordered))
    }
}

/// Whether the output from before the last reset may still be there. A job removes it at its end, and a stream with its first rows.
fn is_reset_pending(state: &PipelineState, mode: Mode, last: Option<&Manifest>) -> bool {
    let Some(last) = last else { return state.forgotten.is_some() };
    let mut since_reset = state.history.iter().rev().take_while(|change| change.what != What::Reset);
    let has_replaced = match mode {
        Mode::Job => {
            state.settled > state.forgotten
                && since_reset.any(|change| change.what == What::Phase && change.phase == Phase::Finished)
        }
        Mode::Streaming => last.parent.is_some() && last.totals.values().any(|rows| rows.rows_out > 0),
    };
    state.forgotten.is_some() && !has_replaced
}

fn list(request: Request<'_>, ordered: &Ordered) -> Vec<Removal> {
    let Request { plan, .. } = request;
    let keep_ms = Retention::of(plan).keep().as_millis() as u64;
    let mut all = Vec::new();
    for (node, sink) in plan.sinks() {
        for (scope, order) in of_sink(request, (node, sink), ordered) {
            let is_superseded = order == Order::Existing;
            let trash_keep_ms = if request.has_trash(sink) && !is_superseded { keep_ms } else { 0 };
            all.push(Removal::new(&sink.name, request.place(sink), scope, order, trash_keep_ms));
        }
    }
    all
}

fn of_sink(request: Request<'_>, (node, sink): (&Node, &SinkPlan), ordered: &Ordered) -> Vec<(Scope, Order)> {
    let Request { state, plan, accept, registry, .. } = request;
    let Some(connector) = registry.sinks.get(sink.connector.as_str()) else { return Vec::new() };
    let support = Support::of(sink, registry);
    if is_rebuild(plan) {
        let scope = match support {
            Support::OwnOutput => Scope::OwnOutput,
            Support::Partitions => Scope::Partitions,
            _ => Scope::AllRows,
        };
        return Vec::from_iter(support.can_replace().then_some((scope, Order::Rebuild)));
    }
    let mut all = Vec::new();
    let is_set_to_replace = request.is_set_to_replace(sink);
    let appends = connector.write_mode(&sink.config, sink.delivery) == WriteMode::Append;
    // The files of a lost data directory are replaced whatever the settings are.
    let has_lost_state =
        accept.reset && state.plan.is_none() && connector.descriptor().abilities.files.is_some();
    let replaces_rows =
        appends && support.can_replace() && (request.reset_replaces() || request.was_rebuild());
    if ordered.reset.covers(sink, registry) && (is_set_to_replace || replaces_rows || has_lost_state) {
        all.push((Scope::OwnOutput, Order::Reset));
    }
    if ordered.rollback && connector.can_roll_back(&sink.config) {
        all.push((Scope::SinceSavepoint, Order::Rollback));
    }
    let is_single_file =
        connector.output_info(&sink.config, &node.schema, plan.mode).product.is_some_and(|of| of.only);
    if is_set_to_replace && is_single_file && state.newest_published().is_none() {
        all.push((Scope::AllRows, Order::Existing));
    } else if is_set_to_replace && Roles::of(plan, registry).get(node.id).output() == Output::FullResult {
        all.push((Scope::OwnOutput, Order::Existing));
    }
    all
}
