//! Arrow values as JSON text.

use arrow::array::{
    Array, ArrayRef, AsArray, BinaryArray, BooleanArray, Decimal128Array, Float32Array, Float64Array,
    Int64Array, StringViewArray, UInt64Array, UnionArray,
};
use arrow::buffer::{NullBuffer, OffsetBuffer, ScalarBuffer};
use arrow::compute::{cast, nullif};
use arrow::datatypes::{
    DataType, Date32Type, TimeUnit, TimestampMicrosecondType, TimestampMillisecondType,
    TimestampNanosecondType, TimestampSecondType,
};
use arrow::error::ArrowError;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use conveyor_model::dead_letter::RowError;
use conveyor_model::{Error, Result};

use crate::codes;
use crate::text::number::NOT_FINITE;
use crate::text::rows::{Output, Plain};
use crate::text::scan::sixteen;
use crate::text::simd::find_short;
use crate::text::time::{from_unit, write_date, write_timestamp};
use crate::text::write::{Fixed, TextWriter};

/// Values of a column and whether they are null.
#[derive(Debug)]
pub(crate) struct Value {
    nulls: Option<NullBuffer>,
    /// The original null mask, before values with no text form were nulled.
    before: Option<Option<NullBuffer>>,
    values: Values,
}

/// Why a value cannot be written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EncodeError {
    /// NaN or infinity.
    NotFinite,
    /// A date outside the years 0 to 9999.
    FarAway,
    /// An invalid time of day or similar.
    Formless,
}

impl EncodeError {
    /// The dead letter of a row with such a value.
    #[cold]
    pub(crate) fn error(self, column: &str) -> RowError {
        let (code, why) = match self {
            EncodeError::NotFinite => (codes::JSON_NAN, "JSON has no NaN and no infinite numbers"),
            EncodeError::FarAway => (
                codes::TEXT_YEAR,
                "dates in text have years from 0000 to 9999, and the value is outside that range",
            ),
            EncodeError::Formless => (codes::TEXT_VALUE, "the value cannot be written as text"),
        };
        RowError::of_column(code, column, why)
    }
}

#[derive(Debug)]
enum Values {
    Null,
    Bool(BooleanArray),
    Int(Int64Array),
    Unsigned(UInt64Array),
    Float(Float64Array),
    Float32(Float32Array),
    Text(StringViewArray),
    Timestamp(ScalarBuffer<i64>, TimeUnit, bool),
    Date(ScalarBuffer<i32>),
    Decimal(Decimal128Array),
    Binary(BinaryArray),
    List(OffsetBuffer<i32>, Box<Value>),
    Struct(Vec<(Fixed, Value)>),
    Map(OffsetBuffer<i32>, StringViewArray, Box<Value>),
    /// The type id, key and values of each branch.
    Union(Box<UnionArray>, Vec<(i8, Fixed, Value)>),
}

/// An encoded object key, with the byte that precedes it.
pub(super) fn key(name: &str, first: bool) -> Fixed {
    let before = if first { '{' } else { ',' };
    Fixed::new(format!("{before}{}:", serde_json::Value::from(name)).as_bytes())
}

/// The type that values are cast to before writing; `None` if they are written as is.
fn canonical(data_type: &DataType) -> Option<DataType> {
    Some(match data_type {
        DataType::Int8 | DataType::Int16 | DataType::Int32 => DataType::Int64,
        DataType::UInt8 | DataType::UInt16 | DataType::UInt32 => DataType::Int64,
        DataType::Float16 => DataType::Float32,
        DataType::Utf8 | DataType::LargeUtf8 => DataType::Utf8View,
        DataType::Time32(_) | DataType::Time64(_) | DataType::Decimal256(..) => DataType::Utf8View,
        DataType::LargeBinary | DataType::BinaryView | DataType::FixedSizeBinary(_) => DataType::Binary,
        DataType::Date64 => DataType::Timestamp(TimeUnit::Millisecond, None),
        DataType::Decimal32(precision, scale) | DataType::Decimal64(precision, scale) => {
            DataType::Decimal128(*precision, *scale)
        }
        DataType::LargeList(item) | DataType::FixedSizeList(item, _) => DataType::List(item.clone()),
        DataType::Dictionary(_, value) => value.as_ref().clone(),
        _ => return None,
    })
}

/// Replaces invalid times of day with null, since one would fail the whole cast.
fn within_a_day(array: &ArrayRef) -> Result<ArrayRef, ArrowError> {
    let (DataType::Time32(unit) | DataType::Time64(unit)) = array.data_type() else {
        return Ok(array.clone());
    };
    let is_narrow = matches!(array.data_type(), DataType::Time32(_));
    let numbers = cast(array, if is_narrow { &DataType::Int32 } else { &DataType::Int64 })?;
    let numbers = cast(&numbers, &DataType::Int64)?;
    let numbers: &Int64Array = numbers.as_primitive();
    nullif(array, &BooleanArray::from_unary(numbers, |time| !(0..86_400).contains(&from_unit(time, *unit).0)))
}

/// Whether values of a type can be written.
pub(crate) fn writable(data_type: &DataType) -> bool {
    match data_type {
        DataType::List(item) | DataType::LargeList(item) | DataType::FixedSizeList(item, _) => {
            writable(item.data_type())
        }
        DataType::Struct(fields) => fields.iter().all(|f| writable(f.data_type())),
        DataType::Map(entries, _) => matches!(entries.data_type(), DataType::Struct(f) if f.len() == 2
            && matches!(f[0].data_type(), DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View)
            && writable(f[1].data_type())),
        DataType::Dictionary(_, value) => writable(value),
        // As in Avro's JSON encoding, an object names the branch. Other unions have no such convention.
        DataType::Union(branches, _) => {
            branches.iter().any(|(_, f)| matches!(f.data_type(), DataType::Struct(_)))
                && branches.iter().all(|(_, f)| writable(f.data_type()))
        }
        DataType::Null | DataType::Boolean | DataType::Int64 | DataType::UInt64 | DataType::Float32 => true,
        DataType::Float64 | DataType::Utf8View | DataType::Timestamp(..) | DataType::Date32 => true,
        DataType::Decimal128(..) | DataType::Binary => true,
        _ => canonical(data_type).is_some(),
    }
}

fn unwritable(data_type: &DataType) -> Error {
    Error::bad_input(codes::TYPE_UNSUPPORTED, format!("JSON cannot hold values of type {data_type}"))
}

impl Value {
    /// Values of a column.
    /// Fails if its type is not [`writable`].
    pub(crate) fn new(array: &ArrayRef) -> Result<Self> {
        let data_type = array.data_type();
        if let Some(to) = canonical(data_type) {
            let text = within_a_day(array).and_then(|array| cast(&array, &to));
            let text = text.map_err(|error| unwritable(data_type).because(error))?;
            let mut value = Value::new(&text)?;
            if text.null_count() > array.logical_null_count() {
                value.before = Some(array.logical_nulls());
            }
            return Ok(value);
        }
        let values = match data_type {
            DataType::Null => Values::Null,
            DataType::Boolean => Values::Bool(array.as_boolean().clone()),
            DataType::Int64 => Values::Int(array.as_primitive().clone()),
            DataType::UInt64 => Values::Unsigned(array.as_primitive().clone()),
            DataType::Float64 => Values::Float(array.as_primitive().clone()),
            DataType::Float32 => Values::Float32(array.as_primitive().clone()),
            DataType::Utf8View => Values::Text(array.as_string_view().clone()),
            DataType::Date32 => Values::Date(array.as_primitive::<Date32Type>().values().clone()),
            DataType::Decimal128(..) => Values::Decimal(array.as_primitive().clone()),
            DataType::Binary => Values::Binary(array.as_binary().clone()),
            DataType::Timestamp(unit, zone) => {
                Values::Timestamp(instants(array, *unit), *unit, zone.is_some())
            }
            DataType::List(_) => {
                let list = array.as_list::<i32>();
                Values::List(list.offsets().clone(), Box::new(Value::new(list.values())?))
            }
            DataType::Struct(fields) => {
                let columns = array.as_struct().columns().iter().map(Value::new);
                let names = fields.iter().enumerate().map(|(i, f)| key(f.name(), i == 0));
                Values::Struct(names.zip(columns).map(|(n, c)| Ok((n, c?))).collect::<Result<_>>()?)
            }
            DataType::Map(..) => {
                let map = array.as_map();
                let keys =
                    cast(map.keys(), &DataType::Utf8View).map_err(|e| unwritable(data_type).because(e))?;
                let items = Box::new(Value::new(map.values())?);
                Values::Map(map.offsets().clone(), keys.as_string_view().clone(), items)
            }
            DataType::Union(branches, _) => {
                let union = array.as_union();
                let branches = branches
                    .iter()
                    .map(|(id, f)| Ok((id, key(f.name(), true), Value::new(union.child(id))?)));
                let values = Values::Union(Box::new(union.clone()), branches.collect::<Result<_>>()?);
                return Ok(Self { nulls: array.logical_nulls(), before: None, values });
            }
            _ => return Err(unwritable(data_type)),
        };
        let nulls = array.nulls().filter(|n| n.null_count() > 0).cloned();
        Ok(Self { nulls, before: None, values })
    }

    /// The column for the fast path, with the text before each value.
    pub(crate) fn output(&self, prefix: &[u8]) -> Output<'_> {
        let values = match &self.values {
            // Some of its nulls stand for errors.
            _ if self.before.is_some() => return Output::new(prefix, Plain::Other, None),
            Values::Int(v) => Plain::Int(v.values()),
            Values::Float(v) => Plain::Float(v.values()),
            Values::Text(v) => Plain::text(v),
            _ => Plain::Other,
        };
        Output::new(prefix, values, self.nulls.as_ref())
    }

    /// Writes the value of a row.
    /// Fails if JSON cannot represent it.
    #[inline(always)]
    pub(crate) fn write(&self, row: usize, pen: &mut TextWriter) -> Result<(), EncodeError> {
        if let Some(nulls) = &self.nulls
            && nulls.is_null(row)
        {
            return self.write_null(row, pen);
        }
        match &self.values {
            Values::Int(v) => pen.integer(v.values()[row]),
            Values::Text(v) => write_view(v, row, pen),
            Values::Float(v) => {
                let value = v.values()[row];
                if !value.is_finite() {
                    return write_word(value, pen);
                }
                pen.float(value);
            }
            _ => return self.write_rare(row, pen),
        }
        Ok(())
    }

    fn write_null(&self, row: usize, pen: &mut TextWriter) -> Result<(), EncodeError> {
        let was_there = |nulls: &Option<NullBuffer>| nulls.as_ref().is_none_or(|nulls| nulls.is_valid(row));
        if self.before.as_ref().is_some_and(was_there) {
            return Err(EncodeError::Formless);
        }
        pen.room(0);
        pen.bytes(b"null");
        Ok(())
    }

    fn write_rare(&self, row: usize, pen: &mut TextWriter) -> Result<(), EncodeError> {
        pen.room(0);
        match &self.values {
            Values::Timestamp(v, unit, zone) => {
                let instant = from_unit(v[row], *unit);
                if !in_text(instant.0.div_euclid(86_400)) && !pen.long_years {
                    return Err(EncodeError::FarAway);
                }
                pen.room(0);
                pen.byte(b'"');
                write_timestamp(instant, *zone, pen);
                pen.room(0);
                pen.byte(b'"');
            }
            Values::Bool(v) => pen.bytes(if v.value(row) { b"true" } else { b"false" }),
            Values::Unsigned(v) => pen.unsigned(v.value(row)),
            Values::Float32(v) if !v.value(row).is_finite() => return write_word(v.value(row).into(), pen),
            Values::Float32(v) => pen.float32(v.value(row)),
            Values::Date(v) if !in_text(v[row].into()) && !pen.long_years => {
                return Err(EncodeError::FarAway);
            }
            Values::Date(v) => {
                pen.byte(b'"');
                write_date(i64::from(v[row]), pen);
                pen.byte(b'"');
            }
            Values::Decimal(v) => pen.plain(v.value_as_string(row).as_bytes()),
            Values::Binary(v) => {
                let text = STANDARD.encode(v.value(row));
                pen.byte(b'"');
                pen.plain(text.as_bytes());
                pen.byte(b'"');
            }
            Values::Union(union, branches) => {
                let branch = branches.iter().find(|(id, ..)| *id == union.type_id(row));
                let (_, key, values) = branch.expect("a row's type id is one of its union's");
                pen.fixed(key);
                values.write(union.value_offset(row), pen)?;
                pen.room(1);
                pen.byte(b'}');
            }
            Values::List(offsets, items) => return write_list(offsets, items, row, pen),
            Values::Struct(fields) => return write_struct(fields, row, pen),
            Values::Map(offsets, keys, items) => return write_map(offsets, keys, items, row, pen),
            Values::Null | Values::Int(_) | Values::Text(_) | Values::Float(_) => {
                pen.bytes(b"null");
            }
        }
        Ok(())
    }
}

/// Whether a day has a year of four digits.
#[inline(always)]
fn in_text(day: i64) -> bool {
    const FIRST: i64 = -719_528;
    const LAST: i64 = 2_932_896;
    (FIRST..=LAST).contains(&day)
}

/// Writes a non-finite float as Python does.
#[cold]
fn write_word(value: f64, pen: &mut TextWriter) -> Result<(), EncodeError> {
    if !pen.words {
        return Err(EncodeError::NotFinite);
    }
    let word = NOT_FINITE
        .iter()
        .find(|(_, known)| known.total_cmp(&value).is_eq() || known.is_nan() && value.is_nan());
    pen.plain(word.map_or(&b"NaN"[..], |(word, _)| *word));
    Ok(())
}

fn write_list(
    offsets: &OffsetBuffer<i32>,
    items: &Value,
    row: usize,
    pen: &mut TextWriter,
) -> Result<(), EncodeError> {
    pen.byte(b'[');
    let (start, end) = (offsets[row] as usize, offsets[row + 1] as usize);
    for item in start..end {
        pen.room(1);
        if item > start {
            pen.byte(b',');
        }
        items.write(item, pen)?;
    }
    pen.room(1);
    pen.byte(b']');
    Ok(())
}

fn write_struct(fields: &[(Fixed, Value)], row: usize, pen: &mut TextWriter) -> Result<(), EncodeError> {
    if fields.is_empty() {
        pen.byte(b'{');
    }
    for (key, value) in fields {
        pen.fixed(key);
        value.write(row, pen)?;
    }
    pen.room(1);
    pen.byte(b'}');
    Ok(())
}

fn write_map(
    offsets: &OffsetBuffer<i32>,
    keys: &StringViewArray,
    items: &Value,
    row: usize,
    pen: &mut TextWriter,
) -> Result<(), EncodeError> {
    pen.byte(b'{');
    let (start, end) = (offsets[row] as usize, offsets[row + 1] as usize);
    for item in start..end {
        pen.room(1);
        if item > start {
            pen.byte(b',');
        }
        write_text(keys.value(item).as_bytes(), pen);
        pen.room(1);
        pen.byte(b':');
        items.write(item, pen)?;
    }
    pen.room(1);
    pen.byte(b'}');
    Ok(())
}

fn instants(array: &ArrayRef, unit: TimeUnit) -> ScalarBuffer<i64> {
    match unit {
        TimeUnit::Second => array.as_primitive::<TimestampSecondType>().values().clone(),
        TimeUnit::Millisecond => array.as_primitive::<TimestampMillisecondType>().values().clone(),
        TimeUnit::Microsecond => array.as_primitive::<TimestampMicrosecondType>().values().clone(),
        TimeUnit::Nanosecond => array.as_primitive::<TimestampNanosecondType>().values().clone(),
    }
}

/// One bit for each byte that must be escaped in a JSON string.
#[inline(always)]
fn special(chunk: [u8; 16]) -> u32 {
    find_short(chunk, *b"\"\\", b' ')
}

/// Writes a row's text as a JSON string. Texts of up to twelve bytes are inlined in their view.
#[inline(always)]
fn write_view(array: &StringViewArray, row: usize, pen: &mut TextWriter) {
    let view = array.views()[row];
    let len = view as u32 as usize;
    if len > 12 {
        let (buffer, start) = ((view >> 64) as u32 as usize, (view >> 96) as usize);
        return write_first(&array.data_buffers()[buffer][start..], len, pen);
    }
    // Load it whole: assembling it from two halves would go through memory.
    let chunk = sixteen(array.views().inner(), 16 * row + 4);
    match chunk.filter(|chunk| special(*chunk).trailing_zeros() as usize >= len) {
        Some(chunk) => pen.quoted(chunk, len),
        None => write_text(array.value(row).as_bytes(), pen),
    }
}

/// Writes text as a JSON string.
fn write_text(text: &[u8], pen: &mut TextWriter) {
    write_first(text, text.len(), pen);
}

/// The same for the first `len` bytes. Any bytes after them let the tail be handled in one step too.
#[inline(always)]
fn write_first(bytes: &[u8], len: usize, pen: &mut TextWriter) {
    let (chunks, _) = bytes.as_chunks::<16>();
    let space = pen.space(len);
    space[0] = b'"';
    let mut at = 0;
    for (chunk, place) in chunks.iter().zip(space[1..].as_chunks_mut::<16>().0) {
        *place = *chunk;
        let stop = special(*chunk);
        if stop != 0 {
            at += stop.trailing_zeros() as usize;
            break;
        }
        at += 16;
        if at >= len {
            break;
        }
    }
    if at < len {
        pen.advance(1 + at);
        return write_escaped(&bytes[at..len], pen);
    }
    space[1 + len] = b'"';
    pen.advance(len + 2);
}

/// Writes the rest of a string in which something may have to be escaped, and its closing quote.
#[cold]
fn write_escaped(text: &[u8], pen: &mut TextWriter) {
    pen.room(6 * text.len() + 1);
    for &b in text {
        match b {
            b'"' => pen.bytes(b"\\\""),
            b'\\' => pen.bytes(b"\\\\"),
            b'\n' => pen.bytes(b"\\n"),
            b'\r' => pen.bytes(b"\\r"),
            b'\t' => pen.bytes(b"\\t"),
            8 => pen.bytes(b"\\b"),
            12 => pen.bytes(b"\\f"),
            0..0x20 => {
                let hex = |n: u8| b"0123456789abcdef"[usize::from(n)];
                pen.bytes(&[b'\\', b'u', b'0', b'0', hex(b >> 4), hex(b & 15)]);
            }
            _ => pen.byte(b),
        }
    }
    pen.byte(b'"');
}
