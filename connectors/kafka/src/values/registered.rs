//! Values with a registry schema id. Each is decoded with its own schema, and fields map to columns by name.

use std::collections::{BTreeMap, BTreeSet};

use arrow::array::RecordBatch;
use arrow::datatypes::{DataType, Field, Fields, Schema, SchemaRef};
use conveyor_formats::DecodeOptions;
use conveyor_formats::columnar::{Columns, canonical_schema};
use conveyor_formats::read::ReadRequest;
use conveyor_model::Result;
use conveyor_model::dead_letter::RowError;
use conveyor_model::origin::RowIds;

use super::avro::AvroSchema;
use super::protobuf_schema::{self, ProtoSchema};
use super::{Decoded, framed, protobuf_read};
use crate::codes;
use crate::config::Format;
use crate::registry::{Registered, Registry};
use crate::wire::batch::Record;

/// The schema cache is cleared at this size.
const MAX_SCHEMAS: usize = 1000;

/// The index of a record, and its value without the framing.
pub(super) type Payload<'a> = (usize, &'a [u8]);

type Decode<'a> = &'a dyn Fn(&[Payload<'_>]) -> Result<RecordBatch, RowError>;

/// The schema that values were written with.
pub(crate) enum WriterSchema {
    Avro(AvroSchema),
    Protobuf(ProtoSchema),
}

impl WriterSchema {
    pub(crate) fn parse(format: Format, found: &Registered) -> Result<Self, String> {
        match format {
            Format::Protobuf => ProtoSchema::parse(found).map(Self::Protobuf),
            _ => AvroSchema::parse(found).map(Self::Avro),
        }
    }

    /// Its fields in the engine's types.
    pub(crate) fn columns(&self, message: Option<&str>) -> Result<Schema, String> {
        let found = match self {
            Self::Avro(schema) => schema.columns(),
            Self::Protobuf(schema) => protobuf_schema::columns(&schema.named(message)?),
        };
        let found = canonical_schema(&found).map_err(|e| e.message().to_owned())?;
        Ok(Schema::new(found.fields().iter().map(|field| with_optional_members(field)).collect::<Vec<_>>()))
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

pub(crate) struct SchemaReader {
    format: Format,
    registry: Registry,
    /// Unknown ids are not cached, since the registry may assign them at any time.
    schemas: BTreeMap<u32, Result<WriterSchema, String>>,
    planned: SchemaRef,
    columns: Columns,
}

impl SchemaReader {
    pub(crate) fn new(format: Format, registry: Registry, options: DecodeOptions, schema: SchemaRef) -> Self {
        let DecodeOptions { full_schema, projection, predicate, batch_rows, .. } = options;
        let wanted = ReadRequest { full_schema, projection, schema, predicate, batch_rows, grows: false };
        let columns = Columns::new(&wanted, wanted.predicate.clone());
        Self { format, registry, schemas: BTreeMap::new(), planned: wanted.full_schema, columns }
    }

    pub(crate) fn unknown(&self, records: &[Record]) -> BTreeSet<u32> {
        let ids = records.iter().filter_map(|record| Some(framed(record.value.as_ref()?)?.0));
        ids.filter(|id| !self.schemas.contains_key(id)).collect()
    }

    pub(crate) async fn fetch_schemas(&mut self, records: &[Record]) -> Result<()> {
        if self.schemas.len() >= MAX_SCHEMAS {
            self.schemas.clear();
        }
        for id in self.unknown(records) {
            if let Some(found) = self.registry.by_id(id).await? {
                self.schemas.insert(id, WriterSchema::parse(self.format, &found));
            }
        }
        Ok(())
    }

    /// Reads all records that have a value.
    pub(crate) fn decode(&self, records: &[Record], out: &mut Decoded) {
        let mut groups = BTreeMap::<_, Vec<Payload<'_>>>::new();
        for (at, value) in
            records.iter().enumerate().filter_map(|(at, record)| Some((at, record.value.as_ref()?)))
        {
            let parts = framed(value).and_then(|(id, rest)| match self.format {
                Format::Protobuf => Some((id, protobuf_schema::split_path(rest)?)),
                _ => Some((id, (&[][..], rest))),
            });
            match parts {
                Some((id, (path, payload))) => groups.entry((id, path)).or_default().push((at, payload)),
                None => out.bad.push((
                    at,
                    RowError::new(
                        codes::SCHEMA_ID_MISSING,
                        "the value does not begin with a zero byte and a schema id",
                    ),
                )),
            }
        }
        for ((id, path), payloads) in groups {
            if let Err(error) = self.group(id, path, &payloads, out) {
                out.bad.extend(payloads.iter().map(|(at, _)| (*at, error.clone())));
            }
        }
    }

    /// Decodes values of one type; an error applies to all of them.
    fn group(
        &self,
        id: u32,
        path: &[u8],
        payloads: &[Payload<'_>],
        out: &mut Decoded,
    ) -> Result<(), RowError> {
        let unusable = |why: &str| {
            RowError::new(
                codes::SCHEMA_UNUSABLE,
                format!("the schema with the id {id} cannot be used: {why}"),
            )
        };
        let related = |found: SchemaRef| {
            if !found.fields().iter().any(|field| self.planned.fields().find(field.name()).is_some()) {
                return Err(unusable("none of its fields is a column of the source"));
            }
            self.columns.warn_of_unplanned(&found);
            Ok(())
        };
        match self.schemas.get(&id) {
            None => {
                return Err(RowError::new(
                    codes::SCHEMA_ID_UNKNOWN,
                    format!("the schema registry has no schema with the id {id}"),
                ));
            }
            Some(Err(why)) => return Err(unusable(why)),
            Some(Ok(WriterSchema::Avro(schema))) => {
                related(schema.columns())?;
                let whole = schema.well_formed(payloads, &mut out.bad);
                self.bisect(&whole, &|payloads| schema.decode(payloads), out);
            }
            Some(Ok(WriterSchema::Protobuf(schema))) => {
                let members = schema.at(path, self.planned.fields()).map_err(|why| unusable(&why))?;
                related(protobuf_schema::columns(&members))?;
                self.bisect(payloads, &|payloads| protobuf_read::decode(&members, payloads), out);
            }
        }
        Ok(())
    }

    /// Decodes all values at once, bisecting on failure.
    fn bisect(&self, payloads: &[Payload<'_>], decode: Decode<'_>, out: &mut Decoded) {
        if payloads.is_empty() {
            return;
        }
        match (decode(payloads), payloads) {
            (Ok(rows), _) => self.fit(&rows, payloads, out),
            (Err(error), [(at, _)]) => out.bad.push((*at, error)),
            (Err(_), _) => {
                payloads.chunks(payloads.len().div_ceil(2)).for_each(|half| self.bisect(half, decode, out))
            }
        }
    }

    /// Converts rows to the planned columns.
    fn fit(&self, rows: &RecordBatch, payloads: &[Payload<'_>], out: &mut Decoded) {
        let record = |row: u64| payloads[row as usize].0;
        match self.columns.piece(rows, &RowIds::Range { start: 0, len: payloads.len() }, 0) {
            Ok(piece) => {
                let from = match piece.ids {
                    RowIds::Range { start, len } => (start..).take(len).map(record).collect(),
                    RowIds::Listed { at, .. } => at.iter().copied().map(record).collect(),
                };
                out.add(piece.rows, from);
                out.bad.extend(piece.rejected.into_iter().map(|bad| (record(bad.offset), bad.error)));
            }
            Err(error) => {
                let error =
                    RowError::new(codes::CAST_FAILED, error.message().replace("the file", "the record"));
                out.bad.extend(payloads.iter().map(|(at, _)| (*at, error.clone())));
            }
        }
    }
}
