//! `sidecar`: the data plane's process.

use std::net::SocketAddr;
use std::sync::Arc;

use conveyor_connectors::EnvSecrets;
use conveyor_engine::SystemClock;
use conveyor_model::connector::Registry;
use conveyor_model::level::NEWEST;
use conveyor_net::{Tls, Tokens};
use conveyor_sidecar::{Config, EdgeSettings, Shutdown, SidecarComponents};

use crate::args::SidecarArgs;
use crate::machine::Machine;
use crate::manifests::Failure;
use crate::output::talk;
use crate::process;

/// Runs a sidecar until SIGTERM has drained it.
pub(super) async fn run(args: &SidecarArgs, registry: &Registry) -> Result<(), Failure> {
    let machine = Machine::here();
    let config = Config {
        id: args.id.clone(),
        listen: SocketAddr::new(args.bind, args.grpc_port),
        http: args.http_port.map(|port| SocketAddr::new(args.bind, port)),
        advertise: args.advertise.clone(),
        routers: args.routers.clone(),
        store: crate::args::place(args.store.clone(), &args.store_settings)?,
        labels: args.labels(),
        memory_bytes: args.memory_mib.map_or(machine.memory().bytes / 2, |mib| mib << 20),
        worker_threads: args.threads.map_or_else(|| machine.cores(), usize::from),
        discovery_ports: args.discovery_ports.clone(),
        insecure: args.insecure,
        drain_within: args.drain_within,
        level: crate::crash::log_version().unwrap_or(NEWEST),
        edges: EdgeSettings { compression: args.edge_compression, ..EdgeSettings::default() },
    };
    let components = SidecarComponents {
        registry: registry.clone(),
        secrets: Arc::new(EnvSecrets),
        clock: Arc::new(SystemClock::new()),
        journal: crate::logging::journal(),
        tls: args.tls.settings()?.map(|tls| Tls::load(&tls).map(Arc::new)).transpose()?,
        tokens: args.tokens.clone().map(|path| Tokens::load(path).map(Arc::new)).transpose()?,
        boot: uuid::Uuid::new_v4().simple().to_string(),
    };
    let (drain, stop) = process::drain_then_stop()?;
    let shutdown = Shutdown { drain, stop };
    let id = config.id.clone();
    conveyor_sidecar::run(config, components, shutdown, |address| {
        talk(format_args!("sidecar {id} listens at {address}"));
    })
    .await?;
    Ok(())
}
