//! `router`: one process of the control plane. Every setting is a flag, an environment variable and a
//! key of the settings file.

use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args as ClapArgs;

use super::cluster::parse_address;
use super::http::HttpArgs;
use super::parse_duration;
use super::security::TlsArgs;
use super::settings::SettingsFile;
use super::store::{StoreSetting, parse_store_setting};

/// `router`. An id that was not given is 0, and a store that was not given is empty.
#[derive(Debug, Clone, ClapArgs)]
pub(crate) struct RouterArgs {
    /// Settings file.
    #[command(flatten)]
    pub file: SettingsFile,
    /// Id of this router, from 1. Never reuse it with another data directory: a router that lost its disk
    /// needs a new id. `auto` is the id of its own address in `--peers`, or 1 without them. `generated` is the id in the
    /// data directory, or a random one if that is empty.
    #[arg(long, env = "RAFT_NODE_ID", value_name = "N", default_value = "auto", value_parser = parse_node_id)]
    pub node_id: u64,
    /// The cluster's initial routers, including this one: `1=host:port,2=host:port,3=host:port`. Plain addresses
    /// are numbered from 1, so all routers must list them in the same order. Without `--peers`, a router that has `--node-id` waits for
    /// `cluster add`, and one that has none is a cluster by itself.
    #[arg(long, env = "RAFT_PEERS", value_name = "ID=ADDR", value_delimiter = ',', value_parser = parse_peer)]
    pub peers: Vec<(u64, String)>,
    /// Name of the cluster. Routers of different clusters reject each other.
    #[arg(long, env = "CLUSTER_NAME", value_name = "NAME", default_value = "conveyor")]
    pub cluster_name: String,
    /// Address to listen on.
    #[arg(long, env = "BIND_ADDRESS", value_name = "IP", default_value_t = IpAddr::V4(Ipv4Addr::LOCALHOST))]
    pub bind: IpAddr,
    /// Port of the gRPC service, to which routers and sidecars connect.
    #[arg(long, env = "GRPC_PORT", value_name = "PORT", default_value_t = 7070)]
    pub grpc_port: u16,
    /// Port of the dashboard, REST, GraphQL, metrics and health checks; `GRAPHQL_PORT` is another name for the variable.
    #[arg(long, env = "HTTP_PORT", value_name = "PORT", default_value_t = 8080)]
    pub http_port: u16,
    /// Path prefix and certificate of that port.
    #[command(flatten)]
    pub http: HttpArgs,
    /// `host:port` at which others reach the gRPC service. Defaults to this id's entry in `--peers`, or else
    /// the listen address.
    #[arg(long, env = "ADVERTISE_ADDRESS", value_name = "ADDR")]
    pub advertise: Option<String>,
    /// Directory of this router's log.
    #[arg(long, env = "DATA_DIR", value_name = "DIR", default_value = ".conveyor-router")]
    pub data_dir: PathBuf,
    /// Object store for plans, manifests and state, shared by the whole cluster: a directory or `s3://`,
    /// `gs://`, `az://`. On loopback it defaults to `.conveyor-store`.
    #[arg(long, env = "CONVEYOR_STORE", value_name = "URL", default_value = "", hide_default_value = true)]
    pub store: String,
    /// Object store settings, the same as in manifests: `KEY=VALUE`, separated by commas. Others are taken
    /// from the environment.
    #[arg(long, env = "CONVEYOR_STORE_SETTINGS", value_name = "KEY=VALUE", value_delimiter = ',', value_parser = parse_store_setting)]
    pub store_settings: Vec<StoreSetting>,
    /// Certificates.
    #[command(flatten)]
    pub tls: TlsArgs,
    /// File with the hashes of the tokens that clients use.
    #[arg(long, env = "TOKENS_FILE", value_name = "FILE")]
    pub tokens: Option<PathBuf>,
    /// Allows non-loopback addresses without TLS and tokens.
    #[arg(long, env = "INSECURE")]
    pub insecure: bool,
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
    /// Moves running pipelines to even out the load once the set of sidecars has been unchanged for this long. Without
    /// this option, the delay is 30s, and a pipeline is not moved if clients connect to it or if it shares no sidecar.
    #[arg(long, env = "REBALANCE_AFTER", value_name = "DURATION", value_parser = parse_duration)]
    pub rebalance_after: Option<Duration>,
    /// Lets a manifest use only its namespace's secrets in CONVEYOR_SECRETS_DIR, and local paths only in allowed folders.
    #[arg(long, env = "CONVEYOR_ISOLATE_NAMESPACES")]
    pub isolate_namespaces: bool,
    /// With `--isolate-namespaces`: an absolute folder that manifests may read and write. `{namespace}` stands for their
    /// namespace. May be repeated.
    #[arg(
        long,
        env = "CONVEYOR_ALLOW_FOLDERS",
        value_name = "DIR",
        value_delimiter = ',',
        requires = "isolate_namespaces"
    )]
    pub allow_folder: Vec<String>,
    /// Number of parallel subtasks for each part of a pipeline, unless the manifest sets it.
    #[arg(long, env = "PARALLELISM", value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=256))]
    pub parallelism: u32,
}

impl RouterArgs {
    /// The value of `--node-id generated`.
    pub(crate) const GENERATED: u64 = u64::MAX;

    /// The id, if one was given.
    pub(crate) fn given_id(&self) -> Option<u64> {
        Some(self.node_id).filter(|id| *id != 0)
    }
}

/// A number from 1, `generated`, or `auto`, which gives 0.
fn parse_node_id(text: &str) -> Result<u64, String> {
    match text.parse::<u64>() {
        Ok(id @ 1..) => Ok(id),
        _ if text == "auto" => Ok(0),
        _ if text == "generated" => Ok(RouterArgs::GENERATED),
        _ => Err(format!("`{text}` is not the id of a router; write a number from 1, auto or generated")),
    }
}

/// `1=host:port`, or `host:port`, which gives the id 0.
fn parse_peer(text: &str) -> Result<(u64, String), String> {
    let malformed = || format!("`{text}` is not a router; write host:port or ID=host:port");
    let (id, address) = match text.split_once('=') {
        Some((id, address)) => (Some(id.trim().parse::<u64>().map_err(|_| malformed())?), address),
        None => (None, text),
    };
    match parse_address(address.trim()) {
        Ok(address) if id != Some(0) => Ok((id.unwrap_or(0), address)),
        _ => Err(malformed()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peers_have_an_address_and_may_have_an_id() {
        assert_eq!(parse_peer("1=127.0.0.1:7070"), Ok((1, "127.0.0.1:7070".into())));
        assert_eq!(parse_peer(" 2 = [::1]:7070"), Ok((2, "[::1]:7070".into())));
        assert_eq!(parse_peer("a:7070"), Ok((0, "a:7070".into())));
        for wrong in ["", "1", "1=", "x=a:1", "0=a:1", "1=a", "1=a:x", "1=:80", "1=https://a:1"] {
            assert!(parse_peer(wrong).is_err(), "{wrong}");
        }
        assert_eq!(["2", "auto", "0", "x"].map(|id| parse_node_id(id).ok()), [Some(2), Some(0), None, None]);
    }
}
