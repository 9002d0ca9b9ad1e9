//! The settings that source and sink share.

use std::collections::BTreeMap;
use std::time::Duration;

pub(super) use conveyor_codecs::config::{Envelope, Format, invalid, reveal};
use conveyor_connector_sdk::oauth::OAuth;
use conveyor_connector_sdk::settings::Settings;
use conveyor_connector_sdk::tls::Tls;
use conveyor_model::connector::FieldKind;
use conveyor_model::secret::SecretRef;
use conveyor_model::{Error, Result};

use super::retry::Retry;
use super::wire::is_topic_name;
use crate::codes;

/// Settings for connecting to a cluster.
#[derive(Debug, Clone, Settings)]
#[setting(operational)]
pub(crate) struct Connection {
    /// Bootstrap brokers, as `host:port`.
    #[setting(purpose = Address)]
    pub(super) brokers: Vec<String>,
    /// SASL authentication.
    pub(super) sasl: Option<Sasl>,
    /// Encrypts the connections to the brokers. `{}` trusts the system's CAs.
    pub(super) tls: Option<Tls>,
    /// How long a running pipeline retries unreachable brokers or an unreachable registry before it fails.
    #[setting(default = "15m")]
    retry_timeout: Duration,
    /// Client properties, with Kafka's names. Only these are supported.
    #[setting(default)]
    pub(super) properties: Properties,
}

#[derive(Debug, Clone, Settings)]
pub(super) struct Sasl {
    /// The mechanism that the broker's listener uses.
    pub(super) mechanism: Mechanism,
    /// User name, or an AWS access key. Not used with `OAUTHBEARER`.
    #[setting(default)]
    pub(super) username: String,
    /// The password, or the token for `OAUTHBEARER`. It is read again for each connection.
    pub(super) password: Option<SecretRef>,
    /// `OAUTHBEARER`: fetches and renews tokens.
    pub(super) oauth: Option<OAuth>,
    /// `OAUTHBEARER`: SASL extensions, such as `logicalCluster`.
    #[setting(default)]
    pub(super) extensions: BTreeMap<String, String>,
    /// `AWS_MSK_IAM`: the region, if the brokers' names lack it.
    region: Option<String>,
    /// `AWS_MSK_IAM`: a role to assume with the process's credentials.
    pub(super) role_arn: Option<String>,
}

impl Sasl {
    pub(super) fn region<'a>(&'a self, brokers: &'a [String]) -> Result<&'a str> {
        let named =
            || brokers.iter().find_map(|broker| broker.split_once(".amazonaws.com")?.0.rsplit('.').next());
        self.region
            .as_deref()
            .or_else(named)
            .ok_or_else(|| invalid("the brokers' names have no AWS region").help("set `sasl.region`"))
    }

    fn check(&self, brokers: &[String]) -> Result<()> {
        let (has_user, has_password) = (!self.username.is_empty(), self.password.is_some());
        let is_name = |name: &String| {
            !name.is_empty() && name != "auth" && name.bytes().all(|b| b.is_ascii_alphabetic())
        };
        let (why, help) = match self.mechanism {
            other if other != Mechanism::MskIam && self.region.is_some() => {
                ("has `region`", "remove it, or set `mechanism: AWS_MSK_IAM`")
            }
            other if self.role_arn.is_some() && (other != Mechanism::MskIam || has_user) => {
                ("has `roleArn`", "remove it, or set `mechanism: AWS_MSK_IAM` without `username`")
            }
            Mechanism::Bearer if has_password == self.oauth.is_some() => {
                ("needs one source of tokens", "set either `oauth` or `password`")
            }
            Mechanism::Bearer if !self.extensions.keys().all(is_name) => {
                ("has an extension with an invalid name", "use only letters, and not `auth`")
            }
            Mechanism::Bearer => return self.oauth.iter().try_for_each(|oauth| oauth.check(false).map(drop)),
            _ if self.oauth.is_some() || !self.extensions.is_empty() => {
                ("has `oauth` or `extensions`", "remove them, or set `mechanism: OAUTHBEARER`")
            }
            Mechanism::MskIam if has_user == has_password => return self.region(brokers).map(drop),
            _ if !has_user => ("has no `username`", "add it"),
            _ if !has_password => ("has no `password`", "add it"),
            _ => return Ok(()),
        };
        Err(invalid(format!("`sasl` {why}")).help(help))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Settings)]
pub(super) enum Mechanism {
    #[setting(name = "PLAIN")]
    Plain,
    #[setting(name = "SCRAM-SHA-256")]
    ScramSha256,
    #[setting(name = "SCRAM-SHA-512")]
    ScramSha512,
    #[setting(name = "OAUTHBEARER")]
    Bearer,
    #[setting(name = "AWS_MSK_IAM")]
    MskIam,
}

/// The client properties that a manifest may set.
#[derive(Debug, Clone, Settings)]
#[setting(default)]
pub(super) struct Properties {
    /// Whether records of open and aborted transactions are read.
    #[setting(name = "isolation.level", default = "read_committed", only = Source)]
    #[setting(kind = OneOf(&["read_committed", "read_uncommitted"]))]
    isolation: String,
    /// Bytes that a subtask requests from all brokers together.
    #[setting(name = "fetch.max.bytes", kind = Size, default = "4MiB", only = Source)]
    pub(super) fetch_bytes: usize,
    /// Bytes of one partition in a fetch. By default its share, and at least 1MiB.
    #[setting(name = "max.partition.fetch.bytes", kind = Size, only = Source)]
    pub(super) partition_bytes: Option<usize>,
    /// Bytes that a broker waits for before it responds.
    #[setting(name = "fetch.min.bytes", default = 1, min = 1, max = 1 << 26, only = Source)]
    pub(super) fetch_min_bytes: i32,
    /// How long a broker waits for `fetch.min.bytes`.
    #[setting(name = "fetch.max.wait.ms", kind = MILLISECONDS, default = 500, only = Source)]
    pub(super) fetch_wait_ms: u64,
    /// Time limit of a transaction. A checkpoint that takes over a quarter of it is written in several. If a pipeline is killed and not restarted, consumers are blocked this long.
    #[setting(name = "transaction.timeout.ms", kind = MILLISECONDS, default = 300_000, only = Sink)]
    pub(super) transaction_ms: i32,
    /// Size of a record batch before compression.
    #[setting(name = "batch.size", kind = Size, default = 1_000_000, only = Sink)]
    pub(super) batch_bytes: usize,
    /// Maximum size of a record before compression. The topic's own limit applies after it.
    #[setting(name = "max.request.size", kind = Size, default = "64MiB", only = Sink)]
    pub(super) request_bytes: usize,
    /// The client's name in the brokers' logs and quotas.
    #[setting(name = "client.id", default = "conveyor")]
    pub(super) client_id: String,
    /// Timeout of one request.
    #[setting(name = "request.timeout.ms", kind = MILLISECONDS, default = 30_000)]
    pub(super) request_ms: u64,
    /// Timeout for connecting and authenticating.
    #[setting(name = "socket.connection.setup.timeout.ms", kind = MILLISECONDS, default = 10_000)]
    pub(super) connect_ms: u64,
    /// How often to check for new partitions and topics.
    #[setting(name = "metadata.max.age.ms", kind = MILLISECONDS, default = 5_000)]
    pub(super) metadata_ms: u64,
    /// Size of a socket's send buffer.
    #[setting(name = "send.buffer.bytes", kind = Size)]
    pub(super) send_buffer: Option<usize>,
    /// Size of a socket's receive buffer.
    #[setting(name = "receive.buffer.bytes", kind = Size)]
    pub(super) receive_buffer: Option<usize>,
}

const MILLISECONDS: FieldKind = FieldKind::Integer { min: 10, max: 86_400_000 };

/// Upper bound for any size property: a connection rejects messages over 100 MiB.
const MAX_BYTES: usize = 64 << 20;
/// Request timeout in `doctor` and `plan --check`.
const CHECK_REQUEST_MS: u64 = 12_000;

impl Properties {
    pub(super) fn reads_committed(&self) -> bool {
        self.isolation != "read_uncommitted"
    }
}

impl Connection {
    /// A warning if a credential seems to be written in the settings.
    pub(super) fn warning(&self) -> Option<String> {
        self.sasl.as_ref()?.oauth.as_ref()?.warning()
    }

    /// Identifies the cluster, in whatever order the brokers are listed.
    pub(super) fn sorted_brokers(&self) -> Vec<String> {
        let mut brokers = self.brokers.clone();
        brokers.sort_unstable();
        brokers
    }

    /// For interactive checks, so that an unresponsive broker is named before the whole check times out.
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
        self.sasl.iter().try_for_each(|sasl| sasl.check(&self.brokers))?;
        let Properties { fetch_bytes, partition_bytes, batch_bytes, request_bytes, .. } = self.properties;
        let sizes = [
            ("fetch.max.bytes", fetch_bytes),
            ("max.partition.fetch.bytes", partition_bytes.unwrap_or(1)),
            ("batch.size", batch_bytes),
            ("max.request.size", request_bytes),
        ];
        match sizes.iter().find(|(_, bytes)| !(1..=MAX_BYTES).contains(bytes)) {
            Some((name, bytes)) => {
                Err(invalid(format!("`{name}` is {bytes}")).help("set it to between 1 byte and 64MiB"))
            }
            None => Ok(()),
        }
    }

    pub(super) fn retry(&self) -> Retry {
        crate::retry::within(self.retry_timeout)
    }
}

pub(super) fn check_topic(name: &str) -> Result<()> {
    match is_topic_name(name) {
        true => Ok(()),
        false => Err(invalid(format!("`{name}` is not a valid topic name"))
            .help("use up to 249 letters, digits, `.`, `_` and `-`")),
    }
}

pub(super) fn topic_missing(name: &str) -> Error {
    Error::bad_input(codes::KAFKA_TOPIC_MISSING, format!("there is no topic `{name}`"))
        .help("check its name and `brokers`, or create it")
}
