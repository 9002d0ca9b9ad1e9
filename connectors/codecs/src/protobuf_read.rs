//! Decodes Protobuf into columns: one pass groups all values by field, then each field becomes an array.

use std::sync::Arc;

use arrow::array::{
    Array, ArrayRef, AsArray, BinaryArray, BooleanArray, ListArray, MapArray, PrimitiveArray, RecordBatch,
    StringViewBuilder, StructArray, TimestampMicrosecondArray, TimestampNanosecondArray,
};
use arrow::buffer::{NullBuffer, OffsetBuffer};
use arrow::datatypes::{
    ArrowPrimitiveType, DataType, Float32Type, Float64Type, Int32Type, Int64Type, TimeUnit, UInt32Type,
    UInt64Type,
};
use conveyor_model::batch::record_batch;
use conveyor_model::dead_letter::RowError;
use prost_reflect::Kind;

use super::evolve::Definition;
use super::protobuf_schema::{MessageField, columns};
use super::writer::Payload;
use crate::codes;
use crate::varint::{unsigned, unzigzag};

/// Wire types.
pub(super) const VARINT: u64 = 0;
pub(super) const FIXED64: u64 = 1;
pub(super) const BYTES: u64 = 2;
pub(super) const FIXED32: u64 = 5;

const CUT_OFF: &str = "a field is truncated, or has an unknown wire type";

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// One value on the wire, a number or bytes, with the row that it belongs to.
#[derive(Clone, Copy, Default)]
struct Cell<'a> {
    row: usize,
    number: u64,
    bytes: &'a [u8],
}

pub(super) fn decode(
    members: &[MessageField],
    payloads: &[Payload<'_>],
) -> std::result::Result<RecordBatch, RowError> {
    let cells: Vec<_> =
        payloads.iter().enumerate().map(|(row, &(_, bytes))| Cell { row, number: 0, bytes }).collect();
    let rows = arrays(members, &cells, cells.len())
        .and_then(|arrays| Ok(record_batch(columns(members), arrays, cells.len())?));
    rows.map_err(|why| {
        RowError::new(
            codes::PROTOBUF_BROKEN,
            format!("the value is not valid Protobuf for its schema: {why}"),
        )
    })
}

/// A field's default is its value in an empty message.
pub(super) fn definitions(members: &[MessageField]) -> Vec<Definition<'_>> {
    fn definition(member: &MessageField) -> Definition<'_> {
        let default = || decode(std::slice::from_ref(member), &[(0, &[])]).map_err(|error| error.message);
        Definition {
            name: member.field.name(),
            aliases: Vec::new(),
            number: Some(member.descriptor.number()),
            default: if member.descriptor.supports_presence() { None } else { Some(Box::new(default)) },
            members: definitions(&member.members),
        }
    }
    members.iter().map(definition).collect()
}

/// Builds an array per field. Several messages for one row are merged, as Protobuf requires.
fn arrays(members: &[MessageField], messages: &[Cell<'_>], rows: usize) -> Result<Vec<ArrayRef>> {
    let known = members
        .iter()
        .enumerate()
        .map(|(at, m)| (u64::from(m.descriptor.number()), wire_type(&m.descriptor.kind()), at));
    let mut known: Vec<_> = known.collect();
    known.sort_unstable();
    let mut cells = vec![Vec::new(); members.len()];
    for &Cell { row, mut bytes, .. } in messages {
        while !bytes.is_empty() {
            let key = unsigned(&mut bytes).filter(|key| key >> 3 > 0).ok_or("a field has no number")?;
            let mut cell = take(&mut bytes, key & 7, row).ok_or(CUT_OFF)?;
            let Ok(found) = known.binary_search_by_key(&(key >> 3), |field| field.0) else { continue };
            let (_, wire, at) = known[found];
            if key & 7 == wire {
                cells[at].push(cell);
                continue;
            }
            if key & 7 != BYTES || !members[at].descriptor.is_list() {
                return Err(format!("`{}` has a different wire type", members[at].field.name()).into());
            }
            while !cell.bytes.is_empty() {
                cells[at].push(take(&mut cell.bytes, wire, row).ok_or(CUT_OFF)?);
            }
        }
    }
    members.iter().zip(cells).map(|(member, cells)| column(member, cells, rows)).collect()
}

fn wire_type(kind: &Kind) -> u64 {
    match kind {
        Kind::Double | Kind::Fixed64 | Kind::Sfixed64 => FIXED64,
        Kind::Float | Kind::Fixed32 | Kind::Sfixed32 => FIXED32,
        Kind::String | Kind::Bytes | Kind::Message(_) => BYTES,
        _ => VARINT,
    }
}

fn take<'a>(rest: &mut &'a [u8], wire: u64, row: usize) -> Option<Cell<'a>> {
    let number = match wire {
        VARINT | BYTES => unsigned(rest)?,
        FIXED64 => u64::from_le_bytes(rest.split_off(..8)?.try_into().ok()?),
        FIXED32 => u32::from_le_bytes(rest.split_off(..4)?.try_into().ok()?).into(),
        _ => return None,
    };
    let bytes = if wire == BYTES { rest.split_off(..usize::try_from(number).ok()?)? } else { &[] };
    Some(Cell { row, number, bytes })
}

fn column(member: &MessageField, mut cells: Vec<Cell<'_>>, rows: usize) -> Result<ArrayRef> {
    let (DataType::List(item) | DataType::Map(item, _)) = member.field.data_type() else {
        return values(member, &cells, rows);
    };
    let mut lengths = vec![0; rows];
    for (at, cell) in cells.iter_mut().enumerate() {
        lengths[std::mem::replace(&mut cell.row, at)] += 1;
    }
    let (offsets, items) = (OffsetBuffer::from_lengths(lengths), values(member, &cells, cells.len())?);
    Ok(match member.descriptor.is_map() {
        true => Arc::new(MapArray::try_new(item.clone(), offsets, items.as_struct().clone(), None, false)?),
        false => Arc::new(ListArray::try_new(item.clone(), offsets, items, None)?),
    })
}

/// One value per row, the last one winning. A missing value is null if the field has presence, else zero.
fn values(member: &MessageField, cells: &[Cell<'_>], rows: usize) -> Result<ArrayRef> {
    let absent = member.descriptor.supports_presence() && member.field.is_nullable();
    let mut last = vec![(!absent).then(Cell::default); rows];
    cells.iter().for_each(|cell| last[cell.row] = Some(*cell));
    Ok(match member.descriptor.kind() {
        Kind::Double => numbers::<Float64Type>(&last, f64::from_bits),
        Kind::Float => numbers::<Float32Type>(&last, |n| f32::from_bits(n as u32)),
        Kind::Int32 | Kind::Sfixed32 => numbers::<Int32Type>(&last, |n| n as i32),
        Kind::Sint32 => numbers::<Int32Type>(&last, |n| unzigzag(n) as i32),
        Kind::Int64 | Kind::Sfixed64 => numbers::<Int64Type>(&last, |n| n as i64),
        Kind::Sint64 => numbers::<Int64Type>(&last, unzigzag),
        Kind::Uint32 | Kind::Fixed32 => numbers::<UInt32Type>(&last, |n| n as u32),
        Kind::Uint64 | Kind::Fixed64 => numbers::<UInt64Type>(&last, |n| n),
        Kind::Bool => {
            Arc::new(BooleanArray::from_iter(last.iter().map(|cell| cell.map(|cell| cell.number != 0))))
        }
        kind @ (Kind::String | Kind::Enum(_)) => texts(&kind, &last)?,
        Kind::Message(_) if !member.members.is_empty() => {
            let nulls = Some(last.iter().map(Option::is_some).collect::<NullBuffer>())
                .filter(|nulls| nulls.null_count() > 0);
            let arrays = arrays(&member.members, cells, rows)?;
            match &member.kind {
                DataType::Struct(fields) => Arc::new(StructArray::try_new(fields.clone(), arrays, nulls)?),
                DataType::Utf8View => decimals(&arrays, nulls.as_ref())?,
                DataType::Timestamp(TimeUnit::Microsecond, _) => {
                    let why = || format!("`{}` does not fit into microseconds", member.field.name());
                    let times = timestamps(&arrays, 1_000).ok_or_else(why)?;
                    Arc::new(TimestampMicrosecondArray::new(times.into(), nulls).with_timezone("UTC"))
                }
                _ => {
                    let why = || {
                        let name = member.field.name();
                        format!(
                            "`{name}` is not within the years 1678 to 2261; declare it as `timestamp` in `schema`"
                        )
                    };
                    let times = timestamps(&arrays, 1).ok_or_else(why)?;
                    Arc::new(TimestampNanosecondArray::new(times.into(), nulls).with_timezone("UTC"))
                }
            }
        }
        Kind::Bytes | Kind::Message(_) => {
            Arc::new(BinaryArray::from_iter(last.iter().map(|cell| cell.map(|cell| cell.bytes))))
        }
    })
}

fn numbers<T: ArrowPrimitiveType>(cells: &[Option<Cell<'_>>], value: impl Fn(u64) -> T::Native) -> ArrayRef {
    Arc::new(cells.iter().map(|cell| cell.map(|cell| value(cell.number))).collect::<PrimitiveArray<T>>())
}

fn texts(kind: &Kind, cells: &[Option<Cell<'_>>]) -> Result<ArrayRef> {
    let mut texts = StringViewBuilder::with_capacity(cells.len());
    for cell in cells {
        match (cell, kind) {
            (None, _) => texts.append_null(),
            (Some(cell), Kind::Enum(names)) => match names.get_value(cell.number as i32) {
                Some(value) => texts.append_value(value.name()),
                None => texts.append_value(itoa::Buffer::new().format(cell.number as i32)),
            },
            (Some(cell), _) => texts
                .append_value(simdutf8::basic::from_utf8(cell.bytes).map_err(|_| "a string is not UTF-8")?),
        }
    }
    Ok(Arc::new(texts.finish()))
}

/// The text of Confluent's decimals: a big-endian two's complement integer, a precision and a scale.
fn decimals(parts: &[ArrayRef], nulls: Option<&NullBuffer>) -> Result<ArrayRef> {
    let (unscaled, scales) = (parts[0].as_binary::<i32>(), parts[2].as_primitive::<Int32Type>());
    let mut texts = StringViewBuilder::with_capacity(unscaled.len());
    for row in 0..unscaled.len() {
        if nulls.is_some_and(|nulls| nulls.is_null(row)) {
            texts.append_null();
            continue;
        }
        texts.append_value(super::decimal::text(unscaled.value(row), scales.value(row).into())?);
    }
    Ok(Arc::new(texts.finish()))
}

/// Converts seconds and nanoseconds to a `unit` given in nanoseconds; `None` if a value does not fit.
fn timestamps(parts: &[ArrayRef], unit: i64) -> Option<Vec<i64>> {
    let seconds = parts.first()?.as_primitive_opt::<Int64Type>()?.values();
    let nanos = parts.get(1)?.as_primitive_opt::<Int32Type>()?.values();
    let one = |(seconds, nanos): (&i64, &i32)| {
        let nanos = Some(i64::from(*nanos)).filter(|nanos| nanos % unit == 0)?;
        seconds.checked_mul(1_000_000_000 / unit)?.checked_add(nanos / unit)
    };
    seconds.iter().zip(nanos).map(one).collect()
}
