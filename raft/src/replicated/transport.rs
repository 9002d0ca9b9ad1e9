//! The network interface: encoded requests go out and encoded responses come back. Other crates implement it.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use conveyor_model::{Error, Kind, Result};
use conveyor_proto::v1::raft_request::Body as Request;
use conveyor_proto::v1::raft_response::Body as Response;
use conveyor_proto::{decode, encode, unknown, v1};
use openraft::SnapshotSegmentId;
use openraft::error::{
    InstallSnapshotError, RPCError, RaftError, RemoteError, SnapshotMismatch, Unreachable,
};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};

use super::identity::Identity;
use super::level;
use super::reach::Answers;
use super::silence::Silence;
use super::types::{Peer, Types};
use super::wire;
use crate::{codes, error};

/// A node's id and address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeAddress {
    /// Its id, never reused.
    pub id: u64,
    /// Its address, in the [`Transport`]'s format.
    pub address: String,
}

/// The kind of a request, so that a transport can give each its own route, limit and priority.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Rpc {
    /// Asks for the node's identity.
    Hello,
    /// Entries and heartbeats from the leader; must not be queued behind slow requests.
    Append,
    /// A vote in an election.
    Vote,
    /// A piece of a snapshot, up to 1 MiB.
    Snapshot,
    /// Commands forwarded to the leader.
    Propose,
    /// Asks the leader for the read index.
    ReadIndex,
}

/// A node's response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reply {
    /// The encoded response; opaque outside this crate.
    pub bytes: Vec<u8>,
    /// The newest log level that the node supports, or 0 if unreported, as by nodes of the first release.
    pub level: u32,
}

/// Carries requests to other nodes: gRPC between routers, in-memory channels in tests.
///
/// A transport may lose, delay, duplicate and reorder messages, but must not corrupt them.
#[async_trait]
pub trait Transport: Send + Sync + 'static {
    /// Hands `request` to [`ReplicatedLog::serve`](super::ReplicatedLog::serve) of the node `to` and returns its answer.
    /// The future may be dropped at any time.
    ///
    /// # Errors
    /// When there is no answer. The request may have been carried out.
    async fn call(&self, to: &NodeAddress, rpc: Rpc, request: Vec<u8>) -> Result<Reply>;
}

/// This node's end of all connections.
pub(crate) struct Link {
    pub(crate) identity: Identity,
    pub(crate) transport: Arc<dyn Transport>,
    /// Pause before an unreachable node is tried again.
    pub(crate) retry_after: Duration,
    /// Decides when a leader without a majority suspends its heartbeats.
    pub(crate) silence: Silence,
    /// Which members have responded to this node as leader, and when.
    pub(crate) answers: Answers,
}

impl Link {
    /// Sends a request to a node; `peer.disk` may be empty if unknown.
    /// Fails if there is no readable response. A [`v1::Failure`] counts as a response.
    pub(crate) async fn ask(&self, to: u64, peer: &Peer, rpc: Rpc, body: Request) -> Result<Response> {
        let request = v1::RaftRequest {
            cluster: self.identity.cluster.clone(),
            from: self.identity.node,
            from_disk: self.identity.disk.clone(),
            to,
            to_disk: peer.disk.clone(),
            body: Some(body),
        };
        let member = NodeAddress { id: to, address: peer.address.clone() };
        let reply = self.transport.call(&member, rpc, encode(&request)).await?;
        self.answers.knows(to, reply.level.max(level::INITIAL));
        let answer: v1::RaftResponse = decode("answer", &reply.bytes)?;
        answer.body.ok_or_else(|| unknown("answer", "is of an unknown kind"))
    }
}

/// The error for a failure response.
pub(crate) fn failed(failure: v1::Failure) -> Error {
    use v1::FailureKind as F;
    let (kind, code) = match failure.kind() {
        F::NotLeader => (Kind::Unavailable, codes::NOT_LEADER),
        F::Refused => (Kind::Fenced, codes::NODE_REFUSED),
        F::Unreadable => (Kind::Unavailable, codes::REQUEST_UNREADABLE),
        _ => (Kind::Unavailable, codes::LOG_UNANSWERED),
    };
    let error = Error::new(kind, code, failure.message);
    match failure.leader {
        Some(leader) => error.help(format!("ask the leader: node {} at {}", leader.id, leader.address)),
        None if code == codes::REQUEST_UNREADABLE => {
            error.help("the other node runs an older version: upgrade it")
        }
        None => error,
    }
}

/// The error for a response of the wrong kind.
pub(crate) fn unexpected_response() -> Error {
    unknown("answer", "does not match the request")
}

pub(crate) struct Clients(pub(crate) Arc<Link>);

impl RaftNetworkFactory<Types> for Clients {
    type Network = Client;

    async fn new_client(&mut self, target: u64, node: &Peer) -> Client {
        Client { link: self.0.clone(), target, peer: node.clone() }
    }
}

/// Sends openraft's requests to one node.
pub(crate) struct Client {
    link: Arc<Link>,
    target: u64,
    peer: Peer,
}

type RpcResult<T, E = openraft::error::Infallible> = Result<T, RPCError<u64, Peer, RaftError<u64, E>>>;

impl Client {
    async fn ask<T>(
        &self,
        rpc: Rpc,
        body: Request,
        read: impl FnOnce(Response) -> Result<T>,
    ) -> Result<T, Unreachable> {
        if matches!(rpc, Rpc::Append | Rpc::Snapshot) && self.link.silence.holds() {
            let why = "no majority answers this leader: it stops sending, so that another one can be elected";
            return Err(Unreachable::new(&Error::unavailable(codes::LEADER_SILENT, why)));
        }
        let answer = self.link.ask(self.target, &self.peer, rpc, body).await;
        let answer = answer.and_then(|answer| match answer {
            Response::Failure(failure) => Err(failed(failure)),
            answer => read(answer),
        });
        if answer.is_ok() {
            self.link.answers.answered(self.target);
        }
        answer.map_err(|cause| {
            tracing::debug!(node = self.target, ?rpc, %cause, "no answer");
            Unreachable::new(&cause)
        })
    }
}

impl Client {
    /// The error for a member that has lost entries it acknowledged. It cannot be trusted or used any
    /// further.
    fn has_lost_entries(&self) -> Error {
        let (node, address) = (self.target, &self.peer.address);
        let why = format!("node {node} at {address} has lost entries that it had acknowledged");
        let error = Error::corrupt(codes::ACKNOWLEDGED_ENTRIES_LOST, why).help(error::REPLACE_NODE);
        tracing::error!("{error}");
        error
    }
}

impl RaftNetwork<Types> for Client {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        _option: RPCOption,
    ) -> RpcResult<AppendEntriesResponse<u64>> {
        self.link.answers.asked(self.target, rpc.vote.leader_id.term);
        let body = Request::Append(wire::append_to_wire(&rpc));
        let read = |answer| {
            let Response::Append(reply) = answer else { return Err(unexpected_response()) };
            let reply = wire::append_reply_from_wire(reply)?;
            let conflicts = matches!(reply, AppendEntriesResponse::Conflict);
            if conflicts && self.link.answers.has_acknowledged(self.target, rpc.prev_log_id) {
                return Err(self.has_lost_entries());
            }
            Ok(reply)
        };
        let reply = self.ask(Rpc::Append, body, read).await?;
        if matches!(reply, AppendEntriesResponse::Success) {
            let newest = rpc.entries.last().map(|entry| entry.log_id).or(rpc.prev_log_id);
            self.link.answers.acknowledged(self.target, newest);
        }
        Ok(reply)
    }

    async fn install_snapshot(
        &mut self,
        rpc: InstallSnapshotRequest<Types>,
        _option: RPCOption,
    ) -> RpcResult<InstallSnapshotResponse<u64>, InstallSnapshotError> {
        let piece = SnapshotSegmentId { id: rpc.meta.snapshot_id.clone(), offset: rpc.offset };
        let body = Request::Snapshot(wire::snapshot_to_wire(rpc));
        let read = |answer| match answer {
            Response::Snapshot(reply) => {
                // Without a vote the pieces came out of order.
                reply.vote.map(|vote| wire::vote_from_wire(Some(vote))).transpose()
            }
            _ => Err(unexpected_response()),
        };
        match self.ask(Rpc::Snapshot, body, read).await? {
            Some(vote) => Ok(InstallSnapshotResponse { vote }),
            None => {
                let expect = SnapshotSegmentId { id: piece.id.clone(), offset: 0 };
                let mismatch = SnapshotMismatch { expect, got: piece };
                let source = RaftError::APIError(InstallSnapshotError::SnapshotMismatch(mismatch));
                Err(RPCError::RemoteError(RemoteError::new(self.target, source)))
            }
        }
    }

    async fn vote(&mut self, rpc: VoteRequest<u64>, _option: RPCOption) -> RpcResult<VoteResponse<u64>> {
        let body = Request::Vote(wire::vote_request_to_wire(&rpc));
        let read = |answer| match answer {
            Response::Vote(reply) => wire::vote_reply_from_wire(reply),
            _ => Err(unexpected_response()),
        };
        Ok(self.ask(Rpc::Vote, body, read).await?)
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(self.link.retry_after))
    }
}
