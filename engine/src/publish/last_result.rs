//! What the store knows about the last result of a rebuild's sink. The sink needs it to tell whether that result is superseded.

use conveyor_model::hash::fnv1a;
use conveyor_model::plan::{Plan, SinkPlan};
use conveyor_model::rebuild::{Rebuild, Receipt, is_rebuild};
use conveyor_model::source::InputFiles;
use conveyor_model::state::StateStore;
use conveyor_model::{PipelineId, Result};

use crate::config::EngineComponents;

/// Empty outside a rebuild.
#[derive(Default)]
pub(super) struct LastResult {
    /// A hash of the target's location.
    target: u64,
    /// See [`Rebuild::has_lost_files`].
    has_lost_files: bool,
    receipt: Option<Receipt>,
    input_files: InputFiles,
}

impl LastResult {
    pub(super) async fn read(components: &EngineComponents, plan: &Plan, sink: &SinkPlan) -> Result<Self> {
        let EngineComponents { registry, state, .. } = components;
        let Some(connector) = registry.sinks.get(sink.connector.as_str()).filter(|_| is_rebuild(plan)) else {
            return Ok(Self::default());
        };
        let target = fnv1a(connector.target(&sink.config).to_string());
        Ok(Self {
            target,
            has_lost_files: state.has_lost_files(&plan.pipeline, &sink.name).await?,
            receipt: state.receipt(&plan.pipeline, target).await?,
            input_files: state.input_files(&plan.pipeline).await?,
        })
    }

    /// Passes it to a committer.
    pub(super) fn add_to(&self, rebuild: &mut Rebuild) {
        rebuild.has_lost_files = self.has_lost_files;
        rebuild.receipt.clone_from(&self.receipt);
        rebuild.input_files.clone_from(&self.input_files);
    }

    /// Records that the sink has published a new result.
    pub(super) async fn replace(
        &self,
        state: &dyn StateStore,
        pipeline: &PipelineId,
        sink: &str,
        receipt: Option<Receipt>,
    ) -> Result<()> {
        if self.has_lost_files {
            state.forget_lost_files(pipeline, sink).await?;
        }
        match receipt {
            Some(receipt) => state.put_receipt(pipeline, self.target, &receipt).await,
            None => Ok(()),
        }
    }
}
