//! Reads the newest epoch in each sink's ledger.

use conveyor_compile::start::{Caller, Checks};
use conveyor_model::Result;
use conveyor_model::log::PipelineState;
use conveyor_model::plan::Plan;

use super::Control;
pub(super) use crate::targets::Ahead;
use crate::targets::Targets;

impl Control {
    /// Asks targets.
    pub(super) fn targets(&self) -> Targets<'_> {
        Targets { registry: &self.0.registry, clock: &self.0.clock }
    }

    /// The checks before a start.
    pub(super) fn checks(&self) -> Checks<'_> {
        Checks::new(&self.0.store, self.targets(), Caller::Server)
    }

    /// The first sink of a plan whose target is ahead of what is published.
    pub(super) async fn ahead(&self, plan: &Plan, state: &PipelineState) -> Result<Option<Ahead>> {
        self.targets().ahead(plan, state).await
    }
}
