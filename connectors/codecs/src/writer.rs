//! The schema that a key or value was written with, in either format.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::{DataType, Field, FieldRef, Fields};
use conveyor_formats::columnar::canonical_schema;
use conveyor_formats::convert::common;
use conveyor_model::dead_letter::RowError;
use conveyor_model::sink::Refused;
use serde::de::IgnoredAny;

use super::avro::{AvroRecord, AvroSchema, TYPE};
use super::evolve::Definition;
use super::protobuf_read;
use super::protobuf_schema::{self, Message, ProtoSchema};
use crate::config::Format;
use crate::registry::Registered;

/// The index of a record, and its value without the framing.
pub(super) type Payload<'a> = (usize, &'a [u8]);

/// The schema that a value was written with.
pub enum WriterSchema {
    /// An Avro schema.
    Avro(AvroSchema),
    /// A Protobuf file.
    Protobuf(ProtoSchema),
}

/// One of a schema's record types: a Protobuf message, or a branch of an Avro union.
pub(super) enum RecordType<'a> {
    Avro(&'a AvroRecord),
    Protobuf(Message),
}

impl WriterSchema {
    /// Without a `format`, the text decides: keys need not have the format of the values.
    pub fn parse(format: Option<Format>, found: &Registered) -> Result<Self, String> {
        let is_json = || serde_json::from_str::<IgnoredAny>(&found.schema).is_ok();
        match format.map_or_else(|| !is_json(), |format| format == Format::Protobuf) {
            true => ProtoSchema::parse(found).map(Self::Protobuf),
            false => AvroSchema::parse(found).map(Self::Avro),
        }
    }

    /// Its fields in the engine's types. A union has the fields of all its branches.
    pub fn columns(&self, message: Option<&str>) -> Result<Vec<FieldRef>, String> {
        let (parts, is_union) = match self {
            Self::Avro(schema) => (schema.columns(), schema.is_union),
            Self::Protobuf(schema) => (vec![protobuf_schema::columns(&schema.named(message)?)], false),
        };
        let mut all = Vec::from_iter(is_union.then(|| Field::new(TYPE, DataType::Utf8View, true)));
        for part in parts {
            for field in canonical_schema(&part).map_err(|e| e.message().to_owned())?.fields() {
                match all.iter_mut().find(|known| known.name() == field.name()) {
                    Some(known) => known.set_data_type(
                        common(known.data_type(), field.data_type()).unwrap_or(DataType::Utf8View),
                    ),
                    None => all.push(Field::clone(field)),
                }
            }
        }
        Ok(all.iter().map(|field| Arc::new(with_optional_members(field))).collect())
    }

    /// The type of a column that holds a whole key.
    pub fn key_type(&self) -> Result<DataType, String> {
        let columns = self.columns(None)?;
        Ok(match (self, &columns[..]) {
            (Self::Avro(schema), [only]) if schema.is_wrapped() => only.data_type().clone(),
            _ => DataType::Struct(columns.into()),
        })
    }

    /// Splits what follows a schema id into the index of the record type, and the record.
    pub fn split<'a>(&self, bytes: &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
        match self {
            Self::Avro(schema) => schema.split(bytes),
            Self::Protobuf(_) => protobuf_schema::split_path(bytes),
        }
    }

    /// The record type with an index from [`WriterSchema::split`].
    pub(crate) fn at(&self, index: &[u8], planned: &Fields) -> Result<RecordType<'_>, String> {
        match self {
            Self::Avro(schema) => schema.at(index).map(RecordType::Avro),
            Self::Protobuf(schema) => schema.at(index, planned).map(RecordType::Protobuf),
        }
    }

    /// This version of another schema's record type: the one with its name, or else the only one of both.
    pub(super) fn version_of(&self, other: &Self, record: &RecordType<'_>) -> Option<RecordType<'_>> {
        let only = self.has_one_type() && other.has_one_type();
        match (self, record) {
            (Self::Avro(schema), RecordType::Avro(record)) => {
                schema.records.iter().find(|one| only || one.name == record.name).map(RecordType::Avro)
            }
            (Self::Protobuf(schema), RecordType::Protobuf(message)) => {
                let members = schema
                    .named(Some(&message.name))
                    .ok()
                    .or_else(|| schema.named(None).ok().filter(|_| only));
                Some(RecordType::Protobuf(Message { name: message.name.clone(), members: members? }))
            }
            _ => None,
        }
    }

    fn has_one_type(&self) -> bool {
        match self {
            Self::Avro(schema) => schema.records.len() == 1,
            Self::Protobuf(schema) => schema.messages() == 1,
        }
    }
}

impl RecordType<'_> {
    pub(super) fn definitions(&self) -> Vec<Definition<'_>> {
        match self {
            Self::Avro(record) => record.definitions(),
            Self::Protobuf(message) => protobuf_read::definitions(&message.members),
        }
    }

    /// The payloads that may be passed to [`RecordType::decode`].
    pub(super) fn well_formed<'a>(&self, payloads: Vec<Payload<'a>>, bad: &mut Refused) -> Vec<Payload<'a>> {
        match self {
            Self::Avro(record) => record.well_formed(&payloads, bad),
            Self::Protobuf(_) => payloads,
        }
    }

    pub(crate) fn decode(&self, payloads: &[Payload<'_>]) -> Result<RecordBatch, RowError> {
        match self {
            Self::Avro(record) => record.decode(payloads),
            Self::Protobuf(message) => protobuf_read::decode(&message.members, payloads),
        }
    }
}

/// Another version of the schema may lack any member of a record.
fn with_optional_members(field: &Field) -> Field {
    let members = |of: &Fields, optional: bool| {
        let member = |one: &Field| with_optional_members(one).with_nullable(optional || one.is_nullable());
        DataType::Struct(of.iter().map(|one| member(one)).collect())
    };
    let kind = match field.data_type() {
        DataType::Struct(fields) => members(fields, true),
        DataType::List(item) => DataType::List(with_optional_members(item).into()),
        DataType::Map(entries, sorted) if let DataType::Struct(pair) = entries.data_type() => {
            DataType::Map(Field::clone(entries).with_data_type(members(pair, false)).into(), *sorted)
        }
        other => other.clone(),
    };
    field.clone().with_data_type(kind)
}
