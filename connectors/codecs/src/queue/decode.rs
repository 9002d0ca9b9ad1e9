//! Messages to rows.
//!
//! A dead letter is the message's body. If attributes are read, one line precedes it: `queue/1 ` and a JSON object with
//! their texts, by column.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::array::{
    Array, ArrayRef, BinaryViewArray, BooleanArray, StringViewArray, TimestampMicrosecondArray,
};
use arrow::compute::filter_record_batch;
use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use async_trait::async_trait;
use bytes::Bytes;
use conveyor_connector_sdk::queue::{Attribute, Decoder, Message};
use conveyor_formats::RejectedRecord;
use conveyor_formats::convert::convert;
use conveyor_formats::read::Piece;
use conveyor_model::Result;
use conveyor_model::batch::record_batch;
use conveyor_model::dead_letter::RowError;
use conveyor_model::dropped::Unplanned;
use conveyor_model::origin::RowIds;
use conveyor_model::source::{Reread, Rereader, SourceContext};
use conveyor_model::types::type_name;

use super::records;
use super::settings::Messages;
use crate::{Decoded, JsonReader, Part, SchemaReader, codes, fetch_blocking, internal};

const MARK: &[u8] = b"queue/1 ";

impl crate::Message for Bytes {
    fn value(&self) -> Option<&[u8]> {
        Some(self)
    }
}

impl crate::Message for Message {
    fn value(&self) -> Option<&[u8]> {
        self.body.as_deref()
    }
}

/// The rows of bodies, the index of the message of each, and the messages that are rejected as a whole.
type Values = (RecordBatch, Vec<usize>, BTreeMap<usize, RowError>);

enum Bodies {
    Raw,
    Json(JsonReader),
    Registered(Box<SchemaReader>),
}

pub(super) struct Rows {
    queue: String,
    schema: SchemaRef,
    attributes: Vec<(String, Attribute)>,
    bodies: Bodies,
    of_bodies: SchemaRef,
    /// All declared fields of the bodies, also those that no step uses.
    declared: Vec<String>,
}

impl Rows {
    pub(super) fn new(settings: &Messages, queue: &str, context: &SourceContext) -> Result<Self> {
        let project = |names: &[String]| {
            let fields: Result<Vec<_>, _> =
                names.iter().map(|name| context.full_schema.field_with_name(name).cloned()).collect();
            fields.map(|fields| Arc::new(Schema::new(fields))).map_err(internal)
        };
        let (attributes, format) = (settings.attribute_columns(), settings.format());
        let mut options = conveyor_connector_sdk::reread::options(context);
        options
            .projection
            .retain(|name| !format.is_raw() && attributes.iter().all(|(column, _)| column != name));
        let of_bodies = project(&options.projection)?;
        let bodies = match settings.registry()? {
            Some(registry) => Bodies::Registered(Box::new(SchemaReader::new(
                Part::Value(format),
                registry,
                options,
                of_bodies.clone(),
            ))),
            None if format.is_raw() => Bodies::Raw,
            None => Bodies::Json(JsonReader::new(options)?),
        };
        let names = context.full_schema.fields().iter().map(|field| field.name().clone());
        Ok(Self {
            queue: queue.to_owned(),
            declared: names.filter(|name| attributes.iter().all(|(column, _)| column != name)).collect(),
            schema: project(&context.projection)?,
            attributes,
            bodies,
            of_bodies,
        })
    }

    fn values(&mut self, messages: &[Message]) -> Result<(Values, Unplanned)> {
        let (mut decoded, count) = (Decoded::default(), messages.len());
        let (mut all, mut owners, mut bad) = (Vec::new(), Vec::new(), BTreeMap::new());
        match &mut self.bodies {
            Bodies::Raw => decoded.add(
                record_batch(self.of_bodies.clone(), Vec::new(), count).map_err(internal)?,
                (0..count).collect(),
            ),
            Bodies::Registered(reader) => reader.decode(&self.queue, &bodies(messages), &mut decoded),
            Bodies::Json(reader) => {
                for (at, message) in messages.iter().enumerate() {
                    match records::is_single(message) {
                        true => all.extend(message.body.clone()),
                        false => all.extend(
                            records::split(message)
                                .map_err(|error| bad.insert(at, error))
                                .unwrap_or_default(),
                        ),
                    }
                    owners.resize(all.len(), at);
                }
                reader.decode(&all, &mut decoded)?;
            }
        }
        let unplanned = std::mem::take(&mut decoded.unplanned);
        let (values, from, mut rejected) = decoded.merged(&self.of_bodies)?;
        let nulls = from
            .iter()
            .enumerate()
            .filter(|(row, _)| values.columns().iter().all(|column| column.is_null(*row)));
        rejected.extend(
            nulls.filter_map(|(_, at)| Some((*at, records::without_fields(all.get(*at)?, &self.declared)?))),
        );
        let owner = |at: usize| owners.get(at).copied().unwrap_or(at);
        bad.extend(rejected.into_iter().map(|(at, error)| (owner(at), error)));
        Ok(((values, from.into_iter().map(owner).collect(), bad), unplanned))
    }

    /// An attribute or the raw body, before it gets its declared type.
    fn undecoded<'a>(&self, name: &str, messages: impl Iterator<Item = &'a Message>) -> ArrayRef {
        let Some(at) = self.attributes.iter().position(|(column, _)| column == name) else {
            return Arc::new(BinaryViewArray::from_iter(messages.map(|message| message.body.as_deref())));
        };
        let texts = messages.map(|message| message.attributes[at].as_deref());
        if self.attributes[at].1 == Attribute::Timestamp {
            return Arc::new(
                TimestampMicrosecondArray::from_iter(texts.map(|text| text?.parse::<i64>().ok()))
                    .with_timezone("UTC"),
            );
        }
        Arc::new(StringViewArray::from_iter(texts))
    }

    fn letter(&self, message: &Message) -> Vec<u8> {
        let body = message.body.as_deref().unwrap_or_default();
        if self.attributes.is_empty() && !body.starts_with(MARK) {
            return body.to_vec();
        }
        let head: BTreeMap<_, _> =
            self.attributes.iter().map(|(column, _)| column).zip(&message.attributes).collect();
        [MARK, serde_json::json!(head).to_string().as_bytes(), b"\n", body].concat()
    }
}

fn bodies(messages: &[Message]) -> Vec<(usize, &[u8])> {
    messages.iter().enumerate().filter_map(|(at, message)| Some((at, message.body.as_deref()?))).collect()
}

/// Values that the type cannot hold become null. Bytes are read as text first.
fn converted(column: &ArrayRef, field: &Field) -> Result<ArrayRef> {
    let typed = |kind: &DataType| field.clone().with_data_type(kind.clone());
    if column.data_type().is_binary() && !field.data_type().is_binary() {
        return converted(&convert(column, &typed(column.data_type()), &typed(&DataType::Utf8View))?, field);
    }
    convert(column, &typed(column.data_type()), field)
}

#[async_trait]
impl Decoder for Rows {
    fn schema(&self) -> SchemaRef {
        self.schema.clone()
    }

    async fn prepare(&mut self, messages: &[Message]) -> Result<()> {
        let Bodies::Registered(reader) = &mut self.bodies else { return Ok(()) };
        reader.fetch_schemas(&self.queue, &bodies(messages)).await
    }

    fn decode(&mut self, messages: &[Message], first: u64) -> Result<Piece> {
        let ((values, mut from, mut bad), unplanned) = self.values(messages)?;
        let mut columns = Vec::new();
        bad.extend(messages.iter().enumerate().filter_map(|(at, message)| Some((at, message.error()?))));
        for field in self.schema.fields() {
            let name = field.name();
            if let Some(column) = values.column_by_name(name) {
                columns.push(column.clone());
                continue;
            }
            let found = self.undecoded(name, from.iter().map(|at| &messages[*at]));
            let column = converted(&found, field)?;
            for row in (0..column.len()).filter(|row| column.is_null(*row) && found.is_valid(*row)) {
                let why = format!("`{name}` is not a valid {}", type_name(field.data_type()));
                bad.insert(from[row], RowError::new(codes::CAST_FAILED, why).column(name));
            }
            columns.push(column);
        }
        let mut rows = record_batch(self.schema.clone(), columns, from.len()).map_err(internal)?;
        if !bad.is_empty() {
            let keep = BooleanArray::from_iter(from.iter().map(|at| Some(!bad.contains_key(at))));
            rows = filter_record_batch(&rows, &keep).map_err(internal)?;
            from.retain(|at| !bad.contains_key(at));
        }
        let rejected = |(at, error)| RejectedRecord {
            offset: first + at as u64,
            error,
            bytes: self.letter(&messages[at]),
        };
        let within = || from.chunk_by(|a, b| a == b).flat_map(|rows| 0..rows.len() as u32);
        let sub = within().any(|number| number > 0).then(|| within().collect());
        let ids = RowIds::Listed { at: from.iter().map(|at| first + *at as u64).collect(), sub };
        let bytes = messages.iter().map(|message| message.size() as u64).sum();
        Ok(Piece {
            rows,
            ids,
            rejected: bad.into_iter().map(rejected).collect(),
            pruned: 0,
            unplanned,
            bytes,
        })
    }
}

impl Rereader for Rows {
    fn reread(&mut self, letter: &Bytes) -> Result<Reread> {
        let head = || {
            let end = memchr::memchr(b'\n', letter)?;
            Some((serde_json::from_slice(letter[..end].strip_prefix(MARK)?).ok()?, end + 1))
        };
        let (mut head, start): (BTreeMap<String, Option<String>>, _) = head().unwrap_or_default();
        let attributes = self.attributes.iter().map(|(column, _)| head.remove(column).flatten()).collect();
        let messages = [Message::new(None, Some(letter.slice(start..)), attributes)];
        if matches!(self.bodies, Bodies::Registered(_)) {
            fetch_blocking(self.prepare(&messages))?;
        }
        let piece = self.decode(&messages, 0)?;
        Ok(Reread {
            rows: piece.rows,
            rejected: piece.rejected.into_iter().map(|bad| (bad.error, letter.clone())).collect(),
        })
    }
}
