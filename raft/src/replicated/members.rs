//! Cluster membership (bootstrap, learners, promotion, removal) and node status.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use conveyor_model::{Error, Result};
use conveyor_proto::v1;
use conveyor_proto::v1::raft_request::Body as Request;
use conveyor_proto::v1::raft_response::Body as Response;
use openraft::ChangeMembers;
use openraft::error::{ClientWriteError, InitializeError, RaftError};
use tokio::time::{Instant, timeout_at};

use super::quorum::{Change, Standing, check_change};
use super::reach::Reach;
use super::transport::{failed, unexpected_response};
use super::types::Peer;
use super::{NodeAddress, ReplicatedLog, Rpc, in_time, stopped, term, unanswered};
use crate::codes;

/// A node's role in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Its fsync counts for a commit, and it votes.
    Voter,
    /// It replicates the log but does not vote.
    Learner,
}

/// A member's status, as one node sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeStatus {
    /// The member.
    pub member: NodeAddress,
    /// What it is.
    pub role: Role,
    /// Index of the last entry that it is known to have; only the leader knows.
    pub matched: Option<u64>,
    /// Whether it is reachable.
    pub reach: Reach,
    /// The newest log level that it supports. Known for other nodes only after contacting them.
    pub level: Option<u32>,
}

/// A node's view of itself and the others. Not linearizable: for display and metrics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// Its id.
    pub node: u64,
    /// Its term.
    pub term: u64,
    /// The leader as far as it knows.
    pub leader: Option<u64>,
    /// Index of the last entry in its log.
    pub last: Option<u64>,
    /// Index of the last entry that it has applied.
    pub applied: Option<u64>,
    /// Index of the last entry in its snapshot.
    pub snapshot: Option<u64>,
    /// All members, by id.
    pub members: Vec<NodeStatus>,
    /// During joint consensus, the new voters. Commits then need a majority of both the old and the new.
    pub next_voters: Option<Vec<u64>>,
    /// The format level that entries may use; see [`ReplicatedLog::level`].
    pub level: u32,
    /// How long this leader has committed nothing despite pending proposals, if that is too long. It will
    /// soon yield to another leader.
    pub standstill: Option<Duration>,
    /// Why it has stopped, if it has.
    pub stopped: Option<String>,
}

impl Status {
    /// The members' voting status and reachability, for [`check_change`].
    pub fn standings(&self) -> Vec<Standing> {
        let one = |node: &NodeStatus| Standing {
            id: node.member.id,
            votes: node.role == Role::Voter,
            answers: node.reach == Reach::Answers,
        };
        self.members.iter().map(one).collect()
    }
}

type ChangeError = RaftError<u64, ClientWriteError<u64, Peer>>;

impl ReplicatedLog {
    /// Initializes a new cluster with these voters, which must all be running and include this node. Several
    /// nodes may call it if they pass the same members.
    ///
    /// # Errors
    /// `log-unanswered` if a member does not respond, `node-refused` if it belongs to another cluster,
    /// `cluster-exists` if this node already has a log.
    pub async fn bootstrap(&self, members: &[NodeAddress]) -> Result<()> {
        let mut nodes = BTreeMap::new();
        for member in members {
            let disk = if member.id == self.identity().node {
                self.identity().disk.clone()
            } else {
                self.ask_disk(member).await?
            };
            nodes.insert(member.id, Peer { address: member.address.clone(), disk });
        }
        match self.raft.initialize(nodes).await {
            Ok(()) => Ok(()),
            Err(RaftError::APIError(InitializeError::NotAllowed(cause))) => Err(Error::bad_input(
                codes::CLUSTER_EXISTS,
                "this node already has a log: its cluster was already created",
            )
            .because(cause)),
            Err(RaftError::APIError(cause)) => {
                Err(Error::bad_input(codes::CLUSTER_MEMBERS, "the initial members do not include this node")
                    .because(cause))
            }
            Err(RaftError::Fatal(fatal)) => Err(stopped().because(fatal)),
        }
    }

    /// Adds a learner and waits until it has nearly caught up. Repeating it only updates the node's address.
    ///
    /// # Errors
    /// `node-id-known` if the id was ever used by another data directory: a node that lost its disk needs a
    /// new id. `node-too-old` if it cannot read the log. `not-leader`, naming the leader. `log-unanswered` if
    /// the node is unreachable or does not catch up in time.
    pub async fn add_learner(&self, member: &NodeAddress) -> Result<()> {
        let disk = self.ask_disk(member).await?;
        let (knows, level) = (self.link.answers.level(member.id), self.level());
        if knows.is_some_and(|knows| knows < level) {
            let why =
                format!("node {} runs an older version, which cannot read this cluster's log", member.id);
            return Err(
                Error::fenced(codes::NODE_TOO_OLD, why).help("upgrade it to the version of the others")
            );
        }
        // A stale read is safe: while a membership change is unapplied, further changes are rejected anyway.
        let known = self.machine.applied().read().ever.get(&member.id).cloned();
        if known.is_some_and(|known| known.disk != disk) {
            let why =
                format!("node id {} belongs to another data directory, which is or was a member", member.id);
            return Err(Error::fenced(codes::NODE_ID_KNOWN, why)
                .help("remove that member if it is one, start a router with an empty data directory and an id that was never used, and add that"));
        }
        let peer = Peer { address: member.address.clone(), disk };
        let membership = self.raft.metrics().borrow().membership_config.clone();
        if membership.membership().get_node(&member.id).is_some_and(|known| known.address != member.address) {
            return self.change(ChangeMembers::SetNodes(BTreeMap::from([(member.id, peer)]))).await;
        }
        let added =
            in_time(self.settings.answer_within, self.raft.add_learner(member.id, peer, true)).await?;
        added.map(drop).map_err(|cause| self.change_failed(cause))
    }

    /// Makes a learner a voter.
    ///
    /// # Errors
    /// `membership-refused` if it is no learner or another change is under way; those of [`check_change`]; else as
    /// [`ReplicatedLog::add_learner`].
    pub async fn promote(&self, id: u64) -> Result<()> {
        self.check(Change::Add(id)).await?;
        self.change(ChangeMembers::AddVoterIds(BTreeSet::from([id]))).await
    }

    /// Removes a member, voter or learner. Its id is not given to another data directory again.
    pub async fn remove(&self, id: u64) -> Result<()> {
        self.check(Change::Remove(id)).await?;
        let membership = self.raft.metrics().borrow().membership_config.clone();
        let set = BTreeSet::from([id]);
        if membership.voter_ids().any(|voter| voter == id) {
            self.change(ChangeMembers::RemoveVoters(set)).await
        } else {
            self.change(ChangeMembers::RemoveNodes(set)).await
        }
    }

    /// This node's view of itself and the others.
    pub fn status(&self) -> Status {
        let metrics = self.raft.metrics();
        let seen = metrics.borrow();
        let membership = seen.membership_config.membership();
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        let matched =
            |id| seen.replication.as_ref().and_then(|r| r.get(&id).copied().flatten()).map(|l| l.index);
        let me = self.identity().node;
        let reach = |id| match seen.current_leader == Some(me) {
            true if id == me => Reach::Answers,
            true => self.link.answers.reach(id, seen.current_term, self.settings.leader_timeout()),
            false => Reach::Unknown,
        };
        let node = |(id, peer): (&u64, &Peer)| NodeStatus {
            member: NodeAddress { id: *id, address: peer.address.clone() },
            role: if voters.contains(id) { Role::Voter } else { Role::Learner },
            matched: matched(*id),
            reach: reach(*id),
            level: if *id == me { Some(self.settings.level) } else { self.link.answers.level(*id) },
        };
        let sets = membership.get_joint_config();
        let halted = self.server.check_halted().err().map(|e| e.to_string());
        Status {
            node: me,
            term: seen.current_term,
            leader: seen.current_leader,
            last: seen.last_log_index,
            applied: seen.last_applied.map(|l| l.index),
            snapshot: seen.snapshot.map(|l| l.index),
            members: membership.nodes().map(node).collect(),
            next_voters: sets.last().filter(|_| sets.len() > 1).map(|ids| ids.iter().copied().collect()),
            level: self.level(),
            standstill: self.progress.slow().filter(|_| seen.current_leader == Some(me)),
            stopped: halted.or_else(|| seen.running_state.as_ref().err().map(ToString::to_string)),
        }
    }

    /// The number of commands applied through this node as leader, and their total latency in seconds.
    pub fn latency(&self) -> (u64, f64) {
        self.server.batcher.latency()
    }

    /// Whether another node has a log of this cluster, which is then running or being bootstrapped.
    ///
    /// # Errors
    /// `log-unanswered` if it does not respond, `node-refused` if it belongs to another cluster.
    pub async fn is_initialized(&self, member: &NodeAddress) -> Result<bool> {
        Ok(self.introduction(member).await?.initialized)
    }

    /// Fetches a node's disk name, which also verifies that it belongs to this cluster.
    async fn ask_disk(&self, member: &NodeAddress) -> Result<String> {
        Ok(self.introduction(member).await?.disk)
    }

    async fn introduction(&self, member: &NodeAddress) -> Result<v1::Introduction> {
        let peer = Peer { address: member.address.clone(), disk: String::new() };
        let answer = self.link.ask(member.id, &peer, Rpc::Hello, Request::Hello(v1::Hello {}));
        match in_time(self.settings.answer_within, answer).await?? {
            Response::Hello(introduction) => Ok(introduction),
            Response::Failure(failure) => Err(failed(failure)),
            _ => Err(unexpected_response()),
        }
    }

    /// Validates a change. A new leader first waits until it knows which members are reachable.
    async fn check(&self, change: Change) -> Result<()> {
        let deadline = Instant::now() + self.settings.leader_timeout();
        let mut metrics = self.raft.metrics();
        loop {
            metrics.mark_unchanged();
            let status = self.status();
            if status.leader != Some(status.node) {
                // openraft will reject the change and name the leader.
                return Ok(());
            }
            let unknown = status.members.iter().any(|m| m.role == Role::Voter && m.reach == Reach::Unknown);
            if !unknown || !matches!(timeout_at(deadline, metrics.changed()).await, Ok(Ok(()))) {
                return check_change(&status.standings(), change);
            }
        }
    }

    /// Changes the membership. This takes two entries; the second is written even if the caller stops
    /// waiting.
    async fn change(&self, change: ChangeMembers<u64, Peer>) -> Result<()> {
        let turn = in_time(self.settings.answer_within, self.changing.clone().lock_owned()).await?;
        let (raft, term) = (self.raft.clone(), term::current(&self.raft));
        let made = tokio::spawn(async move {
            let _turn = turn;
            // Removed voters are not retained as learners.
            term::within(&raft, term, raft.change_membership(change, false)).await
        });
        match in_time(self.settings.answer_within, made).await? {
            Ok(Some(changed)) => changed.map(drop).map_err(|cause| self.change_failed(cause)),
            Ok(None) => Err(unanswered().because("another leader was elected meanwhile")),
            Err(cause) => Err(stopped().because(cause)),
        }
    }

    fn change_failed(&self, cause: ChangeError) -> Error {
        match cause {
            RaftError::APIError(ClientWriteError::ForwardToLeader(to)) => {
                let error = Error::unavailable(codes::NOT_LEADER, "this node is not the leader of the log");
                match (to.leader_id, to.leader_node) {
                    (Some(id), Some(peer)) => {
                        error.help(format!("ask the leader: node {id} at {}", peer.address))
                    }
                    _ => error.help("no leader is known: try again"),
                }
            }
            RaftError::APIError(ClientWriteError::ChangeMembershipError(cause)) => {
                Error::bad_input(codes::MEMBERSHIP_REFUSED, "this membership change is not possible")
                    .because(cause)
            }
            RaftError::Fatal(fatal) => stopped().because(fatal),
        }
    }
}
