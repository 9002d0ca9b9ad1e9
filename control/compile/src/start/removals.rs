//! The list of what a start may remove from its targets (ADR 55).
//!
//! `orders` finds the targets for which a removal was ordered. `cleared`, `replaced` and `rebuild` ask each kind of target what
//! it would lose, and `outcome` decides what becomes of that. `announce` has the part that needs no answer from a target.

mod announce;
mod cleared;
mod orders;
mod outcome;
mod rebuild;
mod replaced;

use std::collections::BTreeSet;

use conveyor_model::log::PipelineState;
use conveyor_model::plan::{NodeOutput, Plan};
use conveyor_model::rebuild::is_rebuild;
use conveyor_model::reset::Superseded;
use conveyor_model::sink::missing_ability;
use conveyor_model::{Incarnation, NodeId, Result};

pub(super) use self::orders::Orders;
use super::input::MissingInput;
use super::{Checks, Request};

/// The permitted removals of one start.
#[derive(Debug)]
pub(super) struct Removals {
    orders: Orders,
    /// The nodes of the sinks whose targets are cleared before the reset.
    /// Their rows always go to the trash: a table does not record who wrote a row, and another writer may have kept the count equal.
    cleared: BTreeSet<NodeId>,
    /// The names of the sinks that replace their output during the run, and need no trash for it.
    superseded: BTreeSet<String>,
    /// A new value for [`Store::missing_input`](conveyor_store::Store::missing_input).
    missing_input: Option<MissingInput>,
}

/// The orders of a request that has the flags of the command, without the reset that a rebuild implies.
pub(super) async fn orders(checks: &Checks<'_>, given: Request<'_>) -> Result<Orders> {
    if is_rebuild(given.plan) {
        return rebuild::check_name(given).map(|()| Orders::default());
    }
    orders::find(checks, given).await
}

/// Asks the targets and the sources. Fails if a removal is refused.
pub(super) async fn list(checks: &Checks<'_>, request: Request<'_>, orders: Orders) -> Result<Removals> {
    let Request { state, plan, accept, .. } = request;
    let mut all =
        Removals { orders, cleared: BTreeSet::new(), superseded: BTreeSet::new(), missing_input: None };
    if is_rebuild(plan) {
        all.missing_input = rebuild::check(checks, request).await?;
    } else if accept.reset {
        all.cleared = cleared::choose(checks, request, &all.orders).await?;
        let mut rest = plan.clone();
        for node in &all.cleared {
            rest.nodes[node.0 as usize].output = NodeOutput::Edges;
        }
        if state.committed.is_some() || !all.cleared.is_empty() {
            checks.targets.check_reset(&rest, state, checks.time_limit()).await?;
        }
        if let Some(old) = request.old.filter(|_| !accept.state_loss) {
            checks.targets.check_renamed(&rest, old, state, checks.time_limit()).await?;
        }
        replaced::add(checks, Request { plan: &rest, ..request }, &mut all).await?;
    } else {
        replaced::add(checks, request, &mut all).await?;
    }
    Ok(all)
}

impl Removals {
    /// Whether the reset holds only for some targets, which the store does not say yet.
    pub(super) fn limits_reset(&self) -> bool {
        self.orders.unrecorded.is_some()
    }

    /// Clears the listed targets, and stores the rest of the list for the tasks and for later starts.
    pub(super) async fn apply(
        &self,
        checks: &Checks<'_>,
        state: &PipelineState,
        plan: &Plan,
        is_reset: bool,
    ) -> Result<()> {
        let id = &plan.pipeline;
        let after = PipelineState { forgotten: state.newest_published(), ..state.clone() };
        for (node, sink) in plan.sinks().filter(|(node, _)| self.cleared.contains(&node.id)) {
            let mut committer = checks.targets.open(plan, (node, sink), &after).await?;
            let target = committer.as_resettable().ok_or_else(|| missing_ability(sink, "Resettable"))?;
            target.clear().await.map_err(|e| e.at(&sink.name))?;
        }
        self.orders.record(checks, id).await?;
        // The record of an earlier command must not hold for this one.
        if (is_reset || state.forgotten.is_some()) && !is_rebuild(plan) {
            let next_start = Incarnation(state.incarnation.0 + 1);
            let last = state.committed.as_ref().filter(|_| !self.superseded.is_empty());
            let superseded =
                last.map(|last| Superseded::new(last.epoch, next_start, self.superseded.clone()));
            checks.store.put_superseded(id, superseded).await?;
        }
        let Some(missing) = self.missing_input.clone() else { return Ok(()) };
        checks.store.put_missing_input(id, missing).await
    }
}
