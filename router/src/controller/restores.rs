//! Completes restores that were abandoned by the router that started them.

use std::time::Duration;

use conveyor_model::log::{PipelineState, What};

use super::Controller;
use crate::control::restore::intent;

/// Lease periods without progress after which a restore counts as abandoned.
const QUIET_LEASES: u32 = 3;
/// Retry delay when the store is unavailable.
const AGAIN_AFTER: Duration = Duration::from_secs(10);

impl Controller {
    /// The deadline after which a silent restore counts as abandoned.
    pub(super) fn restore_deadline_us(&self) -> u64 {
        self.now_us() + self.us(self.world.settings.lease * QUIET_LEASES)
    }

    /// Whether a pipeline's latest change is a restore, which suggests that one is or was in progress.
    pub(super) fn is_restored(state: &PipelineState) -> bool {
        state.history.last().is_some_and(|change| change.what == What::Restore)
    }

    /// Finds and completes unfinished restores.
    pub(super) fn finish_abandoned_restores(&mut self) {
        self.restores_us = None;
        let (log, store) = (self.world.log.clone(), self.world.store.clone());
        self.spawn(async move {
            while let Err(error) = intent::finish_pending(log.as_ref(), &store).await {
                tracing::warn!(%error, "the store cannot be checked for an interrupted restore");
                tokio::time::sleep(AGAIN_AFTER).await;
            }
        });
    }
}
