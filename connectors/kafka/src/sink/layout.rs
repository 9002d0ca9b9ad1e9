//! Maps columns to the parts of a record.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BinaryViewArray, Int32Array, RecordBatch, StringViewArray};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Int64Type, SchemaRef, TimeUnit};
use conveyor_connector_sdk::tables::CHANGE;
use conveyor_model::cold_sort::ColdSort as _;
use conveyor_model::dead_letter::RowError;
use conveyor_model::sink::Refused;
use conveyor_model::types::type_name;
use conveyor_model::{Error, Result, message};

use super::config::SinkConfig;
use super::packer::SchemaIds;
use super::parts::{Buffers, Parts};
use crate::config::invalid;
use crate::{codes, columns};
use conveyor_codecs::debezium::EventWriter;
use conveyor_codecs::registry::Registry;
use conveyor_codecs::{ValueWriter, internal};

/// The columns by their indices.
pub(super) struct Layout {
    key: Option<usize>,
    headers: Vec<(Arc<str>, usize)>,
    topic: Option<usize>,
    partition: Option<usize>,
    tombstone: Option<usize>,
    value: Vec<usize>,
    header_lists: Option<usize>,
    inherits_headers: bool,
    time: Option<usize>,
    change: Option<usize>,
    key_columns: Vec<usize>,
    writer: Option<ValueWriter>,
    key_writer: Option<ValueWriter>,
    events: Option<EventWriter>,
    /// The id of the existing schema that values are written with.
    given_id: Option<u32>,
}

impl Layout {
    /// `table_key` is the key unless the settings name one.
    pub(super) fn new(config: &SinkConfig, schema: &SchemaRef, table_key: &[String]) -> Result<Self> {
        let flat = |kind: &DataType| !kind.is_nested();
        let optional = |setting, name: &Option<String>, fits| {
            name.as_ref().map(|name| find(schema, setting, name, fits)).transpose()
        };
        let inherited = |name| message::complete_column(schema).and(schema.index_of(name).ok());
        let key = optional("key", &config.key, flat as fn(&DataType) -> bool)?.or(inherited(message::KEY));
        let topic = match &config.template {
            Some(template) if !template.is_by_table() => Some(find(schema, "topic", &template.column, flat)?),
            _ => optional("topicColumn", &config.topic_column, DataType::is_string)?,
        };
        let header_lists = optional("headersColumn", &config.headers_column, is_header_list)?
            .or(inherited(message::HEADERS));
        let time = optional("timestampColumn", &config.timestamp_column, |kind| {
            matches!(kind, DataType::Timestamp(_, Some(_)))
        })?
        .or(inherited(message::TIMESTAMP));
        let change = config
            .writes_changes()
            .then(|| find(schema, "envelope", CHANGE, DataType::is_string))
            .transpose()?;
        let names =
            if key.is_none() && config.key_columns.is_empty() { table_key } else { &config.key_columns };
        let key_columns =
            names.iter().map(|name| find(schema, "keyColumns", name, |_| true)).collect::<Result<_>>()?;
        let partition = optional("partitionColumn", &config.partition_column, DataType::is_integer)?;
        let tombstone =
            optional("tombstoneColumn", &config.tombstone_column, |kind| *kind == DataType::Boolean)?;
        let headers = config
            .header_columns
            .iter()
            .map(|(header, name)| Ok((header.as_str().into(), find(schema, "headerColumns", name, flat)?)));
        let headers: Vec<_> = headers.collect::<Result<_>>()?;
        let raw = config.format.is_raw();
        let elsewhere = |at: usize| {
            [topic, partition, tombstone, header_lists, key.filter(|_| raw), time.filter(|_| raw)]
                .contains(&Some(at))
                || headers.iter().any(|header| header.1 == at)
        };
        let value: Vec<usize> = match &config.value_columns {
            Some(names) => names
                .iter()
                .map(|name| find(schema, "valueColumns", name, |_| true))
                .collect::<Result<_>>()?,
            None => (0..schema.fields().len()).filter(|at| !elsewhere(*at)).collect(),
        };
        if raw && !matches!(value[..], [at] if flat(schema.field(at).data_type())) {
            return Err(invalid("`raw` writes exactly one column, which must not be a list, map or struct")
                .help("name it in `valueColumns`"));
        }
        let (writer, key_writer, events, given_id) = (None, None, None, None);
        Self {
            key,
            headers,
            topic,
            partition,
            tombstone,
            value,
            header_lists,
            inherits_headers: config.headers_column.is_none(),
            time,
            change,
            key_columns,
            writer,
            key_writer,
            events,
            given_id,
        }
        .with_writers(config, schema)
    }

    fn with_writers(mut self, config: &SinkConfig, schema: &SchemaRef) -> Result<Self> {
        let (empty, unfit) = (RecordBatch::new_empty(schema.clone()), &mut Refused::new());
        let keys =
            Some(empty.project(&self.key_columns).map_err(internal)?).filter(|keys| keys.num_columns() > 0);
        if config.envelope.is_some() {
            let events = EventWriter::new(config.format, config.embed_schema, schema, &self.value)?;
            self.writer = Some(events.encoder(events.events(&empty, 0, unfit)?)?);
            self.key_writer = keys.map(|keys| events.encoder(events.keys(&keys, unfit)?)).transpose()?;
            self.events = Some(events);
        } else if config.version().is_none() {
            self.writer =
                ValueWriter::new(config.format, &empty.project(&self.value).map_err(internal)?.schema())?;
            self.key_writer =
                keys.map_or(Ok(None), |keys| ValueWriter::new(config.format, &keys.schema()))?;
        }
        Ok(self)
    }

    /// Like [`Layout::new`], and fetches the schema that `registry.version` names.
    pub(super) async fn open(
        config: &SinkConfig,
        schema: &SchemaRef,
        registry: Option<&Registry>,
    ) -> Result<Self> {
        let mut layout = Self::new(config, schema, &[])?;
        let (Some(registry), Some(version)) = (registry, config.version()) else { return Ok(layout) };
        let subject = registry.subject(config.topic.as_deref().unwrap_or_default());
        let columns = Arc::new(schema.project(&layout.value).map_err(internal)?);
        let (writer, id) = ValueWriter::existing(
            registry,
            (&subject, version),
            config.format,
            config.message.as_deref(),
            &columns,
        )
        .await?;
        (layout.writer, layout.given_id) = (Some(writer), Some(id));
        Ok(layout)
    }

    /// Registers its schemas for a topic. `&mut`, because writers are not `Sync`.
    pub(super) async fn register(&mut self, registry: Option<&Registry>, topic: &str) -> Result<SchemaIds> {
        let mut ids = SchemaIds { key: None, value: self.given_id };
        let (value, key) = (self.schema(), self.key_writer.as_ref().and_then(ValueWriter::schema));
        if let Some((registry, (kind, text))) = registry.zip(value) {
            ids.value = Some(registry.register(&registry.subject(topic), kind, &text).await?);
        }
        if let Some((registry, (kind, text))) = registry.zip(key) {
            ids.key = Some(registry.register(&registry.key_subject(topic), kind, &text).await?);
        }
        Ok(ids)
    }

    /// Type and text of the schema to register.
    pub(super) fn schema(&self) -> Option<(&'static str, String)> {
        self.writer.as_ref()?.schema()
    }

    pub(super) fn topics(&self, rows: &RecordBatch) -> Result<Option<StringViewArray>> {
        let topics =
            self.topic.map(|at| cast(rows.column(at), &DataType::Utf8View)).transpose().map_err(internal)?;
        Ok(topics.map(|topics| topics.as_string_view().clone()))
    }

    fn encode(&mut self, rows: &RecordBatch, now_ms: i64, out: &mut Buffers) -> Result<Refused> {
        let mut unfit = Refused::new();
        if let Some(writer) = &mut self.writer {
            let values = match &self.events {
                Some(events) => events.events(rows, now_ms, &mut unfit)?.0,
                None => rows.project(&self.value).map_err(internal)?,
            };
            writer.encode(&values, &mut out.values)?;
        }
        if let Some(writer) = &mut self.key_writer {
            let mut keys = rows.project(&self.key_columns).map_err(internal)?;
            if let Some(events) = &self.events {
                keys = events.keys(&keys, &mut unfit)?.0;
            }
            writer.encode(&keys, &mut out.keys)?;
        }
        Ok(unfit)
    }

    /// Splits rows into record parts; encoded keys and values go to `out`.
    pub(super) fn parts(&mut self, rows: &RecordBatch, now_ms: i64, out: &mut Buffers) -> Result<Parts> {
        let mut unfit = self.encode(rows, now_ms, out)?;
        let mut column =
            |at: Option<usize>, to: DataType| at.map(|at| converted(rows, at, &to, &mut unfit)).transpose();
        let header_lists =
            column(self.header_lists, columns::headers())?.map(|lists| lists.as_list().clone());
        let time_ms =
            column(self.time, DataType::Timestamp(TimeUnit::Millisecond, Some("UTC".into())))?.map(|times| {
                times.as_primitive::<arrow::datatypes::TimestampMillisecondType>().reinterpret_cast()
            });
        let change = column(self.change, DataType::Utf8View)?.map(|all| all.as_string_view().clone());
        let missing = self.events.as_ref().and_then(|_| {
            rows.column_by_name(conveyor_model::changes::MISSING)?.as_string_view_opt().cloned()
        });
        let partition =
            self.partition.map(|at| converted(rows, at, &DataType::Int64, &mut unfit)).transpose()?;
        let mut bytes = |at: usize| -> Result<BinaryViewArray> {
            Ok(match rows.column(at).data_type().is_binary() {
                true => converted(rows, at, &DataType::BinaryView, &mut unfit)?.as_binary_view().clone(),
                false => converted(rows, at, &DataType::Utf8View, &mut unfit)?
                    .as_string_view()
                    .clone()
                    .to_binary_view(),
            })
        };
        let key = self.key.map(&mut bytes).transpose()?;
        let headers =
            self.headers.iter().map(|(name, at)| Ok((name.clone(), bytes(*at)?))).collect::<Result<_>>()?;
        let raw = self.writer.is_none().then(|| bytes(self.value[0])).transpose()?;
        unfit.cold_sort_by_key(|(row, _)| *row);
        let partition = partition.map(|numbers| numbers.as_primitive::<Int64Type>().clone());
        Ok(Parts {
            key,
            keys_encoded: self.key_writer.is_some(),
            header_lists,
            inherits_headers: self.inherits_headers,
            time_ms,
            now_ms,
            change,
            are_events: self.events.is_some(),
            missing,
            headers,
            partition,
            source_partition: source_partitions(rows).cloned(),
            tombstone: self.tombstone.map(|at| rows.column(at).as_boolean().clone()),
            raw,
            unfit,
        })
    }
}

/// The partitions that records were read from.
pub(super) fn source_partitions(rows: &RecordBatch) -> Option<&Int32Array> {
    rows.column_by_name(columns::PARTITION)?.as_primitive_opt()
}

fn is_header_list(kind: &DataType) -> bool {
    let DataType::List(item) = kind else { return false };
    let DataType::Struct(members) = item.data_type() else { return false };
    let is_bytes = |kind: &DataType| kind.is_string() || kind.is_binary();
    matches!(&members[..], [key, value] if key.name() == "key" && key.data_type().is_string() && is_bytes(value.data_type()))
}

fn converted(rows: &RecordBatch, at: usize, to: &DataType, unfit: &mut Refused) -> Result<ArrayRef> {
    let (column, name) = (rows.column(at), rows.schema_ref().field(at).name());
    let converted = cast(column, to).map_err(internal)?;
    if converted.null_count() > column.logical_null_count() {
        let error = RowError::new(
            codes::CAST_FAILED,
            format!("the value of column `{name}` cannot be converted to {}", type_name(to)),
        )
        .column(name);
        unfit.extend(
            (0..column.len())
                .filter(|row| converted.is_null(*row) && column.is_valid(*row))
                .map(|row| (row, error.clone())),
        );
    }
    Ok(converted)
}

fn find(schema: &SchemaRef, setting: &str, name: &str, fits: fn(&DataType) -> bool) -> Result<usize> {
    match schema.fields().find(name) {
        Some((at, field)) if fits(field.data_type()) => Ok(at),
        Some((_, field)) => Err(invalid(format!(
            "`{setting}` cannot be `{name}`, which is {}",
            type_name(field.data_type())
        ))
        .help(
            "keys and headers must be scalars, a topic a string, a partition an integer, a tombstone a bool, \
             a time a timestamp with a zone, and `headersColumn` a list of structs with `key` and `value`. \
             To copy the key of a Kafka source, declare its column as `binary` under `schema`",
        )),
        None => {
            let names: Vec<_> = schema.fields().iter().map(|field| field.name().as_str()).collect();
            Err(Error::bad_input(
                codes::UNKNOWN_COLUMN,
                format!("`{setting}` names `{name}`, which is not among {}", names.join(", ")),
            )
            .help(match name {
                columns::TOPIC => "give the Kafka source `topicColumn: _topic` or `format: record`",
                columns::KEY => "give the Kafka source `format: record` too",
                CHANGE => "read a change stream, or compute `_change`",
                _ => "name an existing column",
            }))
        }
    }
}
