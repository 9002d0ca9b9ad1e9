//! The router process: opens the log, serves requests, leads when elected, and shuts down on request.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use conveyor_model::{Error, Result};
use conveyor_net::limits::{self, MAX_CONTROL_MESSAGE};
use conveyor_net::{Callers, Exposure, Listener, Traffic, serve_http};
use conveyor_proto::v1::control_server::ControlServer;
use conveyor_proto::v1::forward_server::ForwardServer;
use conveyor_proto::v1::raft_server::RaftServer;
use conveyor_raft::ReplicatedLog;
use conveyor_store::Store;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::background::Background;
use crate::config::{Config, Options, RouterComponents};
use crate::control::forward::{ForwardService, LeaderClient};
use crate::control::{Backend, Control, Parts};
use crate::controller::LeaderContext;
use crate::hub::Hub;
use crate::network::Net;
use crate::sidecars::service::ControlService;
use crate::transport::RaftService;
use crate::{leadership, node, services};

/// Grace period for open connections at shutdown.
const LET_GO: Duration = Duration::from_millis(500);

/// Interval for checking that the log's directory still exists.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// A running router.
pub struct Router {
    log: Arc<ReplicatedLog>,
    hub: Arc<Hub>,
    control: Control,
    tasks: TaskTracker,
    stop: CancellationToken,
    address: SocketAddr,
    http: Option<SocketAddr>,
    /// Why its log has stopped, if it has.
    failure: Arc<Mutex<Option<Error>>>,
}

/// Runs a router until `shutdown` is cancelled. A leader then hands over the lead.
///
/// # Errors
/// If its data directory, the store or an address cannot be used, or the log's node stops.
pub async fn run(config: Config, components: RouterComponents, shutdown: CancellationToken) -> Result<()> {
    run_with(config, &Options::default(), components, shutdown).await
}

/// [`run`] with options.
pub async fn run_with(
    config: Config,
    options: &Options,
    components: RouterComponents,
    shutdown: CancellationToken,
) -> Result<()> {
    let router = Router::start_with(config, options, components).await?;
    let ended = router.stop.clone();
    // Both are cancel-safe.
    tokio::select! {
        () = shutdown.cancelled() => if router.log.hand_over().await {
            tracing::info!("another router has taken over the lead");
        },
        () = ended.cancelled() => {}
    }
    let failure = router.failure.clone();
    router.shutdown().await?;
    // Report the failure to the process's supervisor.
    failure.lock().take().map_or(Ok(()), Err)
}

impl Router {
    /// Starts one.
    pub async fn start(config: Config, components: RouterComponents) -> Result<Self> {
        Self::start_with(config, &Options::default(), components).await
    }

    /// Starts one with options.
    pub async fn start_with(config: Config, options: &Options, components: RouterComponents) -> Result<Self> {
        let net = Net::load(&config, &options.http)?;
        let exposure = Exposure {
            what: "the router's gRPC service",
            address: config.grpc,
            callers: Callers::Peers,
            tokens: config.tokens.is_some(),
            insecure: config.insecure,
        };
        let listener = Listener::bind(&exposure, net.tls.clone()).await?;
        let address = listener.local_address()?;
        let store = Arc::new(Store::open(&config.store)?);
        let log = node::open(&config, net.clone(), &components.disk_name).await?;
        let hub = Arc::new(Hub::new(log.clone(), components.journal.clone(), &components.disk_name));
        let leader_client = Arc::new(LeaderClient::new(hub.clone(), net.clone()));
        let registry = services::through_sidecars(components.registry, &leader_client);
        let (tasks, stop) = (TaskTracker::new(), CancellationToken::new());
        let location = config.store.location.clone();
        let control = Control::new(Parts {
            backend: Backend::Cluster(leader_client.clone()),
            commits: Default::default(),
            isolation: options.isolation.clone(),
            store: store.clone(),
            place: config.store.clone(),
            registry: registry.clone(),
            clock: components.clock.clone(),
            background: Background { tasks: tasks.clone(), stop: stop.clone() },
            parallelism: config.settings.parallelism,
        });
        let rest = match config.http {
            Some(http) => Some(listen_for_rest(&config, http, &net).await?),
            None => None,
        };
        let http = rest.as_ref().map(Listener::local_address).transpose()?;
        let service = ControlService::new(leader_client.clone(), net.guard.clone(), store.clone(), location);
        let world = LeaderContext {
            log: log.clone(),
            store,
            clock: components.clock.clone(),
            settings: config.settings.clone(),
            rebalance_after: options.rebalance_after,
            logs: hub.logs.clone(),
            registry,
        };
        tasks.spawn(serve(net.clone(), listener, service, leader_client, stop.clone()));
        crate::rest::export_metrics(&control);
        if let Some(listener) = rest {
            let routes = crate::rest::router(control.clone(), net.guard.clone());
            tasks.spawn(serve_http(listener, options.http.prefix.serve(routes), stop.clone()));
        }
        tasks.spawn(stop.clone().run_until_cancelled_owned(control.clone().plan_waiting()));
        tasks.spawn(net.watch(stop.clone()));
        tasks.spawn(node::bootstrap(log.clone(), config.peers.clone(), stop.clone()));
        let (ended, follow) = (stop.clone(), leadership::follow(world, hub.clone(), stop.clone()));
        let failure = Arc::new(Mutex::new(None));
        let (failed, watched) = (failure.clone(), log.clone());
        tasks.spawn(async move {
            // Cancel-safe: the router ends after either.
            let followed = tokio::select! {
                followed = follow => followed,
                gone = without_directory(&watched) => Err(gone),
            };
            *failed.lock() = followed.err();
            ended.cancel();
        });
        tracing::info!(node = config.node, %address, ?http, "the router is serving");
        Ok(Self { log, hub, control, tasks, stop, address, http, failure })
    }

    /// Where it serves gRPC.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Where it serves REST, if it does.
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.http
    }

    /// Its façade for cluster operations.
    pub fn control(&self) -> &Control {
        &self.control
    }

    /// Whether it leads and serves sidecars.
    pub fn leads(&self) -> bool {
        self.hub.leading().is_some()
    }

    /// Its node of the log.
    pub fn log(&self) -> &Arc<ReplicatedLog> {
        &self.log
    }

    /// Stops everything and releases the data directory.
    ///
    /// # Errors
    /// Currently none. Acknowledged changes are durable in any case.
    pub async fn shutdown(self) -> Result<()> {
        self.stop.cancel();
        self.tasks.close();
        self.log.shutdown().await;
        self.tasks.wait().await;
        Ok(())
    }
}

/// Waits until the log's directory is gone.
async fn without_directory(log: &ReplicatedLog) -> Error {
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        if let Err(gone) = log.check_directory() {
            return gone;
        }
    }
}

async fn listen_for_rest(config: &Config, address: SocketAddr, net: &Net) -> Result<Listener> {
    let exposure = Exposure {
        what: "the REST API",
        address,
        callers: Callers::Rest,
        tokens: config.tokens.is_some(),
        insecure: config.insecure,
    };
    Listener::bind(&exposure, net.http_tls.clone().or(net.tls.clone())).await
}

async fn serve(
    net: Net,
    listener: Listener,
    control: ControlService,
    leader_client: Arc<LeaderClient>,
    stop: CancellationToken,
) {
    let log = leader_client.hub().log().clone();
    let raft = RaftServer::new(RaftService::new(log, net.guard.clone()))
        .max_decoding_message_size(MAX_CONTROL_MESSAGE)
        .max_encoding_message_size(MAX_CONTROL_MESSAGE);
    let control = ControlServer::new(control)
        .max_decoding_message_size(MAX_CONTROL_MESSAGE)
        .max_encoding_message_size(MAX_CONTROL_MESSAGE);
    let forward = ForwardServer::new(ForwardService::new(leader_client, net.guard))
        .max_decoding_message_size(MAX_CONTROL_MESSAGE)
        .max_encoding_message_size(MAX_CONTROL_MESSAGE);
    let served = limits::server(Traffic::Control)
        .add_service(raft)
        .add_service(control)
        .add_service(forward)
        .serve_with_incoming_shutdown(listener, stop.cancelled());
    let late = async {
        stop.cancelled().await;
        tokio::time::sleep(LET_GO).await;
    };
    // Both are cancel-safe: connections that do not end by themselves are closed with the process's end.
    tokio::select! {
        served = served => if let Err(error) = served {
            tracing::error!(%error, "the gRPC service has ended");
        },
        () = late => {}
    }
    stop.cancel();
}
