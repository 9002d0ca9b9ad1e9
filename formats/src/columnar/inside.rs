//! Values within lists, structs and maps that a conversion has lost: their rows become dead letters, as those of other values do.

use std::ops::Range;

use arrow::array::{Array, ArrayRef, AsArray};
use arrow::buffer::NullBuffer;
use arrow::datatypes::{DataType, Fields};

use super::values::value_type;
use crate::unplanned::Warner;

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
                !(a == b || same_unit || super::keeps_all(a, b) || a.is_binary() && b.is_binary())
            }
            _ => true,
        },
    }
}

/// Whether values, at any depth, would convert into others that mean something else: a point in time without its zone, a number as a time
/// in a unit that nobody has named, or the reverse. Text is refused there, too.
pub(super) fn bends(from: &DataType, to: &DataType) -> bool {
    use DataType::{Date32, Date64, Map, Struct, Time32, Time64, Timestamp};
    let timely = |kind: &DataType| matches!(kind, Date32 | Date64 | Time32(_) | Time64(_) | Timestamp(..));
    match (from, to) {
        (Timestamp(_, Some(_)), Timestamp(_, None)) => true,
        (Struct(a), Struct(b)) => a.iter().enumerate().any(|(at, a)| {
            same(b, a.name(), at).is_some_and(|same| bends(a.data_type(), b[same].data_type()))
        }),
        (Map(a, _), Map(b, _)) => bends(a.data_type(), b.data_type()),
        (a, b) if a.is_numeric() && timely(b) || timely(a) && b.is_numeric() => true,
        (a, b) => item(a).zip(item(b)).is_some_and(|(a, b)| bends(a, b)),
    }
}

/// Whether `holds` for any of the plain arrays that the values of `array` consist of.
pub(crate) fn any_leaf(array: &ArrayRef, holds: &dyn Fn(&ArrayRef) -> bool) -> bool {
    match (array.as_struct_opt(), items(array)) {
        _ if array.is_empty() => false,
        (Some(whole), _) => whole.columns().iter().any(|member| any_leaf(member, holds)),
        (_, Some((places, values))) => {
            let (from, to) = (places(0).start, places(array.len() - 1).end);
            any_leaf(&values.slice(from, to - from), holds)
        }
        _ => holds(array),
    }
}

/// Warns of members of a file's type for which the planned one has no place.
pub(super) fn unplanned(found: &DataType, planned: &DataType, path: &str, warner: Warner) {
    let inner = |kind| item(kind).or_else(|| value_type(kind));
    if let (DataType::Struct(found), DataType::Struct(planned)) = (found, planned) {
        for (at, member) in found.iter().enumerate() {
            let path = format!("{path}.{}", member.name());
            match same(planned, member.name(), at) {
                Some(same) => unplanned(member.data_type(), planned[same].data_type(), &path, warner),
                None => warner.member(&path),
            }
        }
    } else if let (Some(found), Some(planned)) = (inner(found), inner(planned)) {
        unplanned(found, planned, path, warner);
    }
}

/// The place of a member, which is mostly at or soon behind the one that it has in the other type.
fn same(members: &Fields, name: &str, near: usize) -> Option<usize> {
    let near = near.min(members.len());
    (near..members.len()).chain(0..near).find(|at| members[*at].name() == name)
}

fn item(kind: &DataType) -> Option<&DataType> {
    match kind {
        DataType::List(item)
        | DataType::LargeList(item)
        | DataType::ListView(item)
        | DataType::LargeListView(item)
        | DataType::FixedSizeList(item, _) => Some(item.data_type()),
        _ => None,
    }
}

/// Rows in which something within the value is null that was not before.
pub(super) fn lost(before: &ArrayRef, after: &ArrayRef) -> Vec<usize> {
    let pair = Pair::new(before, after);
    (0..after.len()).filter(|row| pair.lost((*row, *row))).collect()
}

/// The items of a row.
type Places = Box<dyn Fn(usize) -> Range<usize>>;

/// The same values before and after.
struct Pair {
    nulls: [Option<NullBuffer>; 2],
    below: Below,
}

enum Below {
    Nothing,
    Members(Vec<Pair>),
    /// With the items of each row.
    Items([Places; 2], Box<Pair>),
}

impl Pair {
    fn new(before: &ArrayRef, after: &ArrayRef) -> Self {
        let below = match (before.as_struct_opt(), after.as_struct_opt(), items(before), items(after)) {
            (Some(a), Some(b), ..) => {
                let named = b.column_names().into_iter().zip(b.columns());
                let both = named
                    .enumerate()
                    .filter_map(|(at, (name, b))| Some(Pair::new(a.column(same(a.fields(), name, at)?), b)));
                Below::Members(both.collect())
            }
            (_, _, Some((a, before)), Some((b, after))) => {
                Below::Items([a, b], Box::new(Pair::new(&before, &after)))
            }
            _ => Below::Nothing,
        };
        Self { nulls: [before.logical_nulls(), after.logical_nulls()], below }
    }

    fn lost(&self, (before, after): (usize, usize)) -> bool {
        let [was, is] = &self.nulls;
        if is.as_ref().is_some_and(|nulls| nulls.is_null(after)) {
            return was.as_ref().is_none_or(|nulls| nulls.is_valid(before));
        }
        match &self.below {
            Below::Nothing => false,
            Below::Members(members) => members.iter().any(|member| member.lost((before, after))),
            Below::Items([a, b], items) => a(before).zip(b(after)).any(|both| items.lost(both)),
        }
    }
}

/// The items of a list or the pairs of a map, and which of them each row has.
fn items(array: &ArrayRef) -> Option<(Places, ArrayRef)> {
    Some(match array.data_type() {
        DataType::List(_) => {
            let (offsets, values) =
                (array.as_list::<i32>().offsets().clone(), array.as_list::<i32>().values());
            (Box::new(move |row: usize| offsets[row] as usize..offsets[row + 1] as usize), values.clone())
        }
        DataType::LargeList(_) => {
            let (offsets, values) =
                (array.as_list::<i64>().offsets().clone(), array.as_list::<i64>().values());
            (Box::new(move |row: usize| offsets[row] as usize..offsets[row + 1] as usize), values.clone())
        }
        DataType::FixedSizeList(_, size) => {
            let (size, values) = (*size as usize, array.as_fixed_size_list().values().clone());
            (Box::new(move |row: usize| row * size..(row + 1) * size), values)
        }
        DataType::Map(..) => {
            let (offsets, entries) = (array.as_map().offsets().clone(), array.as_map().entries().clone());
            (
                Box::new(move |row: usize| offsets[row] as usize..offsets[row + 1] as usize),
                std::sync::Arc::new(entries),
            )
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{Int64Array, ListArray, StructArray};
    use arrow::datatypes::{Field, Int64Type};

    use super::*;

    #[test]
    fn a_value_that_is_lost_within_another_is_found() {
        let list = |items: Vec<Option<Vec<Option<i64>>>>| -> ArrayRef {
            Arc::new(ListArray::from_iter_primitive::<Int64Type, _, _>(items))
        };
        let before = list(vec![Some(vec![Some(1), None]), None, Some(vec![Some(2)]), Some(vec![])]);
        let after = list(vec![Some(vec![Some(1), None]), None, Some(vec![None]), Some(vec![])]);
        assert_eq!(lost(&before, &after), [2]);
        assert_eq!(lost(&before, &before), [0; 0]);
        let within = |name: &str, values: ArrayRef| {
            let field = Arc::new(Field::new(name, values.data_type().clone(), true));
            Arc::new(StructArray::from(vec![(field, values)])) as ArrayRef
        };
        assert_eq!(lost(&within("a", before.clone()), &within("a", after)), [2]);
        // A member that was not there before is null everywhere.
        let new: ArrayRef = Arc::new(Int64Array::from(vec![None; 4]));
        assert_eq!(lost(&within("a", before), &within("b", new)), [0; 0]);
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
