//! Writers for the fields of a given Protobuf message.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, StructArray};
use arrow::datatypes::{DataType, Int64Type, TimeUnit, UInt64Type};
use prost_reflect::{Cardinality, FieldDescriptor, Kind, MessageDescriptor};

use super::{Put, bytes, constant, float, in_order, items, members, mismatch, named, nullable, scalar};
use crate::varint::{put_signed, put_unsigned};

/// Writes the message's index path within its schema, and then its fields.
pub(super) fn writer(message: &MessageDescriptor, column: &ArrayRef) -> Result<Put, String> {
    let (mut path, mut head): (Vec<i32>, _) =
        (message.path().iter().copied().skip(1).step_by(2).collect(), Vec::new());
    if path == [0] {
        path.clear();
    }
    put_signed(&mut head, path.len() as i64);
    path.into_iter().for_each(|index| put_signed(&mut head, index.into()));
    Ok(in_order(vec![constant(head), fields(message, column)?]))
}

fn fields(message: &MessageDescriptor, column: &ArrayRef) -> Result<Put, String> {
    let (fields, mut all) = (Vec::from_iter(message.fields()), Vec::new());
    let found = members(column, &fields.iter().map(FieldDescriptor::name).collect::<Vec<_>>())?;
    for (field, member) in fields.iter().zip(&found) {
        let null = (field.cardinality() != Cardinality::Required).then(Vec::new);
        let put = match member {
            Some(member) => repeated(field, member).map(|put| nullable(member, null, put)),
            None => {
                null.map(constant).ok_or_else(|| "the field is required, and no column fills it".to_owned())
            }
        };
        all.push(named(field.name(), put)?);
    }
    for choice in message.oneofs().filter(|choice| choice.fields().len() > 1) {
        let own =
            fields.iter().zip(&found).filter(|(field, _)| field.containing_oneof().as_ref() == Some(&choice));
        let nulls: Vec<_> =
            own.filter_map(|(_, member)| member.map(|member| member.logical_nulls())).collect();
        all.push(Box::new(move |row, _| {
            match nulls.iter().filter(|of| of.as_ref().is_none_or(|of| of.is_valid(row))).count() {
                0 | 1 => Ok(()),
                _ => Err(format!("only one field of `{}` may have a value", choice.name())),
            }
        }));
    }
    Ok(in_order(all))
}

fn repeated(field: &FieldDescriptor, column: &ArrayRef) -> Result<Put, String> {
    let (offsets, values) = match (column.as_list_opt::<i32>(), column.as_map_opt()) {
        _ if field.cardinality() != Cardinality::Repeated => return keyed(field, column),
        (Some(lists), _) => (lists.offsets().clone(), lists.values().clone()),
        (_, Some(maps)) => (
            maps.offsets().clone(),
            record(vec![("key", maps.keys().clone()), ("value", maps.values().clone())])?,
        ),
        _ => return Err(mismatch(column, "a repeated field")),
    };
    let put = nullable(&values, None, keyed(field, &values)?);
    Ok(Box::new(move |row, out| items(&offsets, row).try_for_each(|item| put(item, out))))
}

fn record(members: Vec<(&str, ArrayRef)>) -> Result<ArrayRef, String> {
    Ok(Arc::new(StructArray::try_from(members).map_err(|e| e.to_string())?))
}

/// One value, after its field's number and wire type.
fn keyed(field: &FieldDescriptor, column: &ArrayRef) -> Result<Put, String> {
    use DataType as T;
    let number = |to: T, put: fn(&mut Vec<u8>, i64)| {
        scalar(column, &to, move |all, row, out| {
            let unsigned = all.as_primitive_opt::<UInt64Type>().map(|all| all.value(row) as i64);
            put(out, unsigned.unwrap_or_else(|| all.as_primitive::<Int64Type>().value(row)));
            Some(())
        })
    };
    let varint = |out: &mut Vec<u8>, value: i64| put_unsigned(out, value as u64);
    let four = |out: &mut Vec<u8>, value: i64| out.extend((value as u32).to_le_bytes());
    let eight = |out: &mut Vec<u8>, value: i64| out.extend(value.to_le_bytes());
    let copy = |all: &ArrayRef, row: usize, out: &mut Vec<u8>| {
        out.extend_from_slice(bytes(all, row));
        Some(())
    };
    let put = match field.kind() {
        Kind::Double => float(column, &T::Float64),
        Kind::Float => float(column, &T::Float32),
        Kind::Bool => number(T::Boolean, varint),
        Kind::Int32 => number(T::Int32, varint),
        Kind::Int64 => number(T::Int64, varint),
        Kind::Uint32 => number(T::UInt32, varint),
        Kind::Uint64 => number(T::UInt64, varint),
        Kind::Sint32 => number(T::Int32, put_signed),
        Kind::Sint64 => number(T::Int64, put_signed),
        Kind::Fixed32 => number(T::UInt32, four),
        Kind::Fixed64 => number(T::UInt64, eight),
        Kind::Sfixed32 => number(T::Int32, four),
        Kind::Sfixed64 => number(T::Int64, eight),
        Kind::String => scalar(column, &T::Utf8View, copy).map(with_length),
        Kind::Bytes => scalar(column, &T::BinaryView, copy).map(with_length),
        Kind::Enum(names) => scalar(column, &T::Utf8View, move |all, row, out| {
            names
                .get_value_by_name(all.as_string_view().value(row))
                .map(|one| varint(out, one.number().into()))
        }),
        Kind::Message(_) if field.is_group() => Err(mismatch(column, "a group, which is not supported")),
        Kind::Message(message) => fields(&message, &well_known(&message, column)?).map(with_length),
    };
    let mut key = Vec::new();
    put_unsigned(&mut key, u64::from(field.number()) << 3 | field.kind().wire_type() as u64);
    Ok(in_order(vec![constant(key), put?]))
}

/// Turns a plain column into the fields of a `Timestamp` or a wrapper such as `Int32Value`.
fn well_known(message: &MessageDescriptor, column: &ArrayRef) -> Result<ArrayRef, String> {
    match (message.full_name().strip_prefix("google.protobuf."), column.data_type()) {
        (
            Some("Timestamp"),
            DataType::Timestamp(unit @ (TimeUnit::Microsecond | TimeUnit::Nanosecond), Some(_)),
        ) => {
            let times = arrow::compute::cast(column, &DataType::Int64).map_err(|e| e.to_string())?;
            let [seconds, nanos] = crate::protobuf_write::seconds_and_nanos(&times, *unit);
            record(vec![("seconds", seconds), ("nanos", nanos)])
        }
        (Some(name), kind) if name.ends_with("Value") && !kind.is_nested() => {
            record(vec![("value", column.clone())])
        }
        _ => Ok(column.clone()),
    }
}

fn with_length(put: Put) -> Put {
    Box::new(move |row, out| {
        let start = out.len();
        put(row, out)?;
        crate::protobuf_write::prefix_length(out, start);
        Ok(())
    })
}
