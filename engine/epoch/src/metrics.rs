//! Metrics of a pipeline's epochs, readable at any time.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use conveyor_model::manifest::Manifest;
use conveyor_model::waits::{Wait, Waits};
use parking_lot::Mutex;

/// Upper bounds of the duration histogram's buckets, in seconds. One more bucket holds the overflow.
const BOUNDS: [f64; 13] = [0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0, 20.0, 60.0, 300.0];

/// Counters of epochs.
#[derive(Debug, Default)]
pub struct EpochMetrics {
    committed: AtomicU64,
    commits: AtomicU64,
    last_commit_us: AtomicU64,
    last_duration_us: AtomicU64,
    durations_us: AtomicU64,
    durations: [AtomicU64; BOUNDS.len() + 1],
    failures: AtomicU64,
    last_commit: Mutex<Option<LastCommit>>,
    recent: Mutex<VecDeque<CommittedEpoch>>,
    pub(crate) waits: Waits,
}

/// Epochs that [`EpochMetrics::recent`] lists.
const RECENT: usize = 20;

/// The cost of an epoch that this process has committed.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct CommittedEpoch {
    /// Its number.
    pub epoch: u64,
    /// When its manifest was written, in microseconds since 1970.
    pub at_us: i64,
    /// From its barrier to its commit.
    pub took_us: u64,
    /// The size of all state objects that it refers to.
    pub state_bytes: u64,
    /// The size of the objects that its sinks have staged.
    pub output_bytes: u64,
}

/// What a list of pipelines shows of the newest committed epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LastCommit {
    /// When its manifest was written, in microseconds since 1970.
    pub at_us: i64,
    /// Rows that failed in it and in all epochs before it.
    pub dead_letters: u64,
}

impl LastCommit {
    /// Reads it from the epoch's manifest.
    pub fn of(manifest: &Manifest) -> Self {
        Self {
            at_us: manifest.written_us,
            dead_letters: manifest.totals.values().map(|node| node.dead_letters).sum(),
        }
    }
}

/// Epochs at one moment.
#[derive(Debug, Clone, PartialEq)]
pub struct EpochSnapshot {
    /// Newest committed epoch, 0 for none.
    pub committed: u64,
    /// Epochs committed by this process.
    pub commits: u64,
    /// Seconds since the last commit, or since the start.
    pub age_seconds: f64,
    /// Seconds from the barrier to the commit of the last one.
    pub last_duration_seconds: f64,
    /// The same duration for all epochs committed by this process.
    pub durations: Durations,
    /// Aborted epochs.
    pub failures: u64,
}

/// How long epochs took, as a histogram.
#[derive(Debug, Clone, PartialEq)]
pub struct Durations {
    /// The sum of all durations, in seconds.
    pub seconds: f64,
    /// Each bucket's upper bound in seconds, and its non-cumulative count of epochs. The last bucket's bound
    /// is `f64::MAX`.
    pub buckets: Vec<(f64, u64)>,
}

impl EpochMetrics {
    pub(crate) fn started(&self, committed: u64, now_us: u64) {
        self.committed.store(committed, Relaxed);
        self.last_commit_us.store(now_us, Relaxed);
    }

    pub(crate) fn committed(&self, epoch: u64, begun_us: u64, now_us: u64) {
        self.committed.store(epoch, Relaxed);
        self.commits.fetch_add(1, Relaxed);
        self.last_commit_us.store(now_us, Relaxed);
        let took_us = now_us.saturating_sub(begun_us);
        self.last_duration_us.store(took_us, Relaxed);
        self.durations_us.fetch_add(took_us, Relaxed);
        let bucket = BOUNDS.partition_point(|bound| *bound < took_us as f64 / 1e6);
        self.durations[bucket].fetch_add(1, Relaxed);
    }

    pub(crate) fn add_recent(&self, manifest: &Manifest, took_us: u64) {
        let (acks, mut recent) = (manifest.tasks.iter().map(|task| &task.ack), self.recent.lock());
        if recent.len() == RECENT {
            recent.pop_front();
        }
        recent.push_back(CommittedEpoch {
            epoch: manifest.epoch.0,
            at_us: manifest.written_us,
            took_us,
            state_bytes: acks.clone().flat_map(|ack| ack.state.values()).map(|object| object.bytes).sum(),
            output_bytes: acks.flat_map(|ack| &ack.staged).map(|object| object.bytes).sum(),
        });
    }

    /// The longest current problem of the control loop with its store.
    pub fn wait(&self) -> Option<Wait> {
        self.waits.longest()
    }

    /// The last epochs, oldest first.
    pub fn recent(&self) -> Vec<CommittedEpoch> {
        self.recent.lock().iter().copied().collect()
    }

    pub(crate) fn set_last_commit(&self, manifest: Option<&Manifest>) {
        *self.last_commit.lock() = manifest.map(LastCommit::of);
    }

    /// The newest committed epoch of the last incarnation that was driven, which may have inherited it.
    pub fn last_commit(&self) -> Option<LastCommit> {
        *self.last_commit.lock()
    }

    pub(crate) fn failed(&self) {
        self.failures.fetch_add(1, Relaxed);
    }

    /// The values at monotonic time `now_us`.
    pub fn snapshot(&self, now_us: u64) -> EpochSnapshot {
        EpochSnapshot {
            committed: self.committed.load(Relaxed),
            commits: self.commits.load(Relaxed),
            age_seconds: now_us.saturating_sub(self.last_commit_us.load(Relaxed)) as f64 / 1e6,
            last_duration_seconds: self.last_duration_us.load(Relaxed) as f64 / 1e6,
            durations: Durations {
                seconds: self.durations_us.load(Relaxed) as f64 / 1e6,
                buckets: BOUNDS
                    .into_iter()
                    .chain([f64::MAX])
                    .zip(self.durations.iter().map(|n| n.load(Relaxed)))
                    .collect(),
            },
            failures: self.failures.load(Relaxed),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_counted_by_how_long_they_are() {
        let metrics = EpochMetrics::default();
        for (epoch, took_us) in [(1, 0), (2, 10_000), (3, 10_001), (4, 2_000_000), (5, 400_000_000)] {
            metrics.committed(epoch, 7, 7 + took_us);
        }
        let found = metrics.snapshot(0).durations;
        assert_eq!(found.seconds, 402.020_001);
        let counted: Vec<_> = found.buckets.into_iter().filter(|(_, n)| *n > 0).collect();
        assert_eq!(counted, [(0.01, 2), (0.02, 1), (2.0, 1), (f64::MAX, 1)]);
    }
}
