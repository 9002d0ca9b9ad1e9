//! A router's settings and injected components.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use conveyor_model::connector::Registry;
use conveyor_model::{Clock, Result};
use conveyor_net::{Journal, Tls, TlsSettings};
use conveyor_raft::NodeAddress;
use conveyor_store::StoreLocation;

use crate::rest::PathPrefix;

/// Settings of a router.
#[derive(Debug, Clone)]
pub struct Config {
    /// Address of the gRPC service, for other routers and sidecars.
    pub grpc: SocketAddr,
    /// Address of the REST API, if it is to be served.
    pub http: Option<SocketAddr>,
    /// Name of the cluster; routers of different ones refuse each other.
    pub cluster: String,
    /// This router's id, never reused for another data directory.
    pub node: u64,
    /// `host:port` at which others reach this router's gRPC service.
    pub advertise: String,
    /// The cluster's initial routers, including this one. Empty when joining a running cluster.
    pub peers: Vec<NodeAddress>,
    /// Folder of the log.
    pub data_dir: PathBuf,
    /// Object store of plans, manifests and state: a folder or a URL, the same one for all processes.
    pub store: StoreLocation,
    /// Certificates of this process; without them everything is plain, which is allowed on loopback.
    pub tls: Option<TlsSettings>,
    /// The file of tokens for users and tools.
    pub tokens: Option<PathBuf>,
    /// Allows addresses other than loopback without TLS and tokens.
    pub insecure: bool,
    /// Everything that has a default.
    pub settings: Settings,
}

/// Optional features of a router.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Options {
    /// Settings of the HTTP port.
    pub http: HttpSettings,
    /// Moves running pipelines to even out the load once the set of sidecars has been unchanged for this long. With `None`,
    /// that is 30 seconds, and a pipeline stays if clients connect to it or if it shares no sidecar.
    pub rebalance_after: Option<Duration>,
    /// Confines manifests to their namespace's secrets and to allowed folders.
    pub isolation: Option<crate::Isolation>,
}

/// Settings of the HTTP port for browsers and proxies.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct HttpSettings {
    /// A path under which all routes are served too.
    pub prefix: PathPrefix,
    /// The PEM files of a certificate and its key, to use instead of the process's.
    pub certificate: Option<(PathBuf, PathBuf)>,
}

impl HttpSettings {
    /// Reads the port's own certificate, if it has one.
    ///
    /// # Errors
    /// If a file is missing or malformed.
    pub fn tls(&self) -> Result<Option<Arc<Tls>>> {
        self.certificate.as_ref().map(|(cert, key)| Tls::for_http(cert, key).map(Arc::new)).transpose()
    }
}

/// Timeouts and limits.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Settings of the replicated log.
    pub log: conveyor_raft::Settings,
    /// Time between two heartbeats of a sidecar.
    pub heartbeat: Duration,
    /// A sidecar that is silent for this long is considered lost, and its tasks restart elsewhere.
    pub lease: Duration,
    /// The same timeout after its connection has broken.
    pub broken_lease: Duration,
    /// How long to wait for a disconnected sidecar of an earlier release before writing formats that it
    /// cannot read.
    pub older_away: Duration,
    /// How long the tasks of a pipeline may take to recover; twice as long after each failure.
    pub recovery: Duration,
    /// Settings of the epoch control loop.
    pub epoch: conveyor_epoch::Settings,
    /// Delay before restarting a failed pipeline; doubles with each further failure.
    pub backoff: Duration,
    /// Maximum retry delay.
    pub backoff_max: Duration,
    /// Subtasks per node, unless the manifest sets it.
    pub parallelism: u32,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            log: conveyor_raft::Settings::default(),
            heartbeat: Duration::from_millis(500),
            lease: Duration::from_secs(3),
            broken_lease: Duration::from_secs(1),
            older_away: Duration::from_secs(10),
            recovery: Duration::from_secs(600),
            epoch: conveyor_epoch::Settings::default(),
            backoff: Duration::from_millis(500),
            backoff_max: Duration::from_secs(30),
            parallelism: 1,
        }
    }
}

/// The external dependencies of a router.
#[derive(Clone)]
pub struct RouterComponents {
    /// Connectors, for checking and compiling manifests.
    pub registry: Registry,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// Recent log lines, for remote queries.
    pub journal: Arc<Journal>,
    /// Random text for the name of a new data directory.
    pub disk_name: String,
}
