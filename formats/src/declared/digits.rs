//! Times with more digits than are kept, at any depth of a column.

use arrow::array::{Array, AsArray, downcast_dictionary_array};
use arrow::datatypes::{DataType, Time64NanosecondType, TimeUnit, TimestampNanosecondType};

/// The place of the first time whose nanoseconds microseconds cannot hold: `[row]`, and the way from there. Rows and the elements of lists
/// are counted from 0.
pub(super) fn lost(column: &dyn Array) -> Option<String> {
    if !any(column) {
        return None;
    }
    (0..column.len()).find_map(|row| within(column, row).map(|place| format!("[{row}]{place}")))
}

/// Whether there is such a time in the buffers, be it in a row or not: quick, and enough for most columns.
fn any(array: &dyn Array) -> bool {
    let has_more = |values: &[i64]| values.iter().any(|time| time % 1000 != 0);
    match array.data_type() {
        DataType::Timestamp(TimeUnit::Nanosecond, _) => {
            has_more(array.as_primitive::<TimestampNanosecondType>().values())
        }
        DataType::Time64(TimeUnit::Nanosecond) => {
            has_more(array.as_primitive::<Time64NanosecondType>().values())
        }
        DataType::List(_) => any(array.as_list::<i32>().values()),
        DataType::LargeList(_) => any(array.as_list::<i64>().values()),
        DataType::FixedSizeList(..) => any(array.as_fixed_size_list().values()),
        DataType::Struct(_) => array.as_struct().columns().iter().any(|child| any(child)),
        DataType::Dictionary(..) => any(array.as_any_dictionary().values()),
        _ => false,
    }
}

/// The way to such a time from one element, if it has any.
fn within(array: &dyn Array, at: usize) -> Option<String> {
    if array.is_null(at) {
        return None;
    }
    let here = |time: i64| (time % 1000 != 0).then(String::new);
    let elements =
        |list: &dyn Array| (0..list.len()).find_map(|n| within(list, n).map(|place| format!("[{n}]{place}")));
    match array.data_type() {
        DataType::Timestamp(TimeUnit::Nanosecond, _) => {
            here(array.as_primitive::<TimestampNanosecondType>().value(at))
        }
        DataType::Time64(TimeUnit::Nanosecond) => {
            here(array.as_primitive::<Time64NanosecondType>().value(at))
        }
        DataType::List(_) => elements(&array.as_list::<i32>().value(at)),
        DataType::LargeList(_) => elements(&array.as_list::<i64>().value(at)),
        DataType::FixedSizeList(..) => elements(&array.as_fixed_size_list().value(at)),
        DataType::Struct(fields) => {
            let mut children = fields.iter().zip(array.as_struct().columns());
            children
                .find_map(|(field, child)| within(child, at).map(|place| format!(".{}{place}", field.name())))
        }
        DataType::Dictionary(..) => downcast_dictionary_array! {
            array => within(array.values(), array.key(at)?),
            _ => None
        },
        _ => None,
    }
}
