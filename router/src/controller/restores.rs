//! Ends restores that the router which began them has left halfway.

use std::time::Duration;

use conveyor_model::log::{PipelineState, What};

use super::Controller;
use crate::control::restore::intent;

/// Leases for which nothing has to be restored before a restore is taken for broken off.
const QUIET_LEASES: u32 = 3;
/// Pause before a store that does not answer is asked again.
const AGAIN_AFTER: Duration = Duration::from_secs(10);

impl Controller {
    /// From when on a restore is broken off that says nothing from now on.
    pub(super) fn restore_deadline_us(&self) -> u64 {
        self.now_us() + self.us(self.world.settings.lease * QUIET_LEASES)
    }

    /// Whether the last thing that has happened to a pipeline is that it was restored: somebody is at work, or was.
    pub(super) fn is_restored(state: &PipelineState) -> bool {
        state.history.last().is_some_and(|change| change.what == What::Restore)
    }

    /// Looks for restores that have not ended, and ends them.
    pub(super) fn finish_abandoned_restores(&mut self) {
        self.restores_us = None;
        let (log, store) = (self.world.log.clone(), self.world.store.clone());
        self.spawn(async move {
            while let Err(error) = intent::finish_pending(log.as_ref(), &store).await {
                tracing::warn!(%error, "the store does not say whether a restore was broken off");
                tokio::time::sleep(AGAIN_AFTER).await;
            }
        });
    }
}
