//! Encodes rows with a given schema. Columns are matched to fields by name, and no value is rounded.

mod avro;
mod protobuf;

use std::ops::Range;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, RecordBatch, StructArray};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Field, SchemaRef};
use conveyor_formats::convert::convert;
use conveyor_formats::portable::Form;
use conveyor_model::dead_letter::RowError;
use conveyor_model::types::type_name;
use prost_reflect::MessageDescriptor;
use serde_json::Value;

use super::{Encoded, WriterSchema};
use crate::codes;

/// Appends the value of a row, or says why it does not fit.
type Put = Box<dyn Fn(usize, &mut Vec<u8>) -> Result<(), String>>;

/// An existing schema that rows are written with.
pub enum GivenSchema {
    /// An Avro schema.
    Avro(Value),
    /// A Protobuf message type.
    Protobuf(MessageDescriptor),
}

impl GivenSchema {
    /// Fails if no row with these columns can fit.
    pub fn new(schema: &WriterSchema, message: Option<&str>, columns: &SchemaRef) -> Result<Self, String> {
        let given = match schema {
            WriterSchema::Avro(schema) => Self::Avro(schema.tree()),
            WriterSchema::Protobuf(schema) => Self::Protobuf(schema.message(message)?),
        };
        given.encode(&RecordBatch::new_empty(columns.clone()), &mut Encoded::default())?;
        Ok(given)
    }

    /// Adds a value for each row to `out`, or rejects the row.
    pub fn encode(&self, rows: &RecordBatch, out: &mut Encoded) -> Result<(), String> {
        let record: ArrayRef = Arc::new(StructArray::from(rows.clone()));
        let put = match self {
            Self::Avro(kind) => avro::writer(kind, &record)?,
            Self::Protobuf(message) => protobuf::writer(message, &record)?,
        };
        for row in 0..rows.num_rows() {
            let start = out.frame();
            match put(row, &mut out.bytes) {
                Ok(()) => out.values.push(start..out.bytes.len()),
                Err(why) => {
                    let why = format!("the row does not fit the registered schema: {why}");
                    out.refused.push((row, RowError::new(codes::FORMAT_VALUE, why)));
                }
            }
        }
        Ok(())
    }
}

fn mismatch(column: &ArrayRef, wanted: &str) -> String {
    format!("it is {}, and the schema has {wanted}", type_name(column.data_type()))
}

/// For each of these fields, the member of a struct that fills it. Every member must have a field.
fn members<'a>(column: &'a ArrayRef, names: &[&str]) -> Result<Vec<Option<&'a ArrayRef>>, String> {
    let record = column.as_struct_opt().ok_or_else(|| mismatch(column, "a record"))?;
    let mut found = vec![None; names.len()];
    for (name, member) in record.column_names().into_iter().zip(record.columns()) {
        let plain = Form::Avro.column_name(name);
        let at =
            names.iter().position(|one| *one == name || **one == *plain).filter(|at| found[*at].is_none());
        found[at.ok_or_else(|| format!("`{name}` is not among its fields {}", names.join(", ")))?] =
            Some(member);
    }
    Ok(found)
}

/// Adds a field's name to the errors of its writer.
fn named(name: &str, put: Result<Put, String>) -> Result<Put, String> {
    let name = name.to_owned();
    let explain = move |why| format!("`{name}`: {why}");
    let put = put.map_err(&explain)?;
    Ok(Box::new(move |row, out| put(row, out).map_err(&explain)))
}

/// Writes `null` in place of nulls, or rejects them if there is none.
fn nullable(column: &ArrayRef, null: Option<Vec<u8>>, put: Put) -> Put {
    let Some(nulls) = column.logical_nulls() else { return put };
    Box::new(move |row, out| match nulls.is_null(row) {
        true => null.as_ref().map(|bytes| out.extend(bytes)).ok_or_else(|| "it must not be null".to_owned()),
        false => put(row, out),
    })
}

fn in_order(all: Vec<Put>) -> Put {
    Box::new(move |row, out| all.iter().try_for_each(|put| put(row, out)))
}

fn constant(bytes: Vec<u8>) -> Put {
    Box::new(move |_, out| {
        out.extend(&bytes);
        Ok(())
    })
}

fn items(offsets: &[i32], row: usize) -> Range<usize> {
    offsets[row] as usize..offsets[row + 1] as usize
}

/// A writer for values of the type `to`. `put` gets signed integers and times as `Int64`, and returns `None` for a misfit.
fn scalar(
    column: &ArrayRef,
    to: &DataType,
    put: impl Fn(&ArrayRef, usize, &mut Vec<u8>) -> Option<()> + 'static,
) -> Result<Put, String> {
    use DataType as T;
    let (from, wanted) = (column.data_type(), type_name(to));
    let related = match (from, to) {
        (T::Timestamp(_, one), T::Timestamp(_, other)) => one.is_some() == other.is_some(),
        (T::Null, _) | (T::Time64(_), T::Time32(_) | T::Time64(_)) => true,
        (T::Decimal128(..) | T::Date32 | T::Time64(_) | T::Timestamp(..), T::Utf8View) => true,
        (_, T::Utf8View) => from.is_string(),
        (_, T::BinaryView) => from.is_string() || from.is_binary(),
        _ => from == to || (from.is_numeric() && to.is_numeric()),
    };
    let field = |kind: &DataType| Field::new("", kind.clone(), true);
    let values = convert(column, &field(from), &field(to)).ok().filter(|_| related);
    let mut values = values.ok_or_else(|| mismatch(column, &wanted))?;
    if to.is_signed_integer() || to.is_temporal() || matches!(to, T::Boolean | T::UInt32) {
        values = cast(&values, &T::Int64).map_err(|e| e.to_string())?;
    }
    Ok(Box::new(move |row, out| match values.is_valid(row) {
        true => put(&values, row, out)
            .ok_or_else(|| "it is not one of the values that the field allows".to_owned()),
        false => Err(format!("{wanted} cannot hold it exactly")),
    }))
}

/// Both formats store floats as their bytes, little-endian.
fn float(column: &ArrayRef, to: &DataType) -> Result<Put, String> {
    use arrow::datatypes::{Float32Type, Float64Type};
    scalar(column, to, |all, row, out| {
        match all.as_primitive_opt::<Float32Type>() {
            Some(all) => out.extend(all.value(row).to_le_bytes()),
            None => out.extend(all.as_primitive::<Float64Type>().value(row).to_le_bytes()),
        }
        Some(())
    })
}

/// The bytes of a `Utf8View` or `BinaryView` value.
fn bytes(all: &ArrayRef, row: usize) -> &[u8] {
    all.as_string_view_opt().map_or_else(|| all.as_binary_view().value(row), |all| all.value(row).as_bytes())
}
