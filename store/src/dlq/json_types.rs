//! Lossless conversion of typed rows to and from types that JSON and Arrow's JSON library can represent.

use std::sync::Arc;

use arrow::array::{
    Array, ArrayRef, AsArray, FixedSizeListArray, Int8Array, Int32Array, Int64Array,
    IntervalMonthDayNanoArray, ListArray, MapArray, StructArray, UInt32Array, UnionArray, new_null_array,
};
use arrow::buffer::ScalarBuffer;
use arrow::compute::{cast, take};
use arrow::datatypes::{
    Int8Type, Int32Type, Int64Type, IntervalMonthDayNano, IntervalMonthDayNanoType, IntervalUnit,
};
use arrow_schema::{ArrowError, DataType, Field, FieldRef, Fields, UnionFields, UnionMode};

type Result<T> = std::result::Result<T, ArrowError>;

/// Member that says which type of a union a value has.
const BRANCH: &str = "branch";

/// The type in which values of a type are written; the same for most.
pub(super) fn plain(kind: &DataType) -> DataType {
    match kind {
        // The library cannot read back the intervals that it writes.
        DataType::Interval(_) => DataType::Struct(interval()),
        DataType::Float16 => DataType::Float32,
        DataType::Dictionary(_, value) => plain(value),
        DataType::RunEndEncoded(_, value) => plain(value.data_type()),
        DataType::List(item) => DataType::List(part(item)),
        DataType::LargeList(item) | DataType::ListView(item) | DataType::LargeListView(item)
            if plain(item.data_type()) != *item.data_type() =>
        {
            DataType::List(part(item))
        }
        DataType::FixedSizeList(item, size) => DataType::FixedSizeList(part(item), *size),
        DataType::Struct(fields) => DataType::Struct(fields.iter().map(part).collect()),
        DataType::Map(entries, sorted) => match entries.data_type() {
            DataType::Struct(pair) if pair[0].data_type().is_string() => {
                let pair = DataType::Struct(Fields::from(vec![pair[0].clone(), part(&pair[1])]));
                DataType::Map(Arc::new(entries.as_ref().clone().with_data_type(pair)), *sorted)
            }
            // Keys of objects are text.
            pairs => DataType::List(Arc::new(Field::new("entries", plain(pairs), true))),
        },
        DataType::Union(members, _) => DataType::Struct(branches(members)),
        other => other.clone(),
    }
}

/// A column as it is written.
pub(super) fn field(field: &FieldRef) -> Field {
    part(field).as_ref().clone()
}

fn part(field: &FieldRef) -> FieldRef {
    match plain(field.data_type()) {
        same if same == *field.data_type() => field.clone(),
        other => Arc::new(field.as_ref().clone().with_data_type(other).with_nullable(true)),
    }
}

fn interval() -> Fields {
    let int = |name, kind| Field::new(name, kind, true);
    Fields::from(vec![
        int("months", DataType::Int32),
        int("days", DataType::Int32),
        int("nanoseconds", DataType::Int64),
    ])
}

/// The number of the type that a value has, and a member for each type.
fn branches(members: &UnionFields) -> Fields {
    let name = |id: i8, field: &FieldRef| {
        let same = members.iter().filter(|(_, other)| other.name() == field.name()).count();
        if same == 1 && field.name() != BRANCH {
            field.name().clone()
        } else {
            format!("{}#{id}", field.name())
        }
    };
    let values =
        members.iter().map(|(id, field)| Field::new(name(id, field), plain(field.data_type()), true));
    std::iter::once(Field::new(BRANCH, DataType::Int8, true)).chain(values).collect()
}

/// Values in the type in which they are written.
///
/// # Errors
/// For a type that Arrow cannot convert.
pub(super) fn written(column: &ArrayRef) -> Result<ArrayRef> {
    let to = plain(column.data_type());
    if to == *column.data_type() {
        return Ok(column.clone());
    }
    match (column.data_type(), &to) {
        (DataType::Interval(_), _) => intervals(column),
        (DataType::Union(members, _), DataType::Struct(fields)) => {
            let union = column.as_union();
            let mut parts: Vec<ArrayRef> = vec![Arc::new(Int8Array::new(union.type_ids().clone(), None))];
            for (id, _) in members.iter() {
                let of = |row: usize| (union.type_id(row) == id).then(|| union.value_offset(row) as u32);
                let places: UInt32Array = (0..union.len()).map(of).collect();
                parts.push(take(&written(union.child(id))?, &places, None)?);
            }
            let all = StructArray::try_new_with_length(fields.clone(), parts, None, union.len());
            Ok(Arc::new(all?))
        }
        (DataType::Struct(_), DataType::Struct(fields)) => {
            let whole = column.as_struct();
            let parts = whole.columns().iter().map(written).collect::<Result<_>>()?;
            let (nulls, rows) = (whole.nulls().cloned(), whole.len());
            Ok(Arc::new(StructArray::try_new_with_length(fields.clone(), parts, nulls, rows)?))
        }
        (DataType::Map(..), to) => {
            let map = column.as_map();
            let entries: ArrayRef = Arc::new(map.entries().clone());
            let (offsets, nulls) = (map.offsets().clone(), map.nulls().cloned());
            match to {
                DataType::Map(field, sorted) => {
                    let DataType::Struct(pair) = field.data_type() else { return cast(column, to) };
                    let parts = vec![map.keys().clone(), written(map.values())?];
                    let pairs = StructArray::try_new(pair.clone(), parts, None)?;
                    Ok(Arc::new(MapArray::try_new(field.clone(), offsets, pairs, nulls, *sorted)?))
                }
                DataType::List(field) => {
                    Ok(Arc::new(ListArray::try_new(field.clone(), offsets, written(&entries)?, nulls)?))
                }
                other => cast(column, other),
            }
        }
        (DataType::FixedSizeList(..), DataType::FixedSizeList(field, size)) => {
            let list = column.as_fixed_size_list();
            let (items, nulls) = (written(list.values())?, list.nulls().cloned());
            Ok(Arc::new(FixedSizeListArray::try_new(field.clone(), *size, items, nulls)?))
        }
        (
            DataType::List(item)
            | DataType::LargeList(item)
            | DataType::ListView(item)
            | DataType::LargeListView(item),
            DataType::List(field),
        ) => {
            let list = cast(column, &DataType::List(item.clone()))?;
            let list = list.as_list::<i32>();
            let (offsets, nulls) = (list.offsets().clone(), list.nulls().cloned());
            Ok(Arc::new(ListArray::try_new(field.clone(), offsets, written(list.values())?, nulls)?))
        }
        (DataType::Dictionary(_, value), _) => written(&cast(column, value)?),
        (DataType::RunEndEncoded(_, value), _) => written(&cast(column, value.data_type())?),
        (_, to) => cast(column, to),
    }
}

fn intervals(column: &ArrayRef) -> Result<ArrayRef> {
    let all = cast(column, &DataType::Interval(IntervalUnit::MonthDayNano))?;
    let all = all.as_primitive::<IntervalMonthDayNanoType>();
    let values = all.values().iter();
    let parts: Vec<ArrayRef> = vec![
        Arc::new(Int32Array::from_iter_values(values.clone().map(|v| v.months))),
        Arc::new(Int32Array::from_iter_values(values.clone().map(|v| v.days))),
        Arc::new(Int64Array::from_iter_values(values.map(|v| v.nanoseconds))),
    ];
    Ok(Arc::new(StructArray::try_new(interval(), parts, all.nulls().cloned())?))
}

/// The inverse of [`written`]: values in the type that they had.
/// Fails if they were not written from this type.
pub(super) fn read(column: &ArrayRef, kind: &DataType) -> Result<ArrayRef> {
    if column.data_type() == kind {
        return Ok(column.clone());
    }
    match (column.data_type(), kind) {
        (DataType::Struct(_), DataType::Interval(unit)) => {
            let parts = column.as_struct();
            let (months, days) =
                (parts.column(0).as_primitive::<Int32Type>(), parts.column(1).as_primitive::<Int32Type>());
            let nanos = parts.column(2).as_primitive::<Int64Type>();
            let one = |row| IntervalMonthDayNano::new(months.value(row), days.value(row), nanos.value(row));
            let all = (0..parts.len()).map(|row| parts.is_valid(row).then(|| one(row)));
            let all: ArrayRef = Arc::new(all.collect::<IntervalMonthDayNanoArray>());
            cast(&all, &DataType::Interval(*unit))
        }
        (DataType::Struct(_), DataType::Union(members, mode)) => union(column.as_struct(), members, *mode),
        (DataType::Struct(_), DataType::Struct(fields)) => {
            let whole = column.as_struct();
            let parts = whole.columns().iter().zip(fields).map(|(part, field)| read(part, field.data_type()));
            let parts = parts.collect::<Result<_>>()?;
            let (nulls, rows) = (whole.nulls().cloned(), whole.len());
            Ok(Arc::new(StructArray::try_new_with_length(fields.clone(), parts, nulls, rows)?))
        }
        (DataType::Map(..) | DataType::List(_), DataType::Map(field, sorted)) => {
            let (entries, offsets, nulls): (ArrayRef, _, _) = match column.as_map_opt() {
                Some(map) => (Arc::new(map.entries().clone()), map.offsets().clone(), map.nulls().cloned()),
                None => {
                    let list = column.as_list::<i32>();
                    (list.values().clone(), list.offsets().clone(), list.nulls().cloned())
                }
            };
            let pairs = read(&entries, field.data_type())?.as_struct().clone();
            // An entry is never null, whatever the field in between allowed.
            let (fields, parts, _) = pairs.into_parts();
            let pairs = StructArray::try_new(fields, parts, None)?;
            Ok(Arc::new(MapArray::try_new(field.clone(), offsets, pairs, nulls, *sorted)?))
        }
        (DataType::FixedSizeList(..), DataType::FixedSizeList(field, size)) => {
            let list = column.as_fixed_size_list();
            let (items, nulls) = (read(list.values(), field.data_type())?, list.nulls().cloned());
            Ok(Arc::new(FixedSizeListArray::try_new(field.clone(), *size, items, nulls)?))
        }
        (
            DataType::List(_),
            DataType::List(field)
            | DataType::LargeList(field)
            | DataType::ListView(field)
            | DataType::LargeListView(field),
        ) => {
            let list = column.as_list::<i32>();
            let (offsets, nulls) = (list.offsets().clone(), list.nulls().cloned());
            let items = read(list.values(), field.data_type())?;
            let list: ArrayRef = Arc::new(ListArray::try_new(field.clone(), offsets, items, nulls)?);
            cast(&list, kind)
        }
        (_, DataType::Dictionary(_, value)) => cast(&read(column, value)?, kind),
        (_, DataType::RunEndEncoded(_, value)) => cast(&read(column, value.data_type())?, kind),
        _ => cast(column, kind),
    }
}

fn union(rows: &StructArray, members: &UnionFields, mode: UnionMode) -> Result<ArrayRef> {
    let ids = rows.column(0).as_primitive::<Int8Type>();
    let known = |id: i8| members.iter().any(|(known, _)| known == id);
    // The JSON may have been edited by hand.
    if (0..ids.len())
        .any(|row| ids.is_null(row) && rows.is_valid(row) || ids.is_valid(row) && !known(ids.value(row)))
    {
        return Err(ArrowError::JsonError(format!("`{BRANCH}` names no type of the union")));
    }
    let first = members.iter().next().map_or(0, |(id, _)| id);
    let of: ScalarBuffer<i8> =
        (0..ids.len()).map(|row| if ids.is_valid(row) { ids.value(row) } else { first }).collect();
    let mut parts = Vec::new();
    for ((_, field), part) in members.iter().zip(&rows.columns()[1..]) {
        parts.push(match field.data_type() {
            DataType::Null => new_null_array(&DataType::Null, rows.len()),
            kind => read(part, kind)?,
        });
    }
    let offsets = (mode == UnionMode::Dense).then(|| (0..rows.len() as i32).collect());
    Ok(Arc::new(UnionArray::try_new(members.clone(), of, offsets, parts)?))
}
