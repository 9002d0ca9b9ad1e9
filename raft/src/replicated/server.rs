//! The receiving end of the transport: verifies the sender, then dispatches to openraft or the batcher.

use std::sync::Arc;
use std::time::Duration;

use conveyor_model::{Error, Kind, Result};
use conveyor_proto::v1::raft_request::Body as Request;
use conveyor_proto::v1::raft_response::Body as Response;
use conveyor_proto::{decode_known, encode, encode_command, v1};
use futures::future::join_all;
use openraft::error::{CheckIsLeaderError, InstallSnapshotError, RaftError};
use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;
use tokio::time::timeout;

use super::batcher::{Batcher, ProposeError};
use super::identity::Identity;
use super::machine::MAX_SNAPSHOT;
use super::store::Reader;
use super::transport::{Link, Reply};
use super::types::{LogId, Peer, Types, batch_from_wire, node_to_wire};
use super::wal::Reached;
use super::wire;
use crate::{codes, error};

type ReadError = RaftError<u64, CheckIsLeaderError<u64, Peer>>;

/// Answers requests of other nodes.
pub(crate) struct Server {
    pub(crate) raft: openraft::Raft<Types>,
    pub(crate) identity: Identity,
    pub(crate) link: Arc<Link>,
    pub(crate) batcher: Batcher,
    pub(crate) reader: Reader,
    /// The newest log level that this node advertises.
    pub(crate) level: u32,
    /// Why this node has halted, if it has.
    pub(crate) halted: Mutex<Option<(Kind, &'static str, String)>>,
}

impl Server {
    /// Answers within `within`, or with a failure.
    pub(crate) async fn serve(&self, request: &[u8], within: Duration) -> Reply {
        let body = match timeout(within, self.answer(request)).await {
            Ok(Ok(body)) => body,
            Ok(Err(failure)) => Response::Failure(failure),
            Err(_) => Response::Failure(failure(v1::FailureKind::Unknown, "not done in time")),
        };
        Reply { bytes: encode(&v1::RaftResponse { body: Some(body) }), level: self.level }
    }

    /// Why this node has halted, if it has.
    pub(crate) fn check_halted(&self) -> Result<()> {
        match &*self.halted.lock() {
            None => Ok(()),
            Some((kind, code, why)) => {
                Err(Error::new(*kind, code, why.clone()).help(if *code == codes::PROTO_UNKNOWN {
                    "run a newer version"
                } else {
                    error::REPLACE_NODE
                }))
            }
        }
    }

    /// The read index: entries below it must be applied before a read that starts now.
    ///
    /// openraft includes the leader's first entry of its term, so commits of earlier leaders are not missed.
    #[allow(clippy::result_large_err, reason = "it is openraft's error, which both callers match at once")]
    pub(crate) async fn read_next(&self) -> Result<u64, ReadError> {
        let (read, _) = self.raft.get_read_log_id().await?;
        Ok(read.map_or(0, |id| id.index + 1))
    }

    async fn answer(&self, request: &[u8]) -> Result<Response, v1::Failure> {
        let (request, strange) = decode_known::<v1::RaftRequest>("request", request).map_err(|e| bad(&e))?;
        self.check_sender(&request).await?;
        match strange {
            // Unknown fields matter only in data that becomes part of the log.
            Some(e) if request.body.as_ref().is_some_and(brings_log) => {
                return Err(self.unreadable(&e).await);
            }
            Some(e) => return Err(bad(&e)),
            None => {}
        }
        // A halted node still reports its identity.
        let introduces = matches!(request.body, Some(Request::Hello(_)));
        if let (false, Err(halted)) = (introduces, self.check_halted()) {
            return Err(failure(v1::FailureKind::Stopped, halted.to_string()));
        }
        let Some(body) = request.body else {
            return Err(failure(v1::FailureKind::Unreadable, "a request of an unknown kind"));
        };
        match body {
            Request::Hello(v1::Hello {}) => Ok(Response::Hello(v1::Introduction {
                disk: self.identity.disk.clone(),
                initialized: self.reader.reached() != Reached::default(),
            })),
            Request::Append(m) => {
                let rpc = match wire::append_from_wire(m) {
                    Ok(rpc) => rpc,
                    Err(e) => return Err(self.unreadable(&e).await),
                };
                if let Some(why) = self.contradiction(&rpc) {
                    self.halt(Kind::Corrupt, codes::COMMITTED_ENTRIES_CONTRADICTED, &why).await;
                    return Err(failure(v1::FailureKind::Refused, why));
                }
                let reply = self.raft.append_entries(rpc).await.map_err(|e| stopped(&e))?;
                Ok(Response::Append(wire::append_reply_to_wire(&reply)))
            }
            Request::Vote(m) => {
                let rpc = wire::vote_request_from_wire(m).map_err(|e| bad(&e))?;
                let asked = rpc.vote;
                let reply = self.raft.vote(rpc).await.map_err(|e| stopped(&e))?;
                if !reply.vote_granted && reply.vote < asked {
                    self.link.silence.refused_vote();
                }
                Ok(Response::Vote(wire::vote_reply_to_wire(&reply)))
            }
            Request::Campaign(v1::Campaign { term }) => {
                if term == super::term::current(&self.raft) {
                    self.raft.trigger().elect().await.map_err(|e| stopped(&e))?;
                }
                Ok(Response::Campaign(v1::Blank {}))
            }
            Request::Snapshot(m) => self.install(m).await,
            Request::Propose(batch) => self.propose(batch).await,
            Request::ReadIndex(v1::ReadIndex {}) => match self.read_next().await {
                Ok(next) => Ok(Response::ReadNext(next)),
                Err(RaftError::APIError(_)) => Err(self.not_leader()),
                Err(RaftError::Fatal(fatal)) => Err(stopped(&fatal)),
            },
        }
    }

    /// Rejects a request whose cluster, node or disk does not match, before anything else is examined.
    async fn check_sender(&self, request: &v1::RaftRequest) -> Result<(), v1::Failure> {
        let me = &self.identity;
        let refused = |why: String| failure(v1::FailureKind::Refused, why);
        if request.cluster != me.cluster {
            return Err(refused(format!("this is cluster {}, not {}", me.cluster, request.cluster)));
        }
        if request.to != me.node {
            return Err(refused(format!("this is node {}, not {}", me.node, request.to)));
        }
        if !request.to_disk.is_empty() && request.to_disk != me.disk {
            let why = format!("node {} is a member with a different data directory than this one", me.node);
            if self.reader.reached() == Reached::default() {
                // An empty disk under the id of a node that has voted: it must never participate.
                self.halt(Kind::Fenced, codes::NODE_DISK_LOST, &why).await;
            }
            return Err(refused(why));
        }
        let membership = self.raft.metrics().borrow().membership_config.clone();
        let known = membership.membership().get_node(&request.from);
        if known.is_some_and(|peer| peer.disk != request.from_disk) {
            let why = format!(
                "node {} is a member with a different data directory than the sender's",
                request.from
            );
            return Err(refused(why));
        }
        Ok(())
    }

    /// Detects leader entries that conflict with one already applied here. That can only happen if a majority
    /// has lost acknowledged data.
    fn contradiction(&self, rpc: &AppendEntriesRequest<Types>) -> Option<String> {
        let applied = self.raft.metrics().borrow().last_applied?;
        let sent = rpc.prev_log_id.iter().chain(rpc.entries.iter().map(|entry| &entry.log_id));
        let other = |id: &&LogId| id.index <= applied.index && id.leader_id.term > applied.leader_id.term;
        let found = sent.into_iter().find(other)?;
        Some(format!(
            "node {} leads with entries that differ from the committed ones, from {} on: some routers were \
             started on older copies of their data directories",
            rpc.vote.leader_id.voted_for.unwrap_or_default(),
            found.index
        ))
    }

    async fn install(&self, m: v1::InstallSnapshot) -> Result<Response, v1::Failure> {
        if m.offset.saturating_add(m.data.len() as u64) > MAX_SNAPSHOT as u64 {
            return Err(failure(v1::FailureKind::Refused, "the snapshot is too large"));
        }
        let rpc = match wire::snapshot_from_wire(m) {
            Ok(rpc) => rpc,
            Err(e) => return Err(self.unreadable(&e).await),
        };
        let vote = match self.raft.install_snapshot(rpc).await {
            Ok(reply) => Some(wire::vote_to_wire(&reply.vote)),
            Err(RaftError::APIError(InstallSnapshotError::SnapshotMismatch(_))) => None,
            Err(RaftError::Fatal(fatal)) => return Err(stopped(&fatal)),
        };
        Ok(Response::Snapshot(v1::InstallSnapshotReply { vote }))
    }

    async fn propose(&self, batch: v1::CommandBatch) -> Result<Response, v1::Failure> {
        let batch = batch_from_wire(batch).map_err(|e| bad(&e))?;
        let one = |command| {
            let bytes = encode_command(&command).len();
            self.batcher.propose(command, bytes)
        };
        let mut outcomes = Vec::with_capacity(batch.commands.len());
        for answer in join_all(batch.commands.into_iter().map(one)).await {
            match answer {
                Ok(outcome) => outcomes.push((&outcome).into()),
                // Earlier commands may have been applied, so "not leader" is only true if none has an outcome
                // yet.
                Err(ProposeError::NotLeader) if outcomes.is_empty() => return Err(self.not_leader()),
                Err(ProposeError::NotLeader) => {
                    return Err(failure(v1::FailureKind::Unknown, "the leader changed"));
                }
                Err(ProposeError::Unknown(why) | ProposeError::Stopped(why)) => {
                    return Err(failure(v1::FailureKind::Unknown, why));
                }
            }
        }
        Ok(Response::Propose(v1::Outcomes { outcomes }))
    }

    fn not_leader(&self) -> v1::Failure {
        let metrics = self.raft.metrics();
        let seen = metrics.borrow();
        let leader = seen.current_leader.filter(|id| *id != self.identity.node);
        let peer = |id| Some(node_to_wire(id, seen.membership_config.membership().get_node(&id)?));
        let mut failure = failure(v1::FailureKind::NotLeader, "this node is not the leader");
        failure.leader = leader.and_then(peer);
        failure
    }

    /// Entries from a newer version cannot be skipped, so this node halts.
    async fn unreadable(&self, cause: &Error) -> v1::Failure {
        if cause.code() == codes::PROTO_UNKNOWN {
            self.halt(Kind::Corrupt, codes::PROTO_UNKNOWN, &cause.to_string()).await;
        }
        bad(cause)
    }

    async fn halt(&self, kind: Kind, code: &'static str, why: &str) {
        tracing::error!(code, why, "this node takes no further part in the log");
        *self.halted.lock() = Some((kind, code, why.to_owned()));
        if let Err(cause) = self.raft.shutdown().await {
            tracing::warn!(%cause, "the log's node did not stop cleanly");
        }
    }
}

/// Whether a request carries data for this node's log.
fn brings_log(body: &Request) -> bool {
    match body {
        Request::Append(append) => !append.entries.is_empty(),
        Request::Snapshot(_) => true,
        Request::Hello(_)
        | Request::Vote(_)
        | Request::Propose(_)
        | Request::ReadIndex(_)
        | Request::Campaign(_) => false,
    }
}

fn failure(kind: v1::FailureKind, message: impl Into<String>) -> v1::Failure {
    v1::Failure { kind: kind.into(), message: message.into(), leader: None }
}

fn bad(cause: &Error) -> v1::Failure {
    failure(v1::FailureKind::Unreadable, cause.to_string())
}

fn stopped(cause: &impl std::fmt::Display) -> v1::Failure {
    failure(v1::FailureKind::Stopped, format!("the node has stopped: {cause}"))
}
