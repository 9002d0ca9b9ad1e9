//! Decodes records into rows: value columns plus key, header and location columns.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::{BooleanArray, RecordBatch, StringViewArray, new_null_array};
use arrow::compute::filter_record_batch;
use arrow::datatypes::{Schema, SchemaRef};
use conveyor_formats::RejectedRecord;
use conveyor_formats::read::Piece;
use conveyor_model::Result;
use conveyor_model::batch::record_batch;
use conveyor_model::cold_sort::ColdSort as _;
use conveyor_model::facts::SchemaFact;
use conveyor_model::message::{HEADERS, KEY, MESSAGE, TIMESTAMP, TOMBSTONE};
use conveyor_model::origin::RowIds;
use conveyor_model::source::SourceContext;

use super::config::{OnIncompleteInsert, SourceConfig};
use super::extras::Extra;
use super::keys::{self, Keys};
use super::letter;
use super::position::parts;
use crate::columns::VALUE;
use crate::config::Format;
use crate::wire::batch::Record;
use conveyor_codecs::debezium::EventReader;
use conveyor_codecs::registry::Registry;
use conveyor_codecs::{Decoded, JsonReader, Part, SchemaReader, internal};

enum Values {
    Raw,
    Json(JsonReader),
    Events(Box<EventReader>),
    Registered(Box<SchemaReader>),
}

pub(super) struct Rows {
    schema: SchemaRef,
    /// One per column; `None` takes the next column of `of_values`.
    extras: Vec<Option<Extra>>,
    of_values: SchemaRef,
    values: Values,
    /// Set if keys may have a schema id.
    keys: Option<Keys>,
    keeps_tombstones: bool,
    /// Whether replaying a dead letter needs more than the record's value.
    whole_letters: bool,
}

impl Rows {
    pub(super) fn new(config: &SourceConfig, context: &SourceContext) -> Result<Self> {
        let mut named: BTreeMap<String, Extra> = config.extras().into_iter().collect();
        let is_read = |name: &str| context.projection.iter().any(|column| column == name);
        let keeps_messages = SchemaFact::KEEPS_MESSAGE.is_set(&context.full_schema);
        let whole_letters = !named.is_empty() || keeps_messages;
        if keeps_messages || is_read(TOMBSTONE) {
            let hidden = [
                (KEY, Extra::Key),
                (HEADERS, Extra::Headers),
                (TIMESTAMP, Extra::Timestamp),
                (TOMBSTONE, Extra::Tombstone),
            ];
            named.extend(hidden.map(|(name, extra)| (name.to_owned(), extra)));
        }
        named.extend(config.format.is_raw().then(|| (VALUE.to_owned(), Extra::Value)));
        let project = |names: &[String]| {
            let fields = names.iter().map(|name| context.full_schema.field_with_name(name).cloned());
            fields
                .collect::<Result<Vec<_>, _>>()
                .map(|fields| Arc::new(Schema::new(fields)))
                .map_err(internal)
        };
        let mut options = conveyor_connector_sdk::reread::options(context);
        options.projection.retain(|name| !named.contains_key(name));
        let of_values = project(&options.projection)?;
        let values = match (config.format, &config.registry) {
            (format, registry) if config.envelope.is_some() => Values::Events(Box::new(EventReader::new(
                options,
                registry.as_ref().filter(|_| format.has_schemas()).map(Registry::new).transpose()?,
                &config.encodings,
                &config.unavailable_value,
                config.keeps_tombstones(),
                config.on_incomplete_insert == OnIncompleteInsert::Fail,
            )?)),
            (Format::Json, _) => Values::Json(JsonReader::new(options)?),
            (Format::Raw | Format::Record, _) | (_, None) => Values::Raw,
            (format, Some(registry)) => Values::Registered(Box::new(SchemaReader::new(
                Part::Value(format),
                Registry::new(registry)?,
                options,
                of_values.clone(),
            ))),
        };
        let key = config.key_column.iter().filter(|name| context.projection.contains(name));
        let keys = keys(config, context, project(&key.cloned().collect::<Vec<_>>())?)?;
        let extras = context.projection.iter().map(|name| named.get(name).cloned()).collect();
        let schema = project(&context.projection)?;
        let keeps_tombstones = config.keeps_tombstones() || is_read(TOMBSTONE);
        Ok(Self { schema, extras, of_values, values, keys, keeps_tombstones, whole_letters })
    }

    pub(super) fn schema(&self) -> SchemaRef {
        self.schema.clone()
    }

    /// Whether [`Rows::fetch_schemas`] would ask the registry.
    pub(super) fn needs_schemas(&self, split: &str, records: &[Record]) -> bool {
        let needs = |reader: &SchemaReader, all: Vec<_>| !reader.unknown(parts(split).0, &all).is_empty();
        matches!(&self.values, Values::Registered(reader) if needs(reader, values(records)))
            || matches!(&self.values, Values::Events(reader) if !reader.unknown(records).is_empty())
            || self.keys.as_ref().is_some_and(|keys| needs(&keys.reader, keys::registered(records)))
    }

    /// Fetches these records' schemas before they are decoded.
    pub(super) async fn fetch_schemas(&mut self, split: &str, records: &[Record]) -> Result<()> {
        let topic = parts(split).0;
        if let Some(keys) = &mut self.keys {
            keys.reader.fetch_schemas(topic, &keys::registered(records)).await?;
        }
        match &mut self.values {
            Values::Registered(reader) => reader.fetch_schemas(topic, &values(records)).await,
            Values::Events(reader) => reader.fetch_schemas(topic, records).await,
            _ => Ok(()),
        }
    }

    /// Each record becomes a row, is rejected, or is counted as filtered.
    pub(super) fn decode(&mut self, split: &str, records: &[Record]) -> Result<Piece> {
        let mut decoded = self.values(parts(split).0, records).map_err(|error| error.in_split(split))?;
        let unplanned = std::mem::take(&mut decoded.unplanned);
        let (values, from, mut bad) = decoded.merged(&self.of_values)?;
        let mut kept: Vec<&Record> = from.iter().map(|at| &records[*at]).collect();
        let (mut values, mut columns, mut keep) =
            (values.columns().iter(), Vec::new(), vec![true; kept.len()]);
        for (extra, field) in self.extras.iter().zip(self.schema.fields()) {
            let Some(extra) = extra else {
                columns.extend(values.next().cloned());
                continue;
            };
            let (column, lost) = match (extra, &mut self.keys) {
                (Extra::Key, Some(keys)) if field.name() != KEY => keys.column(parts(split), &kept)?,
                _ => extra.column(field, parts(split), &kept)?,
            };
            let lost = lost.into_iter().filter(|(row, _)| std::mem::take(&mut keep[*row]));
            bad.extend(lost.map(|(row, error)| (from[row], error)));
            columns.push(column);
        }
        let mut rows = record_batch(self.schema.clone(), columns, kept.len()).map_err(internal)?;
        bad.cold_sort_by_key(|(at, _)| *at);
        // An event can have two rows, and is rejected as a whole.
        let are_events = matches!(self.values, Values::Events(_));
        if are_events {
            bad.dedup_by_key(|(at, _)| *at);
            keep =
                from.iter().map(|record| bad.binary_search_by_key(record, |(at, _)| *at).is_err()).collect();
        }
        if keep.contains(&false) {
            kept = kept.into_iter().zip(&keep).filter_map(|(record, keep)| keep.then_some(record)).collect();
            rows = filter_record_batch(&rows, &BooleanArray::from(keep)).map_err(internal)?;
        }
        let is_second = |row: usize| row > 0 && kept[row - 1].offset == kept[row].offset;
        let seconds = if are_events { (0..kept.len()).filter(|row| is_second(*row)).count() } else { 0 };
        let sub = (seconds > 0).then(|| (0..kept.len()).map(|row| u32::from(is_second(row))).collect());
        let pruned = (records.len() + seconds - kept.len() - bad.len()) as u64;
        let rejected = bad.into_iter().map(|(at, error)| RejectedRecord {
            offset: records[at].offset as u64,
            error,
            bytes: letter::write(&records[at], self.whole_letters),
        });
        let ids = RowIds::Listed { at: kept.iter().map(|record| record.offset as u64).collect(), sub };
        Ok(Piece { rows, ids, rejected: rejected.collect(), pruned, unplanned, bytes: 0 })
    }

    fn values(&mut self, topic: &str, records: &[Record]) -> Result<Decoded> {
        let mut decoded = Decoded::default();
        match &mut self.values {
            Values::Raw => {}
            Values::Events(reader) => return reader.decode(records, &mut decoded).map(|()| decoded),
            Values::Json(reader) => reader.decode(records, &mut decoded)?,
            Values::Registered(reader) => reader.decode(topic, &values(records), &mut decoded),
        }
        if self.keeps_tombstones {
            let raw = matches!(self.values, Values::Raw);
            let from: Vec<usize> =
                (0..records.len()).filter(|at| raw || records[*at].value.is_none()).collect();
            decoded.add(self.nulls(from.len())?, from);
        }
        Ok(decoded)
    }

    /// The value columns of tombstones. Their message is an empty object.
    fn nulls(&self, rows: usize) -> Result<RecordBatch> {
        let columns = self.of_values.fields().iter().map(|field| match field.name() == MESSAGE {
            true => Arc::new(StringViewArray::from_iter_values(std::iter::repeat_n("{}", rows))),
            false => new_null_array(field.data_type(), rows),
        });
        record_batch(self.of_values.clone(), columns.collect(), rows).map_err(internal)
    }
}

/// The values, each with the index of its record.
fn values(records: &[Record]) -> Vec<(usize, &[u8])> {
    records.iter().enumerate().filter_map(|(at, record)| Some((at, record.value.as_deref()?))).collect()
}

/// The reader of the key column in `schema`, if it is used and keys may be Avro or Protobuf.
fn keys(config: &SourceConfig, context: &SourceContext, schema: SchemaRef) -> Result<Option<Keys>> {
    let column = schema.fields().first().filter(|field| !field.data_type().is_binary());
    let (Some(column), Some(registry), true) = (column, &config.registry, config.format.has_schemas()) else {
        return Ok(None);
    };
    let mut options = conveyor_connector_sdk::reread::options(context);
    (options.full_schema, options.projection) = (schema.clone(), vec![column.name().clone()]);
    options.predicate = Default::default();
    let reader = SchemaReader::new(Part::Key, Registry::new(registry)?, options, schema.clone());
    Ok(Some(Keys { schema, reader }))
}
