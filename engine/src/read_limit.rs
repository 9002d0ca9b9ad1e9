//! Holds a source task back while a sink that writes at the commit has enough to publish.
//!
//! A source that numbers its rows has further limits. One of them counts bytes instead of rows.

use std::collections::VecDeque;

use conveyor_model::Epoch;
use conveyor_model::progress::Progress;

/// Counts one source task's rows from the read until their epoch is published.
#[derive(Debug)]
pub(crate) struct ReadLimit {
    /// Rows for one epoch; `None` if no sink writes at the commit.
    limit: Option<u64>,
    /// Rows since the last barrier.
    open: u64,
    /// Rows before barriers whose epochs are not known to be published.
    closed: VecDeque<(Epoch, u64)>,
}

impl ReadLimit {
    pub(crate) fn new(limit: Option<u64>) -> Self {
        Self { limit, open: 0, closed: VecDeque::new() }
    }

    pub(crate) fn follow(&mut self, progress: &Progress) {
        if let Some(limit) = self.limit.as_mut().filter(|_| progress.epoch_rows > 0) {
            *limit = progress.epoch_rows;
        }
        self.forget_published(progress);
    }

    /// As [`Self::follow`], for a limit that the control loop does not set.
    pub(crate) fn forget_published(&mut self, progress: &Progress) {
        self.closed.retain(|(epoch, _)| *epoch > progress.published);
    }

    pub(crate) fn set(&mut self, limit: u64) {
        self.limit = Some(limit);
    }

    pub(crate) fn count(&mut self, rows: u64) {
        self.open += rows;
    }

    pub(crate) fn barrier(&mut self, epoch: Epoch) {
        self.closed.push_back((epoch, std::mem::take(&mut self.open)));
    }

    /// Rows that may be read now: one epoch is read while the one before it is published.
    pub(crate) fn room(&self) -> u64 {
        let Some(limit) = self.limit else { return u64::MAX };
        let closed: u64 = self.closed.iter().map(|(_, rows)| rows).sum();
        limit.saturating_sub(closed.saturating_sub(limit)).saturating_sub(self.open)
    }

    /// Whether the open epoch has all the rows that it may have.
    pub(crate) fn is_full(&self) -> bool {
        self.limit.is_some_and(|limit| self.open >= limit)
    }

    /// Whether every epoch whose barrier has passed is published.
    pub(crate) fn is_published(&self) -> bool {
        self.closed.is_empty()
    }
}
