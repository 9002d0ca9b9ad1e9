//! The agent: stays connected to the leading router, executes its commands, and reports back.

mod clusters;
mod search;
mod session;

use std::sync::Arc;
use std::time::Duration;

use conveyor_engine::Compute;
use conveyor_model::retry::jitter_seed;
use conveyor_model::{Error, Result};
use conveyor_net::{Dialer, Expect, Role, Traffic};
use conveyor_proto::v1;
use conveyor_proto::v1::control_client::ControlClient;
use conveyor_proto::v1::sidecar_message::Message as ToRouter;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;

use crate::codes;
use crate::host::Host;
use crate::members::{MemberEvent, Members};
use clusters::Clusters;
use search::Search;
use session::Session;

/// Time without a router before a warning is logged; an election takes about this long.
const WARN_AFTER: Duration = Duration::from_secs(2);
/// Time between two such warnings.
const WARN_EVERY: Duration = Duration::from_secs(60);
/// Timeout for reading the store id before contacting a router.
const STORE_WITHIN: Duration = Duration::from_secs(1);
/// The metadata key under which a follower names the leader.
const LEADER: &str = "conveyor-leader";
/// The metadata key of a refusal because of the store's id.
const OTHER_STORE: &str = "conveyor-other-store";
/// The metadata key with the number of a sidecar's search for the leader.
const SEARCH: &str = "conveyor-search";

pub(crate) enum SessionEnd {
    /// Nothing runs here any more, so the process may exit.
    Drained,
    /// The connection is lost, or the router must be ignored.
    Lost(Error),
}

pub(crate) struct Agent {
    host: Arc<Host>,
    dialer: Dialer,
    /// `host:port` at which others reach this process.
    endpoint: String,
    members: Members,
    news: mpsc::UnboundedReceiver<MemberEvent>,
    clusters: Clusters,
    /// The highest term seen in the current cluster.
    term: u64,
    /// How many searches for a leader have begun.
    searches: u64,
    /// Services discovered on this host.
    services: watch::Receiver<Vec<v1::FoundService>>,
    /// The current session's inquiries that are being answered.
    inquiries: JoinSet<v1::InquiryReply>,
}

impl Agent {
    pub(crate) fn new(
        host: Arc<Host>,
        dialer: Dialer,
        endpoint: String,
        compute: Compute,
        services: watch::Receiver<Vec<v1::FoundService>>,
    ) -> Self {
        let (members, news) = Members::new(host.clone(), compute);
        Self {
            host,
            dialer,
            endpoint,
            members,
            news,
            clusters: Clusters::default(),
            term: 0,
            searches: 0,
            services,
            inquiries: JoinSet::new(),
        }
    }

    /// Serves the routers until the process is drained, or until `stop`.
    /// Fails with `drain-timeout` if the routers did not release the process in time.
    pub(crate) async fn run(&mut self, drain: CancellationToken, stop: CancellationToken) -> Result<()> {
        let within = self.host.config.drain_within;
        let late = async {
            drain.cancelled().await;
            tokio::time::sleep(within).await;
        };
        // Every branch is cancel-safe in the only way that matters here: the process ends after any of them.
        let ended = tokio::select! {
            () = self.serve(&drain) => Ok(()),
            () = stop.cancelled() => Ok(()),
            () = late => Err(Error::unavailable(codes::DRAIN_TIMEOUT, "the routers did not release this sidecar in time")
                .help("its tasks restart elsewhere; check `conveyorctl cluster status`")),
        };
        self.members.stop_all().await;
        ended
    }

    /// Runs one session after another.
    async fn serve(&mut self, drain: &CancellationToken) {
        let mut lost = None;
        while let Some(session) = self.seek(lost.take(), drain).await {
            let router = session.router.clone();
            tracing::info!(%router, "attached");
            self.host.status.attach(true);
            let over = self.hold(session, drain).await;
            self.host.status.attach(false);
            self.inquiries = JoinSet::new();
            match over {
                SessionEnd::Drained => return,
                SessionEnd::Lost(error) => {
                    tracing::warn!(%error, "lost the router; looking for the leader");
                    lost = Some(router);
                }
            }
        }
    }

    /// Tries all routers until one accepts this sidecar, the `lost` one last. `None` if the process is
    /// shutting down and runs nothing, so that there is nothing to drain.
    async fn seek(&mut self, lost: Option<String>, drain: &CancellationToken) -> Option<Session> {
        self.searches += 1;
        let mut search = Search::new(Instant::now(), self.host.routers.all(), lost.as_deref(), jitter_seed());
        let mut asked = FuturesUnordered::new();
        let mut warn_at = Instant::now() + WARN_AFTER;
        loop {
            asked.extend(search.due(Instant::now()).into_iter().map(|router| self.ask(router)));
            let idle = self.members.running().is_empty();
            let next = search.next().map_or(warn_at, |next| next.min(warn_at));
            // Every branch is cancel-safe: queues keep their items, and pending requests continue.
            let (router, answer) = tokio::select! {
                Some(answer) = asked.next() => answer,
                Some(news) = self.news.recv() => {
                    // It is sent to the next router if it is still valid then.
                    self.note(&news);
                    continue;
                }
                () = drain.cancelled(), if idle => return None,
                () = sleep_until(next) => {
                    if Instant::now() >= warn_at {
                        tracing::warn!("{}", alone(&search.reasons()));
                        warn_at = Instant::now() + WARN_EVERY;
                    }
                    continue;
                }
            };
            let refused = match answer {
                Ok(session) if session.is_other_cluster => match self.change_cluster(&session).await {
                    Ok(()) => {
                        // Pending requests describe what has just been stopped.
                        asked.clear();
                        search = Search::new(Instant::now(), self.host.routers.all(), None, jitter_seed());
                        continue;
                    }
                    Err(error) => error.into(),
                },
                Ok(session) => match self.catch_up(&session).await {
                    Ok(()) => return Some(session),
                    Err(error) => error.into(),
                },
                Err(refused) => refused,
            };
            let why = refused.error.cause_text().unwrap_or_else(|| refused.error.message().to_owned());
            search.refused(Instant::now(), &router, why, refused.leader);
        }
    }

    /// Asks a router to accept this sidecar in its current state.
    fn ask(&self, router: String) -> impl Future<Output = (String, Result<Session, Refused>)> + use<> {
        let (host, dialer, mut hello) = (self.host.clone(), self.dialer.clone(), self.hello());
        let search = self.searches;
        async move {
            let asking = async {
                let channel = dialer.connect(&router, Expect::Role(Role::Router), Traffic::Control).await?;
                hello.store = store_id(&host).await;
                Session::open(client(channel), &router, hello, search).await
            };
            let answer = asking.await;
            if answer.as_ref().is_err_and(|refused| refused.has_other_store) {
                host.store.forget_id();
            }
            (router, answer)
        }
    }

    fn hello(&self) -> v1::SidecarHello {
        let Host { config, policy, components, .. } = self.host.as_ref();
        let names = |all: Vec<&&'static str>| all.into_iter().map(|name| (*name).to_owned()).collect();
        v1::SidecarHello {
            sidecar: config.id.clone(),
            boot: components.boot.clone(),
            endpoint: self.endpoint.clone(),
            labels: config.labels.clone().into_iter().collect(),
            sources: names(components.registry.sources.keys().collect()),
            sinks: names(components.registry.sinks.keys().collect()),
            lookups: names(components.registry.lookups.keys().collect()),
            memory_bytes: config.memory_bytes,
            cores: u32::try_from(config.worker_threads).unwrap_or(u32::MAX),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            services: self.services.borrow().clone(),
            running: self.members.running(),
            term: self.term,
            cluster: self.clusters.current.clone(),
            store: None,
            level: config.level,
            serves_rows: true,
            only_services: policy.only_services,
            starts_processes: policy.allow_python,
            discovery_ports: (config.discovery_ports.as_ref())
                .map(|ports| v1::PortRange { first: (*ports.start()).into(), last: (*ports.end()).into() }),
        }
    }

    /// Records a member's event and returns the message to forward to the router, if any.
    fn note(&mut self, news: &MemberEvent) -> Option<ToRouter> {
        match news {
            MemberEvent::Report(id, incarnation, report) => {
                self.members.note(id, *incarnation, report).map(ToRouter::Report)
            }
            MemberEvent::Ended(id, incarnation) => self.members.ended(id, *incarnation).then(|| {
                ToRouter::Stopped(v1::Stopped { pipeline: Some(id.into()), incarnation: incarnation.0 })
            }),
        }
    }
}

/// The id of this process's store, empty if it has none; `None` if the store is unavailable.
async fn store_id(host: &Host) -> Option<String> {
    let found = tokio::time::timeout(STORE_WITHIN, host.store.id()).await;
    found.ok()?.ok().map(Option::unwrap_or_default)
}

fn alone(reasons: &str) -> Error {
    let what = format!("no router accepts this sidecar ({reasons})");
    Error::unavailable(codes::NO_ROUTER, what)
        .help("it keeps retrying; are the routers up, is CLUSTER_ENDPOINT right, and do both sides use TLS?")
}

fn client(channel: Channel) -> ControlClient<Channel> {
    ControlClient::new(channel).max_decoding_message_size(conveyor_net::limits::MAX_CONTROL_MESSAGE)
}

/// Why a router rejected this sidecar.
pub(crate) struct Refused {
    pub(crate) error: Error,
    /// The leader, if the router named one.
    pub(crate) leader: Option<String>,
    has_other_store: bool,
}

impl From<Error> for Refused {
    fn from(error: Error) -> Self {
        Self { error, leader: None, has_other_store: false }
    }
}

impl From<tonic::Status> for Refused {
    fn from(status: tonic::Status) -> Self {
        let leader = status.metadata().get(LEADER).and_then(|v| v.to_str().ok()).map(str::to_owned);
        let error = Error::unavailable(codes::ROUTER_REFUSED, "the router does not accept this sidecar")
            .because(status.message().to_owned());
        Self { error, leader, has_other_store: status.metadata().contains_key(OTHER_STORE) }
    }
}
