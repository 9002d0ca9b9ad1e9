//! A leader that cannot commit suspends its heartbeats for a while, so that another can be elected.
//!
//! If only messages to the leader are lost, or its heartbeats get through but its entries do not, followers
//! keep hearing it and hold no election, which stalls the cluster for as long as the fault lasts. After each
//! pause it briefly resumes, since it may be the only possible leader; a response then restores it or makes
//! it step down.
//!
//! It also resumes when it refuses a vote because its log is ahead of the candidate's. While silent it never
//! learns that its term is over, and the others, which all lack some of its entries, could keep failing to
//! elect a leader.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use openraft::RaftMetrics;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::progress::Progress;
use super::types::Peer;

/// Decides when this node suspends its heartbeats.
pub(crate) struct Silence {
    metrics: OnceLock<watch::Receiver<RaftMetrics<u64, Peer>>>,
    progress: Arc<Progress>,
    timing: Timing,
    /// Heartbeats continue until then, because a candidate cannot win against this node's log.
    speaks_until: Mutex<Option<Instant>>,
}

/// The timing of the pauses.
#[derive(Debug, Clone, Copy)]
struct Timing {
    /// Heartbeats pause after this long without a majority's response, or once [`Progress`] reports a stall.
    after: Duration,
    /// The length of a pause, which exceeds the followers' election timeout.
    quiet: Duration,
    /// How long heartbeats resume between pauses.
    speak: Duration,
}

impl Silence {
    /// Derives the timing from the maximum election timeout and the heartbeat interval.
    pub(crate) fn new(election: Duration, heartbeat: Duration, progress: Arc<Progress>) -> Self {
        let timing = Timing { after: 2 * election, quiet: 3 * election, speak: 2 * heartbeat };
        Self { metrics: OnceLock::new(), progress, timing, speaks_until: Mutex::default() }
    }

    /// Attaches the node's metrics. Heartbeats are never suspended before this.
    pub(crate) fn follow(&self, metrics: watch::Receiver<RaftMetrics<u64, Peer>>) {
        // A node has one stream of metrics, which is set once, when it starts.
        drop(self.metrics.set(metrics));
    }

    /// Records that this node refused its vote to a candidate of a later term.
    pub(crate) fn refused_vote(&self) {
        *self.speaks_until.lock() = Some(Instant::now() + 2 * self.timing.speak);
    }

    /// Whether this node is the leader and must suspend its heartbeats now.
    pub(crate) fn holds(&self) -> bool {
        if self.speaks_until.lock().is_some_and(|until| Instant::now() < until) {
            return false;
        }
        let Some(metrics) = self.metrics.get() else { return false };
        let unheard = metrics.borrow().millis_since_quorum_ack;
        let stands = Timing { after: self.progress.stall_timeout(), ..self.timing };
        unheard.is_some_and(|ms| self.timing.is_silent(Duration::from_millis(ms)))
            || self.progress.standstill().is_some_and(|since| stands.is_silent(since))
    }
}

impl Timing {
    fn is_silent(&self, unheard: Duration) -> bool {
        let Some(over) = unheard.checked_sub(self.after) else { return false };
        over.as_millis() % (self.quiet + self.speak).as_millis().max(1) < self.quiet.as_millis()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_without_a_majority_is_silent_and_speaks_now_and_then() {
        let progress = Progress::new(Duration::from_secs(5));
        let Silence { timing, .. } =
            Silence::new(Duration::from_millis(900), Duration::from_millis(150), progress);
        let silent = |ms| timing.is_silent(Duration::from_millis(ms));
        assert!(
            [0, 1_000, 1_799].into_iter().all(|ms| !silent(ms)),
            "a majority answers, or did a moment ago"
        );
        assert!([1_800, 3_000, 4_499].into_iter().all(silent), "for longer than followers wait");
        assert!([4_500, 4_799].into_iter().all(|ms| !silent(ms)), "it may be the only one that can lead");
        assert!(silent(4_800) && !silent(7_600));
    }
}
