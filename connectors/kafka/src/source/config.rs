//! The settings of a source.

use std::collections::{BTreeMap, BTreeSet};

use arrow::compute::kernels::cast_utils::string_to_timestamp_nanos;
use conveyor_connector_sdk::settings::Settings;
use conveyor_model::Result;
use conveyor_model::units::duration_ms;
use serde_json::Value;

use super::extras::Extra;
use crate::columns;
use crate::config::{Connection, Envelope, Format, check_topic, invalid};
use crate::names::is_pattern;
use crate::wire::OffsetSpec;
use conveyor_codecs::debezium::Encoding;
use conveyor_codecs::registry::RegistryConfig;

/// Reads records from Kafka topics. A job stops at the offsets that were the latest when it started.
#[derive(Debug, Clone, Settings)]
#[setting(connector = "kafka", since = 2, validate = Self::validate)]
pub struct SourceConfig {
    /// The topics, or patterns with `*`. Partitions and matching topics that are added later are read too.
    #[setting(operational)]
    pub(super) topics: BTreeSet<String>,
    /// Taken out of `topics` when the settings are read.
    #[setting(skip)]
    pub(super) patterns: BTreeSet<String>,
    /// Topics or patterns that the patterns in `topics` skip.
    #[setting(default, operational, inferred)]
    pub(super) exclude: Vec<String>,
    /// Where to start a topic that has no saved offsets: `earliest`, `latest`, a time such as `2026-03-01T09:00:00Z`, or `-1h` for one hour before the start.
    #[setting(default = "earliest", operational)]
    pub(super) start: String,
    /// Or offsets by partition: `{0: 17}` or `{orders/0: 17}`. Other partitions start at `earliest`.
    #[setting(name = "start", kind = Map(&u64::KIND), default, operational)]
    start_offsets: BTreeMap<String, i64>,
    /// Starts at this consumer group's offsets. Partitions without one begin at `start`.
    #[setting(operational)]
    pub(super) start_group: Option<String>,
    /// Format of the record values. `avro` and `protobuf` require `registry`; `raw` is one column with the bytes; `record` adds the rest of the record.
    #[setting(default = "json")]
    pub(super) format: Format,
    /// Reads change events as a change stream.
    pub(super) envelope: Option<Envelope>,
    /// For events without a schema: how times and decimals are written, by column.
    #[setting(default)]
    pub(super) encodings: BTreeMap<String, Encoding>,
    /// Debezium's placeholder for a value that it lacks. `''` reads it as data.
    #[setting(default = "__debezium_unavailable_value")]
    pub(super) unavailable_value: String,
    /// What happens to an insert with that placeholder, if a sink applies the changes. It follows the delete of a row whose key has changed.
    #[setting(default = "fail", operational)]
    pub(super) on_incomplete_insert: OnIncompleteInsert,
    /// Drops the values of keys and columns that the inferred schema lacks, instead of stopping or making dead letters.
    #[setting(default = false, operational)]
    pub(super) drop_unknown: bool,
    /// A schema registry with Confluent's API and wire format.
    #[setting(operational)]
    pub(super) registry: Option<RegistryConfig>,
    /// Protobuf: the message whose fields become the columns. By default the first one in the schema.
    pub(super) message: Option<String>,
    /// Adds a column with the record key: of the type that the registry has for keys, or else a string. `schema` can declare another type.
    pub(super) key_column: Option<String>,
    /// Adds columns with record headers, as `{header: column}`. They are strings, unless `schema` declares another type.
    #[setting(default)]
    header_columns: BTreeMap<String, String>,
    /// Adds a column with all headers, as a list of `key` and `value`.
    headers_column: Option<String>,
    /// Adds a column with the topic.
    pub(crate) topic_column: Option<String>,
    /// Adds a column with the partition.
    partition_column: Option<String>,
    /// Adds a column with the offset.
    offset_column: Option<String>,
    /// Adds a column with the record's timestamp.
    timestamp_column: Option<String>,
    /// Adds a column that is true for tombstones (records without a value). Without it they are filtered out, except with `format: raw`.
    tombstone_column: Option<String>,
    /// The consumer group that offsets are committed to, for monitoring only: offsets that it already has are overwritten. `''` for none.
    #[setting(shown_default = "conveyor.NAMESPACE.PIPELINE.SOURCE", operational)]
    pub(super) group: Option<String>,
    /// What to do when unread records were deleted, a partition was truncated, or the topic was deleted and created again.
    #[setting(default = "fail", operational)]
    on_data_loss: OnDataLoss,
    #[setting(flatten)]
    pub(crate) connection: Connection,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Settings)]
enum OnDataLoss {
    Fail,
    Continue,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Settings)]
pub(super) enum OnIncompleteInsert {
    Fail,
    Dlq,
}

impl SourceConfig {
    fn validate(&mut self, _written: &Value) -> Result<()> {
        self.connection.check()?;
        self.format.check(self.registry.as_ref(), self.envelope)?;
        if self.topics.is_empty() {
            return Err(invalid("`topics` is empty").help("name a topic"));
        }
        for name in self.topics.iter().chain(&self.exclude) {
            check_topic(&name.replace('*', "x")).or_else(|_| check_topic(name))?;
        }
        (self.patterns, self.topics) =
            std::mem::take(&mut self.topics).into_iter().partition(|name| is_pattern(name));
        self.start_spec(0)?;
        self.start_offsets(self.topics.first().map_or("", String::as_str))?;
        if self.envelope.is_none() && !self.encodings.is_empty() {
            return Err(invalid("`encodings` applies only to change events")
                .help("add `envelope: debezium`, or remove it"));
        }
        if self.format == Format::Record {
            self.key_column.get_or_insert_with(|| columns::KEY.into());
            self.topic_column.get_or_insert_with(|| columns::TOPIC.into());
            self.partition_column.get_or_insert_with(|| columns::PARTITION.into());
            self.timestamp_column.get_or_insert_with(|| columns::TIMESTAMP.into());
            self.headers_column.get_or_insert_with(|| columns::HEADERS.into());
        }
        let mut names = BTreeSet::new();
        match self.extras().into_iter().find(|(name, _)| !names.insert(name.clone())) {
            Some((name, _)) => {
                Err(invalid(format!("two settings add a column `{name}`")).help("give them different names"))
            }
            None => Ok(()),
        }
    }

    /// Where partitions without an explicit offset start at this time.
    pub(super) fn start_spec(&self, now_us: i64) -> Result<OffsetSpec> {
        let time_ms = match self.start.as_str() {
            "earliest" => return Ok(OffsetSpec::Earliest),
            "latest" => return Ok(self.end_spec()),
            // Negative timestamps have other meanings in the protocol.
            time if let Some(age) = time.strip_prefix('-') => {
                duration_ms(age).map(|age_ms| (now_us / 1000).saturating_sub_unsigned(age_ms).max(0))
            }
            time => string_to_timestamp_nanos(time).ok().map(|ns| ns.saturating_add(999_999) / 1_000_000),
        };
        time_ms.map(OffsetSpec::Timestamp).ok_or_else(|| {
            invalid(format!("`start` cannot be `{}`", self.start)).help(
                "write `earliest`, `latest`, a time such as `2026-03-01T09:00:00Z`, an age such as `-1h`, or offsets such as `{0: 17}`",
            )
        })
    }

    /// Whether `start` selects other records at each start without saved offsets.
    pub(super) fn start_moves(&self) -> bool {
        self.start == "latest" || self.start.starts_with('-') || self.start_group.is_some()
    }

    pub(super) fn has_start_offsets(&self) -> bool {
        !self.start_offsets.is_empty()
    }

    /// The offsets that are given for partitions of a topic.
    pub(super) fn start_offsets(&self, topic: &str) -> Result<BTreeMap<i32, i64>> {
        let mut offsets = BTreeMap::new();
        for (key, offset) in &self.start_offsets {
            let (named, partition) = key.split_once('/').unwrap_or((
                if self.topics.len() == 1 && self.patterns.is_empty() { topic } else { "" },
                key,
            ));
            let (true, Ok(partition)) = (!named.is_empty() && self.reads(named), partition.parse()) else {
                return Err(invalid(format!("`{key}` under `start` names no partition of `topics`"))
                    .help("write `{0: 17}` with one topic, and `{orders/0: 17}` with several"));
            };
            offsets.extend((named == topic).then_some((partition, *offset)));
        }
        Ok(offsets)
    }

    /// The offset up to which records can be read.
    pub(super) fn end_spec(&self) -> OffsetSpec {
        if self.connection.properties.reads_committed() {
            OffsetSpec::LastStable
        } else {
            OffsetSpec::HighWatermark
        }
    }

    pub(super) fn accepts_loss(&self) -> bool {
        self.on_data_loss == OnDataLoss::Continue
    }

    pub(super) fn keeps_tombstones(&self) -> bool {
        self.tombstone_column.is_some() || self.format.is_raw()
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
            (&self.headers_column, Extra::Headers),
        ];
        let headers = self
            .header_columns
            .iter()
            .map(|(header, column)| (column.clone(), Extra::Header(header.clone())));
        single.into_iter().filter_map(|(name, extra)| Some((name.clone()?, extra))).chain(headers).collect()
    }
}
