//! Queries that only the leader can answer: handled locally on the leader, and forwarded to it otherwise.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use conveyor_model::{Error, PipelineId, Result};
use conveyor_net::limits::MAX_CONTROL_MESSAGE;
use conveyor_net::{Expect, Guard, PeerName, Role, Traffic};
use conveyor_proto::v1;
use conveyor_proto::v1::forward_client::ForwardClient;
use conveyor_proto::v1::forward_server::Forward;
use conveyor_raft::NodeAddress;
use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::{Semaphore, SemaphorePermit, oneshot};
use tokio::time::{Instant, timeout_at};
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use super::queries::cluster_status;
use super::types::ClusterStatus;
use crate::codes;
use crate::controller::view;
use crate::hub::{Hub, Leading};
use crate::input::Input;
use crate::logs::page::LogQuery;
use crate::network::Net;
use crate::services::{INQUIRY_WITHIN, Inquiry, RowInquiry};

/// How long a query waits for a leader.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// How long a query to all routers waits for unresponsive ones.
const OTHERS_WITHIN: Duration = Duration::from_secs(2);

/// Timeout for asking the others whether this router is still a member.
const TAKES_PART_WITHIN: Duration = Duration::from_secs(1);

/// Pause before the leader is looked for again.
const LOOK_AGAIN: Duration = Duration::from_millis(50);

/// Requests for rows that the leader has open at a time. Further ones fail.
const MAX_ROW_REQUESTS: usize = 64;

/// A query for the leader. Log lines are served by any router that has them.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Question {
    Pipelines,
    Pipeline(PipelineId),
    Sidecars,
    Cluster,
    /// The figures of all pipelines, or all measurements of one.
    Measured(Option<PipelineId>),
    /// `Option<Timeline>`.
    Timeline(PipelineId),
    LogExcerpts(LogQuery),
    /// The status of a router's most recent restore; any router answers.
    Restore,
    /// Has a sidecar contact a service.
    Service(Box<Inquiry>),
    /// Has a sidecar work on rows.
    Rows(Box<RowInquiry>),
    AddRouter {
        id: u64,
        address: String,
        expect: Option<u64>,
    },
    PromoteRouter {
        id: u64,
    },
    RemoveRouter {
        id: u64,
        expect: Option<u64>,
    },
}

impl Question {
    /// Whether to retry after this error: no leader received the query, or it is read-only and the known
    /// leader is gone.
    fn may_retry(&self, error: &Error) -> bool {
        let changes =
            matches!(self, Self::AddRouter { .. } | Self::PromoteRouter { .. } | Self::RemoveRouter { .. })
                || matches!(self, Self::Rows(inquiry) if inquiry.request.operation.is_change());
        error.code() == codes::NOT_LEADER || (!changes && error.code() == codes::ROUTER_UNANSWERED)
    }
}

/// Asks the leader.
pub(crate) struct LeaderClient {
    hub: Arc<Hub>,
    net: Net,
    channels: Mutex<BTreeMap<(u64, String), Channel>>,
    /// Serializes membership changes.
    turns: Semaphore,
    /// Permits for requests for rows.
    rows: Semaphore,
}

impl LeaderClient {
    pub(crate) fn new(hub: Arc<Hub>, net: Net) -> Self {
        Self {
            hub,
            net,
            channels: Mutex::default(),
            turns: Semaphore::new(1),
            rows: Semaphore::new(MAX_ROW_REQUESTS),
        }
    }

    pub(crate) fn hub(&self) -> &Arc<Hub> {
        &self.hub
    }

    /// Sends a query to the current leader.
    pub(crate) async fn ask<T: DeserializeOwned>(&self, question: &Question) -> Result<T> {
        read(&self.ask_bytes(question).await?)
    }

    /// Like [`Self::ask`], but returns the answer's JSON unread.
    pub(crate) async fn ask_bytes(&self, question: &Question) -> Result<Vec<u8>> {
        self.check_membership().await?;
        let work = if matches!(question, Question::Service(_) | Question::Rows(_)) {
            INQUIRY_WITHIN
        } else {
            Duration::ZERO
        };
        let deadline = Instant::now() + ANSWER_WITHIN;
        loop {
            match self.ask_once(question, deadline + work).await {
                Err(error) if question.may_retry(&error) && Instant::now() < deadline => {
                    tokio::time::sleep(LOOK_AGAIN).await;
                }
                answer => return answer,
            }
        }
    }

    /// Checks whether this router was removed, if it knows no leader. Removed routers are not notified.
    ///
    /// # Errors
    /// `router-removed`, listing the current routers.
    pub(crate) async fn check_membership(&self) -> Result<()> {
        let log = self.hub.log();
        if self.hub.leading().is_some() || log.leadership().leader.is_some() {
            return Ok(());
        }
        let (me, deadline) = (log.identity().node, Instant::now() + TAKES_PART_WITHIN);
        let others: Vec<NodeAddress> =
            log.status().members.into_iter().map(|m| m.member).filter(|m| m.id != me).collect();
        let mut answers: FuturesUnordered<_> =
            others.iter().map(|m| self.ask_other(m, &Question::Cluster, deadline)).collect();
        while let Some(answer) = answers.next().await {
            // Only the leader answers, so the response is authoritative.
            let Ok(cluster) = answer.and_then(|bytes| read::<ClusterStatus>(&bytes)) else { continue };
            return if cluster.routers.iter().any(|r| r.id == me) {
                Ok(())
            } else {
                Err(removed(me, &cluster))
            };
        }
        Ok(())
    }

    /// The answer of the control loop here, if this router leads.
    pub(crate) async fn ask_here<T: DeserializeOwned>(&self, question: view::Question) -> Result<Option<T>> {
        let Some(leading) = self.hub.leading() else { return Ok(None) };
        let answer = look(&leading, question).await?;
        serde_json::from_value(answer).map(Some).map_err(|e| {
            Error::runtime(codes::ANSWER_MALFORMED, "the control loop's answer cannot be read").because(e)
        })
    }

    async fn ask_once(&self, question: &Question, deadline: Instant) -> Result<Vec<u8>> {
        if let Some(leading) = self.hub.leading() {
            return self.answer(&leading, question).await;
        }
        let me = self.hub.log().identity().node;
        let leader = self.hub.log().leadership().leader.filter(|l| l.id != me).ok_or_else(not_leader)?;
        self.ask_other(&leader, question, deadline).await
    }

    /// The responses of all other routers that answer in time.
    pub(crate) async fn ask_others<T: DeserializeOwned>(&self, question: &Question) -> Vec<T> {
        let deadline = Instant::now() + OTHERS_WITHIN;
        let me = self.hub.log().identity().node;
        let members = self.hub.log().status().members.into_iter().map(|m| m.member);
        let others: Vec<NodeAddress> = members.filter(|m| m.id != me).collect();
        let answers = join_all(others.iter().map(|m| self.ask_other(m, question, deadline))).await;
        let told = |(router, answer): (&NodeAddress, Result<Vec<u8>>)| {
            let read = answer.and_then(|bytes| read(&bytes));
            read.inspect_err(
                |error| tracing::debug!(router = router.id, %error, "the router's answer is skipped"),
            )
            .ok()
        };
        others.iter().zip(answers).filter_map(told).collect()
    }

    async fn ask_other(
        &self,
        router: &NodeAddress,
        question: &Question,
        deadline: Instant,
    ) -> Result<Vec<u8>> {
        let request = serde_json::to_vec(question)
            .map_err(|e| Error::runtime(codes::NOT_JSON, "a request cannot be written as JSON").because(e))?;
        let mut client = ForwardClient::new(self.channel(router)?)
            .max_decoding_message_size(MAX_CONTROL_MESSAGE)
            .max_encoding_message_size(MAX_CONTROL_MESSAGE);
        let reply = timeout_at(deadline, client.ask(v1::Question { request, to: Some(router.id) })).await;
        let away = || {
            let why = format!("router {} at {} does not answer", router.id, router.address);
            Error::unavailable(codes::ROUTER_UNANSWERED, why)
        };
        let reply =
            reply.map_err(|_| away())?.map_err(|status| away().because(status.message().to_owned()))?;
        match reply.into_inner().reply {
            Some(v1::reply::Reply::Answer(answer)) => Ok(answer),
            Some(v1::reply::Reply::Error(error)) => Err(error.into()),
            None => Err(away()),
        }
    }

    fn channel(&self, router: &NodeAddress) -> Result<Channel> {
        let key = (router.id, router.address.clone());
        let mut channels = self.channels.lock();
        if let Some(known) = channels.get(&key) {
            return Ok(known.clone());
        }
        let expect = Expect::Name(PeerName::new(Role::Router, router.id.to_string())?);
        let made = self.net.dialer.channel(&router.address, expect, Traffic::Control)?;
        channels.insert(key, made.clone());
        Ok(made)
    }

    /// Answers as the leader.
    async fn answer(&self, leading: &Leading, question: &Question) -> Result<Vec<u8>> {
        let log = self.hub.log();
        match question {
            Question::Pipelines => json(&look(leading, view::Question::Pipelines).await?),
            Question::Pipeline(id) => json(&look(leading, view::Question::Pipeline(id.clone())).await?),
            Question::Sidecars => json(&look(leading, view::Question::Sidecars).await?),
            Question::Cluster => json(&cluster_status(log)),
            Question::LogExcerpts(query) => json(&self.hub.logs.excerpts(query)),
            Question::Timeline(id) => json(&look(leading, view::Question::Timeline(id.clone())).await?),
            Question::Measured(only) => json(&look(leading, view::Question::Measured(only.clone())).await?),
            Question::Restore => json(&self.hub.restores.status()),
            Question::Service(inquiry) => inquiry.answer(leading).await,
            Question::Rows(inquiry) => {
                let _permit = self.rows.try_acquire().map_err(|_| {
                    let why = format!("{MAX_ROW_REQUESTS} requests for rows are in progress");
                    Error::exhausted(codes::TOO_MANY_ROW_REQUESTS, why).help("try again")
                })?;
                inquiry.answer(leading).await
            }
            Question::AddRouter { id, address, expect } => {
                let _turn = self.turn(*expect).await?;
                json(&log.add_learner(&NodeAddress { id: *id, address: address.clone() }).await?)
            }
            Question::PromoteRouter { id } => {
                let _turn = self.turn(None).await?;
                json(&log.promote(*id).await?)
            }
            // A retry after the leader has removed itself finds the removal done.
            Question::RemoveRouter { id, .. } if log.member(*id).is_err() => json(&()),
            Question::RemoveRouter { id, expect } => {
                let _turn = self.turn(*expect).await?;
                json(&log.remove(*id).await?)
            }
        }
    }

    /// Takes the membership lock and checks that the members are those the caller saw. Only the leader
    /// changes them, so nothing can intervene between this check and the change.
    async fn turn(&self, expect: Option<u64>) -> Result<SemaphorePermit<'_>> {
        let turn = self.turns.acquire().await.map_err(|_| not_leader())?;
        match expect {
            Some(expect) if expect != cluster_status(self.hub.log()).tag() => {
                Err(Error::fenced(codes::STALE_CLUSTER, "the set of routers has changed"))
            }
            _ => Ok(turn),
        }
    }
}

/// Queries the control loop's state.
pub(crate) async fn look(leading: &Leading, question: view::Question) -> Result<serde_json::Value> {
    let (send, answer) = oneshot::channel();
    let sent = leading.inputs.send(Input::Look(question, send)).await;
    sent.map_err(|_| not_leader())?;
    answer.await.map_err(|_| not_leader())
}

fn read<T: DeserializeOwned>(answer: &[u8]) -> Result<T> {
    serde_json::from_slice(answer)
        .map_err(|e| Error::runtime(codes::ANSWER_MALFORMED, "a router's answer cannot be read").because(e))
}

fn json(value: &impl Serialize) -> Result<Vec<u8>> {
    serde_json::to_vec(value)
        .map_err(|e| Error::runtime(codes::NOT_JSON, "an answer cannot be written as JSON").because(e))
}

fn removed(me: u64, cluster: &ClusterStatus) -> Error {
    let left: Vec<_> = cluster.routers.iter().map(|r| format!("router {} at {}", r.id, r.address)).collect();
    let why = format!("router {me} was removed from the cluster and no longer has its state");
    Error::unavailable(codes::ROUTER_REMOVED, why).help(format!(
        "ask a current member, and stop this router; the members are (gRPC addresses): {}",
        left.join(", ")
    ))
}

fn not_leader() -> Error {
    Error::unavailable(codes::NOT_LEADER, "no router leads the cluster now")
        .help("check that a majority of the routers are running and can reach each other")
}

/// Answers other routers.
pub(crate) struct ForwardService {
    leader_client: Arc<LeaderClient>,
    guard: Guard,
}

impl ForwardService {
    pub(crate) fn new(leader_client: Arc<LeaderClient>, guard: Guard) -> Self {
        Self { leader_client, guard }
    }

    async fn answer(&self, request: &[u8]) -> Result<Vec<u8>> {
        let question: Question = serde_json::from_slice(request).map_err(|e| {
            Error::runtime(codes::QUESTION_MALFORMED, "a request from another router cannot be read")
                .because(e)
        })?;
        match &question {
            Question::LogExcerpts(query) => return json(&self.leader_client.hub.logs.excerpts(query)),
            Question::Restore => return json(&self.leader_client.hub.restores.status()),
            _ => {}
        }
        let leading = self.leader_client.hub.leading().ok_or_else(not_leader)?;
        self.leader_client.answer(&leading, &question).await
    }
}

#[tonic::async_trait]
impl Forward for ForwardService {
    async fn ask(&self, request: Request<v1::Question>) -> Result<Response<v1::Reply>, Status> {
        self.guard.peer_of(request.extensions(), &[Role::Router])?;
        let me = self.leader_client.hub.log().identity().node;
        if let Some(other) = request.get_ref().to.filter(|to| *to != me) {
            return Err(Status::unavailable(format!("this is router {me}, not {other}")));
        }
        let reply = match self.answer(&request.into_inner().request).await {
            Ok(answer) => v1::reply::Reply::Answer(answer),
            Err(error) => v1::reply::Reply::Error((&error).into()),
        };
        Ok(Response::new(v1::Reply { reply: Some(reply) }))
    }
}
