//! What two types alone say about a conversion, and their common supertype.

use std::collections::HashMap;
use std::sync::Arc;

use arrow::datatypes::{DataType, Field, FieldRef, Fields, TimeUnit};
use conveyor_model::types::{map_of, map_values};

/// The narrowest type that holds the values of both losslessly, if any.
pub fn common(a: &DataType, b: &DataType) -> Option<DataType> {
    use DataType::{
        Date32, Decimal128, Float32, Float64, Int64, List, Map, Null, Struct, Timestamp, UInt64, Utf8View,
    };
    if a == b {
        return Some(a.clone());
    }
    let unsigned = |kind: &DataType| kind.is_unsigned_integer();
    Some(match (a, b) {
        (Null, other) | (other, Null) => other.clone(),
        (a, b) if a.is_integer() && b.is_integer() => {
            let (wide, narrow) = if digits(a) >= digits(b) { (a, b) } else { (b, a) };
            match (unsigned(wide), unsigned(narrow)) {
                (true, false) if *wide == UInt64 => Decimal128(20, 0),
                (true, false) => Int64,
                (false, true) if digits(wide) == digits(narrow) => Int64,
                _ => wide.clone(),
            }
        }
        (Float32 | Float64, Float32 | Float64) => Float64,
        (float @ (Float32 | Float64), whole) | (whole, float @ (Float32 | Float64)) if whole.is_integer() => {
            // Integers too large for a double become dead letters individually.
            if digits(whole)? <= 5 { float.clone() } else { Float64 }
        }
        (Decimal128(p, s), Decimal128(q, t)) => {
            let (scale, whole) =
                ((*s).max(*t), (i16::from(*p) - i16::from(*s)).max(i16::from(*q) - i16::from(*t)));
            let precision = u8::try_from(whole + i16::from(scale)).ok().filter(|p| *p <= 38)?;
            Decimal128(precision, scale)
        }
        (Decimal128(p, s), whole) | (whole, Decimal128(p, s)) if whole.is_integer() => {
            let before = i16::from(*p) - i16::from(*s);
            let precision = before.max(i16::from(digits(whole)?)) + i16::from(*s);
            Decimal128(u8::try_from(precision).ok().filter(|p| *p <= 38)?, *s)
        }
        (Date32, time @ Timestamp(..)) | (time @ Timestamp(..), Date32) => time.clone(),
        (Timestamp(u, a), Timestamp(v, b)) if a.is_some() == b.is_some() => {
            let nanos = *u == TimeUnit::Nanosecond || *v == TimeUnit::Nanosecond;
            let unit = if nanos { TimeUnit::Nanosecond } else { TimeUnit::Microsecond };
            Timestamp(unit, a.as_ref().map(|_| "UTC".into()))
        }
        (List(a), List(b)) => {
            let item = common(a.data_type(), b.data_type())?;
            List(Arc::new(alike(a, b).with_data_type(item)))
        }
        (Struct(a), Struct(b)) => Struct(members(a, b)?),
        // A small sample of an object whose keys are data looks like a struct.
        (map @ Map(..), Struct(fields)) | (Struct(fields), map @ Map(..)) => map_of(
            fields.iter().try_fold(json_values(map)?.clone(), |all, one| common(&all, one.data_type()))?,
        ),
        (Map(entries, _), Map(other, _)) => {
            let (Struct(pair), Struct(other)) = (entries.data_type(), other.data_type()) else { return None };
            let wider = |(a, b): (&FieldRef, &FieldRef)| {
                let kind = common(a.data_type(), b.data_type())?;
                Some(alike(a, b).with_data_type(kind).with_nullable(a.is_nullable() || b.is_nullable()))
            };
            let pair: Option<Fields> = pair.iter().zip(other).map(wider).collect();
            Map(Arc::new(entries.as_ref().clone().with_data_type(Struct(pair?))), false)
        }
        (Utf8View, other) | (other, Utf8View) if !other.is_nested() && !other.is_binary() => Utf8View,
        _ => return None,
    })
}

/// Number of integer digits in a type.
fn digits(kind: &DataType) -> Option<u8> {
    Some(match kind {
        DataType::Int8 | DataType::UInt8 => 3,
        DataType::Int16 | DataType::UInt16 => 5,
        DataType::Int32 | DataType::UInt32 => 10,
        DataType::Int64 => 19,
        DataType::UInt64 => 20,
        _ => return None,
    })
}

/// The value type of a map inferred from JSON.
fn json_values(map: &DataType) -> Option<&DataType> {
    map_values(map).filter(|values| map_of((*values).clone()) == *map)
}

/// The first field, made nullable, with only the logical type both share: text is not always a UUID.
fn alike(a: &Field, b: &Field) -> Field {
    let field = a.clone().with_nullable(true);
    if a.metadata() == b.metadata() { field } else { field.with_metadata(HashMap::new()) }
}

fn members(a: &Fields, b: &Fields) -> Option<Fields> {
    let mut all: Vec<Field> = a.iter().map(|f| f.as_ref().clone().with_nullable(true)).collect();
    let places: HashMap<_, _> = a.iter().map(|field| field.name()).zip(0..).collect();
    for field in b {
        match places.get(field.name()).map(|at: &usize| &mut all[*at]) {
            Some(known) => {
                let kind = common(known.data_type(), field.data_type())?;
                *known = alike(known, field).with_data_type(kind);
            }
            None => all.push(field.as_ref().clone().with_nullable(true)),
        }
    }
    Some(all.into())
}

/// Whether `to` is the same kind of type as `from` and at least as wide, not looking into nested types.
fn widens(from: &DataType, to: &DataType) -> bool {
    use DataType::{Binary, BinaryView, Float16, Float32, Float64, LargeBinary, Null};
    match (from, to) {
        (Null, _) | (Float16 | Float32, Float32 | Float64) => true,
        (a, Binary | LargeBinary | BinaryView) if a.is_binary() => true,
        (a, b) if a.is_integer() && b.is_integer() => common(a, b).as_ref() == Some(b),
        (a, b) => a == b || a.is_string() && b.is_string(),
    }
}

/// Whether a type holds every value of another.
pub(super) fn keeps_all(from: &DataType, to: &DataType) -> bool {
    to.is_string() || widens(from, to)
}

/// Whether only some values of a flat type have an exact form in another.
pub(super) fn depends_on_value(from: &DataType, to: &DataType) -> bool {
    use DataType::{Date32, Date64, Duration, Timestamp};
    let are_times = matches!((from, to), (Date64 | Timestamp(_, None), Date32) | (Duration(_), Duration(_)));
    (are_times || from.is_numeric() && to.is_numeric()) && !widens(from, to)
}

/// Whether two types are of the same kind at every depth. Numbers and times still have to be checked value by value.
pub(super) fn is_convertible(from: &DataType, to: &DataType) -> bool {
    use DataType as T;
    match (from, to) {
        (a, b) if widens(a, b) || depends_on_value(a, b) => true,
        (T::Dictionary(_, values), to) => is_convertible(values, to),
        (T::Timestamp(_, a), T::Timestamp(TimeUnit::Microsecond | TimeUnit::Nanosecond, b)) => {
            a.is_some() == b.is_some()
        }
        (T::Time32(_) | T::Time64(_), T::Time64(_)) => true,
        (T::List(a) | T::LargeList(a) | T::FixedSizeList(a, _), T::List(b) | T::LargeList(b)) => {
            is_convertible(a.data_type(), b.data_type())
        }
        (T::Struct(a), T::Struct(b)) => {
            let is_given = |(at, b): (usize, &FieldRef)| {
                same(a, b.name(), at).is_some_and(|at| is_convertible(a[at].data_type(), b.data_type()))
            };
            a.len() == b.len() && b.iter().enumerate().all(is_given)
        }
        (T::List(a) | T::FixedSizeList(a, _), T::FixedSizeList(b, _)) => {
            is_convertible(a.data_type(), b.data_type())
        }
        // Libraries differ in what they call the key and the value.
        (T::Map(a, _), T::Map(b, _)) if let (T::Struct(a), T::Struct(b)) = (a.data_type(), b.data_type()) => {
            a.iter().zip(b).all(|(a, b)| is_convertible(a.data_type(), b.data_type()))
        }
        _ => false,
    }
}

/// Whether a conversion between two nested types can lose a value.
pub(super) fn may_lose(from: &DataType, to: &DataType) -> bool {
    match (from, to) {
        (DataType::Struct(a), DataType::Struct(b)) => a.iter().enumerate().any(|(at, a)| {
            same(b, a.name(), at).is_some_and(|same| may_lose(a.data_type(), b[same].data_type()))
        }),
        (DataType::Map(a, _), DataType::Map(b, _)) => may_lose(a.data_type(), b.data_type()),
        (a, b) => match (item(a), item(b)) {
            (Some(a), Some(b)) => may_lose(a, b),
            (None, None) => {
                let same_unit =
                    matches!((a, b), (DataType::Timestamp(a, _), DataType::Timestamp(b, _)) if a == b);
                !(same_unit || keeps_all(a, b) || a.is_binary() && b.is_binary())
            }
            _ => true,
        },
    }
}

/// Whether a conversion would change the meaning of values at any depth: dropping a timestamp's zone, or
/// converting between a number and a time with no stated unit. Nested text is also refused.
pub(super) fn changes_meaning(from: &DataType, to: &DataType) -> bool {
    use DataType::{Date32, Date64, Map, Struct, Time32, Time64, Timestamp};
    let timely = |kind: &DataType| matches!(kind, Date32 | Date64 | Time32(_) | Time64(_) | Timestamp(..));
    match (from, to) {
        (Timestamp(_, Some(_)), Timestamp(_, None)) => true,
        (Struct(a), Struct(b)) => a.iter().enumerate().any(|(at, a)| {
            same(b, a.name(), at).is_some_and(|same| changes_meaning(a.data_type(), b[same].data_type()))
        }),
        (Map(a, _), Map(b, _)) => changes_meaning(a.data_type(), b.data_type()),
        (a, b) if a.is_numeric() && timely(b) || timely(a) && b.is_numeric() => true,
        (a, b) => item(a).zip(item(b)).is_some_and(|(a, b)| changes_meaning(a, b)),
    }
}

/// Finds a member by name, starting at `near`: it is usually at or just after that index.
pub(super) fn same(members: &Fields, name: &str, near: usize) -> Option<usize> {
    let near = near.min(members.len());
    (near..members.len()).chain(0..near).find(|at| members[*at].name() == name)
}

/// The type of the items of a list.
pub(super) fn item(kind: &DataType) -> Option<&DataType> {
    match kind {
        DataType::List(item)
        | DataType::LargeList(item)
        | DataType::ListView(item)
        | DataType::LargeListView(item)
        | DataType::FixedSizeList(item, _) => Some(item.data_type()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_common_type_loses_nothing() {
        use DataType::{Boolean, Date32, Decimal128, Float64, Int32, Int64, UInt32, UInt64, Utf8View};
        let utc = DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into()));
        let local = DataType::Timestamp(TimeUnit::Microsecond, None);
        for (a, b, wanted) in [
            (Int32, Int64, Some(Int64)),
            (Int32, UInt32, Some(Int64)),
            (UInt64, Int64, Some(Decimal128(20, 0))),
            (Int64, Float64, Some(Float64)),
            (Decimal128(10, 2), Decimal128(8, 4), Some(Decimal128(12, 4))),
            (Decimal128(10, 2), Int64, Some(Decimal128(21, 2))),
            (Decimal128(38, 0), Decimal128(10, 4), None),
            (Date32, utc.clone(), Some(utc.clone())),
            (local, utc, None),
            (Int64, Utf8View, Some(Utf8View)),
            (map_of(Int64), map_of(Float64), Some(map_of(Float64))),
            (Boolean, Int64, None),
        ] {
            assert_eq!(common(&a, &b), wanted, "{a} {b}");
            assert_eq!(common(&b, &a), wanted, "{b} {a}");
        }
    }

    #[test]
    fn most_conversions_lose_nothing() {
        let list = |kind| DataType::List(Arc::new(Field::new("item", kind, true)));
        assert!(!may_lose(&list(DataType::Int32), &list(DataType::Int64)));
        assert!(!may_lose(&list(DataType::Utf8), &list(DataType::Utf8View)));
        assert!(may_lose(&list(DataType::Int64), &list(DataType::Int32)));
        assert!(may_lose(&list(DataType::Date64), &list(DataType::Date32)));
    }
}
