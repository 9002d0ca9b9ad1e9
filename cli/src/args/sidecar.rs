//! `sidecar`: one process of the data plane. Every setting is a flag, an environment variable and a
//! key of the settings file.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args as ClapArgs;
use conveyor_flight::Compression;

use super::cluster::parse_address;
use super::parse_duration;
use super::security::TlsArgs;
use super::settings::SettingsFile;
use super::store::{StoreSetting, parse_store_setting};

/// `sidecar`. An id or a store that was not given is empty.
#[derive(Debug, ClapArgs)]
pub(crate) struct SidecarArgs {
    /// Settings file.
    #[command(flatten)]
    pub file: SettingsFile,
    /// Name in the cluster. It must match the certificate, unless that is a pool certificate. Defaults to the name in the certificate, or else to a random name.
    #[arg(long, env = "SIDECAR_ID", value_name = "NAME", default_value = "", hide_default_value = true)]
    pub id: String,
    /// One or more routers, `host:port`, separated by commas.
    #[arg(long, env = "CLUSTER_ENDPOINT", value_name = "HOST:PORT", value_delimiter = ',', default_value = "127.0.0.1:7070", value_parser = parse_address)]
    pub routers: Vec<String>,
    /// Address to listen on.
    #[arg(long, env = "BIND_ADDRESS", value_name = "IP", default_value_t = IpAddr::V4(Ipv4Addr::LOCALHOST))]
    pub bind: IpAddr,
    /// Port of the Arrow Flight service; 0 picks a free one. A free port is also picked if one of `--routers` has this address and port.
    #[arg(long, env = "GRPC_PORT", value_name = "PORT", default_value_t = 7070)]
    pub grpc_port: u16,
    /// Port for metrics and health checks. They are disabled without it.
    #[arg(long, env = "HTTP_PORT", value_name = "PORT")]
    pub http_port: Option<u16>,
    /// `host:port` at which other sidecars and viewers reach the Arrow Flight service. Defaults to the listen
    /// address.
    #[arg(long, env = "ADVERTISE_ADDRESS", value_name = "ADDR")]
    pub advertise: Option<String>,
    /// Object store for plans, manifests and state, shared by the whole cluster: a directory or `s3://`,
    /// `gs://`, `az://`. Defaults to the routers' store.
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
    /// Labels for placement, `key=value`, separated by commas.
    #[arg(long = "label", env = "LABELS", value_name = "KEY=VALUE", value_delimiter = ',', value_parser = parse_label)]
    pub labels: Vec<(String, String)>,
    /// Total memory for its tasks, in MiB. Defaults to half of the machine's.
    #[arg(long, env = "MEMORY_MIB", value_name = "MIB", value_parser = clap::value_parser!(u64).range(1..))]
    pub memory_mib: Option<u64>,
    /// Threads for data tasks. Defaults to the number of processors.
    #[arg(long, env = "WORKER_THREADS", value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    pub threads: Option<u16>,
    /// Ports on this host that are searched for services, `first-last` or `none`.
    #[arg(long, env = "DISCOVERY_PORTS", value_name = "RANGE", default_value = "50051-50060", value_parser = parse_ports)]
    pub discovery_ports: Ports,
    /// Runs only the stages of the services that it has found.
    #[arg(long, env = "ONLY_SERVICES")]
    pub only_services: bool,
    /// Runs `python` stages. Anyone who can apply a pipeline can then run any program as this process's user.
    #[arg(long, env = "ALLOW_PYTHON")]
    pub allow_python: bool,
    /// How long a drain (SIGTERM) may take.
    #[arg(long, env = "DRAIN_WITHIN", default_value = "60s", value_name = "DURATION", value_parser = parse_duration)]
    pub drain_within: Duration,
    /// Compression of rows sent to other sidecars: `none`, `lz4` or `zstd`. Helps on slow networks, but costs
    /// CPU time.
    #[arg(long, env = "EDGE_COMPRESSION", default_value = "none", value_name = "KIND", value_parser = parse_compression)]
    pub edge_compression: Compression,
}

/// A range of ports, or none. The alias keeps clap from treating the option as optional.
pub(crate) type Ports = Option<RangeInclusive<u16>>;

impl SidecarArgs {
    /// Labels by key; the last value of a key wins.
    pub(crate) fn labels(&self) -> BTreeMap<String, String> {
        self.labels.iter().cloned().collect()
    }
}

fn parse_label(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.trim().is_empty() => Ok((key.trim().to_owned(), value.trim().to_owned())),
        _ => Err(format!("`{text}` is not a label; write key=value")),
    }
}

fn parse_compression(text: &str) -> Result<Compression, String> {
    match text {
        "none" => Ok(Compression::None),
        "lz4" => Ok(Compression::Lz4),
        "zstd" => Ok(Compression::Zstd),
        _ => Err(format!("`{text}` is not a compression; write none, lz4 or zstd")),
    }
}

fn parse_ports(text: &str) -> Result<Ports, String> {
    if text == "none" {
        return Ok(None);
    }
    let parsed = text.split_once('-').and_then(|(first, last)| {
        Some((first.trim().parse::<u16>().ok()?, last.trim().parse::<u16>().ok()?))
    });
    match parsed {
        Some((first, last)) if 0 < first && first <= last => Ok(Some(first..=last)),
        _ => Err(format!("`{text}` is not a range of ports; write first-last, such as 8000-8100, or none")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_and_ports_are_read() {
        assert_eq!(parse_label("zone = a").unwrap(), ("zone".into(), "a".into()));
        assert!(parse_label("zone").is_err() && parse_label("=a").is_err());
        assert_eq!(parse_ports("8000-8010"), Ok(Some(8000..=8010)));
        assert_eq!(parse_ports("none"), Ok(None));
        for bad in ["8000", "9-8", "0-5", "a-b", "1-70000"] {
            assert!(parse_ports(bad).is_err(), "{bad}");
        }
    }
}
