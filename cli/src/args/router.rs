//! `router`: one process of the control plane. Every setting is a flag, an environment variable and a
//! key of the settings file.

use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args as ClapArgs;

use super::cluster::parse_address;
use super::parse_duration;
use super::process::ProcessArgs;
use super::settings::SettingsFile;

/// `router`.
#[derive(Debug, Clone, ClapArgs)]
pub struct RouterArgs {
    /// Settings file.
    #[command(flatten)]
    pub file: SettingsFile,
    /// Id of this router, from 1. Never reuse it with another data directory: a router that lost its disk
    /// needs a new id. Defaults to the id of its own address in `--peers`, or to 1 without them.
    #[arg(long, env = "RAFT_NODE_ID", value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub node_id: Option<u64>,
    /// The cluster's initial routers, including this one: `1=host:port,2=host:port,3=host:port`. Plain addresses
    /// are numbered from 1, so all routers must list them in the same order. Without it, a router that has `--node-id` waits for
    /// `cluster add`, and one that has none is a cluster by itself.
    #[arg(long, env = "RAFT_PEERS", value_name = "ID=ADDR", value_delimiter = ',', value_parser = parse_peer)]
    pub peers: Vec<(Option<u64>, String)>,
    /// Name of the cluster. Routers of different clusters reject each other.
    #[arg(long, env = "CLUSTER_NAME", value_name = "NAME", default_value = "conveyor")]
    pub cluster_name: String,
    /// Address to listen on.
    #[arg(long, env = "BIND_ADDRESS", value_name = "IP", default_value_t = IpAddr::V4(Ipv4Addr::LOCALHOST))]
    pub bind: IpAddr,
    /// Port of the gRPC service, to which routers and sidecars connect.
    #[arg(long, env = "GRPC_PORT", value_name = "PORT", default_value_t = 7070)]
    pub grpc_port: u16,
    /// Port of the REST API, the metrics and the health checks.
    #[arg(long, env = "HTTP_PORT", value_name = "PORT", default_value_t = 8080)]
    pub http_port: u16,
    /// `host:port` at which others reach the gRPC service. Defaults to this id's entry in `--peers`, or else
    /// the listen address.
    #[arg(long, env = "ADVERTISE_ADDRESS", value_name = "ADDR")]
    pub advertise: Option<String>,
    /// Directory of this router's log.
    #[arg(long, env = "DATA_DIR", value_name = "DIR", default_value = ".conveyor-router")]
    pub data_dir: PathBuf,
    /// Store, certificates and tokens.
    #[command(flatten)]
    pub process: ProcessArgs,
    /// Time between two heartbeats of a sidecar.
    #[arg(long, env = "SIDECAR_HEARTBEAT", value_name = "DURATION", default_value = "500ms", value_parser = parse_duration)]
    pub heartbeat: Duration,
    /// A sidecar that is silent for this long is considered lost, and its tasks restart elsewhere.
    #[arg(long, env = "SIDECAR_LEASE", value_name = "DURATION", default_value = "3s", value_parser = parse_duration)]
    pub lease: Duration,
    /// Time after which a checkpoint is aborted and its rows go into the next. Defaults to ten checkpoint
    /// intervals of the pipeline, and at least a minute; up to four times that after slow checkpoints.
    #[arg(long, env = "EPOCH_TIMEOUT", value_name = "DURATION", value_parser = parse_duration)]
    pub epoch_timeout: Option<Duration>,
    /// Subtasks per node, unless the manifest sets it.
    #[arg(long, env = "PARALLELISM", value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=256))]
    pub parallelism: u32,
}

/// `1=host:port` or `host:port`.
fn parse_peer(text: &str) -> Result<(Option<u64>, String), String> {
    let malformed = || format!("`{text}` is not a router; write host:port or ID=host:port");
    let (id, address) = match text.split_once('=') {
        Some((id, address)) => (Some(id.trim().parse::<u64>().map_err(|_| malformed())?), address),
        None => (None, text),
    };
    match parse_address(address.trim()) {
        Ok(address) if id != Some(0) => Ok((id, address)),
        _ => Err(malformed()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peers_have_an_address_and_may_have_an_id() {
        assert_eq!(parse_peer("1=127.0.0.1:7070"), Ok((Some(1), "127.0.0.1:7070".into())));
        assert_eq!(parse_peer(" 2 = [::1]:7070"), Ok((Some(2), "[::1]:7070".into())));
        assert_eq!(parse_peer("a:7070"), Ok((None, "a:7070".into())));
        for wrong in ["", "1", "1=", "x=a:1", "0=a:1", "1=a", "1=a:x", "1=:80", "1=https://a:1"] {
            assert!(parse_peer(wrong).is_err(), "{wrong}");
        }
    }
}
