//! Encodes rows as Protobuf, with a schema derived from their columns. Fields are numbered in column order.

use arrow::array::{Array, ArrayRef, AsArray, RecordBatch};
use arrow::compute::{CastOptions, cast_with_options};
use arrow::datatypes::{DataType, Fields, Float32Type, Float64Type, Int64Type, Schema, TimeUnit, UInt64Type};
use arrow::error::ArrowError;
use conveyor_formats::check_types;
use conveyor_formats::portable::Form;
use conveyor_model::Result;
use conveyor_model::dead_letter::RowError;

use super::Encoded;
use super::protobuf_read::{BYTES, FIXED32, FIXED64, VARINT};
use super::protobuf_schema::ProtoSchema;
use crate::codes;
use crate::config::invalid;
use crate::registry::Registered;
use crate::varint::put_unsigned;

const TIMESTAMP: &str = "google.protobuf.Timestamp";

/// Appends the value of a row with its key. `None` for a list with a null in it.
type Put = Box<dyn Fn(usize, &mut Vec<u8>) -> Option<()>>;

/// The text of the schema.
pub(super) fn schema(columns: &Schema) -> Result<String> {
    check_types("Protobuf", columns, takes)?;
    let message = message("Row", columns.fields());
    let import =
        if message.contains(TIMESTAMP) { "import \"google/protobuf/timestamp.proto\";\n" } else { "" };
    let mut found = Registered::default();
    found.schema = format!("syntax = \"proto3\";\n{import}{message}");
    ProtoSchema::parse(&found).map_err(|why| {
        invalid("the column names are not valid in a Protobuf schema").because(why).help("rename the column")
    })?;
    Ok(found.schema)
}

/// Appends each row, prefixed with the index path of the schema's first message.
pub(super) fn encode(rows: &RecordBatch, out: &mut Encoded) -> Result<(), ArrowError> {
    let fields = writers(rows.columns())?;
    for row in 0..rows.num_rows() {
        let start = out.frame();
        out.bytes.push(0);
        match fields.iter().position(|put| put(row, &mut out.bytes).is_none()) {
            None => out.values.push(start..out.bytes.len()),
            Some(at) => {
                let name = rows.schema_ref().field(at).name();
                let why = format!("column `{name}`: Protobuf cannot store a null in a list");
                out.refused.push((row, RowError::new(codes::FORMAT_VALUE, why).column(name)));
            }
        }
    }
    Ok(())
}

/// The Protobuf type for a scalar, and the Arrow type in which it is read from the column.
fn scalar(kind: &DataType) -> Option<(&'static str, DataType)> {
    use DataType as T;
    Some(match kind {
        T::Boolean => ("bool", T::Int64),
        T::Int8 | T::Int16 | T::Int32 => ("int32", T::Int64),
        T::Int64 => ("int64", T::Int64),
        T::UInt8 | T::UInt16 | T::UInt32 => ("uint32", T::UInt64),
        T::UInt64 => ("uint64", T::UInt64),
        T::Float32 => ("float", T::Float32),
        T::Float64 => ("double", T::Float64),
        T::Timestamp(TimeUnit::Microsecond | TimeUnit::Nanosecond, Some(_)) => (TIMESTAMP, T::Int64),
        T::Utf8 | T::LargeUtf8 | T::Utf8View | T::Decimal128(..) => ("string", T::Utf8View),
        T::Binary | T::LargeBinary | T::BinaryView => ("bytes", T::BinaryView),
        _ => return None,
    })
}

fn takes(kind: &DataType) -> bool {
    match kind {
        DataType::List(item) => !matches!(item.data_type(), DataType::List(_)) && takes(item.data_type()),
        DataType::Struct(fields) => fields.iter().all(|field| takes(field.data_type())),
        _ => scalar(kind).is_some(),
    }
}

fn message(name: &str, fields: &Fields) -> String {
    let mut text = format!("message {name} {{\n");
    for (field, number) in fields.iter().zip(1..) {
        let (label, kind) = match field.data_type() {
            DataType::List(item) => ("repeated", item.data_type()),
            kind => ("optional", kind),
        };
        let named = scalar(kind).map_or_else(|| format!("{name}_{number}"), |(name, _)| name.to_owned());
        if let DataType::Struct(inner) = kind {
            text += &message(&named, inner);
        }
        text += &format!("  {label} {named} {} = {number};\n", Form::Avro.column_name(field.name()));
    }
    text + "}\n"
}

fn writers(columns: &[ArrayRef]) -> Result<Vec<Put>, ArrowError> {
    let optional = |(column, number): (&ArrayRef, u64)| {
        let (put, column) = (writer(column, number)?, column.clone());
        Ok(Box::new(move |row, out: &mut Vec<u8>| if column.is_null(row) { Some(()) } else { put(row, out) })
            as Put)
    };
    columns.iter().zip(1..).map(optional).collect()
}

fn writer(column: &ArrayRef, number: u64) -> Result<Put, ArrowError> {
    if let Some(lists) = column.as_list_opt::<i32>().cloned() {
        let put = writer(lists.values(), number)?;
        return Ok(Box::new(move |row, out| {
            let mut items = lists.offsets()[row] as usize..lists.offsets()[row + 1] as usize;
            items.try_for_each(|item| if lists.values().is_null(item) { None } else { put(item, out) })
        }));
    }
    let Some((_, taken)) = scalar(column.data_type()) else {
        return Ok(nested(number, writers(column.as_struct().columns())?));
    };
    let values = cast_with_options(column, &taken, &CastOptions { safe: false, ..CastOptions::default() })?;
    let sized = |bytes: &[u8], out: &mut Vec<u8>| {
        put_unsigned(out, bytes.len() as u64);
        out.extend_from_slice(bytes);
    };
    Ok(match (column.data_type(), taken) {
        (DataType::Timestamp(unit, _), _) => nested(number, writers(&seconds_and_nanos(&values, *unit))?),
        (_, DataType::Int64) => keyed(number, VARINT, values.as_primitive::<Int64Type>(), |all, row, out| {
            put_unsigned(out, all.value(row) as u64)
        }),
        (_, DataType::UInt64) => {
            keyed(number, VARINT, values.as_primitive::<UInt64Type>(), |all, row, out| {
                put_unsigned(out, all.value(row))
            })
        }
        (_, DataType::Float32) => {
            keyed(number, FIXED32, values.as_primitive::<Float32Type>(), |all, row, out| {
                out.extend(all.value(row).to_le_bytes())
            })
        }
        (_, DataType::Float64) => {
            keyed(number, FIXED64, values.as_primitive::<Float64Type>(), |all, row, out| {
                out.extend(all.value(row).to_le_bytes())
            })
        }
        (_, DataType::Utf8View) => keyed(number, BYTES, values.as_string_view(), move |all, row, out| {
            sized(all.value(row).as_bytes(), out)
        }),
        _ => keyed(number, BYTES, values.as_binary_view(), move |all, row, out| sized(all.value(row), out)),
    })
}

fn keyed<A: Clone + 'static>(
    number: u64,
    wire: u64,
    values: &A,
    put: impl Fn(&A, usize, &mut Vec<u8>) + 'static,
) -> Put {
    let values = values.clone();
    Box::new(move |row, out| {
        put_unsigned(out, number << 3 | wire);
        put(&values, row, out);
        Some(())
    })
}

fn nested(number: u64, fields: Vec<Put>) -> Put {
    Box::new(move |row, out| {
        put_unsigned(out, number << 3 | BYTES);
        let start = out.len();
        fields.iter().try_for_each(|put| put(row, out))?;
        prefix_length(out, start);
        Some(())
    })
}

/// Puts its length before the value that begins at `start`.
pub(super) fn prefix_length(out: &mut Vec<u8>, start: usize) {
    let length = out.len() - start;
    put_unsigned(out, length as u64);
    out[start..].rotate_left(length);
}

/// The fields of a `Timestamp`, from micro- or nanoseconds as `Int64`.
pub(super) fn seconds_and_nanos(times: &ArrayRef, unit: TimeUnit) -> [ArrayRef; 2] {
    let second = if unit == TimeUnit::Nanosecond { 1_000_000_000 } else { 1_000_000 };
    let times = times.as_primitive::<Int64Type>();
    let seconds = times.unary::<_, Int64Type>(|time| time.div_euclid(second));
    let nanos = times.unary::<_, Int64Type>(|time| time.rem_euclid(second) * (1_000_000_000 / second));
    [std::sync::Arc::new(seconds), std::sync::Arc::new(nanos)]
}
