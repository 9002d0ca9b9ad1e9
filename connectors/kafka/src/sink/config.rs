//! The settings of a sink.

use std::collections::BTreeMap;

use conveyor_connector_sdk::settings::Settings;
use conveyor_model::message::{self, MessageSink};
use conveyor_model::{PipelineId, Result};
use serde_json::Value;

use crate::columns;
use crate::config::{Connection, Envelope, Format, check_topic, invalid};
use crate::names::Template;
use crate::wire::codec::Codec;
use conveyor_codecs::registry::RegistryConfig;

/// Writes records to a Kafka topic, exactly once for consumers with `isolation.level=read_committed`.
#[derive(Debug, Clone, Settings)]
#[setting(connector = "kafka", since = 2, validate = Self::validate)]
pub struct SinkConfig {
    /// The topic. The sink fills in one `{column}`, such as `{_topic}` or `{_table}`. With `topicColumn`, the topic for rows in which that column is null.
    #[setting(operational)]
    pub(super) topic: Option<String>,
    /// Replaces a `topic` with a column in it when the settings are read.
    #[setting(skip)]
    pub(super) template: Option<Template>,
    /// The source of a copy, as the engine adds it.
    #[setting(skip)]
    pub(super) source: Value,
    /// The column for the record key: its bytes if it is binary, otherwise its text. It selects the partition as the Java producer does.
    pub(super) key: Option<String>,
    /// Or a key that is a record of these columns, in `format`.
    #[setting(default)]
    pub(super) key_columns: Vec<String>,
    /// Or a record of the primary key's columns, for the changes of a table. All changes of a row then go to one partition.
    #[setting(default = false)]
    primary_key: bool,
    /// Format of the record values. `avro` and `protobuf` require `registry`; `raw` is one column with the bytes; `record` copies whole records.
    #[setting(default = "json")]
    pub(super) format: Format,
    /// Writes a change stream as change events.
    pub(super) envelope: Option<Envelope>,
    /// Whether JSON change events carry their schema.
    #[setting(default = true)]
    pub(super) embed_schema: bool,
    /// Protobuf with `registry.version`: the message to write. By default the first.
    pub(super) message: Option<String>,
    /// A schema registry with Confluent's API and wire format.
    #[setting(operational)]
    pub(super) registry: Option<RegistryConfig>,
    /// The columns of the record value. By default all except the header, topic, partition and tombstone columns, and with `format: raw`
    /// the key column.
    pub(super) value_columns: Option<Vec<String>>,
    /// Record headers from columns, as `{header: column}`, encoded like `key`. A null omits the header.
    #[setting(default)]
    pub(super) header_columns: BTreeMap<String, String>,
    /// The column with a list of headers, each a `key` and a `value`.
    pub(super) headers_column: Option<String>,
    /// The column with each record's timestamp.
    pub(super) timestamp_column: Option<String>,
    /// What each record takes from the record of a source with `otherFields: keep`. After a `mask` or a `drop`, it has no default.
    #[setting(shown_default = "[key, headers]")]
    inherit: Option<Vec<Inherited>>,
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
    /// Creates `topic` if it does not exist.
    #[setting(default = true, operational)]
    pub(super) create_topic: bool,
    /// Number of partitions of a created topic. By default as in the copied topic, or else the brokers decide.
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

#[derive(Debug, Clone, Copy, PartialEq, Eq, Settings)]
enum Inherited {
    Key,
    Headers,
    Timestamp,
}

impl SinkConfig {
    /// How it writes messages that keep their other fields; `None` unless its values are plain JSON of all columns.
    pub(super) fn message_sink(&self) -> Option<MessageSink> {
        if self.format != Format::Json || self.writes_changes() || self.value_columns.is_some() {
            return None;
        }
        let routing =
            [&self.topic_column, &self.partition_column, &self.tombstone_column, &self.headers_column];
        let routing = routing.into_iter().flatten().chain(self.header_columns.values());
        let omits = Vec::from_iter(routing.chain(self.template.iter().map(|of| &of.column)).cloned());
        let others = self.key.iter().chain(&self.key_columns).chain(&self.timestamp_column);
        let mut sink = MessageSink::new(omits.iter().chain(others).cloned().collect(), omits);
        sink.has_chosen_key = self.key.is_some() || !self.key_columns.is_empty();
        sink.writes_tombstones = self.tombstone_column.is_some();
        let column = |part: &Inherited| match part {
            Inherited::Key => (!sink.has_chosen_key).then_some(message::KEY),
            Inherited::Headers => self.headers_column.is_none().then_some(message::HEADERS),
            Inherited::Timestamp => self.timestamp_column.is_none().then_some(message::TIMESTAMP),
        };
        match &self.inherit {
            Some(parts) => sink.inherits = parts.iter().filter_map(column).collect(),
            None => {
                sink.inherits_by_default =
                    [Inherited::Key, Inherited::Headers].iter().filter_map(column).collect()
            }
        }
        Some(sink)
    }

    fn validate(&mut self, written: &Value) -> Result<()> {
        self.source = written[super::copies::SOURCE].clone();
        self.connection.check()?;
        self.format.check(self.registry.as_ref(), self.envelope)?;
        self.template = Template::parse(self.topic.as_deref().unwrap_or_default())?;
        self.topic.take_if(|_| self.template.is_some());
        if self.format == Format::Record {
            self.key.get_or_insert_with(|| columns::KEY.into());
            self.timestamp_column.get_or_insert_with(|| columns::TIMESTAMP.into());
            self.headers_column.get_or_insert_with(|| columns::HEADERS.into());
            self.value_columns.get_or_insert_with(|| vec![columns::VALUE.into()]);
        }
        self.check_conflicts()?;
        self.key_columns.extend(self.key.take_if(|_| self.envelope.is_some()));
        self.topic.as_deref().into_iter().chain([self.ledger_topic.as_str()]).try_for_each(check_topic)?;
        if self.topic.is_none() && self.template.is_none() && self.topic_column.is_none() {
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

    fn check_conflicts(&self) -> Result<()> {
        let (given, tables, keyed) =
            (self.version().is_some(), self.is_by_table(), !self.key_columns.is_empty());
        let subject = self.registry.as_ref().is_some_and(|of| of.subject.is_some());
        let key_subject = self.registry.as_ref().is_some_and(|of| of.key_subject.is_some());
        let conflicts = [
            (self.template.is_some() && self.topic_column.is_some(), "`topicColumn`", "a column in `topic`"),
            (keyed && self.format.is_raw(), "`keyColumns`", "this `format`"),
            (keyed && self.key.is_some(), "`keyColumns`", "`key`"),
            (self.primary_key && (keyed || self.key.is_some()), "`primaryKey`", "`key` or `keyColumns`"),
            (keyed && given, "`keyColumns`", "`registry.version`"),
            (given && self.envelope.is_some(), "`envelope`", "`registry.version`"),
            (tables && self.format.is_raw(), "this `format`", "`{_table}`"),
            (
                tables && (given || subject || key_subject),
                "a subject or version under `registry`",
                "`{_table}`",
            ),
            (tables && self.value_columns.is_some(), "`valueColumns`", "`{_table}`"),
        ];
        if let Some((_, one, other)) = conflicts.into_iter().find(|conflict| conflict.0) {
            return Err(invalid(format!("{one} cannot be combined with {other}")).help("remove one of them"));
        }
        if given && !subject && (self.topic.is_none() || self.topic_column.is_some()) {
            return Err(invalid("with `registry.version`, all topics share one schema")
                .help("name it in `registry.subject`"));
        }
        if self.message.is_some() && !(given && self.format == Format::Protobuf) {
            return Err(invalid("`message` selects from an existing Protobuf schema")
                .help("set `format: protobuf` and `registry.version`, or remove it"));
        }
        Ok(())
    }

    /// The version of an existing schema to write with.
    pub(super) fn version(&self) -> Option<&str> {
        self.registry.as_ref()?.version.as_deref()
    }

    /// Whether records keep their key, and no other column chooses their partition.
    pub(super) fn may_keep_partitions(&self) -> bool {
        self.format == Format::Record
            && self.key.as_deref() == Some(columns::KEY)
            && self.partition_column.as_ref().is_none_or(|name| name == columns::PARTITION)
    }

    pub(super) fn is_by_table(&self) -> bool {
        self.template.as_ref().is_some_and(Template::is_by_table)
    }

    pub(super) fn writes_changes(&self) -> bool {
        self.is_by_table() || self.envelope.is_some()
    }

    /// `topic`, as it was written.
    pub(super) fn written_topic(&self) -> Option<String> {
        self.template.as_ref().map(|of| of.fill(&format!("{{{}}}", of.column))).or_else(|| self.topic.clone())
    }

    /// Also the key of the sink's records in the ledger.
    pub(super) fn transactional_id(&self, pipeline: &PipelineId, sink: &str) -> String {
        format!(
            "{}/{pipeline}/{sink}/{}",
            self.transactional_id_prefix,
            self.written_topic().unwrap_or_default()
        )
    }
}
