//! The settings of a source.

use std::collections::{BTreeMap, BTreeSet};

use arrow::compute::kernels::cast_utils::string_to_timestamp_nanos;
use conveyor_model::Result;
use serde::Deserialize;
use serde_json::Value;

use super::extras::Extra;
use crate::config::{Connection, Format, check_topic, invalid};
use crate::registry::RegistryConfig;
use crate::wire::Mark;

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct SourceConfig {
    #[serde(flatten)]
    pub(super) connection: Connection,
    pub(super) topics: BTreeSet<String>,
    #[serde(default)]
    start: Value,
    #[serde(default)]
    pub(super) format: Format,
    pub(super) registry: Option<RegistryConfig>,
    pub(super) message: Option<String>,
    key_column: Option<String>,
    #[serde(default)]
    header_columns: BTreeMap<String, String>,
    topic_column: Option<String>,
    partition_column: Option<String>,
    offset_column: Option<String>,
    timestamp_column: Option<String>,
    tombstone_column: Option<String>,
    pub(super) group: Option<String>,
    on_data_loss: Option<String>,
}

impl SourceConfig {
    pub(super) fn parse(config: &Value) -> Result<Self> {
        let config: Self = crate::settings::parse("kafka", config)?;
        config.connection.check()?;
        config.format.check(config.registry.as_ref())?;
        let first = config.topics.first().ok_or_else(|| invalid("`topics` is empty").help("name a topic"))?;
        config.topics.iter().try_for_each(|topic| check_topic(topic))?;
        config.start_mark()?;
        config.start_offsets(first)?;
        let mut names = BTreeSet::new();
        match config.extras().into_iter().find(|(name, _)| !names.insert(name.clone())) {
            Some((name, _)) => {
                Err(invalid(format!("two settings add a column `{name}`")).help("give them different names"))
            }
            None => Ok(config),
        }
    }

    /// Where partitions begin for which no offset is given.
    pub(super) fn start_mark(&self) -> Result<Mark> {
        match self.start.as_str() {
            None | Some("earliest") => Ok(Mark::First),
            Some("latest") => Ok(self.end_mark()),
            Some(time) => string_to_timestamp_nanos(time).map(|ns| Mark::Time(ns.saturating_add(999_999) / 1_000_000)).map_err(|_| {
                invalid(format!("`start` cannot be `{time}`"))
                    .help("write `earliest`, `latest`, a time such as `2026-03-01T09:00:00Z`, or offsets such as `{0: 17}`")
            }),
        }
    }

    /// The offsets that are given for partitions of a topic.
    pub(super) fn start_offsets(&self, topic: &str) -> Result<BTreeMap<i32, i64>> {
        let mut offsets = BTreeMap::new();
        for (key, offset) in self.start.as_object().into_iter().flatten() {
            let (named, partition) =
                key.split_once('/').unwrap_or((if self.topics.len() == 1 { topic } else { "" }, key));
            let (true, Ok(partition), Some(offset)) =
                (self.topics.contains(named), partition.parse(), offset.as_i64())
            else {
                return Err(invalid(format!("`{key}` under `start` names no partition of `topics`"))
                    .help("write `{0: 17}` with one topic, and `{orders/0: 17}` with several"));
            };
            offsets.extend((named == topic).then_some((partition, offset)));
        }
        Ok(offsets)
    }

    /// Up to where records can be read.
    pub(super) fn end_mark(&self) -> Mark {
        if self.connection.properties.reads_committed() { Mark::Stable } else { Mark::End }
    }

    pub(super) fn accepts_loss(&self) -> bool {
        self.on_data_loss.as_deref() == Some("continue")
    }

    pub(super) fn keeps_tombstones(&self) -> bool {
        self.tombstone_column.is_some() || self.format == Format::Raw
    }

    /// The columns that do not come from the value.
    pub(super) fn extras(&self) -> Vec<(String, Extra)> {
        let single = [
            (&self.key_column, Extra::Key),
            (&self.topic_column, Extra::Topic),
            (&self.partition_column, Extra::Partition),
            (&self.offset_column, Extra::Offset),
            (&self.timestamp_column, Extra::Timestamp),
            (&self.tombstone_column, Extra::Tombstone),
        ];
        let headers = self
            .header_columns
            .iter()
            .map(|(header, column)| (column.clone(), Extra::Header(header.clone())));
        single.into_iter().filter_map(|(name, extra)| Some((name.clone()?, extra))).chain(headers).collect()
    }
}
