//! The known routers: those configured and those since announced by the leader. All configured ones may be
//! replaced while this process runs.

use std::sync::Arc;
use std::time::Duration;

use conveyor_net::{Dialer, Expect, Role, Tls, Traffic};
use conveyor_proto::v1;
use conveyor_proto::v1::control_client::ControlClient;
use parking_lot::Mutex;
use tonic::Status;

/// Time for a router to name its store.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// Pause between two rounds of asking.
const ASK_AGAIN: Duration = Duration::from_millis(250);
/// Rounds between two warnings.
const WARN_EVERY: u64 = 240;

/// The location of the routers' object store. Waits until one of them answers. Cancel-safe.
pub async fn store_of(routers: &[String], tls: Option<Arc<Tls>>) -> String {
    let dialer = Dialer::new(tls);
    let mut round: u64 = 0;
    loop {
        for router in routers {
            let ask = async {
                let channel = dialer.connect(router, Expect::Role(Role::Router), Traffic::Control).await;
                let channel = channel.map_err(|e| Status::unavailable(e.to_string()))?;
                ControlClient::new(channel).store(v1::Done {}).await
            };
            let answer = tokio::time::timeout(ANSWER_WITHIN, ask).await;
            match answer.unwrap_or_else(|_| Err(Status::deadline_exceeded("no answer in time"))) {
                Ok(reply) => return reply.into_inner().location,
                Err(status) if round.is_multiple_of(WARN_EVERY) => {
                    let why = status.message();
                    tracing::warn!(
                        "waiting for a router at {router} ({why}); start one with `conveyorctl router`, or set CLUSTER_ENDPOINT"
                    );
                }
                Err(_) => {}
            }
        }
        round += 1;
        tokio::time::sleep(ASK_AGAIN).await;
    }
}

/// `host:port` of the routers' gRPC services.
#[derive(Debug)]
pub(crate) struct Routers {
    given: Vec<String>,
    named: Mutex<Vec<String>>,
}

impl Routers {
    pub(crate) fn new(given: Vec<String>) -> Self {
        Self { given, named: Mutex::default() }
    }

    /// Records the current members.
    pub(crate) fn name(&self, all: Vec<String>) {
        if !all.is_empty() {
            *self.named.lock() = all;
        }
    }

    /// The routers to try, in order: the last known members, then the configured ones.
    pub(crate) fn all(&self) -> Vec<String> {
        let mut all = self.named.lock().clone();
        let others: Vec<String> = self.given.iter().filter(|given| !all.contains(given)).cloned().collect();
        all.extend(others);
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn routers_that_are_named_are_asked_first_and_the_given_ones_are_kept() {
        let routers = Routers::new(vec!["a:1".into(), "b:1".into()]);
        assert_eq!(routers.all(), ["a:1", "b:1"]);
        routers.name(vec!["c:1".into(), "b:1".into()]);
        routers.name(Vec::new());
        assert_eq!(routers.all(), ["c:1", "b:1", "a:1"]);
    }
}
