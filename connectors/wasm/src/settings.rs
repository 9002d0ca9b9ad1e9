//! The settings of the step.

use std::collections::{BTreeMap, HashMap};

use conveyor_connector_sdk::settings::{Setting, Settings};
use conveyor_model::connector::FieldKind;
use conveyor_model::secret::{SecretRef, Secrets as _};
use conveyor_model::{Error, Result};
use conveyor_objects::EnvSecrets;
use serde_json::Value;

use crate::codes;

/// Runs a function of a WebAssembly module, without access to files or the network. The columns that it returns replace those of
/// the same name, or are appended.
#[derive(Debug, Settings)]
#[setting(connector = "wasm")]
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
        let text = |name: &str, value: &ConfigValue| match value {
            ConfigValue::Text(text) => Ok(text.clone()),
            ConfigValue::Secret(secret) => String::from_utf8(EnvSecrets.resolve(secret)?).map_err(|_| {
                Error::bad_input(codes::BAD_SECRET, format!("the secret of `config.{name}` is not UTF-8"))
                    .help("store it as text, for example in base64")
            }),
        };
        self.config.iter().map(|(name, value)| Ok((name.clone(), text(name, value)?))).collect()
    }
}

/// A value of `config`.
#[derive(Debug)]
pub(crate) enum ConfigValue {
    Text(String),
    Secret(SecretRef),
}

impl Setting for ConfigValue {
    /// The planner lets the `config` of a transform hold secrets too.
    const KIND: FieldKind = FieldKind::Text;

    fn parse(value: &Value) -> Result<Self, String> {
        match value {
            Value::String(text) => Ok(Self::Text(text.clone())),
            _ => SecretRef::parse(value).map(Self::Secret),
        }
    }
}
