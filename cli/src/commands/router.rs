//! `router`: runs a control plane process until it is stopped.

use std::net::SocketAddr;
use std::sync::Arc;

use conveyor_engine::SystemClock;
use conveyor_model::connector::Registry;
use conveyor_model::{Error, Result};
use conveyor_raft::NodeAddress;
use conveyor_router::{Config, RouterComponents, Settings};

use crate::args::RouterArgs;
use crate::manifests::Failure;
use crate::{codes, signals};

/// Runs until Ctrl-C or SIGTERM.
pub(super) async fn run(args: &RouterArgs, registry: &Registry) -> Result<(), Failure> {
    let shutdown = signals::shutdown();
    let components = RouterComponents {
        registry: registry.clone(),
        clock: Arc::new(SystemClock::new()),
        journal: crate::logging::journal(),
        disk_name: uuid::Uuid::new_v4().simple().to_string(),
    };
    Ok(conveyor_router::run(config(args)?, components, shutdown).await?)
}

fn config(args: &RouterArgs) -> Result<Config> {
    let grpc = SocketAddr::new(args.bind, args.grpc_port);
    let own = args.peers.iter().find(|(id, _)| *id == args.node_id).map(|(_, address)| address.clone());
    if own.is_none() && !args.peers.is_empty() {
        let why = format!("--peers has no router {}", args.node_id);
        return Err(Error::bad_input(codes::PEERS_WITHOUT_SELF, why).help(
            "list this router with its own address too, or omit --peers if it is to be added to a cluster",
        ));
    }
    if let Some((id, _)) =
        args.peers.iter().enumerate().find_map(|(i, p)| args.peers[..i].iter().find(|q| q.0 == p.0))
    {
        return Err(Error::bad_input(codes::PEERS_TWICE, format!("--peers names router {id} twice"))
            .help("give each router its own id"));
    }
    let settings = Settings {
        heartbeat: args.heartbeat,
        lease: args.lease,
        epoch: conveyor_router::EpochSettings { epoch_timeout: args.epoch_timeout, ..Default::default() },
        parallelism: args.parallelism,
        log: crate::crash::router_log_settings(),
        ..Settings::default()
    };
    if settings.lease < settings.heartbeat * 2 {
        return Err(Error::bad_input(codes::LEASE_TOO_SHORT, "the lease must be at least two heartbeats"));
    }
    Ok(Config {
        grpc,
        http: Some(SocketAddr::new(args.bind, args.http_port)),
        cluster: args.cluster_name.clone(),
        node: args.node_id,
        advertise: args.advertise.clone().or(own).unwrap_or_else(|| grpc.to_string()),
        peers: args
            .peers
            .iter()
            .map(|(id, address)| NodeAddress { id: *id, address: address.clone() })
            .collect(),
        data_dir: args.data_dir.clone(),
        store: crate::args::place(args.store.clone(), &args.store_settings)?,
        tls: args.tls.settings()?,
        tokens: args.tokens.clone(),
        insecure: args.insecure,
        settings,
    })
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::args::{Args, Command};

    fn config_of(words: &str) -> Result<Config> {
        let args = Args::try_parse_from(words.split(' ')).expect("a command line");
        let Command::Router(args) = args.command else { panic!("another verb") };
        config(&args)
    }

    #[test]
    fn a_router_knows_its_own_address_among_its_peers() {
        let line = "conveyorctl router --node-id 2 --store s --peers 1=a:1,2=b:2,3=c:3 --grpc-port 9";
        let config = config_of(line).expect("right");
        assert_eq!((config.advertise.as_str(), config.peers.len()), ("b:2", 3));
        assert_eq!(config.grpc.to_string(), "127.0.0.1:9");
        let alone = config_of("conveyorctl router --node-id 4 --store s").expect("to be added");
        assert_eq!((alone.advertise.as_str(), alone.peers.len()), ("127.0.0.1:7070", 0));
    }

    #[test]
    fn contradictions_are_refused() {
        let stranger =
            config_of("conveyorctl router --node-id 2 --store s --peers 1=a:1").expect_err("not there");
        assert_eq!(stranger.code(), "peers-without-self");
        let twice =
            config_of("conveyorctl router --node-id 1 --store s --peers 1=a:1,1=b:1").expect_err("twice");
        assert_eq!(twice.code(), "peers-twice");
        let short = config_of("conveyorctl router --node-id 2 --store s --lease 600ms").expect_err("short");
        assert_eq!(short.code(), "lease-too-short");
        let half = "conveyorctl router --node-id 2 --store s --tls-ca ca";
        assert_eq!(config_of(half).expect_err("an authority alone").code(), "tls-incomplete");
    }
}
