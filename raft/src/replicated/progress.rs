//! Whether anything is agreed while somebody waits for it: heartbeats alone do not tell.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// What this node's proposals wait for.
pub(crate) struct Progress {
    state: Mutex<State>,
    /// Longest time without anything agreed that is no standstill.
    stall_timeout: Duration,
}

struct State {
    waiting: usize,
    /// When something was agreed last, or somebody began to wait after nobody did.
    since: Instant,
}

impl Progress {
    pub(crate) fn new(stall_timeout: Duration) -> Arc<Self> {
        let state = State { waiting: 0, since: Instant::now() };
        Arc::new(Self { state: Mutex::new(state), stall_timeout })
    }

    /// A command waits until what this returns is dropped.
    pub(crate) fn wait(self: &Arc<Self>) -> PendingGuard {
        let mut state = self.state.lock();
        if state.waiting == 0 {
            state.since = Instant::now();
        }
        state.waiting += 1;
        PendingGuard(self.clone())
    }

    /// Something that was proposed here is agreed.
    pub(crate) fn agreed(&self) {
        self.state.lock().since = Instant::now();
    }

    /// For how long nothing was agreed although somebody waits, if that is a standstill.
    pub(crate) fn standstill(&self) -> Option<Duration> {
        self.waits_for(self.stall_timeout)
    }

    /// The same early enough that people hear of it before the leader makes room.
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

/// Somebody waits for something to be agreed.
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
