//! Finds which child elements the rows of a nested array use.

use std::ops::Range;
use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::{Int16Type, Int32Type, Int64Type, RunEndIndexType};
use arrow_array::{
    Array, ArrayRef, GenericListViewArray, OffsetSizeTrait, PrimitiveArray, RunArray, UInt64Array,
    UnionArray, new_empty_array,
};
use arrow_schema::DataType;
use arrow_select::take::take;

/// The children of a nested array, each with the elements in use. Dictionary values are excluded, because all
/// rows share them.
pub(super) fn children(array: &dyn Array) -> Vec<(ArrayRef, Used)> {
    let all = |child: &ArrayRef| (child.clone(), Used::range(0..child.len()));
    match array.data_type() {
        DataType::List(_) => {
            let list = array.as_list::<i32>();
            vec![(list.values().clone(), Used::range(covered(list.value_offsets())))]
        }
        DataType::LargeList(_) => {
            let list = array.as_list::<i64>();
            vec![(list.values().clone(), Used::range(covered(list.value_offsets())))]
        }
        DataType::Map(..) => {
            let map = array.as_map();
            vec![(Arc::new(map.entries().clone()), Used::range(covered(map.value_offsets())))]
        }
        DataType::ListView(_) => {
            let list = array.as_list_view::<i32>();
            vec![(list.values().clone(), Used::by_views(list))]
        }
        DataType::LargeListView(_) => {
            let list = array.as_list_view::<i64>();
            vec![(list.values().clone(), Used::by_views(list))]
        }
        DataType::RunEndEncoded(..) => {
            let runs = Runs::of(array);
            vec![all(&runs.ends), all(&runs.values)]
        }
        DataType::Union(fields, _) => {
            let union = array.as_union();
            let used = |id| match union.offsets() {
                Some(offsets) => (union.child(id).clone(), Used::by_rows(union, offsets, id)),
                None => all(union.child(id)),
            };
            fields.iter().map(|(id, _)| used(id)).collect()
        }
        // The children of these types are already sliced to the rows.
        DataType::FixedSizeList(..) => vec![all(array.as_fixed_size_list().values())],
        DataType::Struct(_) => array.as_struct().columns().iter().map(all).collect(),
        _ => Vec::new(),
    }
}

/// Elements that a list covers by its offsets.
pub(super) fn covered<O: OffsetSizeTrait>(offsets: &[O]) -> Range<usize> {
    let at = |offset: Option<&O>| offset.map_or(0, |offset| offset.as_usize());
    at(offsets.first())..at(offsets.last())
}

/// A set of child elements, as sorted, non-adjacent ranges.
#[derive(Debug, PartialEq)]
pub(super) struct Used {
    ranges: Vec<Range<usize>>,
}

impl Used {
    /// The union of these ranges.
    pub(super) fn new(all: impl Iterator<Item = Range<usize>>) -> Self {
        let (ranges, in_order) = joined(all);
        if in_order {
            return Self { ranges };
        }
        let mut ranges = ranges;
        ranges.sort_unstable_by_key(|range| range.start);
        Self { ranges: joined(ranges.into_iter()).0 }
    }

    /// One range.
    pub(super) fn range(range: Range<usize>) -> Self {
        Self::new(std::iter::once(range))
    }

    /// The elements used by a list view, which has an offset and a length per row.
    pub(super) fn by_views<O: OffsetSizeTrait>(list: &GenericListViewArray<O>) -> Self {
        let rows = list.offsets().iter().zip(list.sizes()).enumerate().filter(|(row, _)| list.is_valid(*row));
        Self::new(rows.map(|(_, (start, size))| start.as_usize()..start.as_usize() + size.as_usize()))
    }

    /// The elements used in child `id` of a dense union.
    pub(super) fn by_rows(union: &UnionArray, offsets: &[i32], id: i8) -> Self {
        let rows = union.type_ids().iter().zip(offsets).filter(|(row, _)| **row == id);
        Self::new(rows.map(|(_, at)| *at as usize..*at as usize + 1))
    }

    pub(super) fn ranges(&self) -> &[Range<usize>] {
        &self.ranges
    }

    /// Whether the set covers a whole child of this length.
    pub(super) fn is_all(&self, length: usize) -> bool {
        self.ranges.iter().map(Range::len).sum::<usize>() == length
    }

    /// Selects these elements from a child; `None` if its type does not support that.
    pub(super) fn pick(&self, child: &ArrayRef) -> Option<ArrayRef> {
        match &self.ranges[..] {
            [] => Some(new_empty_array(child.data_type())),
            [one] => Some(child.slice(one.start, one.len())),
            many => {
                let indices = many.iter().cloned().flatten().map(|at| at as u64);
                take(child, &UInt64Array::from_iter_values(indices), None).ok()
            }
        }
    }

    /// Maps old element indices to those in the result of [`Self::pick`].
    pub(super) fn places(&self) -> Places<'_> {
        let before = self.ranges.iter().scan(0, |sum, range| {
            let before = *sum;
            *sum += range.len();
            Some(before)
        });
        Places { ranges: &self.ranges, before: before.collect() }
    }
}

/// Merges each range into its predecessor if they overlap or touch; also returns if all were sorted.
fn joined(all: impl Iterator<Item = Range<usize>>) -> (Vec<Range<usize>>, bool) {
    let mut ranges: Vec<Range<usize>> = Vec::new();
    let mut in_order = true;
    for range in all.filter(|range| !range.is_empty()) {
        match ranges.last_mut() {
            Some(last) if last.start <= range.start && range.start <= last.end => {
                last.end = last.end.max(range.end);
            }
            last => {
                in_order &= last.is_none_or(|last| last.start < range.start);
                ranges.push(range);
            }
        }
    }
    (ranges, in_order)
}

/// See [`Used::places`].
pub(super) struct Places<'a> {
    ranges: &'a [Range<usize>],
    /// For each range, the number of elements in the ranges before it.
    before: Vec<usize>,
}

impl Places<'_> {
    /// The new index of a used element.
    pub(super) fn of(&self, element: usize) -> usize {
        let range = self.ranges.partition_point(|range| range.end <= element);
        self.before[range] + element - self.ranges[range].start
    }
}

/// The runs of a run-end encoded array, cut to its rows: their ends and their values.
pub(super) struct Runs {
    pub(super) ends: ArrayRef,
    pub(super) values: ArrayRef,
    /// Whether the array has these runs and no others.
    pub(super) all: bool,
}

impl Runs {
    /// The runs of `array`, which must be run-end encoded.
    pub(super) fn of(array: &dyn Array) -> Self {
        let DataType::RunEndEncoded(ends, _) = array.data_type() else {
            unreachable!("only run-end encoded arrays have runs")
        };
        match ends.data_type() {
            DataType::Int16 => Self::cut(array.as_run::<Int16Type>()),
            DataType::Int32 => Self::cut(array.as_run::<Int32Type>()),
            _ => Self::cut(array.as_run::<Int64Type>()),
        }
    }

    fn cut<R: RunEndIndexType>(runs: &RunArray<R>) -> Self {
        let ends = PrimitiveArray::<R>::from_iter_values(runs.run_ends().sliced_values());
        let values = runs.values_slice();
        let all = runs.run_ends().offset() == 0 && values.len() == runs.values().len();
        Self { ends: Arc::new(ends), values, all }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[expect(clippy::single_range_in_vec_init, reason = "ranges are what is tested")]
    fn ranges_are_joined_whatever_their_order_and_elements_found_again() {
        let used = |all: &[Range<usize>]| Used::new(all.iter().cloned());
        assert_eq!(used(&[0..2, 2..5, 5..5, 4..6]).ranges, [0..6]);
        assert_eq!(used(&[7..9, 0..2, 8..10, 1..3]).ranges, [0..3, 7..10]);
        assert_eq!(used(&[3..9, 1..2, 4..5]).ranges, [1..2, 3..9]);
        let some = used(&[7..9, 0..2]);
        assert!(some.is_all(4) && !some.is_all(9));
        let places = some.places();
        assert_eq!([0, 1, 7, 8].map(|at| places.of(at)), [0, 1, 2, 3]);
        let child: ArrayRef = Arc::new(UInt64Array::from_iter_values(0..10));
        let picked = some.pick(&child).expect("numbers can be picked");
        assert_eq!(picked.as_primitive::<arrow_array::types::UInt64Type>().values(), &[0, 1, 7, 8]);
    }
}
