//! The settings of a sink.

use std::collections::BTreeMap;

use conveyor_connector_sdk::settings::Settings;
use conveyor_model::{PipelineId, Result};
use serde_json::Value;

use crate::config::{Connection, Format, check_topic, invalid};
use crate::registry::RegistryConfig;
use crate::wire::codec::Codec;

/// Writes records to a Kafka topic, exactly once for consumers with `isolation.level=read_committed`.
#[derive(Debug, Clone, Settings)]
#[setting(connector = "kafka", validate = Self::validate)]
pub struct SinkConfig {
    /// The topic. With `topicColumn`, the topic for rows in which that column is null.
    #[setting(operational)]
    pub(super) topic: Option<String>,
    /// The column for the record key: its bytes if it is binary, otherwise its text. It selects the partition as the Java producer does.
    pub(super) key: Option<String>,
    /// Format of the record values. `avro` and `protobuf` require `registry`; `raw` is one column with the bytes.
    #[setting(default = "json")]
    pub(super) format: Format,
    /// A schema registry with Confluent's API and wire format.
    #[setting(operational)]
    pub(super) registry: Option<RegistryConfig>,
    /// The columns of the record value. By default all except the header, topic, partition and tombstone columns, and with `format: raw`
    /// the key column.
    pub(super) value_columns: Option<Vec<String>>,
    /// Record headers from columns, as `{header: column}`, encoded like `key`. A null omits the header.
    #[setting(default)]
    pub(super) header_columns: BTreeMap<String, String>,
    /// The column with each row's topic. The topic must exist.
    pub(super) topic_column: Option<String>,
    /// The column with each row's partition.
    pub(super) partition_column: Option<String>,
    /// A column that is true for rows to write as tombstones (records without a value).
    pub(super) tombstone_column: Option<String>,
    /// Adds a header with this name and the row's id, so that consumers can detect duplicates.
    pub(super) id_header: Option<String>,
    /// Compression of record batches.
    #[setting(default = "none", operational)]
    pub(super) compression: Codec,
    /// Creates `topic` at the start if it does not exist.
    #[setting(default = true, operational)]
    pub(super) create_topic: bool,
    /// Number of partitions of a created topic. By default the brokers decide.
    #[setting(min = 1, max = 100_000, operational)]
    pub(super) partitions: Option<i32>,
    /// The compacted topic that records which checkpoints are written. It is created if it does not exist, and sinks may share it.
    #[setting(default = "conveyor-ledger", operational)]
    pub(super) ledger_topic: String,
    /// Prefix of the transactional id. Namespace, pipeline, sink and topic follow it.
    #[setting(default = "conveyor", operational)]
    pub(super) transactional_id_prefix: String,
    #[setting(flatten)]
    pub(super) connection: Connection,
}

impl SinkConfig {
    fn validate(&mut self, _written: &Value) -> Result<()> {
        self.connection.check()?;
        self.format.check(self.registry.as_ref())?;
        self.topic.as_deref().into_iter().chain([self.ledger_topic.as_str()]).try_for_each(check_topic)?;
        if self.topic.is_none() && self.topic_column.is_none() {
            return Err(invalid("the sink has no topic").help("set `topic` or `topicColumn`"));
        }
        if self.topic.as_deref() == Some(self.ledger_topic.as_str()) {
            return Err(
                invalid("`topic` is the ledger's topic").help("name another `topic` or `ledgerTopic`")
            );
        }
        if self.registry.is_some() && !self.format.has_schemas() {
            return Err(invalid("a sink registers only Avro and Protobuf schemas")
                .help("set `format` to one of them, or remove `registry`"));
        }
        Ok(())
    }

    /// Also the key of the sink's records in the ledger.
    pub(super) fn transactional_id(&self, pipeline: &PipelineId, sink: &str) -> String {
        format!(
            "{}/{pipeline}/{sink}/{}",
            self.transactional_id_prefix,
            self.topic.as_deref().unwrap_or_default()
        )
    }
}
