//! Checks and warnings about re-applying a pipeline: the effect on rows that it has already read or published.

use conveyor_model::Result;
use conveyor_model::log::PipelineState;
use conveyor_planner::{Diagnostic, Document, Objects};

use super::Control;
use super::plans::{Accept, PlanProposal};
use crate::instances;

impl Control {
    /// See [`instances::resolve`].
    pub(crate) async fn resolve_instances(&self, documents: &mut Vec<Document>) -> Result<()> {
        instances::resolve(documents, &self.0.registry, self.log(), &self.0.store).await
    }

    /// Refuses a plan that would repeat the rows of another pipeline, and records the values of its instance.
    pub(super) async fn check_identity(
        &self,
        documents: &[Document],
        planned: &PlanProposal,
        accept: Accept,
    ) -> Result<()> {
        let objects = conveyor_planner::parse_partial(documents, &self.0.registry).objects;
        // The proposal has the warnings already.
        self.checks().check_identity(self.log(), &objects, &planned.plan, accept).await.map(drop)
    }

    /// Warnings about an existing pipeline. Best effort: read errors never block the apply.
    pub(super) async fn reapply_warnings(
        &self,
        objects: &Objects,
        planned: &PlanProposal,
        state: &PipelineState,
        accept: Accept,
    ) -> Vec<Diagnostic> {
        // A reset is also the way out of a plan that cannot be read.
        let old = self.current_plan(state).await.ok().flatten();
        let found = self
            .checks()
            .warnings(&self.0.place, state, old.as_ref(), &planned.plan, accept)
            .await
            .unwrap_or_else(|error| {
                tracing::debug!(%error, "the effect of an edit on rows cannot be determined");
                Vec::new()
            });
        let id = &planned.plan.pipeline;
        found.into_iter().filter_map(|one| objects.warning(id, one.code, one.message, one.help)).collect()
    }
}
