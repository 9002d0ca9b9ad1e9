//! Who takes part: the first voters, learners, promotion, removal. And what a node says of itself.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use conveyor_model::{Error, Kind, Result};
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

/// What a node is to the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Its fsync counts for a commit, and it votes.
    Voter,
    /// It receives everything and decides nothing.
    Learner,
}

/// A member and how it stands, as one node sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeStatus {
    /// The member.
    pub member: NodeAddress,
    /// What it is.
    pub role: Role,
    /// Index of the last entry that it is known to have; only the leader knows.
    pub matched: Option<u64>,
    /// Whether it answers.
    pub reach: Reach,
    /// The newest level of the log that it knows; of others only who has asked them.
    pub level: Option<u32>,
}

/// What a node says of itself and of the others. Not linearizable: for people and metrics.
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
    /// While a change of who votes is being made: those who vote after it. Until then it takes a majority of these and one of those before.
    pub next_voters: Option<Vec<u64>>,
    /// The level of the forms that entries may have, see [`ReplicatedLog::level`].
    pub level: u32,
    /// For how long this node, as the leader, has got nothing agreed although somebody waits for it, if that is too long. Soon it makes room for
    /// another leader.
    pub standstill: Option<Duration>,
    /// Why it has stopped, if it has.
    pub stopped: Option<String>,
}

impl Status {
    /// How the members stand, for [`check_change`].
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
    /// Makes the first voters of a new cluster; this node must be one, all must run. Once: more than one node may do it if all
    /// give the same members.
    ///
    /// # Errors
    /// `log-unanswered` if a member does not answer, `node-refused` if it is of another cluster, `cluster-exists` if this
    /// node has a log already.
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
            Err(RaftError::APIError(InitializeError::NotAllowed(cause))) => {
                Err(Error::bad_input("cluster-exists", "this node has a log already: its cluster was made")
                    .because(cause))
            }
            Err(RaftError::APIError(cause)) => {
                Err(Error::bad_input("cluster-members", "the first members do not include this node")
                    .because(cause))
            }
            Err(RaftError::Fatal(fatal)) => Err(stopped().because(fatal)),
        }
    }

    /// Adds a node that only listens, and waits until it has nearly everything. Again for the same node changes nothing but its address.
    ///
    /// # Errors
    /// `node-id-known` if the id belongs, or ever belonged, to another data directory: a node that lost its disk needs a new id.
    /// `node-too-old` if it cannot read what the log holds. `not-leader`, naming the leader; `log-unanswered` if the node is not reached or does not catch up in time.
    pub async fn add_learner(&self, member: &NodeAddress) -> Result<()> {
        let disk = self.ask_disk(member).await?;
        let (knows, level) = (self.link.answers.level(member.id), self.level());
        if knows.is_some_and(|knows| knows < level) {
            let why =
                format!("node {} runs an older version, which cannot read this cluster's log", member.id);
            return Err(
                Error::new(Kind::Fenced, "node-too-old", why).help("give it the version of the others")
            );
        }
        // What this node has not applied yet is refused to a change of members anyway: one is under way.
        let known = self.machine.applied().read().ever.get(&member.id).cloned();
        if known.is_some_and(|known| known.disk != disk) {
            let why =
                format!("node id {} is that of another data directory, which is or was a member", member.id);
            return Err(Error::new(Kind::Fenced, "node-id-known", why)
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
    ///
    /// # Errors
    /// As [`ReplicatedLog::promote`].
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

    /// What this node knows of itself and the others.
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

    /// Commands that were applied through this node as the leader, and the seconds from their proposals to their answers together.
    pub fn latency(&self) -> (u64, f64) {
        self.server.batcher.latency()
    }

    /// Whether another node has a log of this cluster: a cluster that runs, or one that is just being made.
    ///
    /// # Errors
    /// `log-unanswered` if it does not answer, `node-refused` if it is of another cluster.
    pub async fn is_initialized(&self, member: &NodeAddress) -> Result<bool> {
        Ok(self.introduction(member).await?.initialized)
    }

    /// The name of a node's data directory; also says whether the node is of this cluster.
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

    /// Checks a change before it is made. In its first moments a leader does not know yet who answers, and waits for that.
    async fn check(&self, change: Change) -> Result<()> {
        let deadline = Instant::now() + self.settings.leader_timeout();
        let mut metrics = self.raft.metrics();
        loop {
            metrics.mark_unchanged();
            let status = self.status();
            if status.leader != Some(status.node) {
                // openraft refuses the change, and names who leads.
                return Ok(());
            }
            let unknown = status.members.iter().any(|m| m.role == Role::Voter && m.reach == Reach::Unknown);
            if !unknown || !matches!(timeout_at(deadline, metrics.changed()).await, Ok(Ok(()))) {
                return check_change(&status.standings(), change);
            }
        }
    }

    /// Changes who takes part. That takes two entries; who waits no longer does not keep the second one from being made.
    async fn change(&self, change: ChangeMembers<u64, Peer>) -> Result<()> {
        let turn = in_time(self.settings.answer_within, self.changing.clone().lock_owned()).await?;
        let (raft, term) = (self.raft.clone(), term::current(&self.raft));
        let made = tokio::spawn(async move {
            let _turn = turn;
            // Voters that go are no longer wanted as learners either.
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
                let error = Error::new(Kind::Unavailable, "not-leader", "this node does not lead the log");
                match (to.leader_id, to.leader_node) {
                    (Some(id), Some(peer)) => {
                        error.help(format!("ask the leader: node {id} at {}", peer.address))
                    }
                    _ => error.help("no leader is known: try again"),
                }
            }
            RaftError::APIError(ClientWriteError::ChangeMembershipError(cause)) => {
                Error::bad_input("membership-refused", "the members cannot be changed so").because(cause)
            }
            RaftError::Fatal(fatal) => stopped().because(fatal),
        }
    }
}
