//! The overview of all pipelines and the activity of one: their status with the [monitor's](crate::monitor) measurements.

use std::collections::BTreeMap;
use std::time::Duration;

use conveyor_api::activity::{Activity, Figures, Overview, PipelineOverview};
use conveyor_api::timeline::Timeline;
use conveyor_epoch::LastCommit;
use conveyor_model::manifest::{ManifestRef, Manifests as _};
use conveyor_model::{PipelineId, Result};
use futures::{StreamExt as _, stream};
use parking_lot::Mutex;

use super::Control;
use super::forward::Question;
use crate::monitor::Measured;

/// Time for reading the last commits of stopped pipelines. Those that a slow store does not deliver stay unknown for now.
const COMMITS_WITHIN: Duration = Duration::from_secs(1);
/// Manifests that are read at a time.
const AT_ONCE: usize = 16;

/// The last commit of each pipeline that was read from the store, with its manifest.
pub(crate) type Commits = Mutex<BTreeMap<PipelineId, (ManifestRef, LastCommit)>>;

impl Control {
    /// All pipelines with their headline figures.
    ///
    /// # Errors
    /// If no leader answers.
    pub async fn overview(&self) -> Result<Overview> {
        let mut measured = self.measured(None).await?;
        let mut items = Vec::new();
        for summary in self.list().await? {
            let figures = measured.remove(&summary.id()).unwrap_or_default().figures;
            items.push(PipelineOverview { summary, figures });
        }
        self.add_commits(&mut items).await;
        Ok(Overview { at_us: self.0.clock.wall_us(), items })
    }

    /// The rates of a pipeline's stages and links, and its recent history.
    ///
    /// # Errors
    /// `unknown-pipeline`, or if no leader answers.
    pub async fn activity(&self, id: &PipelineId) -> Result<Activity> {
        let summary = self.get(id).await?.summary;
        let Measured { figures, stages, links, samples } =
            self.measured(Some(id)).await?.remove(id).unwrap_or_default();
        let mut pipeline = PipelineOverview { summary, figures };
        self.add_commits(std::slice::from_mut(&mut pipeline)).await;
        Ok(Activity { at_us: self.0.clock.wall_us(), pipeline, stages, links, samples })
    }

    pub(crate) async fn timeline(&self, id: &PipelineId) -> Result<Timeline> {
        self.state(id).await?;
        Ok(self.backend().ask::<Option<_>>(&Question::Timeline(id.clone())).await?.unwrap_or_default())
    }

    async fn measured(&self, only: Option<&PipelineId>) -> Result<BTreeMap<PipelineId, Measured>> {
        Ok(self.backend().ask::<Vec<_>>(&Question::Measured(only.cloned())).await?.into_iter().collect())
    }

    /// Adds the last commit to the pipelines that the leader does not drive.
    async fn add_commits(&self, items: &mut [PipelineOverview]) {
        let lacking = items.iter_mut().filter(|item| item.figures.dead_letters.is_none());
        let reads: Vec<_> =
            lacking.map(|item| self.add_commit(item.summary.id(), &mut item.figures)).collect();
        let mut reads = stream::iter(reads).buffer_unordered(AT_ONCE);
        let deadline = tokio::time::Instant::now() + COMMITS_WITHIN;
        while let Ok(Some(read)) = tokio::time::timeout_at(deadline, reads.next()).await {
            if let Err(error) = read {
                tracing::debug!(%error, "the last commit of a pipeline cannot be read");
            }
        }
    }

    async fn add_commit(&self, id: PipelineId, figures: &mut Figures) -> Result<()> {
        let Some(committed) = self.backend().applied(&id).await?.and_then(|state| state.committed) else {
            figures.dead_letters = Some(0);
            return Ok(());
        };
        let cached =
            self.0.commits.lock().get(&id).filter(|(of, _)| *of == committed.manifest).map(|(_, last)| *last);
        let last = match cached {
            Some(last) => last,
            None => LastCommit::of(&self.0.store.read(&id, &committed.manifest).await?),
        };
        self.0.commits.lock().insert(id, (committed.manifest, last));
        (figures.dead_letters, figures.committed_at_us) = (Some(last.dead_letters), Some(last.at_us));
        Ok(())
    }
}
