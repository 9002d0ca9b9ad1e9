//! What a pipeline may remove, and its entries in the trash of its targets and dead letters. The router reads those itself.

use std::time::Duration;

use conveyor_api::client::ChangeOptions;
use conveyor_api::removals::{PipelineRemovals, TrashEntry, TrashSize};
use conveyor_compile::trash::{Contents, Places};
use conveyor_model::plan::Plan;
use conveyor_model::{PipelineId, Result};

use super::{Accept, Control};

/// How long a status waits for the size of the trash.
const SIZE_WITHIN: Duration = Duration::from_secs(2);

impl Control {
    pub(crate) async fn removals(&self, id: &PipelineId) -> Result<PipelineRemovals> {
        let plan = self.plan_of(id, None).await?;
        let state = self.state(id).await?;
        let mut all = PipelineRemovals::default();
        all.removals = self.checks().removals(&state, Some(&plan), &plan, Accept::default()).await?;
        // The list of entries reports why a target cannot be read.
        let entries = tokio::time::timeout(SIZE_WITHIN, self.trash_entries(&plan)).await;
        all.trash = entries.ok().and_then(Result::ok).map(|entries| TrashSize::of(&entries));
        Ok(all)
    }

    pub(crate) async fn trash(&self, id: &PipelineId) -> Result<Vec<TrashEntry>> {
        self.trash_entries(&self.plan_of(id, None).await?).await
    }

    pub(crate) async fn purge_trash(
        &self,
        id: &PipelineId,
        ids: &[String],
        options: ChangeOptions,
    ) -> Result<TrashSize> {
        if let Some(expect) = options.if_version {
            self.check_version(id, expect).await?;
        }
        let contents = self.trash_contents(&self.plan_of(id, None).await?).await?;
        let chosen = ids.iter().map(|id| contents.entry(id)).collect::<Result<Vec<_>>>()?;
        for entry in chosen.iter().filter(|_| !options.validate_only) {
            contents.purge(&entry.id).await?;
        }
        Ok(TrashSize::of(&chosen))
    }

    async fn trash_entries(&self, plan: &Plan) -> Result<Vec<TrashEntry>> {
        let contents = self.trash_contents(plan).await?;
        contents.check_complete().map(|()| contents.entries())
    }

    /// A target may be shared with the pipelines of other namespaces, whose entries the caller must not reach.
    async fn trash_contents(&self, plan: &Plan) -> Result<Contents> {
        let mut places = Places::default();
        places.add(plan, &self.0.place)?;
        Ok(Contents::read(&places, &self.0.registry).await?.of_pipeline(&plan.pipeline))
    }
}
