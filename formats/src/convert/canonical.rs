//! Maps the types of columnar files to engine types that hold every value exactly.

use std::collections::HashMap;
use std::sync::Arc;

use arrow::array::{
    Array, ArrayRef, AsArray, FixedSizeListArray, IntervalMonthDayNanoArray, ListArray, MapArray,
    StringViewArray, StructArray, new_null_array,
};
use arrow::compute::{CastOptions, cast_with_options};
use arrow::datatypes::{
    DataType, Date32Type, Date64Type, Field, FieldRef, Fields, IntervalMonthDayNano, IntervalUnit, TimeUnit,
};
use arrow::error::ArrowError;
use conveyor_model::text::hex;
use conveyor_model::types::MEANING;

use super::unions;

/// Milliseconds of a day.
const DAY: i64 = 86_400_000;

/// The engine's type for a file's type. It differs only where the conversion is lossless.
pub fn canonical(kind: &DataType) -> DataType {
    match kind {
        DataType::Utf8 | DataType::LargeUtf8 => DataType::Utf8View,
        DataType::LargeBinary | DataType::BinaryView => DataType::Binary,
        DataType::Timestamp(unit, zone) => {
            let unit = if *unit == TimeUnit::Nanosecond { *unit } else { TimeUnit::Microsecond };
            DataType::Timestamp(unit, zone.as_ref().map(|_| "UTC".into()))
        }
        DataType::Time32(_) => DataType::Time64(TimeUnit::Microsecond),
        DataType::Date64 => DataType::Date32,
        DataType::Interval(_) => DataType::Interval(IntervalUnit::MonthDayNano),
        DataType::Float16 => DataType::Float32,
        DataType::Decimal32(precision, scale)
        | DataType::Decimal64(precision, scale)
        | DataType::Decimal128(precision, scale) => decimal(*precision, *scale),
        DataType::Dictionary(_, value) => canonical(value),
        DataType::RunEndEncoded(_, value) => canonical(value.data_type()),
        DataType::List(f) | DataType::LargeList(f) | DataType::ListView(f) | DataType::LargeListView(f) => {
            DataType::List(inner(f))
        }
        DataType::FixedSizeList(f, n) => DataType::FixedSizeList(inner(f), *n),
        DataType::Map(entries, sorted) => DataType::Map(inner(entries), *sorted),
        DataType::Struct(fields) => DataType::Struct(fields.iter().map(inner).collect::<Fields>()),
        other => other.clone(),
    }
}

/// A negative scale is expanded into trailing zeros.
fn decimal(precision: u8, scale: i8) -> DataType {
    let digits = precision.saturating_add(scale.unsigned_abs());
    match scale {
        0.. => DataType::Decimal128(precision, scale),
        _ if digits <= 38 => DataType::Decimal128(digits, 0),
        _ => DataType::Decimal256(digits, 0),
    }
}

/// A nested field without writer metadata, such as column ids, which would make equal types differ.
fn inner(field: &FieldRef) -> FieldRef {
    Arc::new(Field::new(field.name(), canonical_field(field), field.is_nullable()))
}

/// The canonical type of a column, taking its logical type annotation into account.
pub fn canonical_field(field: &Field) -> DataType {
    match Meaning::of(field) {
        // All other formats represent a UUID as text.
        Some(Meaning::Uuid) => DataType::Utf8View,
        Some(Meaning::Interval) => DataType::Interval(IntervalUnit::MonthDayNano),
        Some(Meaning::Choice) => match field.data_type() {
            DataType::Union(members, _) => {
                unions::widest(members).unwrap_or_else(|| field.data_type().clone())
            }
            other => canonical(other),
        },
        Some(Meaning::Json) | None => canonical(field.data_type()),
    }
}

/// A column's logical type, beyond its Arrow type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Meaning {
    /// Sixteen bytes in a file, text in the engine.
    Uuid,
    /// Text.
    Json,
    /// Months, days and milliseconds, as Parquet has them.
    Interval,
    /// One of several types.
    Choice,
}

impl Meaning {
    /// The logical type of a file's column or an engine column.
    pub fn of(field: &Field) -> Option<Self> {
        let (kind, notes) = (field.data_type(), field.metadata());
        let says = |key: &str| notes.get(key).map(|said| said.trim_matches('"'));
        let extension = field.extension_type_name();
        match says(MEANING) {
            Some("uuid") => return Some(Meaning::Uuid),
            Some("json") => return Some(Meaning::Json),
            Some("interval") => return Some(Meaning::Interval),
            Some(unions::CHOICE) => return Some(Meaning::Choice),
            _ => {}
        }
        match kind {
            DataType::FixedSizeBinary(16) if extension == Some("arrow.uuid") => Some(Meaning::Uuid),
            DataType::FixedSizeBinary(16) if says("logicalType") == Some("uuid") => Some(Meaning::Uuid),
            _ if extension == Some("arrow.json") && kind.is_string() => Some(Meaning::Json),
            _ => None,
        }
    }

    /// Field metadata that records the logical type, so that formats that support it can write it.
    pub(crate) fn notes(self) -> HashMap<String, String> {
        let name = match self {
            Meaning::Uuid => "uuid",
            Meaning::Json => "json",
            // Implied by the Arrow type.
            Meaning::Interval | Meaning::Choice => return HashMap::new(),
        };
        HashMap::from([(MEANING.to_owned(), name.to_owned())])
    }
}

/// Converts a file's column to its canonical type. Values that do not fit become null.
/// Fails if Arrow cannot convert the type.
pub(super) fn to_canonical(column: &ArrayRef, field: &Field) -> Result<ArrayRef, ArrowError> {
    let to = canonical_field(field);
    if *column.data_type() == to {
        return Ok(column.clone());
    }
    match (Meaning::of(field), column.data_type()) {
        (Some(Meaning::Uuid), DataType::FixedSizeBinary(16)) => return Ok(uuids(column)),
        (Some(Meaning::Interval), DataType::FixedSizeBinary(12)) => return Ok(intervals(column)),
        (_, DataType::Date64) => {
            let days = column.as_primitive::<Date64Type>();
            return Ok(Arc::new(days.unary_opt::<_, Date32Type>(|at| {
                (at % DAY == 0).then(|| i32::try_from(at / DAY).ok()).flatten()
            })));
        }
        _ => {}
    }
    let options = CastOptions { safe: true, ..CastOptions::default() };
    let cast = |column: &ArrayRef, to: &DataType| cast_with_options(column, to, &options);
    // The file's field has more detail about nested types than the array does.
    match (field.data_type(), &to) {
        (DataType::Union(members, _), _) => unions::flatten_union(column, members, &to),
        (DataType::Dictionary(_, value), _) => {
            let plain = cast(column, value)?;
            to_canonical(&plain, &field.clone().with_data_type(value.as_ref().clone()))
        }
        (DataType::RunEndEncoded(_, value), _) => to_canonical(&cast(column, value.data_type())?, value),
        (DataType::Struct(from), DataType::Struct(fields)) => {
            let whole = column.as_struct();
            let parts = whole.columns().iter().zip(from).map(|(part, field)| to_canonical(part, field));
            let parts = parts.collect::<Result<_, _>>()?;
            let array =
                StructArray::try_new_with_length(fields.clone(), parts, whole.nulls().cloned(), whole.len());
            Ok(Arc::new(array?))
        }
        (DataType::Map(entries, _), DataType::Map(to, sorted)) => {
            let map = column.as_map();
            let pairs: ArrayRef = Arc::new(map.entries().clone());
            let pairs = to_canonical(&pairs, entries)?.as_struct().clone();
            let (offsets, nulls) = (map.offsets().clone(), map.nulls().cloned());
            Ok(Arc::new(MapArray::try_new(to.clone(), offsets, pairs, nulls, *sorted)?))
        }
        (
            DataType::List(item)
            | DataType::LargeList(item)
            | DataType::ListView(item)
            | DataType::LargeListView(item),
            DataType::List(to),
        ) => {
            let plain = cast(column, &DataType::List(item.clone()))?;
            let list = plain.as_list::<i32>();
            let items = to_canonical(list.values(), item)?;
            let (offsets, nulls) = (list.offsets().clone(), list.nulls().cloned());
            Ok(Arc::new(ListArray::try_new(to.clone(), offsets, items, nulls)?))
        }
        (DataType::FixedSizeList(item, _), DataType::FixedSizeList(to, size)) => {
            let list = column.as_fixed_size_list();
            let items = to_canonical(list.values(), item)?;
            Ok(Arc::new(FixedSizeListArray::try_new(to.clone(), *size, items, list.nulls().cloned())?))
        }
        _ => cast(column, &to),
    }
}

/// Aligns struct members, at any depth, to those of another type. Missing members are null.
/// Fails if the parts do not form a valid array.
pub(super) fn align_members(column: &ArrayRef, to: &DataType) -> Result<ArrayRef, ArrowError> {
    match (column.data_type(), to) {
        // A file has no other type for a column that is always null.
        (DataType::Null, _) => Ok(new_null_array(to, column.len())),
        (DataType::Struct(from), DataType::Struct(fields)) if !is_aligned(column.data_type(), to) => {
            let whole = column.as_struct();
            let part = |field: &FieldRef| match whole.column_by_name(field.name()) {
                Some(part) => align_members(part, field.data_type()),
                None => Ok(new_null_array(field.data_type(), whole.len())),
            };
            let parts = fields.iter().map(part).collect::<Result<Vec<_>, _>>()?;
            if from.iter().all(|known| fields.iter().all(|field| field.name() != known.name())) {
                return Err(ArrowError::CastError("the two structs have no field in common".to_owned()));
            }
            let named = fields.iter().zip(&parts);
            let named = named.map(|(f, part)| Field::new(f.name(), part.data_type().clone(), true));
            let array = StructArray::try_new_with_length(
                named.collect(),
                parts.clone(),
                whole.nulls().cloned(),
                whole.len(),
            );
            Ok(Arc::new(array?))
        }
        (DataType::List(item), DataType::List(to))
            if to.data_type().is_nested() || item.data_type().is_null() =>
        {
            let list = column.as_list::<i32>();
            let items = align_members(list.values(), to.data_type())?;
            let item = Arc::new(Field::new(item.name(), items.data_type().clone(), true));
            let (offsets, nulls) = (list.offsets().clone(), list.nulls().cloned());
            Ok(Arc::new(ListArray::try_new(item, offsets, items, nulls)?))
        }
        (DataType::Map(entries, sorted), DataType::Map(..)) if let Some(to) = value_type(to) => {
            let map = column.as_map();
            let (fields, mut pair, nulls) = map.entries().clone().into_parts();
            pair[1] = align_members(&pair[1], to)?;
            let value = fields[1].as_ref().clone().with_data_type(pair[1].data_type().clone());
            let pairs = StructArray::try_new(vec![fields[0].clone(), value.into()].into(), pair, nulls)?;
            let entries = entries.as_ref().clone().with_data_type(pairs.data_type().clone());
            Ok(Arc::new(MapArray::try_new(
                entries.into(),
                map.offsets().clone(),
                pairs,
                map.nulls().cloned(),
                *sorted,
            )?))
        }
        _ => Ok(column.clone()),
    }
}

/// The type of a map's values.
pub(super) fn value_type(map: &DataType) -> Option<&DataType> {
    let DataType::Map(entries, _) = map else { return None };
    let DataType::Struct(pair) = entries.data_type() else { return None };
    Some(pair.get(1)?.data_type())
}

/// Whether two types differ only in nullability and item names.
fn is_aligned(a: &DataType, b: &DataType) -> bool {
    match (a, b) {
        (DataType::Struct(a), DataType::Struct(b)) => {
            let same = |(a, b): (&FieldRef, &FieldRef)| {
                a.name() == b.name() && is_aligned(a.data_type(), b.data_type())
            };
            a.len() == b.len() && a.iter().zip(b).all(same)
        }
        (DataType::List(a), DataType::List(b)) => is_aligned(a.data_type(), b.data_type()),
        _ => a.equals_datatype(b) && value_type(a).zip(value_type(b)).is_none_or(|(a, b)| is_aligned(a, b)),
    }
}

/// UUIDs in their text form.
fn uuids(column: &ArrayRef) -> ArrayRef {
    let bytes = column.as_fixed_size_binary();
    let text = |id: &[u8]| [&id[..4], &id[4..6], &id[6..8], &id[8..10], &id[10..]].map(hex).join("-");
    Arc::new(bytes.iter().map(|id| id.map(text)).collect::<StringViewArray>())
}

/// Parquet intervals: three unsigned integers for months, days and milliseconds.
fn intervals(column: &ArrayRef) -> ArrayRef {
    let interval = |bytes: &[u8]| {
        let part = |at: usize| Some(u32::from_le_bytes(*bytes.get(4 * at..)?.first_chunk()?));
        let (months, days) = (i32::try_from(part(0)?).ok()?, i32::try_from(part(1)?).ok()?);
        Some(IntervalMonthDayNano::new(months, days, i64::from(part(2)?) * 1_000_000))
    };
    let bytes = column.as_fixed_size_binary();
    Arc::new(bytes.iter().map(|bytes| bytes.and_then(interval)).collect::<IntervalMonthDayNanoArray>())
}
