//! Decides when an as-of join stops waiting for versions although no new row moves its watermark.

use std::time::Duration;

use tokio::time::Instant;

/// Expires when a join has had no rows for the `idleTimeout` of its right input.
pub(crate) struct QuietTimer {
    /// `None` for all other tasks.
    timeout: Option<Duration>,
    deadline: Option<Instant>,
}

impl QuietTimer {
    /// It starts at once, because restored rows may wait.
    pub(crate) fn new(timeout: Option<Duration>) -> Self {
        let mut timer = Self { timeout, deadline: None };
        timer.restart();
        timer
    }

    pub(super) fn restart(&mut self) {
        self.deadline = self.timeout.map(|timeout| Instant::now() + timeout);
    }

    /// Never returns while the timer is stopped. Expiring stops it. Cancel-safe.
    pub(super) async fn expired(&mut self) {
        match self.deadline {
            Some(deadline) => tokio::time::sleep_until(deadline).await,
            None => std::future::pending().await,
        }
        self.deadline = None;
    }
}
