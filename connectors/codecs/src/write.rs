//! Encodes rows as record values.

use std::ops::Range;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use arrow::error::ArrowError;
use arrow_avro::schema::{AvroSchema, SCHEMA_METADATA_KEY};
use arrow_avro::writer::WriterBuilder;
use arrow_avro::writer::format::AvroBinaryFormat;
use conveyor_formats::portable::{Form, PortableCast};
use conveyor_formats::{Encoder, TextFormat};
use conveyor_model::sink::Refused;
use conveyor_model::{Error, Result};
use serde_json::Value;

use super::{GivenSchema, WriterSchema, internal, protobuf_write};
use crate::config::{Format, invalid};
use crate::registry::Registry;

/// The values of some rows.
#[derive(Default)]
pub struct Encoded {
    /// The values, one after the other.
    pub bytes: Vec<u8>,
    /// One range per accepted row.
    pub values: Vec<Range<usize>>,
    /// The rows that could not be encoded.
    pub refused: Refused,
}

impl Encoded {
    /// The value of the `nth` accepted row, with its topic's schema id filled in.
    pub fn value(&mut self, nth: usize, schema_id: Option<u32>) -> &[u8] {
        let value = &mut self.bytes[self.values[nth].clone()];
        if let Some(id) = schema_id {
            value[1..5].copy_from_slice(&id.to_be_bytes());
        }
        value
    }

    /// Starts a value, reserving space for its schema id, and returns its offset.
    pub fn frame(&mut self) -> usize {
        self.bytes.extend([0; 5]);
        self.bytes.len() - 5
    }
}

/// Encodes rows as values.
pub enum ValueWriter {
    /// With what precedes each value, if it carries its schema.
    Json(Box<dyn Encoder>, Option<String>),
    /// Avro, with the text of its schema.
    Avro(PortableCast, Box<arrow_avro::writer::Encoder>, String),
    /// Protobuf, with the text of its schema.
    Protobuf(String),
    /// With the text of an Avro schema that has yet to be registered.
    Given(GivenSchema, Option<String>),
}

impl ValueWriter {
    /// `None` for `raw`, whose values are those of a column.
    pub fn new(format: Format, columns: &SchemaRef) -> Result<Option<Self>> {
        Ok(Some(match format {
            Format::Raw | Format::Record => return Ok(None),
            Format::Json => Self::json(columns, None)?,
            Format::Protobuf => Self::Protobuf(protobuf_write::schema(columns)?),
            Format::Avro => avro(PortableCast::new(columns, Form::Avro)?).map_err(|e| {
                invalid("the columns cannot be mapped to an Avro schema")
                    .because(e)
                    .help("cast or leave out the column")
            })?,
        }))
    }

    /// A writer for an existing version of a subject, and the id of its schema.
    pub async fn existing(
        registry: &Registry,
        (subject, version): (&str, &str),
        format: Format,
        message: Option<&str>,
        columns: &SchemaRef,
    ) -> Result<(Self, u32)> {
        let (id, found) = registry.version(subject, version).await?;
        let given = WriterSchema::parse(Some(format), &found)
            .and_then(|parsed| GivenSchema::new(&parsed, message, columns));
        let given = given.map_err(|why| {
            let message =
                format!("the rows do not fit version `{version}` of the subject `{subject}`: {why}");
            Error::bad_input(crate::codes::REGISTRY_INCOMPATIBLE, message)
                .help("rename, cast or compute the column in a step, or leave it out of `valueColumns`")
        })?;
        Ok((Self::Given(given, None), id))
    }

    /// With a `schema`, values have the form of Kafka Connect's JSON converter.
    pub fn json(columns: &SchemaRef, schema: Option<&Value>) -> Result<Self> {
        let head = schema.map(|schema| format!(r#"{{"schema":{schema},"payload":"#));
        Ok(Self::Json(TextFormat::Ndjson.encoder(columns)?, head))
    }

    /// Type and text of the schema to register.
    pub fn schema(&self) -> Option<(&'static str, String)> {
        match self {
            Self::Json(..) | Self::Given(_, None) => None,
            Self::Avro(.., text) | Self::Given(_, Some(text)) => Some(("AVRO", text.clone())),
            Self::Protobuf(text) => Some(("PROTOBUF", text.clone())),
        }
    }

    /// Encodes rows, replacing the content of `out`.
    pub fn encode(&mut self, rows: &RecordBatch, out: &mut Encoded) -> Result<()> {
        out.bytes.clear();
        out.values.clear();
        out.refused.clear();
        match self {
            Self::Given(schema, _) => {
                schema.encode(rows, out).map_err(|why| internal(ArrowError::SchemaError(why)))?
            }
            Self::Json(encoder, Some(head)) => {
                let mut lines = Vec::new();
                out.refused = encoder.encode(rows, &mut lines)?;
                for line in lines.split_inclusive(|byte| *byte == b'\n') {
                    let start = out.bytes.len();
                    [head.as_bytes(), line.trim_ascii_end(), b"}"]
                        .iter()
                        .for_each(|part| out.bytes.extend_from_slice(part));
                    out.values.push(start..out.bytes.len());
                }
            }
            Self::Json(encoder, None) => {
                out.refused = encoder.encode(rows, &mut out.bytes)?;
                let mut start = 0;
                out.values.extend(
                    memchr::memchr_iter(b'\n', &out.bytes)
                        .map(|end| std::mem::replace(&mut start, end + 1)..end),
                );
            }
            Self::Avro(fit, encoder, _) => {
                let (rows, refused) = fit.rows(rows).map_err(internal)?;
                encoder.encode(&rows).map_err(|e| internal(e.into()))?;
                out.refused = refused;
                for value in encoder.flush().iter() {
                    let start = out.frame();
                    out.bytes.extend_from_slice(&value);
                    out.values.push(start..out.bytes.len());
                }
            }
            Self::Protobuf(_) => protobuf_write::encode(rows, out).map_err(internal)?,
        }
        assert_eq!(out.values.len() + out.refused.len(), rows.num_rows(), "each row is one value or refused");
        Ok(())
    }
}

fn avro(fit: PortableCast) -> Result<ValueWriter, ArrowError> {
    let mut columns = fit.schema().as_ref().clone();
    let schema = serde_json::from_str(&AvroSchema::try_from(&columns)?.json_string);
    let mut schema: Value = schema.map_err(|e| ArrowError::JsonError(e.to_string()))?;
    add_defaults(&mut schema);
    columns.metadata.insert(SCHEMA_METADATA_KEY.to_owned(), schema.to_string());
    let encoder = WriterBuilder::new(columns).build_encoder::<AvroBinaryFormat>()?;
    Ok(ValueWriter::Avro(fit, Box::new(encoder), schema.to_string()))
}

/// Defaults nullable fields to null, so that a registry accepts adding or removing a column as compatible.
fn add_defaults(schema: &mut Value) {
    if schema["name"].is_string() && schema["type"][0] == "null" {
        schema["default"] = Value::Null;
    }
    match schema {
        Value::Array(all) => all.iter_mut().for_each(add_defaults),
        Value::Object(all) => all.values_mut().for_each(add_defaults),
        _ => {}
    }
}
