//! Checks and warnings about re-applying a pipeline: the effect on rows that it has already read or published.

use std::time::Duration;

use conveyor_model::Result;
use conveyor_model::log::PipelineState;
use conveyor_model::manifest::Manifests as _;
use conveyor_model::plan::{Mode, NodeInput};
use conveyor_planner::{Diagnostic, Document, Objects};
use tokio::time::timeout;

use super::Control;
use super::plans::{Accept, PlanProposal};
use crate::{codes, instances, renamed, targets};

/// Timeout for querying targets while planning.
const TARGETS_WITHIN: Duration = Duration::from_secs(5);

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
        let (known, is_accepted) = ((self.log(), self.0.store.as_ref()), accept.state_loss || accept.reset);
        if planned.version == 0 && !is_accepted {
            renamed::check(&self.targets(), known, &objects, &planned.plan).await?;
        }
        instances::record(known, &self.0.registry, (&objects, &planned.plan), is_accepted).await
    }

    /// Warnings about an existing pipeline. Best effort: read errors never block the apply.
    pub(super) async fn reapply_warnings(
        &self,
        objects: &Objects,
        planned: &PlanProposal,
        state: &PipelineState,
        accept: Accept,
    ) -> Vec<Diagnostic> {
        let found = match accept.reset {
            true => timeout(TARGETS_WITHIN, self.doubled(planned, state)).await.unwrap_or_default(),
            false => self.edited(planned, state).await.unwrap_or_else(|error| {
                tracing::debug!(%error, "the effect of an edit on rows cannot be determined");
                Vec::new()
            }),
        };
        let id = &planned.plan.pipeline;
        found
            .into_iter()
            .filter_map(|(code, message, help)| objects.warning(id, code, message, help))
            .collect()
    }

    /// Rows that a reset writes a second time.
    async fn doubled(
        &self,
        planned: &PlanProposal,
        state: &PipelineState,
    ) -> Vec<(&'static str, String, String)> {
        // A reset is also the way out of a plan that cannot be read.
        let old = match &state.plan {
            Some(reference) => self.0.store.get_plan(reference).await.ok(),
            None => None,
        };
        let doubled = self.targets().doubled(&planned.plan, old.as_ref(), state).await;
        doubled.into_iter().map(|(why, help)| (codes::ROWS_STAY, why, help)).collect()
    }

    /// Rows processed by the previous version.
    async fn edited(
        &self,
        planned: &PlanProposal,
        state: &PipelineState,
    ) -> Result<Vec<(&'static str, String, String)>> {
        // Editing a streaming pipeline is routine: the change applies from now on.
        let Some(committed) = state.committed.as_ref().filter(|_| planned.plan.mode == Mode::Job) else {
            return Ok(Vec::new());
        };
        let manifest = self.0.store.read(&planned.plan.pipeline, &committed.manifest).await?;
        let Some(reference) = &manifest.plan else { return Ok(Vec::new()) };
        let before = self.0.store.get_plan(reference).await?;
        let sources = before.nodes.iter().filter(|node| matches!(node.input, NodeInput::Source(_)));
        let rows = sources.filter_map(|node| manifest.totals.get(&node.name)).map(|c| c.rows_in).sum();
        let edits = conveyor_planner::edits(&before, &planned.plan, &self.0.registry);
        let said = targets::edited(&planned.plan.pipeline, rows, &edits);
        Ok(said.into_iter().map(|(message, help)| ("edited", message, help)).collect())
    }
}
