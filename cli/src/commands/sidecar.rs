//! `sidecar`: the data plane's process.

use std::net::SocketAddr;
use std::sync::Arc;

use conveyor_connectors::EnvSecrets;
use conveyor_engine::SystemClock;
use conveyor_model::connector::Registry;
use conveyor_model::level::NEWEST;
use conveyor_net::{Tls, Tokens};
use conveyor_sidecar::{Config, EdgeSettings, ServicePolicy, Shutdown, SidecarComponents};

use super::router::is_same;
use crate::args::SidecarArgs;
use crate::machine::Machine;
use crate::manifests::Failure;
use crate::output::talk;
use crate::process;

/// Runs a sidecar until SIGTERM has drained it.
pub(super) async fn run(args: &SidecarArgs, registry: &Registry) -> Result<(), Failure> {
    let machine = Machine::here();
    let tls = args.tls.settings()?.map(|tls| Tls::load(&tls).map(Arc::new)).transpose()?;
    let boot = uuid::Uuid::new_v4().simple().to_string();
    let certified = tls
        .as_ref()
        .and_then(|tls| tls.name())
        .filter(|name| !name.is_pool())
        .map(|name| name.id().to_owned());
    let (drain, stop) = process::drain_then_stop()?;
    let store = match args.store.as_str() {
        "" => match drain.run_until_cancelled(conveyor_sidecar::store_of(&args.routers, tls.clone())).await {
            Some(store) => store,
            None => return Ok(()),
        },
        store => store.to_owned(),
    };
    let given = Some(args.id.clone()).filter(|id| !id.is_empty());
    let config = Config {
        id: given.or(certified).unwrap_or_else(|| format!("sidecar-{}", &boot[..8])),
        listen: listen(args),
        http: args.http_port.map(|port| SocketAddr::new(args.bind, port)),
        advertise: args.advertise.clone(),
        routers: args.routers.clone(),
        store: crate::args::place(store, &args.store_settings)?,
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
        tls,
        tokens: args.tokens.clone().map(|path| Tokens::load(path).map(Arc::new)).transpose()?,
        boot,
    };
    let policy = ServicePolicy { allow_python: args.allow_python, only_services: args.only_services };
    let shutdown = Shutdown { drain, stop };
    let id = config.id.clone();
    conveyor_sidecar::run_with(config, policy, components, shutdown, |address| {
        talk(format_args!("sidecar {id} listens at {address}"));
    })
    .await?;
    Ok(())
}

/// Routers and sidecars have the same default port, so a sidecar next to its router takes another.
fn listen(args: &SidecarArgs) -> SocketAddr {
    let address = SocketAddr::new(args.bind, args.grpc_port);
    let is_taken = args.routers.iter().any(|router| is_same(router, &address.to_string()));
    if is_taken { SocketAddr::new(args.bind, 0) } else { address }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::args::{Args, Command};

    fn args(line: &str) -> SidecarArgs {
        let Command::Sidecar(args) = Args::try_parse_from(line.split(' ')).unwrap().command else {
            panic!("another verb")
        };
        args
    }

    #[test]
    fn a_sidecar_without_settings_joins_the_local_router_and_starts_no_process() {
        let plain = args("conveyorctl sidecar");
        assert_eq!(plain.routers, ["127.0.0.1:7070"]);
        assert_eq!((listen(&plain).port(), plain.discovery_ports.clone()), (0, Some(50051..=50060)));
        assert!(!plain.allow_python && !plain.only_services);
        let remote = args("conveyorctl sidecar --routers router:7070 --discovery-ports none");
        assert_eq!((listen(&remote).port(), remote.discovery_ports.clone()), (7070, None));
    }
}
