//! Decides when old checkpoints are deleted, and retains the last one of each day.

use conveyor_model::Kind;
use conveyor_model::manifest::Manifest;
use conveyor_model::rebuild::is_rebuild;
use conveyor_model::waits::Waiting;

use super::Driver;
use crate::failpoints::{self, pass};
use crate::store_wait;

/// Garbage collection takes several requests. In a remote store it waits for this many epochs, or for this many bytes of state in them.
const REMOTE: (usize, u64) = (30, 256 << 20);
const DAY_US: i64 = 86_400_000_000;

/// What has accumulated since the last garbage collection.
#[derive(Default)]
pub(super) struct Garbage {
    epochs: usize,
    bytes: u64,
    /// Reports an object that it found missing.
    loss: Option<Waiting>,
}

impl Driver {
    /// Called after each published epoch.
    pub(super) async fn clean_up_if_due(&mut self) {
        let Garbage { epochs, bytes, .. } = &mut self.state.garbage;
        *epochs += 1;
        *bytes += self.metrics.recent().last().map_or(0, |last| last.state_bytes);
        let is_worthwhile =
            !self.components.manifests.is_remote() || *epochs >= REMOTE.0 || *bytes >= REMOTE.1;
        if *epochs >= self.settings.keep_manifests && is_worthwhile {
            (*epochs, *bytes) = (0, 0);
            self.clean_up().await;
        }
    }

    pub(super) async fn clean_up(&mut self) {
        let Some(committed) = &self.committed else { return };
        let cleaning = self.components.manifests.clean_up(
            &self.plan.pipeline,
            &committed.manifest,
            self.settings.keep_manifests.max(1),
        );
        match store_wait::watch(&self.metrics.waits.place(), cleaning)
            .await
            .and_then(|()| pass(failpoints::CLEANED_UP))
        {
            Ok(()) => self.state.garbage.loss = None,
            Err(error) if error.kind() == Kind::Corrupt => {
                tracing::warn!(%error, "the store is damaged");
                self.state.garbage.loss.get_or_insert_with(|| self.metrics.waits.place()).begin(error);
            }
            Err(error) => tracing::warn!(%error, "old manifests could not be cleaned up; will retry later"),
        }
    }

    /// Makes the committed epoch a savepoint if the `next` one belongs to a later day.
    pub(super) async fn retain_daily(&self, next: &Manifest) {
        let Some((committed, last)) = self.committed.as_ref().zip(self.metrics.last_commit()) else { return };
        if last.at_us / DAY_US >= next.written_us / DAY_US
            || is_rebuild(&self.plan)
            || self.plan.pipeline.is_replay()
        {
            return;
        }
        if let Err(error) =
            self.components.manifests.retain_daily(&self.plan.pipeline, &committed.manifest).await
        {
            tracing::warn!(%error, "the daily savepoint could not be created");
        }
    }
}
