//! Writers for the types of a given Avro schema.

use arrow::array::{ArrayRef, AsArray};
use arrow::buffer::OffsetBuffer;
use arrow::datatypes::{DataType, Decimal128Type, Int64Type, TimeUnit};
use serde_json::Value;

use super::{Put, bytes, constant, float, in_order, items, members, mismatch, named, nullable, scalar};
use crate::avro::word;
use crate::avro_default::{self, with_length};
use crate::decimal;
use crate::varint::put_signed;

/// `kind` refers to no other type by name.
pub(super) fn writer(kind: &Value, column: &ArrayRef) -> Result<Put, String> {
    let put = match kind {
        Value::Array(branches) => union(branches, column)?,
        _ => single(kind, column)?,
    };
    Ok(nullable(column, encoded(kind, &Value::Null), put))
}

fn encoded(kind: &Value, value: &Value) -> Option<Vec<u8>> {
    let mut out = Vec::new();
    avro_default::encode(kind, value, &mut out).map(|()| out)
}

/// Each value takes the first branch that holds it.
fn union(branches: &[Value], column: &ArrayRef) -> Result<Put, String> {
    let (mut usable, mut reasons) = (Vec::new(), Vec::new());
    for (branch, index) in branches.iter().zip(0..) {
        match single(branch, column) {
            Ok(put) => usable.push((index, put)),
            Err(why) => reasons.extend((branch != "null").then_some(why)),
        }
    }
    if usable.is_empty() {
        return Err(reasons.join("; "));
    }
    // A `float` takes any fraction by rounding it.
    usable.sort_by_key(|(index, _)| branches[*index as usize] == "float");
    Ok(Box::new(move |row, out| {
        let (start, mut outcome) = (out.len(), Err(String::new()));
        for (index, put) in &usable {
            outcome = outcome.or_else(|_| {
                out.truncate(start);
                put_signed(out, *index);
                put(row, out)
            });
        }
        outcome
    }))
}

fn single(kind: &Value, column: &ArrayRef) -> Result<Put, String> {
    let size = kind["size"].as_u64().map(|size| size as usize);
    let sized = move |all: &ArrayRef, row: usize, out: &mut Vec<u8>| put_bytes(bytes(all, row), size, out);
    match word(kind) {
        "null" if column.data_type().is_null() => Ok(constant(Vec::new())),
        "boolean" => scalar(column, &DataType::Boolean, |all, row, out| {
            out.push(all.as_primitive::<Int64Type>().value(row) as u8);
            Some(())
        }),
        "int" | "long" => scalar(column, &integer(kind, column.data_type()), |all, row, out| {
            put_signed(out, all.as_primitive::<Int64Type>().value(row));
            Some(())
        }),
        "float" => float(column, &DataType::Float32),
        "double" => float(column, &DataType::Float64),
        "string" if kind["logicalType"] == "uuid" => scalar(column, &DataType::Utf8View, |all, row, out| {
            is_uuid(bytes(all, row)).then(|| with_length(bytes(all, row), out))
        }),
        "string" => scalar(column, &DataType::Utf8View, sized),
        "bytes" | "fixed" if kind["logicalType"] == "decimal" && !column.data_type().is_binary() => {
            decimals(kind, size, column)
        }
        "bytes" | "fixed" => scalar(column, &DataType::BinaryView, sized),
        "enum" => {
            let symbols = kind["symbols"].as_array().cloned().unwrap_or_default();
            scalar(column, &DataType::Utf8View, move |all, row, out| {
                let index = symbols.iter().position(|one| one == all.as_string_view().value(row));
                index.map(|index| put_signed(out, index as i64))
            })
        }
        "array" if let Some(lists) = column.as_list_opt::<i32>() => {
            Ok(blocks(lists.offsets().clone(), writer(&kind["items"], lists.values())?))
        }
        "map" if let Some(maps) = column.as_map_opt() => {
            let entry = vec![writer(&"string".into(), maps.keys())?, writer(&kind["values"], maps.values())?];
            Ok(blocks(maps.offsets().clone(), in_order(entry)))
        }
        "record" => record(kind["fields"].as_array().map_or(&[], Vec::as_slice), column),
        other => Err(mismatch(column, other)),
    }
}

fn is_uuid(text: &[u8]) -> bool {
    text.split(|byte| *byte == b'-').map(<[u8]>::len).eq([8, 4, 4, 4, 12])
        && text.iter().all(|byte| *byte == b'-' || byte.is_ascii_hexdigit())
}

/// What an `int` or a `long` means. Integers are taken as they are.
fn integer(kind: &Value, from: &DataType) -> DataType {
    let logical = kind["logicalType"].as_str().filter(|_| !from.is_integer()).unwrap_or_default();
    let (name, unit) = match logical.rsplit_once('-') {
        Some((name, "millis")) => (name, TimeUnit::Millisecond),
        Some((name, "micros")) => (name, TimeUnit::Microsecond),
        Some((name, "nanos")) => (name, TimeUnit::Nanosecond),
        _ => (logical, TimeUnit::Millisecond),
    };
    match name {
        "date" => DataType::Date32,
        "time" if unit == TimeUnit::Millisecond => DataType::Time32(unit),
        "time" => DataType::Time64(unit),
        "timestamp" => DataType::Timestamp(unit, Some("UTC".into())),
        "local-timestamp" => DataType::Timestamp(unit, None),
        _ if word(kind) == "int" => DataType::Int32,
        _ => DataType::Int64,
    }
}

fn decimals(kind: &Value, size: Option<usize>, column: &ArrayRef) -> Result<Put, String> {
    let digits = kind["precision"].as_u64().unwrap_or(38).min(38) as u8;
    let scale = i8::try_from(kind["scale"].as_u64().unwrap_or(0)).map_err(|_| "its scale is too large")?;
    scalar(column, &DataType::Decimal128(digits, scale), move |all, row, out| {
        let number = all.as_primitive::<Decimal128Type>().value(row);
        let bytes = decimal::bytes(number);
        let padding = vec![if number < 0 { 0xff } else { 0 }; size.unwrap_or(0).saturating_sub(bytes.len())];
        put_bytes(&[padding, bytes].concat(), size, out)
    })
}

fn put_bytes(bytes: &[u8], size: Option<usize>, out: &mut Vec<u8>) -> Option<()> {
    match size {
        Some(size) if size != bytes.len() => return None,
        Some(_) => out.extend_from_slice(bytes),
        None => with_length(bytes, out),
    }
    Some(())
}

fn blocks(offsets: OffsetBuffer<i32>, put: Put) -> Put {
    Box::new(move |row, out| {
        let mut all = items(&offsets, row);
        if !all.is_empty() {
            put_signed(out, all.len() as i64);
        }
        all.try_for_each(|item| put(item, out))?;
        out.push(0);
        Ok(())
    })
}

fn record(fields: &[Value], column: &ArrayRef) -> Result<Put, String> {
    let names: Vec<_> = fields.iter().map(|field| field["name"].as_str().unwrap_or_default()).collect();
    let mut all = Vec::new();
    for ((field, name), member) in fields.iter().zip(&names).zip(members(column, &names)?) {
        let put = match member {
            Some(member) => writer(&field["type"], member),
            None => encoded(&field["type"], &field["default"])
                .map(constant)
                .ok_or_else(|| "the field has no default, and no column fills it".to_owned()),
        };
        all.push(named(name, put)?);
    }
    Ok(in_order(all))
}
