//! Keys and values with a registry schema id. Each is decoded with its own schema, then resolved to the columns.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, StructArray};
use arrow::datatypes::{DataType, Fields, Schema, SchemaRef};
use arrow::error::ArrowError;
use conveyor_formats::DecodeOptions;
use conveyor_formats::columnar::Columns;
use conveyor_formats::read::ReadRequest;
use conveyor_model::Result;
use conveyor_model::batch::record_batch;
use conveyor_model::dead_letter::RowError;
use conveyor_model::origin::RowIds;

use super::evolve::Resolution;
use super::writer::{Payload, RecordType, WriterSchema};
use super::{Decoded, framed};
use crate::codes;
use crate::config::Format;
use crate::registry::Registry;

/// The schema cache is cleared at this size.
pub(super) const MAX_SCHEMAS: usize = 1000;

type Decode<'a> = &'a dyn Fn(&[Payload<'_>]) -> Result<RecordBatch, RowError>;

/// What a reader decodes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Part {
    /// Each field is a column.
    Value(Format),
    /// The whole key is one column.
    Key,
}

/// What is known of one subject. Ids are cached by subject too, because they count per schema context.
#[derive(Default)]
struct Subject {
    /// Unknown ids are not cached, since the registry may assign them at any time.
    schemas: BTreeMap<u32, Result<WriterSchema, String>>,
    /// Its versions by number; `None` for one that cannot be used.
    versions: BTreeMap<u64, Option<WriterSchema>>,
    /// By schema id and index of the record type.
    resolutions: BTreeMap<(u32, Vec<u8>), Arc<Resolution>>,
}

/// Decodes keys or values that start with the id of their schema.
pub struct SchemaReader {
    part: Part,
    registry: Registry,
    subjects: BTreeMap<String, Subject>,
    planned: SchemaRef,
    columns: Columns,
}

impl SchemaReader {
    /// A reader of the columns in `schema`.
    pub fn new(part: Part, registry: Registry, options: DecodeOptions, schema: SchemaRef) -> Self {
        let DecodeOptions { full_schema, projection, predicate, batch_rows, .. } = options;
        let wanted = ReadRequest { full_schema, projection, schema, predicate, batch_rows, grows: false };
        let columns = Columns::of_records(&wanted, wanted.predicate.clone());
        Self { part, registry, subjects: BTreeMap::new(), planned: wanted.full_schema, columns }
    }

    fn subject(&self, topic: &str) -> String {
        match self.part {
            Part::Value(_) => self.registry.subject(topic),
            Part::Key => self.registry.key_subject(topic),
        }
    }

    /// The ids of the schemas that are still to be fetched.
    pub fn unknown(&self, topic: &str, values: &[Payload<'_>]) -> BTreeSet<u32> {
        let known = self.subjects.get(&self.subject(topic));
        let ids = values.iter().filter_map(|(_, value)| Some(framed(value)?.0));
        ids.filter(|id| known.is_none_or(|known| !known.schemas.contains_key(id))).collect()
    }

    /// Fetches the schemas that decoding these values needs.
    pub async fn fetch_schemas(&mut self, topic: &str, values: &[Payload<'_>]) -> Result<()> {
        let name = self.subject(topic);
        if self.subjects.get(&name).is_some_and(|known| known.schemas.len() >= MAX_SCHEMAS) {
            self.subjects.remove(&name);
        }
        let format = if let Part::Value(format) = self.part { Some(format) } else { None };
        let mut found = Vec::new();
        for id in self.unknown(topic, values) {
            found.extend(
                self.registry.by_id(id, &name).await?.map(|one| (id, WriterSchema::parse(format, &one))),
            );
        }
        if found.is_empty() {
            return Ok(());
        }
        let subject = self.subjects.entry(name.clone()).or_default();
        let known: BTreeSet<u64> = subject.versions.keys().copied().collect();
        for (number, version) in self.registry.history(&name, &known).await? {
            subject.versions.insert(number, WriterSchema::parse(format, &version).ok());
        }
        subject.schemas.extend(found);
        Ok(())
    }

    /// Adds the row of each value to `out`, or rejects it.
    pub fn decode(&mut self, topic: &str, values: &[Payload<'_>], out: &mut Decoded) {
        let name = self.subject(topic);
        let mut subject = self.subjects.remove(&name).unwrap_or_default();
        let mut groups = BTreeMap::<_, Vec<Payload<'_>>>::new();
        for &(at, value) in values {
            match split(&subject, value) {
                Ok((id, index, payload)) => groups.entry((id, index)).or_default().push((at, payload)),
                Err(error) => out.bad.push((at, error)),
            }
        }
        for ((id, index), payloads) in groups {
            if let Err(why) = self.group(&mut subject, id, index, &payloads, out) {
                out.bad.extend(payloads.iter().map(|(at, _)| (*at, unusable(id, &why))));
            }
        }
        self.subjects.insert(name, subject);
    }

    /// Decodes values of one record type; an error applies to all of them.
    fn group(
        &self,
        subject: &mut Subject,
        id: u32,
        index: &[u8],
        payloads: &[Payload<'_>],
        out: &mut Decoded,
    ) -> Result<(), String> {
        let schema = subject.schemas[&id].as_ref()?;
        let planned = match self.part {
            Part::Value(_) => self.planned.fields(),
            Part::Key if let DataType::Struct(members) = self.planned.field(0).data_type() => members,
            Part::Key => &Fields::empty(),
        };
        let record = schema.at(index, planned)?;
        let resolution = match subject.resolutions.get(&(id, index.to_vec())) {
            Some(known) => known.clone(),
            None => {
                let resolution = Arc::new(resolve(schema, &record, &subject.versions, planned)?);
                subject.resolutions.insert((id, index.to_vec()), resolution.clone());
                resolution
            }
        };
        if !resolution.related && !planned.is_empty() && !is_union(schema) {
            return Err("none of its fields is a column of the source".to_owned());
        }
        let decode = |payloads: &[Payload<'_>]| {
            let rows = resolution.apply(record.decode(payloads)?).and_then(|rows| self.shaped(schema, rows));
            let rows = rows.map_err(|why| unusable(id, &why.to_string()))?;
            self.columns.warn_of_unplanned(rows.schema_ref());
            Ok(rows)
        };
        self.bisect(&record.well_formed(payloads.to_vec(), &mut out.bad), &decode, out);
        Ok(())
    }

    /// Turns the fields of a key into its column: a struct, or the only field if the column has a plain type.
    fn shaped(&self, schema: &WriterSchema, rows: RecordBatch) -> Result<RecordBatch, ArrowError> {
        if self.part != Part::Key {
            return Ok(rows);
        }
        let (planned, count) = (self.planned.field(0), rows.num_rows());
        let is_plain = !planned.data_type().is_nested() && !planned.data_type().is_string();
        let is_wrapped = matches!(schema, WriterSchema::Avro(schema) if schema.is_wrapped());
        let (field, column) = if rows.num_columns() == 1 && (is_plain || is_wrapped) {
            (rows.schema_ref().field(0).clone().with_name(planned.name()), rows.column(0).clone())
        } else {
            let column: ArrayRef = Arc::new(StructArray::from(rows));
            (planned.clone().with_data_type(column.data_type().clone()), column)
        };
        record_batch(Arc::new(Schema::new(vec![field])), vec![column], count)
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
                out.unplanned.add(&piece.unplanned);
                out.bad.extend(piece.rejected.into_iter().map(|bad| (record(bad.offset), bad.error)));
            }
            Err(error) => {
                let error = RowError::new(codes::CAST_FAILED, error.message());
                out.bad.extend(payloads.iter().map(|(at, _)| (*at, error.clone())));
            }
        }
    }
}

/// Splits a value into its schema id, the index of its record type, and the record.
fn split<'a>(subject: &Subject, value: &'a [u8]) -> Result<(u32, &'a [u8], &'a [u8]), RowError> {
    let (id, rest) = framed(value).ok_or_else(id_missing)?;
    let schema = subject.schemas.get(&id).ok_or_else(|| id_unknown(id))?;
    let (index, record) =
        schema.as_ref().map_err(|why| unusable(id, why))?.split(rest).ok_or_else(id_missing)?;
    Ok((id, index, record))
}

pub(super) fn id_missing() -> RowError {
    RowError::new(codes::SCHEMA_ID_MISSING, "the value does not begin with a zero byte and a schema id")
}

pub(super) fn id_unknown(id: u32) -> RowError {
    RowError::new(codes::SCHEMA_ID_UNKNOWN, format!("the schema registry has no schema with the id {id}"))
}

pub(crate) fn unusable(id: u32, why: &str) -> RowError {
    RowError::new(codes::SCHEMA_UNUSABLE, format!("the schema with the id {id} cannot be used: {why}"))
}

fn is_union(schema: &WriterSchema) -> bool {
    matches!(schema, WriterSchema::Avro(schema) if schema.is_union)
}

fn resolve(
    schema: &WriterSchema,
    record: &RecordType<'_>,
    versions: &BTreeMap<u64, Option<WriterSchema>>,
    planned: &Fields,
) -> Result<Resolution, String> {
    let versions = || versions.values().rev().flatten();
    let records: Vec<_> = versions().filter_map(|version| version.version_of(schema, record)).collect();
    let mut definitions: Vec<_> = records.iter().map(RecordType::definitions).collect();
    if let RecordType::Avro(record) = record
        && (is_union(schema) || versions().any(is_union))
    {
        definitions.push(vec![record.type_column()]);
    }
    Resolution::new(
        &record.definitions(),
        &definitions.iter().map(Vec::as_slice).collect::<Vec<_>>(),
        planned,
    )
}

#[cfg(test)]
impl SchemaReader {
    /// Stands in for [`SchemaReader::fetch_schemas`]: each schema's index is its id and its version.
    pub(super) fn with_versions(mut self, schemas: &[&str]) -> Self {
        let subject = self.subjects.entry(self.subject("t")).or_default();
        for (text, id) in schemas.iter().zip(0_u32..) {
            let mut found = crate::registry::Registered::default();
            found.schema = (*text).to_owned();
            subject.schemas.insert(id, WriterSchema::parse(None, &found));
            subject.versions.insert(id.into(), WriterSchema::parse(None, &found).ok());
        }
        self
    }
}
