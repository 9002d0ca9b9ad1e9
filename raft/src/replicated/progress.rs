//! Detects stalled commits, which heartbeats alone do not reveal.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Tracks this node's pending proposals.
pub(crate) struct Progress {
    state: Mutex<State>,
    /// Longest time without a commit that does not count as a stall.
    stall_timeout: Duration,
}

struct State {
    waiting: usize,
    /// The time of the last commit, or of the first proposal after an idle period.
    since: Instant,
}

impl Progress {
    pub(crate) fn new(stall_timeout: Duration) -> Arc<Self> {
        let state = State { waiting: 0, since: Instant::now() };
        Arc::new(Self { state: Mutex::new(state), stall_timeout })
    }

    /// Counts a command as pending until the result is dropped.
    pub(crate) fn wait(self: &Arc<Self>) -> PendingGuard {
        let mut state = self.state.lock();
        if state.waiting == 0 {
            state.since = Instant::now();
        }
        state.waiting += 1;
        PendingGuard(self.clone())
    }

    /// Records that a local proposal was committed.
    pub(crate) fn agreed(&self) {
        self.state.lock().since = Instant::now();
    }

    /// How long proposals have been pending without a commit, if that counts as a stall.
    pub(crate) fn standstill(&self) -> Option<Duration> {
        self.waits_for(self.stall_timeout)
    }

    /// The same with a lower threshold, so that users see it before the leader yields.
    pub(crate) fn slow(&self) -> Option<Duration> {
        self.waits_for(self.stall_timeout / 2)
    }

    fn waits_for(&self, at_least: Duration) -> Option<Duration> {
        let state = self.state.lock();
        let since = state.since.elapsed();
        (state.waiting > 0 && since >= at_least).then_some(since)
    }

    pub(crate) fn stall_timeout(&self) -> Duration {
        self.stall_timeout
    }
}

/// Guard for a pending proposal.
pub(crate) struct PendingGuard(Arc<Progress>);

impl Drop for PendingGuard {
    fn drop(&mut self) {
        self.0.state.lock().waiting -= 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn it_stands_still_where_somebody_waits_and_nothing_is_agreed() {
        let progress = Progress::new(Duration::from_secs(5));
        let pass = |seconds| tokio::time::advance(Duration::from_secs(seconds));
        pass(60).await;
        assert_eq!(progress.standstill(), None, "nobody waits");
        let first = progress.wait();
        pass(4).await;
        let second = progress.wait();
        assert_eq!(progress.standstill(), None);
        assert_eq!(progress.slow(), Some(Duration::from_secs(4)));
        pass(1).await;
        assert_eq!(progress.standstill(), Some(Duration::from_secs(5)));
        progress.agreed();
        drop(first);
        pass(4).await;
        assert_eq!(progress.standstill(), None, "it goes on, if slowly");
        pass(2).await;
        assert_eq!(progress.standstill(), Some(Duration::from_secs(6)));
        drop(second);
        assert_eq!(progress.standstill(), None);
    }
}
