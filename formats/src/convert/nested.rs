//! Detects values lost when converting lists, structs and maps, so that their rows become dead letters.

use std::ops::Range;

use arrow::array::{Array, ArrayRef, AsArray, downcast_dictionary_array};
use arrow::buffer::NullBuffer;
use arrow::datatypes::{DataType, FieldRef, Time64NanosecondType, TimestampNanosecondType};

use super::canonical::value_type;
use super::types::{item, same};
use crate::unplanned::UnplannedWarner;

/// Whether `holds` is true for any leaf array of `array`.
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

/// Warns about members of a file's type that the planned type lacks.
pub(crate) fn unplanned(found: &DataType, planned: &DataType, path: &str, warner: UnplannedWarner) {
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

/// Counts the values, at any depth, of members that the planned type lacks.
pub(crate) fn unplanned_values(found: &ArrayRef, planned: &DataType) -> usize {
    match (found.as_struct_opt(), planned) {
        _ if found.is_empty() || found.data_type() == planned => 0,
        (Some(whole), DataType::Struct(planned)) => {
            let count = |(at, (field, member)): (usize, (&FieldRef, &ArrayRef))| match same(
                planned,
                field.name(),
                at,
            ) {
                Some(same) => unplanned_values(member, planned[same].data_type()),
                None => {
                    let nulls = NullBuffer::union(whole.nulls(), member.logical_nulls().as_ref());
                    member.len() - nulls.map_or(0, |nulls| nulls.null_count())
                }
            };
            whole.fields().iter().zip(whole.columns()).enumerate().map(count).sum()
        }
        _ => {
            let inner = item(planned).or_else(|| value_type(planned));
            let Some(((places, values), planned)) = items(found).zip(inner) else { return 0 };
            let values = found.as_map_opt().map_or(&values, |map| map.values());
            let (from, to) = (places(0).start, places(found.len() - 1).end);
            unplanned_values(&values.slice(from, to - from), planned)
        }
    }
}

/// Rows in which a nested value became null in the conversion.
pub(super) fn lost(before: &ArrayRef, after: &ArrayRef) -> Vec<usize> {
    let pair = Pair::new(before, after);
    (0..after.len()).filter(|row| pair.lost((*row, *row))).collect()
}

/// The path of the first time that microseconds cannot hold, such as `[1].whens[0]`. Indices count from 0.
pub(super) fn first_nanoseconds(column: &ArrayRef) -> Option<String> {
    // One pass over the buffers rules out most columns.
    fn any(array: &ArrayRef) -> bool {
        any_leaf(array, &|leaf| match leaf.as_any_dictionary_opt() {
            Some(dictionary) => any(dictionary.values()),
            None => nanoseconds(leaf).iter().any(|time| time % 1000 != 0),
        })
    }
    fn first(array: &ArrayRef, rows: Range<usize>) -> Option<String> {
        rows.enumerate().find_map(|(n, row)| within(array, row).map(|path| format!("[{n}]{path}")))
    }
    fn within(array: &ArrayRef, row: usize) -> Option<String> {
        let plain = array.as_ref();
        match (array.as_struct_opt(), items(array)) {
            _ if array.is_null(row) => None,
            (Some(whole), _) => (whole.fields().iter().zip(whole.columns())).find_map(|(field, member)| {
                within(member, row).map(|path| format!(".{}{path}", field.name()))
            }),
            (_, Some((places, values))) => first(&values, places(row)),
            _ => downcast_dictionary_array! {
                plain => within(plain.values(), plain.key(row)?),
                _ => nanoseconds(array).get(row).filter(|time| *time % 1000 != 0).map(|_| String::new())
            },
        }
    }
    any(column).then(|| first(column, 0..column.len()))?
}

/// The values of a column of times in nanoseconds; empty for other types.
fn nanoseconds(array: &ArrayRef) -> &[i64] {
    let stamps = array.as_primitive_opt::<TimestampNanosecondType>().map(|times| &times.values()[..]);
    stamps
        .or_else(|| Some(&array.as_primitive_opt::<Time64NanosecondType>()?.values()[..]))
        .unwrap_or_default()
}

/// Maps a row to the range of its items.
pub(crate) type Places = Box<dyn Fn(usize) -> Range<usize>>;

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

/// The items of a list or entries of a map, and each row's range of them.
pub(crate) fn items(array: &ArrayRef) -> Option<(Places, ArrayRef)> {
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
        // A newly added member is null everywhere.
        let new: ArrayRef = Arc::new(Int64Array::from(vec![None; 4]));
        assert_eq!(lost(&within("a", before), &within("b", new)), [0; 0]);
    }
}
