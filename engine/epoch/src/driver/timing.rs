//! The interval between epochs, and how long one may take.

use std::time::Duration;

use super::Driver;

/// The default timeout grows up to this factor.
const MOST_EXTENSION: u32 = 4;

impl Driver {
    /// Time between two epochs.
    pub(super) fn interval(&self) -> Duration {
        Duration::from_millis(self.plan.checkpoint_interval_ms.max(1))
    }

    /// Time until the first epoch. A new leader that adopts running tasks continues their schedule.
    pub(super) fn first_interval(&self) -> Duration {
        let last_us = self.metrics.last_commit().map_or(0, |last| last.at_us);
        let elapsed_us =
            if self.is_adopted { self.components.clock.wall_us().saturating_sub(last_us) } else { 0 };
        self.interval().saturating_sub(Duration::from_micros(elapsed_us.max(0) as u64))
    }

    /// The timeout of the next epoch. A barrier waits for a few writes however small the windows are, so a
    /// fixed default would abort every epoch of a sink whose writes take half a minute.
    pub(super) fn timeout(&self) -> Duration {
        let least = self.settings.timeout(self.interval());
        match self.settings.epoch_timeout {
            Some(_) => least,
            None => self.state.took.saturating_mul(2).clamp(least, least.saturating_mul(MOST_EXTENSION)),
        }
    }

    /// Records that the epoch under way collects no more acks.
    pub(super) fn stop_timing(&mut self) {
        let now_us = self.components.clock.monotonic_us();
        self.state.took = Duration::from_micros(now_us.saturating_sub(self.state.begun_us));
        self.state.deadline = None;
    }
}
