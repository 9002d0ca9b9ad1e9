//! Column builders: append one row's cells at a time, and produce Arrow arrays.

use std::sync::Arc;

use arrow::array::{
    Array, ArrayRef, BooleanArray, Date32Array, Decimal128Array, Float64Array, Int64Array,
    Time64MicrosecondArray, Time64NanosecondArray, TimestampMicrosecondArray, TimestampMillisecondArray,
    TimestampNanosecondArray, TimestampSecondArray, UInt64Array,
};
use arrow::buffer::{NullBuffer, ScalarBuffer};
use arrow::compute::cast;
use arrow::datatypes::{DataType, TimeUnit};
use bytes::Bytes;
use conveyor_model::{Error, Result};
use fearless_simd::{Level, dispatch};

use super::nulls::Nulls;
use super::number::{NumberError, number_end, scaled};
use super::time;
use super::views::Texts;
use crate::codes;
use crate::ndjson::{Json, Nested};

/// How the text of a column is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// `true` and `false`.
    Bool,
    /// Integers between two `i64` bounds.
    Int(i64, i64),
    /// Unsigned 64-bit integers.
    Unsigned,
    /// Double-precision floats.
    Float,
    /// Single-precision floats.
    Single,
    /// Decimals with a precision and a scale.
    Decimal(u8, i8),
    /// Text.
    Text,
    /// Timestamps with a zone, in a unit.
    Timestamp(TimeUnit),
    /// Timestamps without a zone, in a unit.
    Local(TimeUnit),
    /// Days.
    Date,
    /// Times of day, in a unit.
    Time(TimeUnit),
    /// Lists, structs, maps, binary and the rest: read one value at a time.
    Other,
}

impl Kind {
    /// How columns of a type are read.
    pub(crate) fn of(data_type: &DataType) -> Kind {
        match data_type {
            DataType::Boolean => Kind::Bool,
            DataType::Int8 => Kind::Int(i8::MIN.into(), i8::MAX.into()),
            DataType::Int16 => Kind::Int(i16::MIN.into(), i16::MAX.into()),
            DataType::Int32 => Kind::Int(i32::MIN.into(), i32::MAX.into()),
            DataType::Int64 => Kind::Int(i64::MIN, i64::MAX),
            DataType::UInt8 => Kind::Int(0, u8::MAX.into()),
            DataType::UInt16 => Kind::Int(0, u16::MAX.into()),
            DataType::UInt32 => Kind::Int(0, u32::MAX.into()),
            DataType::UInt64 => Kind::Unsigned,
            DataType::Float32 => Kind::Single,
            DataType::Float64 => Kind::Float,
            DataType::Decimal128(precision, scale) if *scale >= 0 => Kind::Decimal(*precision, *scale),
            DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View => Kind::Text,
            DataType::Timestamp(unit, Some(_)) => Kind::Timestamp(*unit),
            DataType::Timestamp(unit, None) => Kind::Local(*unit),
            DataType::Date32 => Kind::Date,
            DataType::Time64(unit) => Kind::Time(*unit),
            _ => Kind::Other,
        }
    }

    /// Whether its values are dates or times, which are strings in JSON.
    pub(crate) fn is_temporal(self) -> bool {
        matches!(self, Kind::Timestamp(_) | Kind::Local(_) | Kind::Date | Kind::Time(_))
    }

    /// The advice for a value that it rejects only because of its nanoseconds.
    pub(crate) fn finer(self, text: &[u8]) -> Option<String> {
        let (finer, name) = match self {
            Kind::Timestamp(_) => (Kind::Timestamp(TimeUnit::Nanosecond), "timestamp"),
            Kind::Local(_) => (Kind::Local(TimeUnit::Nanosecond), "timestamp_local"),
            Kind::Time(_) => (Kind::Time(TimeUnit::Nanosecond), "time"),
            _ => return None,
        };
        parse_temporal(finer, text).map(|_| format!("it has nanoseconds; declare `{name}(ns)`"))
    }

    /// Its display name.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Kind::Bool => "a boolean",
            Kind::Int(..) | Kind::Unsigned => "an integer",
            Kind::Float | Kind::Single => "a number",
            Kind::Decimal(..) => "a decimal",
            Kind::Text => "text",
            Kind::Timestamp(_) => "a timestamp",
            Kind::Local(_) => "a timestamp without a zone",
            Kind::Date => "a date",
            Kind::Time(_) => "a time",
            Kind::Other => "a nested value",
        }
    }
}

/// One value of the current row.
#[derive(Debug, Clone, Copy, PartialEq)]
#[repr(u8)]
pub(crate) enum Cell {
    /// Not seen yet; null if it stays so.
    Missing,
    /// Null.
    Null,
    /// A boolean.
    Bool(bool),
    /// An integer, a timestamp in its column's unit, or a date.
    Int(i64),
    /// A number.
    Float(f64),
    /// An integer beyond `i64`, or an unscaled decimal.
    Wide(i128),
    /// Text that needs no unescaping.
    Text(Span),
    /// Text with escapes.
    Escaped(Span),
    /// A value that is parsed only if the row is kept.
    Raw(Span),
    /// A value that its column cannot hold.
    Bad(Span),
    /// An ambiguous value: its key occurs more than once.
    Twice(Span),
}

/// Bytes of the input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Span {
    pub(crate) start: u32,
    pub(crate) len: u32,
    /// Whether all bytes are known to be ASCII.
    pub(crate) ascii: bool,
}

impl Span {
    /// Bytes `start..end`. Inputs are limited to 31-bit offsets.
    #[inline(always)]
    pub(crate) fn new(start: usize, end: usize, ascii: bool) -> Self {
        Self { start: start as u32, len: (end - start) as u32, ascii }
    }

    /// The bytes.
    #[inline(always)]
    pub(crate) fn of(self, input: &[u8]) -> &[u8] {
        &input[self.start as usize..][..self.len as usize]
    }
}

/// A timestamp or a date.
#[inline(always)]
pub(crate) fn parse_temporal(kind: Kind, text: &[u8]) -> Option<Cell> {
    Some(Cell::Int(match kind {
        Kind::Timestamp(unit) => time::in_unit(time::timestamp(text)?, unit)?,
        Kind::Local(unit) if !time::has_zone(text) => time::in_unit(time::timestamp(text)?, unit)?,
        Kind::Local(_) => return None,
        Kind::Time(unit) => time::in_unit(time::time(text)?, unit)?,
        _ if text.len() == 10 => time::date(text)?,
        // A date written as a timestamp at midnight.
        _ if time::has_zone(text) => return None,
        _ => match time::timestamp(text)? {
            (seconds, 0) if seconds % 86_400 == 0 => seconds / 86_400,
            _ => return None,
        },
    }))
}

/// Parses a decimal. Non-zero digits beyond the scale would be lost, so they are rejected.
pub(crate) fn decimal(token: &[u8], precision: u8, scale: i8) -> Result<i128, NumberError> {
    if number_end(token, 0) != Some(token.len()) {
        return Err(NumberError::Form);
    }
    let value = scaled(token, i32::from(scale))?;
    let bound = 10i128.checked_pow(u32::from(precision)).unwrap_or(i128::MAX);
    if value.abs() < bound { Ok(value) } else { Err(NumberError::Range) }
}

/// Values of one column, in the widest form of its kind.
#[derive(Debug)]
#[repr(u8)]
enum Values {
    Bool(Vec<bool>),
    Int(Vec<i64>),
    Wide(Vec<i128>),
    Float(Vec<f64>),
    Text(Texts),
    Other(Box<Nested>),
}

/// A column being built.
#[derive(Debug)]
pub(crate) struct Column {
    data_type: DataType,
    pub(crate) kind: Kind,
    values: Values,
    nulls: Nulls,
    /// The nested values that have members which the type lacks, with their rows.
    pub(crate) unplanned: Vec<(usize, Json)>,
}

impl Column {
    /// An empty column.
    pub(crate) fn new(data_type: &DataType) -> Self {
        let kind = Kind::of(data_type);
        let values = match kind {
            Kind::Bool => Values::Bool(Vec::new()),
            Kind::Int(..) | Kind::Timestamp(_) | Kind::Local(_) | Kind::Date | Kind::Time(_) => {
                Values::Int(Vec::new())
            }
            Kind::Unsigned | Kind::Decimal(..) => Values::Wide(Vec::new()),
            Kind::Float | Kind::Single => Values::Float(Vec::new()),
            Kind::Text => Values::Text(Texts::default()),
            Kind::Other => Values::Other(Box::new(Nested::new(data_type))),
        };
        Self { data_type: data_type.clone(), kind, values, nulls: Nulls::default(), unplanned: Vec::new() }
    }

    #[inline(always)]
    pub(crate) fn len(&self) -> usize {
        self.nulls.len
    }

    /// Reserves space for `rows` rows.
    pub(crate) fn reserve(&mut self, rows: usize) {
        match &mut self.values {
            Values::Bool(v) => v.reserve(rows),
            Values::Int(v) => v.reserve(rows),
            Values::Wide(v) => v.reserve(rows),
            Values::Float(v) => v.reserve(rows),
            Values::Text(v) => v.reserve(rows),
            Values::Other(_) => {}
        }
    }

    /// Lets a text that makes up most of `input` reference it without copying, until [`Column::finish`].
    pub(crate) fn share(&mut self, input: &Bytes) {
        if let Values::Text(texts) = &mut self.values {
            texts.share(input);
        }
    }

    /// Drops rows from `rows` on.
    pub(crate) fn truncate(&mut self, rows: usize) {
        match &mut self.values {
            Values::Bool(v) => v.truncate(rows),
            Values::Int(v) => v.truncate(rows),
            Values::Wide(v) => v.truncate(rows),
            Values::Float(v) => v.truncate(rows),
            Values::Text(v) => v.truncate(rows),
            Values::Other(v) => v.truncate(rows),
        }
        if self.nulls.len > rows {
            self.nulls.truncate(rows);
            self.unplanned.truncate(self.unplanned.partition_point(|(row, _)| *row < rows));
        }
    }

    /// Appends null.
    pub(crate) fn push_null(&mut self) {
        match &mut self.values {
            Values::Bool(v) => v.push(false),
            Values::Int(v) => v.push(0),
            Values::Wide(v) => v.push(0),
            Values::Float(v) => v.push(0.0),
            Values::Text(v) => v.push(b""),
            Values::Other(v) => v.end_row(self.nulls.len),
        }
        self.nulls.append_null();
    }

    /// Appends a plain value. `false` if the cell is not of the column's kind, in which case nothing changes.
    #[inline(always)]
    pub(crate) fn push(&mut self, cell: &Cell, input: &[u8]) -> bool {
        match (&mut self.values, cell) {
            (Values::Int(v), Cell::Int(x)) => v.push(*x),
            (Values::Float(v), Cell::Float(x)) => v.push(*x),
            (Values::Text(v), Cell::Text(span)) => v.push_span(input, *span),
            _ => return self.push_rarer(cell),
        }
        self.nulls.len += 1;
        true
    }

    /// Appends the cells of `items` while they are integers, floats or text in a column of that kind. Returns the item
    /// at which it stops.
    #[inline(always)]
    pub(crate) fn extend<T: Copy>(
        &mut self,
        level: Level,
        input: &[u8],
        items: &mut (impl Iterator<Item = T> + Clone),
        cell: impl Fn(T) -> Option<Cell> + Copy,
    ) -> Option<T> {
        macro_rules! append {
            ($pattern:pat => $push:expr) => {
                dispatch!(level, _ => {
                    // Copies stay in registers.
                    let (mut rest, cell, mut count) = (items.clone(), cell, 0);
                    let stop = loop {
                        let Some(item) = rest.next() else { break None };
                        let Some($pattern) = cell(item) else { break Some(item) };
                        $push;
                        count += 1;
                    };
                    *items = rest;
                    (count, stop)
                })
            };
        }
        let (count, stop) = match &mut self.values {
            Values::Int(v) => append!(Cell::Int(x) => v.push(x)),
            Values::Float(v) => append!(Cell::Float(x) => v.push(x)),
            Values::Text(v) => append!(Cell::Text(span) => v.push_span(input, span)),
            _ => return items.next(),
        };
        if count > 0 {
            self.nulls.len += count;
        }
        stop
    }

    #[inline(never)]
    fn push_rarer(&mut self, cell: &Cell) -> bool {
        match (&mut self.values, cell) {
            (Values::Bool(v), Cell::Bool(x)) => v.push(*x),
            (Values::Wide(v), Cell::Wide(x)) => v.push(*x),
            (_, Cell::Missing | Cell::Null) => {
                self.push_null();
                return true;
            }
            _ => return false,
        }
        self.nulls.len += 1;
        true
    }

    /// Appends the UTF-8 text that `write` produces; nothing if it fails.
    ///
    /// # Errors
    /// The error of `write`.
    pub(crate) fn push_text<E>(
        &mut self,
        write: impl FnOnce(&mut Vec<u8>) -> Result<(), E>,
    ) -> Result<(), E> {
        if let Values::Text(v) = &mut self.values {
            v.push_with(write)?;
            self.nulls.len += 1;
        }
        Ok(())
    }

    /// The builder of a nested column. A row's parts are appended to it, and then [`Column::end_nested`] is called.
    #[inline(always)]
    pub(crate) fn nested(&mut self) -> Option<&mut Nested> {
        if let Values::Other(nested) = &mut self.values { Some(nested) } else { None }
    }

    #[inline(always)]
    pub(crate) fn end_nested(&mut self) {
        if let Values::Other(nested) = &mut self.values {
            nested.end_row(self.nulls.len);
            self.nulls.len += 1;
        }
    }

    /// The array of the rows so far; the column is empty again.
    pub(crate) fn finish(&mut self) -> Result<ArrayRef> {
        let (rows, nulls) = (self.len(), self.nulls.finish());
        let array: ArrayRef = match &mut self.values {
            Values::Bool(v) => {
                let array = BooleanArray::new(v.as_slice().into(), nulls);
                v.clear();
                Arc::new(array)
            }
            Values::Int(v) => {
                return int_array(&self.data_type, std::mem::take(v).into(), nulls);
            }
            Values::Wide(v) => {
                let values = std::mem::take(v);
                return wide_array(&self.data_type, values, nulls);
            }
            Values::Float(v) => {
                let values = std::mem::take(v);
                Arc::new(Float64Array::new(values.into(), nulls))
            }
            Values::Text(v) => Arc::new(v.finish(nulls)?),
            Values::Other(v) => v.finish(nulls, rows)?,
        };
        convert(array, &self.data_type)
    }
}

pub(crate) fn broken_invariant(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Error {
    Error::runtime(codes::DECODE_COLUMN, "a column could not be built from its values").because(error)
}

fn convert(array: ArrayRef, data_type: &DataType) -> Result<ArrayRef> {
    if array.data_type() == data_type {
        return Ok(array);
    }
    cast(&array, data_type).map_err(broken_invariant)
}

fn int_array(data_type: &DataType, values: ScalarBuffer<i64>, nulls: Option<NullBuffer>) -> Result<ArrayRef> {
    Ok(match data_type {
        DataType::Int64 => Arc::new(Int64Array::new(values, nulls)),
        DataType::Timestamp(unit, zone) => match unit {
            TimeUnit::Second => {
                Arc::new(TimestampSecondArray::new(values, nulls).with_timezone_opt(zone.clone()))
            }
            TimeUnit::Millisecond => {
                Arc::new(TimestampMillisecondArray::new(values, nulls).with_timezone_opt(zone.clone()))
            }
            TimeUnit::Microsecond => {
                Arc::new(TimestampMicrosecondArray::new(values, nulls).with_timezone_opt(zone.clone()))
            }
            TimeUnit::Nanosecond => {
                Arc::new(TimestampNanosecondArray::new(values, nulls).with_timezone_opt(zone.clone()))
            }
        },
        DataType::Time64(TimeUnit::Nanosecond) => Arc::new(Time64NanosecondArray::new(values, nulls)),
        DataType::Time64(_) => Arc::new(Time64MicrosecondArray::new(values, nulls)),
        DataType::Date32 => {
            let days: Vec<i32> = values.iter().map(|v| *v as i32).collect();
            Arc::new(Date32Array::new(days.into(), nulls))
        }
        _ => return convert(Arc::new(Int64Array::new(values, nulls)), data_type),
    })
}

fn wide_array(data_type: &DataType, values: Vec<i128>, nulls: Option<NullBuffer>) -> Result<ArrayRef> {
    match data_type {
        DataType::UInt64 => {
            let values: Vec<u64> = values.iter().map(|v| *v as u64).collect();
            Ok(Arc::new(UInt64Array::new(values.into(), nulls)))
        }
        _ => {
            let array = Decimal128Array::new(values.into(), nulls);
            Ok(Arc::new(array.with_data_type(data_type.clone())))
        }
    }
}
