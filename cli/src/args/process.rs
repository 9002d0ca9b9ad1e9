//! The options that `router` and `sidecar` have in common.

use std::ops::Deref;
use std::path::PathBuf;

use clap::Args as ClapArgs;

use super::store::{StoreSetting, parse_store_setting};
use super::{RouterArgs, SidecarArgs, TlsArgs};

/// The store and the security of a cluster's process.
#[derive(Debug, Clone, ClapArgs)]
pub struct ProcessArgs {
    /// Object store for plans, manifests and state, shared by the whole cluster: a directory or `s3://`,
    /// `gs://`, `az://`. A router on loopback defaults to `.conveyor-store`, and a sidecar to its routers' store.
    #[arg(long, env = "CONVEYOR_STORE", value_name = "URL")]
    pub store: Option<String>,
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
}

impl Deref for RouterArgs {
    type Target = ProcessArgs;

    fn deref(&self) -> &ProcessArgs {
        &self.process
    }
}

impl Deref for SidecarArgs {
    type Target = ProcessArgs;

    fn deref(&self) -> &ProcessArgs {
        &self.process
    }
}
