//! The list of removals that `plan` prints. It asks no target, so a start may remove less, or be refused.

use std::fmt;

use conveyor_model::Result;
use conveyor_model::log::{Phase, PipelineState, What};
use conveyor_model::manifest::Manifest;
use conveyor_model::plan::{Mode, Node, Plan, SinkPlan};
use conveyor_model::rebuild::{Support, is_rebuild};
use conveyor_model::reset::ResetTargets;
use conveyor_model::runs::{Output, Roles, WriteMode};
use conveyor_model::trash::Retention;
use conveyor_model::units::show_duration;
use serde::Serialize;

use super::{known_facts, stored_targets};
use crate::answer::if_usable;
use crate::migration::Accept;
use crate::start::{Checks, Request};

/// Output that a start may remove.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Removal {
    /// The name of the sink.
    pub sink: String,
    /// Its target, for display.
    pub target: String,
    /// What is removed there.
    pub scope: Scope,
    /// What allows it.
    pub order: Order,
    /// How long a trash keeps what is not superseded, in milliseconds. Zero if nothing goes to one.
    pub trash_keep_ms: u64,
}

/// The part of a target that a removal covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum Scope {
    /// What this pipeline has written.
    OwnOutput,
    /// The partitions that get rows, whoever has written them.
    Partitions,
    /// All rows, whoever has written them.
    AllRows,
    /// What this pipeline has written since a savepoint.
    SinceSavepoint,
}

/// The command or setting that allows a removal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum Order {
    /// The job is a rebuild.
    Rebuild,
    /// The sink of an incremental job is set to replace a report, or the file that its first run finds.
    Existing,
    /// A reset, which may be that of an earlier command.
    Reset,
    /// A rollback that is committed, and not published yet.
    Rollback,
}

impl fmt::Display for Removal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let order = match self.order {
            Order::Rebuild => "the rebuild replaces",
            Order::Existing => "`existing: replace` replaces",
            Order::Reset => "the reset replaces",
            Order::Rollback => "the rollback removes",
        };
        let scope = match self.scope {
            Scope::OwnOutput => "this pipeline's earlier output",
            Scope::Partitions => "the partitions that get rows",
            Scope::AllRows => "all rows",
            Scope::SinceSavepoint => "the output since the savepoint",
        };
        write!(f, "{}: {order} {scope}; ", self.target)?;
        match self.trash_keep_ms {
            0 => f.write_str("the old rows are deleted"),
            keep => write!(f, "the trash keeps what is not superseded for {}", show_duration(keep)),
        }
    }
}

impl Removal {
    /// The section of `plan` with these removals; empty if there are none.
    pub fn section(all: &[Self]) -> String {
        let lines = String::from_iter(all.iter().map(|removal| format!("  {removal}\n")));
        if all.is_empty() { lines } else { format!("\nremovals\n{lines}") }
    }
}

/// What earlier commands and the current one have ordered for an incremental pipeline.
#[derive(Default)]
struct Orders {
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
        let mut orders = Orders::default();
        if !is_rebuild(plan) {
            let last = if_usable(self.checkpoint(state, old).await)?.flatten().map(|(last, _)| last);
            if accept.reset || request.was_rebuild() || is_reset_pending(state, plan.mode, last.as_ref()) {
                let stored = if_usable(stored_targets(self, request).await)?.flatten();
                orders.reset = known_facts(request, stored.as_ref()).permitted(request.registry)?;
            }
            orders.rollback = !state.is_settled() && last.is_some_and(|last| last.restored_epoch().is_some());
        }
        Ok(list(request, &orders))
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

fn list(request: Request<'_>, orders: &Orders) -> Vec<Removal> {
    let Request { plan, .. } = request;
    let keep_ms = Retention::of(plan).keep().as_millis() as u64;
    let mut all = Vec::new();
    for (node, sink) in plan.sinks() {
        for (scope, order) in of_sink(request, (node, sink), orders) {
            let is_superseded = scope == Scope::Partitions || order == Order::Existing;
            let trash_keep_ms = if request.has_trash(sink) && !is_superseded { keep_ms } else { 0 };
            all.push(Removal {
                sink: sink.name.clone(),
                target: request.place(sink),
                scope,
                order,
                trash_keep_ms,
            });
        }
    }
    all
}

fn of_sink(request: Request<'_>, (node, sink): (&Node, &SinkPlan), orders: &Orders) -> Vec<(Scope, Order)> {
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
    if orders.reset.covers(sink, registry) && (is_set_to_replace || replaces_rows || has_lost_state) {
        all.push((Scope::OwnOutput, Order::Reset));
    }
    if orders.rollback && connector.can_roll_back(&sink.config) {
        all.push((Scope::SinceSavepoint, Order::Rollback));
    }
    let is_single_file = connector.product(&sink.config, &node.schema, plan.mode).is_some_and(|of| of.only);
    if is_set_to_replace && is_single_file && state.newest_published().is_none() {
        all.push((Scope::AllRows, Order::Existing));
    } else if is_set_to_replace && Roles::of(plan, registry).get(node.id).output() == Output::FullResult {
        all.push((Scope::OwnOutput, Order::Existing));
    }
    all
}
