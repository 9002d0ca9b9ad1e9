//! Numbers the rows of one source task, and ends its epochs before the receivers hold too many.

use std::time::Duration;

use conveyor_epoch::epoch_size::EpochSize;
use conveyor_model::progress::Progress;
use conveyor_model::{Batch, Epoch};

use super::number::Number;
use crate::read_limit::ReadLimit;

/// For an at-least-once sink, a source requests at most one early epoch in this time, because other sinks may write a file for each.
const REQUEST_EVERY_US: u64 = 1_000_000;

pub(crate) struct Numbering {
    task: u64,
    next: u64,
    bytes: ReadLimit,
    pace: Option<Pace>,
}

/// An at-least-once sink writes its sorted rows during the barrier, so an epoch must not have more than it writes in time.
struct Pace {
    size: EpochSize,
    rows: ReadLimit,
    /// Rows since the last barrier.
    open: u64,
    last_barrier_us: Option<u64>,
    uncommitted: Option<Uncommitted>,
}

/// The rows before the barriers since the last commit. There are several barriers if epochs were aborted.
struct Uncommitted {
    newest: Epoch,
    rows: u64,
    since_us: u64,
}

impl Numbering {
    pub(super) fn new(task: usize, epoch_bytes: u64) -> Self {
        Self { task: task as u64, next: 1, bytes: ReadLimit::new(Some(epoch_bytes)), pace: None }
    }

    /// For a source that leads to an at-least-once sink, in a plan with this checkpoint interval.
    pub(super) fn paced(self, interval: Duration) -> Self {
        let pace = Pace {
            size: EpochSize::new(interval).starting_small(),
            rows: ReadLimit::new(Some(1)),
            open: 0,
            last_barrier_us: None,
            uncommitted: None,
        };
        Self { pace: Some(pace), ..self }
    }

    pub(crate) fn put_on(&mut self, batch: Batch) -> Batch {
        let count = batch.num_rows() as u64;
        let rows = self.next..self.next + count;
        self.next = rows.end;
        let batch = batch.with_sequence(Some(rows.map(|row| Number::new(self.task, row).0).collect()));
        self.bytes.count(crate::edge::local::cost(&batch));
        if let Some(pace) = &mut self.pace {
            pace.rows.count(count);
            pace.open += count;
        }
        batch
    }

    pub(crate) fn limits(&self) -> impl Iterator<Item = &ReadLimit> {
        std::iter::once(&self.bytes).chain(self.pace.iter().map(|pace| &pace.rows))
    }

    /// Rows that may be read now.
    pub(crate) fn room(&self) -> u64 {
        self.pace.as_ref().map_or(u64::MAX, |pace| pace.rows.room())
    }

    /// Whether an at-least-once sink should get its rows before the checkpoint interval ends.
    pub(crate) fn wants_epoch(&self, now_us: u64) -> bool {
        self.pace.as_ref().is_some_and(|pace| {
            let is_due = pace.last_barrier_us.is_none_or(|last_us| now_us >= last_us + REQUEST_EVERY_US);
            pace.open > 0 && pace.rows.is_published() && is_due
        })
    }

    pub(crate) fn barrier(&mut self, epoch: Epoch, now_us: u64) {
        self.bytes.barrier(epoch);
        let Some(pace) = &mut self.pace else { return };
        pace.rows.barrier(epoch);
        pace.last_barrier_us = Some(now_us);
        let uncommitted =
            pace.uncommitted.get_or_insert(Uncommitted { newest: epoch, rows: 0, since_us: now_us });
        uncommitted.newest = epoch;
        uncommitted.rows += std::mem::take(&mut pace.open);
    }

    pub(crate) fn follow(&mut self, progress: &Progress, now_us: u64) {
        self.bytes.forget_published(progress);
        let Some(pace) = &mut self.pace else { return };
        pace.rows.forget_published(progress);
        if let Some(written) = pace.uncommitted.take_if(|rows| rows.newest <= progress.committed) {
            pace.rows.set(pace.size.published(written.rows, now_us.saturating_sub(written.since_us)));
        }
    }
}
