//! The streams of sidecars: hello first, then messages in, messages out, until either side ends.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use conveyor_model::Kind;
use conveyor_net::{Guard, Role};
use conveyor_proto::v1;
use conveyor_proto::v1::control_server::Control;
use conveyor_proto::v1::router_message::Message as Answer;
use conveyor_proto::v1::sidecar_message::Message;
use conveyor_raft::ReplicatedLog;
use conveyor_store::Store;
use futures::{Stream, StreamExt as _, stream};
use tonic::metadata::MetadataValue;
use tonic::{Request, Response, Status, Streaming};

use super::Outbox;
use super::running::running;
use crate::control::forward::LeaderClient;
use crate::hub::Leading;
use crate::input::Input;

/// The metadata key that names the leader.
pub const LEADER: &str = "conveyor-leader";

/// The metadata key of a refusal because of the store's id.
const OTHER_STORE: &str = "conveyor-other-store";
/// The metadata key with the number of a sidecar's search for the leader.
const SEARCH: &str = "conveyor-search";

/// Timeout for a new stream's hello.
const HELLO_WITHIN: Duration = Duration::from_secs(10);

/// Timeout for reading the store id while a sidecar waits.
const STORE_WITHIN: Duration = Duration::from_secs(1);

/// Serves `Attach`, `Running` and `Store`.
pub(crate) struct ControlService {
    leader_client: Arc<LeaderClient>,
    guard: Guard,
    store: Arc<Store>,
    /// Where the store is.
    location: String,
}

impl ControlService {
    pub(crate) fn new(
        leader_client: Arc<LeaderClient>,
        guard: Guard,
        store: Arc<Store>,
        location: String,
    ) -> Self {
        Self { leader_client, guard, store, location }
    }

    /// Rejects a sidecar that uses a different store. Returns false if either side cannot read its store now.
    async fn check_store(&self, hello: &v1::SidecarHello) -> Result<bool, Status> {
        let Some(theirs) = &hello.store else { return Ok(false) };
        let own = &self.leader_client.hub().log().identity().disk;
        let Ok(Ok(ours)) = tokio::time::timeout(STORE_WITHIN, self.store.make_id(own)).await else {
            return Ok(false);
        };
        if ours == *theirs {
            return Ok(true);
        }
        let mut status = Status::failed_precondition(
            "the sidecar's object store differs from the routers': give it their CONVEYOR_STORE; a folder must be \
             on a volume that all of them share",
        );
        status.metadata_mut().insert(OTHER_STORE, MetadataValue::from_static("true"));
        Err(status)
    }

    /// Invites a sidecar of another cluster to join this one, if this one has taken that one's name and store. Any other
    /// cluster may just have got an address of that one's routers.
    async fn invite(
        &self,
        hello: &v1::SidecarHello,
        cluster: v1::ClusterId,
        term: u64,
    ) -> Result<Outgoing, Status> {
        let has_name = hello.cluster.as_ref().is_some_and(|theirs| theirs.name == cluster.name);
        if !has_name || !self.check_store(hello).await? {
            return Err(Status::failed_precondition(
                "the sidecar belongs to another cluster, with another name or a store that cannot be read: restart \
                 it to let it join this one",
            ));
        }
        let welcome = v1::Welcome { cluster: Some(cluster), other_cluster: true, ..Default::default() };
        Ok(Box::pin(stream::iter([Ok(v1::RouterMessage { term, message: Some(Answer::Welcome(welcome)) })])))
    }

    fn not_leader(&self) -> Status {
        let log = self.leader_client.hub().log();
        let leader = log.leadership().leader;
        let mut status = Status::failed_precondition("this router is not the leader");
        let other = leader.filter(|l| l.id != log.identity().node);
        if let Some(address) = other.and_then(|l| MetadataValue::try_from(l.address).ok()) {
            status.metadata_mut().insert(LEADER, address);
        }
        status
    }
}

type Outgoing = Pin<Box<dyn Stream<Item = Result<v1::RouterMessage, Status>> + Send>>;

#[tonic::async_trait]
impl Control for ControlService {
    type AttachStream = Outgoing;

    async fn attach(
        &self,
        request: Request<Streaming<v1::SidecarMessage>>,
    ) -> Result<Response<Outgoing>, Status> {
        let peer = self.guard.peer_of(request.extensions(), &[Role::Sidecar])?;
        let leading = self.leader_client.hub().leading().ok_or_else(|| self.not_leader())?;
        let search = request.metadata().get(SEARCH).and_then(|number| number.to_str().ok()?.parse().ok());
        let mut incoming = request.into_inner();
        let hello = hello(&mut incoming).await?;
        // With TLS, a sidecar's id must match its certificate.
        if peer.is_some_and(|name| !name.covers(Role::Sidecar, &hello.sidecar)) {
            return Err(Status::permission_denied("the certificate belongs to another sidecar"));
        }
        let log = self.leader_client.hub().log().clone();
        let cluster = cluster_id(&log);
        if hello.cluster.as_ref().is_some_and(|theirs| !theirs.is_same(&cluster)) {
            return self.invite(&hello, cluster, leading.term).await.map(Response::new);
        }
        if hello.term > leading.term {
            return Err(self.not_leader());
        }
        // If the store cannot be read now, the sidecar is accepted: it checks again before it starts a member.
        self.check_store(&hello).await?;
        let session = leading.next_session();
        let outbox = Arc::new(Outbox::default());
        let attached = Input::Attached { session, search, hello: Box::new(hello), outbox: outbox.clone() };
        if leading.inputs.send(attached).await.is_err() {
            return Err(self.not_leader());
        }
        let term = leading.term;
        let tasks = leading.tasks.clone();
        tasks.spawn(read(leading, session, incoming));
        let out = stream::unfold((outbox, log), move |(outbox, log)| async move {
            let mut message = outbox.next().await?;
            if let Ok(Answer::Welcome(welcome)) = &mut message {
                welcome.cluster = Some(cluster_id(&log));
            }
            if let Ok(Answer::Pong(pong)) = &mut message {
                pong.routers = log.status().members.into_iter().map(|m| m.member.address).collect();
            }
            Some((message.map(|m| v1::RouterMessage { term, message: Some(m) }), (outbox, log)))
        });
        Ok(Response::new(Box::pin(out)))
    }

    async fn running(
        &self,
        request: Request<v1::RunningRequest>,
    ) -> Result<Response<v1::RunningReply>, Status> {
        self.guard.peer_of(request.extensions(), &[Role::Sidecar])?;
        match running(&self.leader_client, request.into_inner()).await {
            Ok(pipelines) => Ok(Response::new(v1::RunningReply { pipelines })),
            Err(error) if error.kind() == Kind::BadInput => Err(Status::invalid_argument(error.to_string())),
            Err(error) => Err(Status::unavailable(error.to_string())),
        }
    }

    async fn store(&self, request: Request<v1::Done>) -> Result<Response<v1::StoreReply>, Status> {
        self.guard.peer_of(request.extensions(), &[Role::Sidecar])?;
        // The sidecar may have another working directory.
        let location = if self.location.contains("://") {
            self.location.clone()
        } else {
            std::path::absolute(&self.location)?.display().to_string()
        };
        Ok(Response::new(v1::StoreReply { location }))
    }
}

fn cluster_id(log: &ReplicatedLog) -> v1::ClusterId {
    v1::ClusterId { name: log.identity().cluster.clone(), disks: log.disks() }
}

async fn hello(incoming: &mut Streaming<v1::SidecarMessage>) -> Result<v1::SidecarHello, Status> {
    let first = tokio::time::timeout(HELLO_WITHIN, incoming.message()).await;
    let first = first.map_err(|_| Status::deadline_exceeded("no hello in time"))??;
    match first.and_then(|m| m.message) {
        Some(Message::Hello(hello)) if !hello.sidecar.is_empty() && !hello.boot.is_empty() => Ok(hello),
        Some(Message::Hello(_)) => {
            Err(Status::invalid_argument("a hello must name the sidecar and its boot"))
        }
        _ => Err(Status::invalid_argument("the first message must be a hello")),
    }
}

/// Forwards messages to the control loop, with backpressure, until the stream or the leadership ends.
async fn read(leading: Arc<Leading>, session: u64, mut incoming: Streaming<v1::SidecarMessage>) {
    let all = async {
        while let Some(Ok(said)) = incoming.next().await {
            let Some(message) = said.message.map(Box::new) else { continue };
            if leading.inputs.send(Input::Said { session, message }).await.is_err() {
                return;
            }
        }
        // The receiver is gone only if this router no longer leads.
        leading.inputs.send(Input::Detached { session }).await.ok();
    };
    leading.end.run_until_cancelled(all).await;
}
