//! The settings of a sink.

use std::collections::BTreeMap;

use conveyor_model::{PipelineId, Result};
use serde::Deserialize;
use serde_json::Value;

use crate::config::{Connection, Format, check_topic, invalid};
use crate::registry::RegistryConfig;
use crate::wire::codec::Codec;

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct SinkConfig {
    #[serde(flatten)]
    pub(super) connection: Connection,
    pub(super) topic: Option<String>,
    pub(super) key: Option<String>,
    #[serde(default)]
    pub(super) format: Format,
    pub(super) registry: Option<RegistryConfig>,
    pub(super) value_columns: Option<Vec<String>>,
    #[serde(default)]
    pub(super) header_columns: BTreeMap<String, String>,
    pub(super) topic_column: Option<String>,
    pub(super) partition_column: Option<String>,
    pub(super) tombstone_column: Option<String>,
    pub(super) id_header: Option<String>,
    #[serde(default)]
    pub(super) compression: Codec,
    pub(super) create_topic: Option<bool>,
    pub(super) partitions: Option<i32>,
    ledger_topic: Option<String>,
    transactional_id_prefix: Option<String>,
}

impl SinkConfig {
    pub(super) fn parse(config: &Value) -> Result<Self> {
        let config: Self = crate::settings::parse("kafka", config)?;
        config.connection.check()?;
        config.format.check(config.registry.as_ref())?;
        config.topic.as_deref().into_iter().chain([config.ledger_topic()]).try_for_each(check_topic)?;
        if config.topic.is_none() && config.topic_column.is_none() {
            return Err(invalid("the sink has no topic").help("set `topic` or `topicColumn`"));
        }
        if config.topic.as_deref() == Some(config.ledger_topic()) {
            return Err(
                invalid("`topic` is the ledger's topic").help("name another `topic` or `ledgerTopic`")
            );
        }
        if config.registry.is_some() && !config.format.has_schemas() {
            return Err(invalid("a sink registers only Avro and Protobuf schemas")
                .help("set `format` to one of them, or remove `registry`"));
        }
        Ok(config)
    }

    pub(super) fn ledger_topic(&self) -> &str {
        self.ledger_topic.as_deref().unwrap_or("conveyor-ledger")
    }

    pub(super) fn prefix(&self) -> &str {
        self.transactional_id_prefix.as_deref().unwrap_or("conveyor")
    }

    /// Also the key of the sink's records in the ledger.
    pub(super) fn transactional_id(&self, pipeline: &PipelineId, sink: &str) -> String {
        format!("{}/{pipeline}/{sink}/{}", self.prefix(), self.topic.as_deref().unwrap_or_default())
    }
}
