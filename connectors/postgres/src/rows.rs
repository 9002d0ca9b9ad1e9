//! Converts the server's text to Arrow by column. A row that does not fit is rejected as JSON strings.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, RecordBatch, StringViewArray, StringViewBuilder};
use arrow::compute::{cast, filter_record_batch};
use arrow::datatypes::{DataType, FieldRef, Schema, SchemaRef};
use arrow::error::ArrowError;
use bytes::Bytes;
use conveyor_connector_sdk::tables::parse;
use conveyor_model::batch::record_batch;
use conveyor_model::changes::CHANGE;
use conveyor_model::dead_letter::RowError;
use conveyor_model::relational::REJECTED;
use conveyor_model::source::{Reread, Rereader};
use conveyor_model::types::type_name;
use conveyor_model::{Error, Result};
use serde_json::{Map, Value};

use super::changes::{EXTRA, MISSING, missing};
use crate::codes;

/// A batch ends at this many bytes of text, however few rows it has.
pub(super) const BATCH_BYTES: usize = 4 << 20;

/// Rows being collected, as text.
pub(super) struct Texts {
    columns: Vec<StringViewBuilder>,
    pub(super) rows: usize,
    pub(super) bytes: usize,
}

impl Texts {
    /// Creates a buffer for rows of `width` values.
    pub(super) fn new(width: usize) -> Self {
        Self { columns: (0..width).map(|_| StringViewBuilder::with_capacity(0)).collect(), rows: 0, bytes: 0 }
    }

    /// Adds a row, given a function from column index to value.
    pub(super) fn push<'a>(&mut self, value: impl Fn(usize) -> Option<&'a str>) {
        for (at, column) in self.columns.iter_mut().enumerate() {
            let value = value(at);
            self.bytes += value.map_or(0, str::len) + 1;
            column.append_option(value);
        }
        self.rows += 1;
    }

    /// Whether there are enough rows for a batch.
    pub(super) fn is_full(&self, batch_rows: usize) -> bool {
        self.rows >= batch_rows || self.bytes >= BATCH_BYTES
    }

    /// Takes the rows, and gives their columns these names.
    pub(super) fn take(&mut self, names: &[String]) -> Untyped {
        let Self { columns, rows, bytes } = std::mem::replace(self, Self::new(names.len()));
        let arrays = columns.into_iter().map(|mut column| Arc::new(column.finish()) as ArrayRef);
        Untyped { columns: names.iter().cloned().zip(arrays).collect(), rows, bytes, errors: BTreeMap::new() }
    }
}

/// Named columns, of text or of their final type.
#[derive(Default)]
pub(super) struct Untyped {
    pub(super) columns: Vec<(String, ArrayRef)>,
    pub(super) rows: usize,
    pub(super) bytes: usize,
    /// Rows that are rejected whatever their values are.
    pub(super) errors: BTreeMap<usize, RowError>,
}

/// Rows converted to the pipeline's types.
pub(super) struct Typed {
    pub(super) rows: RecordBatch,
    /// Which of the untyped rows were kept; `None` for all.
    pub(super) kept: Option<BooleanArray>,
    /// The rejected rows: index, reason and record.
    pub(super) rejected: Vec<(usize, RowError, Vec<u8>)>,
}

impl Untyped {
    /// Converts the rows to this schema. Missing columns are null.
    pub(super) fn typed(self, schema: &SchemaRef) -> Result<Typed> {
        self.convert(schema, false)
    }

    /// The same for changes, of which a rejected one also stays, as [`REJECTED`].
    pub(super) fn typed_and_marked(self, schema: &SchemaRef) -> Result<Typed> {
        self.convert(schema, true)
    }

    fn convert(self, schema: &SchemaRef, marks: bool) -> Result<Typed> {
        let Self { columns, rows: count, mut errors, .. } = self;
        let mut arrays = Vec::new();
        for field in schema.fields() {
            arrays.push(match columns.iter().find(|(name, _)| name == field.name()) {
                None => arrow::array::new_null_array(field.data_type(), count),
                Some((_, array)) if array.data_type() == field.data_type() => array.clone(),
                Some((_, array)) => parse_column(array.as_string_view(), field, &mut errors)?,
            });
        }
        let mut kept: Option<BooleanArray> = errors
            .first_key_value()
            .map(|_| (0..count).map(|row| Some(!errors.contains_key(&row))).collect());
        if let Ok(at) = schema.index_of(CHANGE)
            && let Some(kept) = kept.take_if(|_| marks)
        {
            let kinds = arrays[at].as_string_view().iter().zip(kept.values());
            let marked = kinds
                .map(|(kind, is_kept)| kind.filter(|kind| is_kept || *kind == "truncate").or(Some(REJECTED)));
            arrays[at] = Arc::new(StringViewArray::from_iter(marked));
        }
        let mut rows = record_batch(schema.clone(), arrays, count).map_err(broken)?;
        if let Some(kept) = &kept {
            rows = filter_record_batch(&rows, kept).map_err(broken)?;
        }
        let rejected = errors.into_iter().map(|(row, error)| Ok((row, error, record(&columns, row)?)));
        Ok(Typed { rows, kept, rejected: rejected.collect::<Result<_>>()? })
    }
}

/// These columns of a schema, in this order.
pub(super) fn project(schema: &Schema, names: &[String]) -> Result<SchemaRef> {
    let places: Result<Vec<_>, _> = names.iter().map(|name| schema.index_of(name)).collect();
    places.and_then(|places| schema.project(&places)).map(Arc::new).map_err(broken)
}

/// The error for Arrow rejecting data that should be valid by construction.
pub(super) fn broken(error: ArrowError) -> Error {
    Error::runtime(codes::POSTGRES_COLUMNS, "columns cannot be converted for PostgreSQL").because(error)
}

fn record(columns: &[(String, ArrayRef)], row: usize) -> Result<Vec<u8>> {
    let mut object = Map::new();
    for (name, array) in columns.iter().filter(|(_, array)| array.is_valid(row)) {
        let text = cast(&array.slice(row, 1), &DataType::Utf8View).map_err(broken)?;
        object.insert(name.clone(), text.as_string_view().value(0).into());
    }
    Ok(Value::Object(object).to_string().into_bytes())
}

fn parse_column(
    texts: &StringViewArray,
    field: &FieldRef,
    errors: &mut BTreeMap<usize, RowError>,
) -> Result<ArrayRef> {
    let values = parse(texts, field.data_type())?;
    if values.null_count() > texts.null_count() {
        let (name, kind) = (field.name(), type_name(field.data_type()));
        for row in (0..texts.len()).filter(|row| texts.is_valid(*row) && values.is_null(*row)) {
            let message = format!(
                "column `{name}`: {kind} cannot hold `{:.60}`; declare the column as a string to keep such values",
                texts.value(row)
            );
            errors.entry(row).or_insert(RowError::new(codes::POSTGRES_VALUE, message).column(name));
        }
    }
    Ok(values)
}

/// Decodes rejected records into rows of this schema, for replay.
pub(super) struct Records(pub(super) SchemaRef);

impl Rereader for Records {
    fn reread(&mut self, record: &Bytes) -> Result<Reread> {
        let mut row = Untyped { rows: 1, ..Untyped::default() };
        let mut object = serde_json::from_slice::<Map<String, Value>>(record).unwrap_or_else(|error| {
            row.errors.insert(
                0,
                RowError::new(codes::POSTGRES_VALUE, format!("the record is not a JSON object: {error}")),
            );
            Map::new()
        });
        // Columns that were unplanned then may have been added to the plan since.
        let extra: Option<Map<String, Value>> =
            object.remove(EXTRA).and_then(|extra| serde_json::from_str(extra.as_str()?).ok());
        let (planned, unknown): (Map<_, _>, Map<_, _>) =
            extra.into_iter().flatten().partition(|(name, _)| self.0.index_of(name).is_ok());
        object.extend(planned);
        object.extend((!unknown.is_empty()).then(|| (EXTRA.to_owned(), unknown.into())));
        for (name, value) in object.into_iter().filter(|(_, value)| !value.is_null()) {
            let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            if name == MISSING {
                row.errors.insert(0, missing(&text));
            }
            row.columns.push((name, Arc::new(StringViewArray::from(vec![text]))));
        }
        let Typed { rows, rejected, .. } = row.typed(&self.0)?;
        Ok(Reread {
            rows,
            rejected: rejected.into_iter().map(|(_, error, _)| (error, record.clone())).collect(),
        })
    }
}
