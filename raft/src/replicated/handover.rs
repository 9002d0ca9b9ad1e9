//! Hands the lead to another voter before a planned stop.
//!
//! openraft 0.9 has no leadership transfer, so the leader asks a voter that has its whole log to start an ordinary
//! election. Safety depends only on that election. The other followers refuse their votes for one election timeout
//! after the last heartbeat, so with more than three voters it takes a second attempt.

use conveyor_proto::v1;
use conveyor_proto::v1::raft_request::Body as Request;
use conveyor_proto::v1::raft_response::Body as Response;
use tokio::time::timeout;

use super::types::Peer;
use super::{ReplicatedLog, Rpc, term};

impl ReplicatedLog {
    /// Makes another voter the leader if this node leads, and returns whether one took over. It gives up after three
    /// election timeouts. Call it only before [`ReplicatedLog::shutdown`]: this node starts no election afterwards.
    pub async fn hand_over(&self) -> bool {
        self.raft.runtime_config().elect(false);
        if !self.leadership().leads {
            return false;
        }
        let (own, mut metrics) = (self.link.identity.node, self.raft.metrics());
        let replaced = async {
            metrics.wait_for(|seen| seen.current_leader.is_some_and(|leader| leader != own)).await.is_ok()
        };
        // Both are cancel-safe: an election continues by itself, and held proposals are released.
        tokio::select! {
            biased;
            replaced = replaced => replaced,
            _ = timeout(3 * self.settings.election.1, self.request_elections()) => false,
        }
    }

    /// Returns when no voter accepts the request.
    async fn request_elections(&self) {
        // A candidate that lacks an entry would not get this node's vote.
        let _held = (self.changing.lock().await, self.server.batcher.hold().await);
        for (id, peer) in self.successors() {
            if !self.catches_up(id).await {
                continue;
            }
            while self.request_election(id, &peer).await {
                tokio::time::sleep(self.settings.election.1 + self.settings.heartbeat).await;
            }
        }
    }

    /// The other voters.
    fn successors(&self) -> Vec<(u64, Peer)> {
        let stored = self.raft.metrics().borrow().membership_config.clone();
        let members = stored.membership();
        let others = members.voter_ids().filter(|id| *id != self.link.identity.node);
        others.filter_map(|id| Some((id, members.get_node(&id)?.clone()))).collect()
    }

    async fn catches_up(&self, id: u64) -> bool {
        let mut metrics = self.raft.metrics();
        let whole = metrics.wait_for(|seen| {
            let matched = seen.replication.as_ref().and_then(|all| *all.get(&id)?);
            matched.map(|entry| entry.index) == seen.last_log_index
        });
        timeout(self.settings.election.0, whole).await.is_ok_and(|seen| seen.is_ok())
    }

    async fn request_election(&self, id: u64, peer: &Peer) -> bool {
        let request = Request::Campaign(v1::Campaign { term: term::current(&self.raft) });
        let answer = timeout(self.settings.election.0, self.link.ask(id, peer, Rpc::Vote, request)).await;
        matches!(answer, Ok(Ok(Response::Campaign(_))))
    }
}
