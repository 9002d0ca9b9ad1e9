//! The kinds of rows that a step keeps: their hashes, their two stored forms, and their migration by name.

use std::collections::HashMap;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, DictionaryArray, RecordBatch, StringArray, new_null_array};
use arrow::datatypes::{Field, SchemaRef, UInt32Type};
use arrow_row::{RowConverter, Rows, SortField};
use bytes::Bytes;
use conveyor_formats::varint;
use conveyor_model::{Error, Result, credit};

use super::packed;
use crate::codec::length;
use crate::codes;
use crate::layout::{conform, kernel};
use crate::partition::KeyEncoder;
use crate::snapshot::{Snapshot, open};

const CHUNK_FORM: &str = "chunk/1";

/// One kind of rows in a step's state.
#[derive(Debug, Clone)]
pub struct StateKind {
    /// Identifies the kind on restore. The data of a kind that no longer exists is dropped.
    pub name: String,
    /// The columns, or none for opaque values. A column that was not saved is restored as null.
    pub schema: SchemaRef,
    /// The columns that the step's input is partitioned by, with the types and order of the edge's hash.
    pub key: Vec<String>,
}

/// Encodes and decodes the rows of one kind.
pub(super) struct Codec {
    pub name: String,
    pub schema: SchemaRef,
    /// `None` without a key.
    pub key: Option<KeyEncoder>,
    /// Bytes that a chunk takes in addition to its rows, in memory or serialized.
    pub(super) overhead: usize,
    converter: RowConverter,
}

impl Codec {
    pub(super) fn new(StateKind { name, schema, key }: StateKind) -> Result<Self> {
        let is_keyed = !key.is_empty() && !schema.fields().is_empty();
        let key = is_keyed.then(|| KeyEncoder::new(&schema, &key)).transpose()?;
        let fields = schema.fields().iter().map(|f| SortField::new(f.data_type().clone())).collect();
        let overhead = schema.flattened_fields().iter().map(|f| 256 + f.name().len()).sum();
        Ok(Self { name, key, overhead, converter: RowConverter::new(fields).map_err(kernel)?, schema })
    }

    pub(super) fn has_columns_of(&self, other: &Self) -> bool {
        let (ours, theirs) = (self.schema.fields(), other.schema.fields());
        ours.len() == theirs.len() && ours.iter().zip(theirs).all(|(a, b)| is_same(a, b))
    }

    /// Saved rows with the current columns.
    pub(super) fn migrate(&self, rows: &RecordBatch) -> Result<RecordBatch> {
        let saved = rows.schema_ref().fields();
        let columns = self.schema.fields().iter().enumerate().map(|(at, field)| {
            let mut places = (at..saved.len()).chain(0..at.min(saved.len()));
            match places.find(|&place| is_same(&saved[place], field)) {
                Some(place) => rows.column(place).clone(),
                None => new_null_array(field.data_type(), rows.num_rows()),
            }
        });
        conform(&self.schema, columns.collect(), rows.num_rows())
    }

    /// Reads a chunk in either form. A packed one must have been written with these columns.
    pub(super) fn read(&self, bytes: Bytes) -> Result<RecordBatch> {
        if bytes.first() == Some(&packed::TAG) {
            packed::unpack(bytes, &self.schema)
        } else {
            self.migrate(&read_chunk(&bytes)?)
        }
    }

    pub(super) fn encode_rows(&self, rows: &RecordBatch) -> Result<Rows> {
        self.converter.convert_columns(rows.columns()).map_err(kernel)
    }

    /// Decodes what [`write_rows`] wrote.
    pub(super) fn decode_rows(&self, value: &[u8]) -> Result<RecordBatch> {
        let parser = self.converter.parser();
        let rows = split_rows(value).map(|row| parser.parse(row));
        let columns = self.converter.convert_rows(rows).map_err(damaged)?;
        let count = columns.first().map_or(0, Array::len);
        conform(&self.schema, columns, count)
    }
}

fn is_same(a: &Field, b: &Field) -> bool {
    a.name() == b.name() && a.data_type() == b.data_type()
}

/// Appends encoded rows to a value, each after its length.
pub(super) fn write_rows(rows: &Rows, which: std::ops::Range<usize>, value: &mut Vec<u8>) {
    for row in which.map(|row| rows.row(row).data()) {
        varint::put_unsigned(value, row.len() as u64);
        value.extend_from_slice(row);
    }
}

/// The encoded rows of a value.
pub(super) fn split_rows(mut value: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (len, rest) = (!value.is_empty()).then(|| length(value))?;
        let (row, rest) = rest.split_at_checked(len)?;
        value = rest;
        Some(row)
    })
}

/// Serializes a chunk with its schema. The object that it becomes part of is compressed as a whole.
pub(super) fn write_chunk(rows: &RecordBatch) -> Result<Bytes> {
    let (schema, facts) = (rows.schema(), rows.schema_ref().metadata().clone());
    Snapshot { form: CHUNK_FORM, facts, schema, rows: vec![rows.clone()] }.write_with(None)
}

/// A chunk with the columns that it was written with.
pub(super) fn read_chunk(bytes: &[u8]) -> Result<RecordBatch> {
    let (_, mut batches) = open(bytes).map_err(damaged)?;
    batches.next().ok_or_else(|| damaged("a chunk has no batch"))?.map_err(damaged)
}

pub(super) fn damaged(cause: impl std::fmt::Display) -> Error {
    Error::corrupt(codes::STATE_DAMAGED, format!("the saved state cannot be read: {cause}"))
        .help("restore the store from a backup, or rename this step to discard its state")
}

/// The same rows without the text and dictionary entries that they do not use.
pub(crate) fn trim(rows: &RecordBatch) -> Result<RecordBatch> {
    let columns = rows.columns().iter().map(|column| {
        trim_dictionary(column)
            .or_else(|| credit::compact(column, &|kept, used| kept > used + used / 4))
            .unwrap_or_else(|| column.clone())
    });
    conform(rows.schema_ref(), columns.collect(), rows.num_rows())
}

/// Kernels keep unused entries, and repeat those that their inputs share.
pub(super) fn trim_dictionary(column: &ArrayRef) -> Option<ArrayRef> {
    let column = column.as_dictionary_opt::<UInt32Type>().filter(|c| c.logical_null_count() == 0)?;
    let words = column.values().as_string_opt::<i32>().filter(|words| words.len() > 1)?;
    let (mut moved, mut known, mut used) = (vec![None; words.len()], HashMap::new(), Vec::new());
    let keys = column.keys().values().iter().map(|&key| {
        *moved[key as usize].get_or_insert_with(|| {
            *known.entry(words.value(key as usize)).or_insert_with_key(|word| {
                used.push(*word);
                used.len() as u32 - 1
            })
        })
    });
    let keys: Vec<u32> = keys.collect();
    Some(Arc::new(DictionaryArray::<UInt32Type>::new(keys.into(), Arc::new(StringArray::from(used)))))
}
