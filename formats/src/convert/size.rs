//! Computes a column's converted size before converting it: a small dictionary can expand to any number of
//! long lists, and untyped nulls to values of any width.

use arrow::array::{Array, AsArray, downcast_dictionary_array};
use arrow::datatypes::{DataType, Field};

/// Maximum elements counted individually. A column with more is too large.
const MOST_ELEMENTS: usize = 1 << 23;
/// Sizes are capped at this, so that sums cannot overflow.
const MOST_BYTES: u64 = 1 << 40;

/// The column's size once converted to `to`; `None` if it cannot grow much.
pub(super) fn converted(column: &dyn Array, to: &DataType) -> Option<u64> {
    may_grow(column.data_type()).then(|| Sizes::of(column, to).range(0, column.len()))
}

fn may_grow(from: &DataType) -> bool {
    match from {
        DataType::Null | DataType::Dictionary(..) => true,
        DataType::List(f) | DataType::LargeList(f) | DataType::FixedSizeList(f, _) | DataType::Map(f, _) => {
            may_grow(f.data_type())
        }
        DataType::Struct(fields) => fields.iter().any(|f| may_grow(f.data_type())),
        _ => false,
    }
}

/// Bytes of the elements of an array.
enum Sizes {
    /// All elements have this size.
    Same(u64),
    /// Prefix sums of the sizes, ending with the total.
    Before(Vec<u64>),
}

impl Sizes {
    fn of(array: &dyn Array, to: &DataType) -> Self {
        match array.data_type() {
            DataType::Null => Self::Same(null_bytes(to)),
            DataType::Dictionary(..) => Self::of_dictionary(array, to),
            DataType::List(_) => {
                let list = array.as_list::<i32>();
                Self::of_lists(
                    list.values(),
                    to,
                    list.offsets().windows(2).map(|o| (o[0] as usize, o[1] as usize)),
                )
            }
            DataType::LargeList(_) => {
                let list = array.as_list::<i64>();
                Self::of_lists(
                    list.values(),
                    to,
                    list.offsets().windows(2).map(|o| (o[0] as usize, o[1] as usize)),
                )
            }
            DataType::FixedSizeList(_, length) => {
                let length = usize::try_from(*length).unwrap_or_default();
                let ranges = (0..array.len()).map(|row| (row * length, (row + 1) * length));
                Self::of_lists(array.as_fixed_size_list().values(), to, ranges)
            }
            DataType::Map(..) => {
                let map = array.as_map();
                Self::of_lists(
                    map.entries(),
                    to,
                    map.offsets().windows(2).map(|o| (o[0] as usize, o[1] as usize)),
                )
            }
            DataType::Struct(given) => {
                let DataType::Struct(fields) = to else { return Self::Same(null_bytes(to)) };
                // Members match by name, a map's key and value by position.
                let columns = fields.iter().enumerate().filter_map(|(at, f)| {
                    let at = super::types::same(given, f.name(), at).unwrap_or(at);
                    Some((array.as_struct().columns().get(at)?, f))
                });
                let children: Vec<Self> =
                    columns.map(|(column, f)| Self::of(column, f.data_type())).collect();
                if children.iter().all(|child| matches!(child, Self::Same(_))) {
                    return Self::Same(children.iter().map(|child| child.range(0, 1)).sum());
                }
                let row = |row| children.iter().map(|child| child.range(row, row + 1)).sum();
                Self::each((0..array.len()).map(row))
            }
            // Views share the text that they point to.
            _ => Self::Same(null_bytes(to)),
        }
    }

    fn of_dictionary(array: &dyn Array, to: &DataType) -> Self {
        let values = Self::of(array.as_any_dictionary().values(), to);
        if let Self::Same(_) = values {
            return values;
        }
        downcast_dictionary_array! {
            array => Self::each((0..array.len()).map(|row| {
                array.key(row).map_or(0, |key| values.range(key, key + 1))
            })),
            _ => values
        }
    }

    fn of_lists(
        values: &dyn Array,
        to: &DataType,
        ranges: impl ExactSizeIterator<Item = (usize, usize)>,
    ) -> Self {
        let item = match to {
            DataType::List(item)
            | DataType::LargeList(item)
            | DataType::FixedSizeList(item, _)
            | DataType::Map(item, _) => item.as_ref(),
            _ => &Field::new("item", to.clone(), true),
        };
        let values = Self::of(values, item.data_type());
        Self::each(ranges.map(|(from, to)| 8 + values.range(from, to)))
    }

    fn each(sizes: impl ExactSizeIterator<Item = u64>) -> Self {
        if sizes.len() > MOST_ELEMENTS {
            return Self::Same(MOST_BYTES);
        }
        let mut before = Vec::with_capacity(sizes.len() + 1);
        before.push(0);
        let mut sum = 0;
        for size in sizes {
            sum += size.min(MOST_BYTES);
            before.push(sum);
        }
        Self::Before(before)
    }

    /// Size of the elements in a range, at least one byte each: empty elements still take time.
    fn range(&self, from: usize, to: usize) -> u64 {
        let bytes = match self {
            Self::Same(bytes) => bytes.saturating_mul((to - from) as u64),
            Self::Before(before) => before[to] - before[from],
        };
        bytes.max((to - from) as u64)
    }
}

/// Size of one value of a type, excluding data that it points to.
fn null_bytes(of: &DataType) -> u64 {
    match of {
        DataType::Struct(fields) => fields.iter().map(|f| null_bytes(f.data_type())).sum(),
        DataType::FixedSizeList(f, length) => {
            null_bytes(f.data_type()) * u64::try_from(*length).unwrap_or_default()
        }
        DataType::Boolean => 1,
        other => other.primitive_width().map_or(16, |width| width as u64),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{ArrayRef, DictionaryArray, Int8Array, Int32Array, ListArray, NullArray, StringArray};
    use arrow::buffer::OffsetBuffer;
    use arrow::compute::cast;
    use arrow::datatypes::{Int8Type, Int32Type};

    use super::*;

    fn list_of(values: ArrayRef, offsets: Vec<i32>) -> ArrayRef {
        let item = Arc::new(Field::new("item", values.data_type().clone(), true));
        Arc::new(ListArray::new(item, OffsetBuffer::new(offsets.into()), values, None))
    }

    fn numbers() -> DataType {
        DataType::List(Arc::new(Field::new("item", DataType::Int64, true)))
    }

    #[test]
    fn what_is_counted_is_what_is_made() {
        let lists = list_of(Arc::new(Int8Array::from(vec![1; 1000])), vec![0, 1, 1000]);
        let keys = Int32Array::from(vec![Some(1), Some(0), None, Some(1)]);
        let words: ArrayRef = Arc::new(DictionaryArray::<Int32Type>::new(keys, lists.clone()));
        let made = cast(&words, &numbers()).unwrap();
        assert_eq!(made.as_list::<i32>().values().len(), 2 * 999 + 1);
        let counted = converted(&words, &numbers()).unwrap();
        assert!((8 * 1999..8 * 1999 + 100).contains(&counted), "{counted}");
        assert_eq!(converted(&lists, &numbers()), None, "numbers grow by their width alone");
        let texts: DictionaryArray<Int8Type> = ["a", "b", "a"].into_iter().collect();
        assert_eq!(converted(&texts, &DataType::Utf8View), Some(3 * 16));
        assert_eq!(converted(&StringArray::from(vec!["a"]), &DataType::Utf8View), None);
    }

    #[test]
    fn what_takes_nothing_before_is_counted_as_it_will_be() {
        let many = 1 << 30;
        let nulls = list_of(Arc::new(NullArray::new(many)), vec![0, many as i32]);
        assert_eq!(converted(&nulls, &numbers()), Some(8 + 8 * (1 << 30)));
        let long = list_of(nulls, vec![0, 1]);
        let keys = Int8Array::from(vec![0; 1000]);
        let words = DictionaryArray::<Int8Type>::new(keys, long);
        let nested = DataType::List(Arc::new(Field::new("item", numbers(), true)));
        assert!(converted(&words, &nested) > Some(8000 << 30));
    }
}
