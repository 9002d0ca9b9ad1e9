//! The settings of the step.

use std::collections::{BTreeMap, HashMap};

use conveyor_connector_sdk::settings::ConfigValue;
use conveyor_connector_sdk::settings::Settings;
use conveyor_model::Result;

/// Runs a function of a WebAssembly module, without access to files or the network. The columns that it returns replace those of
/// the same name, or are appended.
#[derive(Debug, Settings)]
#[setting(connector = "wasm", since = 3)]
pub(crate) struct Config {
    /// The module, a local file. In a cluster every sidecar needs it at this path.
    #[setting(kind = Path)]
    pub(crate) module: String,
    /// The name under which the module exports the function.
    pub(crate) function: String,
    /// The columns that the function gets, in this order; all by default. The others pass through without being copied.
    pub(crate) reads: Option<Vec<String>>,
    /// The function's own settings. Each value is a secret, or arrives as text.
    #[setting(default)]
    config: BTreeMap<String, ConfigValue>,
    /// What one call may spend: about one unit for each instruction, and for each byte that is copied.
    #[setting(default = 10_000_000_000, min = 1, operational)]
    pub(crate) fuel: u64,
    /// The most memory of the module in each subtask, and the largest answer.
    #[setting(kind = Size, default = "256MiB", operational)]
    pub(crate) max_memory: usize,
    /// Rows in one call.
    #[setting(default = 8192, min = 1, max = 1_048_576, operational)]
    pub(crate) max_batch_rows: usize,
    /// The SHA-256 that the module must have, in hexadecimal; by default the one that it has when the pipeline is planned.
    #[setting(inferred)]
    pub(crate) module_sha256: Option<String>,
    /// The columns that the function returns; detected when planning.
    #[setting(default, hidden, inferred)]
    pub(crate) returns: Vec<String>,
}

impl Config {
    /// `config`, with secrets resolved.
    pub(crate) fn resolved(&self) -> Result<HashMap<String, String>> {
        ConfigValue::resolve(&self.config)
    }
}
