//! The sidecar process: binds its port, serves Arrow Flight, and follows the routers until shutdown.

use std::sync::Arc;
use std::time::Duration;

use conveyor_connector_flight::NAME as FLIGHT;
use conveyor_control::{RowComponents, RowService};
use conveyor_engine::Compute;
use conveyor_model::Result;
use conveyor_net::{Callers, Dialer, Exposure, Guard, Listener, Role};
use conveyor_store::Store;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::agent::Agent;
use crate::config::{Config, ServicePolicy, SidecarComponents};
use crate::directory::RouterDirectory;
use crate::discover::{self, scan_periodically};
use crate::host::Host;
use crate::http::{Endpoints, Parts};
use crate::routers::Routers;
use crate::service::{Listen, Service};
use crate::status::ProcessStatus;

/// Shutdown signals for a sidecar.
#[derive(Debug, Clone, Default)]
pub struct Shutdown {
    /// What runs here moves elsewhere, then the process ends.
    pub drain: CancellationToken,
    /// The process exits immediately; its tasks restart elsewhere.
    pub stop: CancellationToken,
}

/// Runs a sidecar until shutdown. `ready` is called with its address once it is listening.
///
/// Must be called within a multi-threaded tokio runtime, which does the control work; data tasks get their
/// own threads.
///
/// # Errors
/// `BadInput` for invalid settings: an address that is in use or unprotected, an id that its certificate does
/// not name, or a store that cannot be opened. `drain-timeout` if the routers did not release it.
pub async fn run(
    config: Config,
    components: SidecarComponents,
    shutdown: Shutdown,
    ready: impl FnOnce(std::net::SocketAddr),
) -> Result<()> {
    run_with(config, ServicePolicy::default(), components, shutdown, ready).await
}

/// Like [`run`], with a policy for users' services.
pub async fn run_with(
    config: Config,
    policy: ServicePolicy,
    mut components: SidecarComponents,
    shutdown: Shutdown,
    ready: impl FnOnce(std::net::SocketAddr),
) -> Result<()> {
    policy.restrict(&mut components.registry);
    // From now on connectors do not scan ports themselves.
    discover::publish(&[]);
    if let Some(tls) = &components.tls {
        tls.belongs_to(Role::Sidecar, &config.id)?;
    }
    let listen = Listen {
        address: config.listen,
        tls: components.tls.clone(),
        tokens: components.tokens.clone(),
        insecure: config.insecure,
    };
    let (clock, boot) = (components.clock.clone(), components.boot.clone());
    let service = Service::bind(listen, config.edges.clone(), clock, boot).await?;
    let address = service.address()?;
    let endpoint = config.advertise.clone().unwrap_or_else(|| address.to_string());
    let store = Arc::new(Store::open(&config.store)?);
    let dialer = Dialer::new(components.tls.clone());
    let exchange = service.exchange().clone();
    components.registry.sources.insert(FLIGHT, service.source());
    let over = CancellationToken::new();
    let status = Arc::new(ProcessStatus::default());
    let pages = serve_endpoints(&config, &components, service.guard(), &status, &shutdown, &over).await?;
    let routers = Arc::new(Routers::new(config.routers.clone()));
    let mut serving =
        service.serve(Arc::new(RouterDirectory::new(dialer.clone(), routers.clone(), store.clone())));
    ready(address);
    tracing::info!(%address, id = %config.id, compression = ?config.edges.compression, "listens");
    let compute = Compute::start(config.worker_threads)?;
    let room = conveyor_engine::state::MemoryBudget::new(config.memory_bytes / 4, std::env::temp_dir());
    let members = status.clone();
    let rows = RowService::new(RowComponents {
        store: store.clone(),
        place: config.store.clone(),
        registry: components.registry.clone(),
        secrets: components.secrets.clone(),
        config: conveyor_engine::Config { worker_threads: 1, room: room.clone(), ..Default::default() },
        scratch: std::env::temp_dir(),
        metrics: Box::new(move |id| members.metrics_of(id)),
    });
    let slow = Default::default();
    let host =
        Arc::new(Host { config, policy, components, store, exchange, status, routers, room, rows, slow });
    let (found, services) = watch::channel(Vec::new());
    // Without ports to scan, there are still the services that register.
    let ports = host.config.discovery_ports.clone().unwrap_or(std::ops::RangeInclusive::new(1, 0));
    tokio::spawn(scan_periodically(ports, address, found));
    let mut agent = Agent::new(host, dialer, endpoint, compute, services);
    // Cancel-safe: the process ends after either.
    let ended = tokio::select! {
        ended = agent.run(shutdown.drain, shutdown.stop) => ended,
        error = serving.broken() => Err(error),
    };
    over.cancel();
    serving.close(Duration::ZERO).await;
    if let Some(pages) = pages {
        // It ends soon after `over`, and its result no longer matters.
        drop(pages.await);
    }
    ended
}

/// Serves metrics and probes until `over`, where there is an address for them.
async fn serve_endpoints(
    config: &Config,
    components: &SidecarComponents,
    guard: &Guard,
    status: &Arc<ProcessStatus>,
    shutdown: &Shutdown,
    over: &CancellationToken,
) -> Result<Option<JoinHandle<()>>> {
    let pages = Endpoints(Arc::new(Parts {
        id: config.id.clone(),
        guard: guard.clone(),
        status: status.clone(),
        drain: shutdown.drain.clone(),
        clock: components.clock.clone(),
    }));
    pages.clone().export_metrics();
    let Some(address) = config.http else { return Ok(None) };
    let exposure = Exposure {
        what: "the sidecar's metrics",
        address,
        callers: Callers::Rest,
        tokens: components.tokens.is_some(),
        insecure: config.insecure,
    };
    let listener = Listener::bind(&exposure, components.tls.clone()).await?;
    let service = tower::service_fn(move |request| pages.clone().answer(request));
    Ok(Some(tokio::spawn(conveyor_net::serve_http(listener, service, over.clone()))))
}
