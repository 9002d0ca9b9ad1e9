//! Waits that end with the node's current term.

use super::types::Types;

pub(crate) fn current(raft: &openraft::Raft<Types>) -> u64 {
    raft.metrics().borrow().current_term
}

/// Awaits `work`, started in `term`; `None` if the term ends first. openraft never responds for an entry that
/// another leader's snapshot covers.
pub(crate) async fn within<T>(
    raft: &openraft::Raft<Types>,
    term: u64,
    work: impl Future<Output = T>,
) -> Option<T> {
    let mut metrics = raft.metrics();
    let over = async {
        // This also returns if the node stops. The result borrows the channel, so drop it at once.
        drop(metrics.wait_for(|seen| seen.current_term != term).await);
    };
    // Both are cancel-safe: only the work's result is dropped.
    tokio::select! {
        biased;
        done = work => Some(done),
        () = over => None,
    }
}
