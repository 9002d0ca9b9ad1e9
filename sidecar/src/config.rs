//! A sidecar's settings and injected components.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use conveyor_model::Clock;
use conveyor_model::connector::Registry;
use conveyor_model::secret::Secrets;
use conveyor_net::{Journal, Tls, Tokens};
use conveyor_store::StoreLocation;

/// Settings of a sidecar.
#[derive(Debug, Clone)]
pub struct Config {
    /// Its name in the cluster. Another process that takes it replaces this one.
    pub id: String,
    /// Address of the Arrow Flight service, for other sidecars and viewers.
    pub listen: SocketAddr,
    /// Address of metrics and probes, if they are to be served.
    pub http: Option<SocketAddr>,
    /// The `host:port` advertised to them; defaults to the bound address.
    pub advertise: Option<String>,
    /// `host:port` of the routers' gRPC services, some or all.
    pub routers: Vec<String>,
    /// Object store of plans, manifests and state: a folder or a URL, the same one for all processes.
    pub store: StoreLocation,
    /// Labels used for placement.
    pub labels: BTreeMap<String, String>,
    /// Total memory available to its tasks, in bytes; reported to the routers.
    pub memory_bytes: u64,
    /// Threads for data tasks.
    pub worker_threads: usize,
    /// Local ports to probe for services.
    pub discovery_ports: Option<RangeInclusive<u16>>,
    /// Allows an address that is not loopback without TLS and tokens.
    pub insecure: bool,
    /// Timeout for a drain.
    pub drain_within: Duration,
    /// The newest stored format version that it advertises. Lower it only to test upgrades.
    pub level: u32,
    /// Settings of the edges to other sidecars.
    pub edges: conveyor_flight::Settings,
}

/// What a sidecar does for users' services. By default it runs any stage and starts no process.
#[derive(Debug, Clone, Copy, Default)]
pub struct ServicePolicy {
    /// Allows `python` stages, with which anyone who can apply a pipeline runs code here.
    pub allow_python: bool,
    /// Accepts only the stages of the services that it reports, and `python` stages if they are allowed.
    pub only_services: bool,
}

/// The external dependencies of a sidecar.
#[derive(Clone)]
pub struct SidecarComponents {
    /// Connectors.
    pub registry: Registry,
    /// Secrets, resolved where they are used.
    pub secrets: Arc<dyn Secrets>,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// TLS identity; without it, connections are plain.
    pub tls: Option<Arc<Tls>>,
    /// Tokens of users and tools.
    pub tokens: Option<Arc<Tokens>>,
    /// Recent log lines, which are sent to the routers.
    pub journal: Arc<Journal>,
    /// A random id that distinguishes two processes with the same name.
    pub boot: String,
}
