//! The settings that source and sink share.

use conveyor_connector_sdk::tls::Tls;
use conveyor_model::secret::{SecretRef, Secrets as _};
use conveyor_model::{Error, Result};
use conveyor_objects::EnvSecrets;
use serde::Deserialize;
use serde_json::Value;

use super::patience::Patience;
use super::registry::RegistryConfig;
use super::wire::is_topic_name;

/// How a cluster is reached.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Connection {
    pub(super) brokers: Vec<String>,
    pub(super) sasl: Option<Sasl>,
    pub(super) tls: Option<Tls>,
    retry_timeout: Option<u64>,
    #[serde(default)]
    pub(super) properties: Properties,
}

#[derive(Debug, Clone, Deserialize)]
pub(super) struct Sasl {
    pub(super) mechanism: Mechanism,
    #[serde(default)]
    pub(super) username: String,
    pub(super) password: SecretRef,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub(super) enum Mechanism {
    #[serde(rename = "PLAIN")]
    Plain,
    #[serde(rename = "SCRAM-SHA-256")]
    ScramSha256,
    #[serde(rename = "SCRAM-SHA-512")]
    ScramSha512,
    #[serde(rename = "OAUTHBEARER")]
    Bearer,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Format {
    #[default]
    Json,
    Avro,
    Protobuf,
    Raw,
}

/// The client properties that a manifest may set.
#[derive(Debug, Clone, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Properties {
    #[serde(rename = "client.id")]
    pub(super) client_id: String,
    #[serde(rename = "request.timeout.ms")]
    pub(super) request_ms: u64,
    #[serde(rename = "socket.connection.setup.timeout.ms")]
    pub(super) connect_ms: u64,
    #[serde(rename = "metadata.max.age.ms")]
    pub(super) metadata_ms: u64,
    #[serde(rename = "send.buffer.bytes")]
    pub(super) send_buffer: Option<usize>,
    #[serde(rename = "receive.buffer.bytes")]
    pub(super) receive_buffer: Option<usize>,
    #[serde(rename = "isolation.level")]
    isolation: String,
    #[serde(rename = "fetch.max.bytes")]
    pub(super) fetch_bytes: usize,
    #[serde(rename = "max.partition.fetch.bytes")]
    pub(super) partition_bytes: Option<usize>,
    #[serde(rename = "fetch.min.bytes")]
    pub(super) fetch_min_bytes: i32,
    #[serde(rename = "fetch.max.wait.ms")]
    pub(super) fetch_wait_ms: u64,
    #[serde(rename = "transaction.timeout.ms")]
    pub(super) transaction_ms: i32,
    #[serde(rename = "batch.size")]
    pub(super) batch_bytes: usize,
    #[serde(rename = "max.request.size")]
    pub(super) request_bytes: usize,
}

/// Most bytes in any property: a connection takes no message of over 100 MiB.
const MAX_BYTES: usize = 64 << 20;
/// Longest wait for one answer in `doctor` and `plan --check`.
const CHECK_REQUEST_MS: u64 = 12_000;

impl Default for Properties {
    fn default() -> Self {
        Self {
            client_id: "conveyor".to_owned(),
            request_ms: 30_000,
            connect_ms: 10_000,
            metadata_ms: 5_000,
            send_buffer: None,
            receive_buffer: None,
            isolation: "read_committed".to_owned(),
            fetch_bytes: 4 << 20,
            partition_bytes: None,
            fetch_min_bytes: 1,
            fetch_wait_ms: 500,
            transaction_ms: 300_000,
            batch_bytes: 1_000_000,
            request_bytes: MAX_BYTES,
        }
    }
}

impl Properties {
    pub(super) fn reads_committed(&self) -> bool {
        self.isolation != "read_uncommitted"
    }
}

impl Connection {
    /// For a check that somebody waits for: a silent broker is named before the check as a whole is given up.
    pub(super) fn shorten_timeout(&mut self) {
        self.properties.request_ms = self.properties.request_ms.min(CHECK_REQUEST_MS);
    }

    pub(super) fn check(&self) -> Result<()> {
        let is_address = |broker: &String| {
            broker.rsplit_once(':').is_some_and(|(host, port)| {
                !host.is_empty() && !host.contains(['/', ',', '@', ' ']) && port.parse::<u16>().is_ok()
            })
        };
        if self.brokers.is_empty() || !self.brokers.iter().all(is_address) {
            return Err(invalid("`brokers` is not a list of `host:port`")
                .help("write `brokers: ['one:9092', 'two:9092']`"));
        }
        if self
            .sasl
            .as_ref()
            .is_some_and(|sasl| sasl.username.is_empty() && sasl.mechanism != Mechanism::Bearer)
        {
            return Err(invalid("`sasl` has no `username`").help("add it"));
        }
        let Properties { fetch_bytes, partition_bytes, batch_bytes, request_bytes, .. } = self.properties;
        let sizes = [
            ("fetch.max.bytes", fetch_bytes),
            ("max.partition.fetch.bytes", partition_bytes.unwrap_or(1)),
            ("batch.size", batch_bytes),
            ("max.request.size", request_bytes),
        ];
        match sizes.iter().find(|(_, bytes)| !(1..=MAX_BYTES).contains(bytes)) {
            Some((name, bytes)) => {
                Err(invalid(format!("`{name}` is {bytes}")).help("give it from 1 byte to 64MiB"))
            }
            None => Ok(()),
        }
    }

    pub(super) fn patience(&self) -> Patience {
        Patience::new(self.retry_timeout.unwrap_or(15 * 60 * 1000))
    }
}

impl Format {
    pub(super) fn has_schemas(self) -> bool {
        matches!(self, Self::Avro | Self::Protobuf)
    }

    pub(super) fn check(self, registry: Option<&RegistryConfig>) -> Result<()> {
        match registry {
            Some(registry) => registry.url().map(drop),
            None if self.has_schemas() => {
                Err(invalid("Avro and Protobuf need a schema registry").help("add `registry: {url: …}`"))
            }
            None => Ok(()),
        }
    }
}

pub(super) fn invalid(message: impl Into<String>) -> Error {
    Error::bad_input("kafka-settings", message)
}

pub(super) fn check_topic(name: &str) -> Result<()> {
    match is_topic_name(name) {
        true => Ok(()),
        false => Err(invalid(format!("no topic can be called `{name}`"))
            .help("use up to 249 letters, digits, `.`, `_` and `-`")),
    }
}

pub(super) fn topic_missing(name: &str) -> Error {
    Error::bad_input("kafka-topic-missing", format!("there is no topic `{name}`"))
        .help("check its name and `brokers`, or create it")
}

/// The text of a secret, as it is now.
pub(super) fn reveal(secret: &SecretRef) -> Result<String> {
    String::from_utf8(EnvSecrets.resolve(secret)?)
        .map_err(|_| invalid("a secret is not UTF-8").help("store it as text"))
}

/// A list of names whose order means nothing.
pub(super) fn sorted(names: &Value) -> Vec<&str> {
    let mut names: Vec<&str> = names.as_array().into_iter().flatten().filter_map(Value::as_str).collect();
    names.sort_unstable();
    names
}
