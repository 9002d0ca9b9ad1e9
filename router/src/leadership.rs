//! Follows leadership: starts the control loop when this router is elected, and drops it when deposed.

use std::sync::Arc;
use std::time::Duration;

use conveyor_model::Result;
use conveyor_raft::Leadership;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::controller::{Controller, LeaderContext, QUEUE};
use crate::hub::{Hub, Leading};

/// Pause before a log that cannot be read is read again.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Follows the leadership until the node or the process ends.
/// Fails with `log-stopped` when the node has stopped.
pub(crate) async fn follow(world: LeaderContext, hub: Arc<Hub>, stop: CancellationToken) -> Result<()> {
    until_stopped(&stop, follow_changes(&world, &hub)).await
}

/// Runs `work` until `stop` is cancelled. An error after the cancellation is not a failure: a shutdown cancels
/// `stop` and then stops the log, and another thread can do both while `work` is being polled.
async fn until_stopped(stop: &CancellationToken, work: impl Future<Output = Result<()>>) -> Result<()> {
    // Cancel-safe: the router ends after either.
    tokio::select! {
        biased;
        () = stop.cancelled() => Ok(()),
        ended = work => if stop.is_cancelled() { Ok(()) } else { ended },
    }
}

/// Returns only when the node has stopped.
async fn follow_changes(world: &LeaderContext, hub: &Arc<Hub>) -> Result<()> {
    let mut seen = world.log.leadership();
    loop {
        let change = world.log.leadership_change(&seen);
        let next = if seen.leads {
            // Drop the control loop as soon as the leadership changes. Cancel-safe: whatever it started is
            // either a command in the log or will be started again.
            tokio::select! {
                biased;
                change = change => change?,
                () = lead(world, hub, seen.term) => unreachable!("leading ends only by being dropped"),
            }
        } else {
            change.await?
        };
        report(&seen, &next);
        seen = next;
    }
}

fn report(before: &Leadership, now: &Leadership) {
    let leader = now.leader.as_ref().map(|l| l.id);
    if now.leads != before.leads || leader != before.leader.as_ref().map(|l| l.id) {
        tracing::info!(term = now.term, leader, leads = now.leads, "the leadership has changed");
    }
}

/// Leads one term, until dropped.
async fn lead(world: &LeaderContext, hub: &Arc<Hub>, term: u64) {
    loop {
        // Reads include all earlier commits only after this leader's first entry is applied.
        if let Err(error) = world.log.settle().await {
            tracing::warn!(%error, "the new leader cannot read the log yet");
            tokio::time::sleep(RETRY_INTERVAL).await;
            continue;
        }
        let (inputs, from_services) = mpsc::channel(QUEUE);
        let leading = Arc::new(Leading::new(term, inputs));
        let _over = TermGuard { hub: hub.clone(), leading: leading.clone() };
        let controller = match Controller::new(world.clone(), &leading, from_services).await {
            Ok(controller) => controller,
            Err(error) => {
                tracing::warn!(%error, "the new leader cannot read the log yet");
                continue;
            }
        };
        hub.set(Some(leading));
        controller.run().await;
    }
}

/// Ends all that belongs to the term when it is dropped.
struct TermGuard {
    hub: Arc<Hub>,
    leading: Arc<Leading>,
}

impl Drop for TermGuard {
    fn drop(&mut self) {
        self.hub.set(None);
        self.leading.end.cancel();
        self.leading.tasks.close();
    }
}

#[cfg(test)]
mod tests {
    use conveyor_model::Error;

    use super::*;

    fn log_stopped() -> Error {
        Error::runtime("log-stopped", "the log's node has stopped")
    }

    #[tokio::test]
    async fn a_log_that_a_shutdown_stops_during_a_poll_is_no_failure() {
        let stop = CancellationToken::new();
        let work = async {
            stop.cancel();
            Err(log_stopped())
        };
        until_stopped(&stop, work).await.expect("the shutdown was requested");
    }

    #[tokio::test]
    async fn a_log_that_stops_by_itself_is_a_failure() {
        let ended = until_stopped(&CancellationToken::new(), async { Err(log_stopped()) }).await;
        assert_eq!(ended.expect_err("nobody requested a shutdown").code(), "log-stopped");
    }
}
