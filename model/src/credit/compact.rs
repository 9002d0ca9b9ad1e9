//! Compaction of arrays that retain memory their values do not use.
//!
//! A view array keeps every buffer it points into, and a slice or selection of nested rows may keep whole
//! child arrays. A few rows then retain, and send, far more than their cost.

use std::ops::Range;
use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::ByteViewType;
use arrow_array::{
    Array, ArrayRef, GenericByteViewArray, OffsetSizeTrait, RecordBatch, UInt64Array, UnionArray, make_array,
    new_empty_array,
};
use arrow_buffer::Buffer;
use arrow_data::MAX_INLINE_VIEW_LEN;
use arrow_schema::{ArrowError, DataType};
use arrow_select::take::take_record_batch;

use super::cost::{of_rows, of_used};
use super::used::{Runs, Used, children, covered};

/// Decides from `(kept, used)` bytes whether buffers are worth compacting.
pub type TooMuch<'a> = &'a dyn Fn(usize, usize) -> bool;

/// Copies the values into an array that retains little else. Children at any depth are trimmed to the rows;
/// view buffers are copied if `too_much` says so.
///
/// Returns `None` if the array is already compact, or violates Arrow's invariants and cannot be rebuilt.
pub fn compact(array: &ArrayRef, too_much: TooMuch<'_>) -> Option<ArrayRef> {
    if !may_keep_more(array.data_type()) {
        return None;
    }
    if array.is_empty() {
        return Some(new_empty_array(array.data_type()));
    }
    match array.data_type() {
        DataType::Utf8View => views(array.as_string_view(), too_much),
        DataType::BinaryView => views(array.as_binary_view(), too_much),
        DataType::List(_) => {
            list(array, array.as_list::<i32>().value_offsets(), array.as_list::<i32>().values(), too_much)
        }
        DataType::LargeList(_) => {
            list(array, array.as_list::<i64>().value_offsets(), array.as_list::<i64>().values(), too_much)
        }
        DataType::Map(..) => {
            let map = array.as_map();
            let entries: ArrayRef = Arc::new(map.entries().clone());
            list(array, map.value_offsets(), &entries, too_much)
        }
        DataType::ListView(_) => list_view::<i32>(array, too_much),
        DataType::LargeListView(_) => list_view::<i64>(array, too_much),
        DataType::FixedSizeList(..) => {
            let values = compact(array.as_fixed_size_list().values(), too_much)?;
            rebuilt(array, None, &[values])
        }
        DataType::Struct(_) => {
            let columns = smaller(array.as_struct().columns(), too_much)?;
            rebuilt(array, None, &columns)
        }
        DataType::Dictionary(..) => {
            let words = array.as_any_dictionary();
            Some(words.with_values(compact(words.values(), too_much)?))
        }
        DataType::RunEndEncoded(..) => runs(array, too_much),
        DataType::Union(..) => union(array.as_union(), too_much),
        _ => None,
    }
}

/// A deep copy of some rows that shares no buffer with their batch.
///
/// # Errors
/// If a column cannot be copied.
pub fn detached(rows: &RecordBatch, which: Range<usize>) -> Result<RecordBatch, ArrowError> {
    let places: UInt64Array = (which.start as u64..which.end as u64).collect();
    let (schema, columns, _) = take_record_batch(rows, &places)?.into_parts();
    let own = columns.into_iter().map(|column| compact(&column, &|_, _| true).unwrap_or(column));
    RecordBatch::try_new(schema, own.collect())
}

/// Whether arrays of this type can retain more than they cost; other types are trimmed when serialized.
fn may_keep_more(data_type: &DataType) -> bool {
    match data_type {
        DataType::Utf8View | DataType::BinaryView => true,
        DataType::ListView(_) | DataType::LargeListView(_) => true,
        DataType::RunEndEncoded(..) | DataType::Union(..) => true,
        DataType::Dictionary(_, values) => may_keep_more(values),
        DataType::List(f) | DataType::LargeList(f) | DataType::FixedSizeList(f, _) | DataType::Map(f, _) => {
            may_keep_more(f.data_type())
        }
        DataType::Struct(fields) => fields.iter().any(|f| may_keep_more(f.data_type())),
        _ => false,
    }
}

/// Rebuilds the array with new children and, if given, new buffers.
fn rebuilt(array: &ArrayRef, buffers: Option<Vec<Buffer>>, children: &[ArrayRef]) -> Option<ArrayRef> {
    let mut data = array.to_data().into_builder().offset(0);
    if let Some(buffers) = buffers {
        data = data.buffers(buffers);
    }
    let children = children.iter().map(|child| child.to_data()).collect();
    data.child_data(children).build().ok().map(make_array)
}

/// All children, if at least one needed compaction.
fn smaller(all: &[ArrayRef], too_much: TooMuch<'_>) -> Option<Vec<ArrayRef>> {
    let small: Vec<_> = all.iter().map(|child| compact(child, too_much)).collect();
    let any = small.iter().any(Option::is_some);
    any.then(|| {
        small.into_iter().zip(all).map(|(small, child)| small.unwrap_or_else(|| child.clone())).collect()
    })
}

fn views<T: ByteViewType>(array: &GenericByteViewArray<T>, too_much: TooMuch<'_>) -> Option<ArrayRef> {
    let kept = array.data_buffers().iter().map(Buffer::len).sum();
    if kept == 0 && array.data_buffers().len() <= 1 {
        return None;
    }
    let used = bytes_used(array);
    if !too_much(kept, used) {
        return None;
    }
    // The copy includes bytes hidden under nulls.
    Some(if array.total_buffer_bytes_used() > used {
        Arc::new(array.iter().collect::<GenericByteViewArray<T>>())
    } else {
        Arc::new(array.gc())
    })
}

/// Buffer bytes referenced by non-null values.
fn bytes_used<T: ByteViewType>(array: &GenericByteViewArray<T>) -> usize {
    let Some(nulls) = array.nulls().filter(|nulls| nulls.null_count() > 0) else {
        return array.total_buffer_bytes_used();
    };
    // The first word of a view is the length.
    let lengths = array.views().iter().zip(nulls).map(|(view, valid)| if valid { *view as u32 } else { 0 });
    lengths.filter(|length| *length > MAX_INLINE_VIEW_LEN).map(|length| length as usize).sum()
}

fn list<O: OffsetSizeTrait>(
    array: &ArrayRef,
    offsets: &[O],
    child: &ArrayRef,
    too_much: TooMuch<'_>,
) -> Option<ArrayRef> {
    let covered = covered(offsets);
    let cut = child.slice(covered.start, covered.len());
    let small = compact(&cut, too_much);
    if small.is_none() && cut.len() == child.len() {
        return None;
    }
    let offsets: Vec<O> = offsets.iter().map(|offset| *offset - offsets[0]).collect();
    rebuilt(array, Some(vec![Buffer::from_vec(offsets)]), &[small.unwrap_or(cut)])
}

fn list_view<O: OffsetSizeTrait>(array: &ArrayRef, too_much: TooMuch<'_>) -> Option<ArrayRef> {
    let list = array.as_list_view::<O>();
    let used = Used::by_views(list);
    if used.is_all(list.values().len()) {
        return rebuilt(array, None, &[compact(list.values(), too_much)?]);
    }
    let picked = used.pick(list.values())?;
    let places = used.places();
    let rows = list.offsets().iter().zip(list.sizes()).enumerate();
    let rows = rows.map(|(row, (start, size))| match list.is_valid(row) && !size.is_zero() {
        true => (O::usize_as(places.of(start.as_usize())), *size),
        false => (O::zero(), O::zero()),
    });
    let (starts, sizes): (Vec<O>, Vec<O>) = rows.unzip();
    let buffers = vec![Buffer::from_vec(starts), Buffer::from_vec(sizes)];
    rebuilt(array, Some(buffers), &[compact(&picked, too_much).unwrap_or(picked)])
}

fn runs(array: &ArrayRef, too_much: TooMuch<'_>) -> Option<ArrayRef> {
    let Runs { ends, values, all } = Runs::of(array);
    let small = compact(&values, too_much);
    if small.is_none() && all {
        return None;
    }
    rebuilt(array, None, &[ends, small.unwrap_or(values)])
}

fn union(array: &UnionArray, too_much: TooMuch<'_>) -> Option<ArrayRef> {
    let (fields, ids, offsets, all) = array.clone().into_parts();
    let made = |offsets, children| {
        UnionArray::try_new(fields.clone(), ids.clone(), offsets, children)
            .ok()
            .map(|union| Arc::new(union) as ArrayRef)
    };
    let Some(offsets) = offsets else { return made(None, smaller(&all, too_much)?) };
    let used: Vec<Used> = fields.iter().map(|(id, _)| Used::by_rows(array, &offsets, id)).collect();
    if used.iter().zip(&all).all(|(used, child)| used.is_all(child.len())) {
        return made(Some(offsets), smaller(&all, too_much)?);
    }
    let mut moved = offsets.to_vec();
    for ((id, _), used) in fields.iter().zip(&used) {
        let places = used.places();
        for (at, _) in moved.iter_mut().zip(&ids).filter(|(_, row)| **row == id) {
            *at = places.of(*at as usize) as i32;
        }
    }
    let picked = used.iter().zip(&all).map(|(used, child)| used.pick(child)).collect::<Option<Vec<_>>>()?;
    made(Some(moved.into()), smaller(&picked, too_much).unwrap_or(picked))
}

/// Memory that arrays may retain beyond their rows: view buffers and partly used children.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Held {
    /// Bytes kept alive. A buffer shared by several arrays counts once.
    pub kept: usize,
    /// Bytes of those that values use.
    pub used: usize,
}

impl Held {
    /// Measures these arrays.
    pub fn by(arrays: &[ArrayRef]) -> Self {
        let (mut held, mut buffers) = (Self::default(), Vec::new());
        arrays.iter().for_each(|array| held.add(array, &mut buffers));
        buffers.sort_unstable();
        buffers.dedup();
        held.kept += buffers.iter().map(|(_, bytes)| bytes).sum::<usize>();
        held
    }

    /// `buffers` collects the address and size of each buffer that views point into.
    fn add(&mut self, array: &dyn Array, buffers: &mut Vec<(usize, usize)>) {
        if !may_keep_more(array.data_type()) {
            return;
        }
        match array.data_type() {
            DataType::Utf8View => self.add_views(array.as_string_view(), buffers),
            DataType::BinaryView => self.add_views(array.as_binary_view(), buffers),
            DataType::Dictionary(..) => self.add(array.as_any_dictionary().values(), buffers),
            _ => {}
        }
        for (child, used) in children(array) {
            // A single range is a slice: the other slices of the batch use the rest.
            if used.ranges().len() > 1 {
                self.kept += of_rows(&child) as usize;
                self.used += of_used(&used, &child) as usize;
            }
            used.ranges().iter().for_each(|range| self.add(&child.slice(range.start, range.len()), buffers));
        }
    }

    fn add_views<T: ByteViewType>(
        &mut self,
        array: &GenericByteViewArray<T>,
        buffers: &mut Vec<(usize, usize)>,
    ) {
        self.used += if array.data_buffers().is_empty() { 0 } else { bytes_used(array) };
        let known = |buffer: &Buffer| (buffer.data_ptr().as_ptr().addr(), buffer.capacity());
        buffers.extend(array.data_buffers().iter().map(known));
        // The list of buffers takes memory too. Each slice has all of it, so joining slices multiplies it.
        let list: &[Buffer] = array.data_buffers();
        buffers.push((list.as_ptr().addr(), size_of_val(list)));
    }
}

#[cfg(test)]
mod tests {
    use arrow_array::builder::{ListBuilder, ListViewBuilder, MapBuilder, StringBuilder, StringViewBuilder};
    use arrow_array::types::Int32Type;
    use arrow_array::{BooleanArray, DictionaryArray, Int32Array, StringViewArray, StructArray};
    use arrow_schema::Field;
    use arrow_select::filter::filter;
    use arrow_select::nullif::nullif;

    use super::*;

    const ROWS: usize = 5000;

    fn text(row: usize) -> String {
        format!("a text that is longer than a view {row}")
    }

    /// Columns with string views, both top-level and nested.
    fn columns() -> Vec<ArrayRef> {
        let mut lists = ListBuilder::new(StringViewBuilder::new());
        let mut list_views = ListViewBuilder::new(StringBuilder::new());
        let mut maps = MapBuilder::new(None, StringBuilder::new(), StringViewBuilder::new());
        for row in 0..ROWS {
            lists.append_value([Some(text(row)), None]);
            list_views.append_value([Some(text(row))]);
            maps.keys().append_value("key");
            maps.values().append_value(text(row));
            maps.append(true).expect("as many keys as values");
        }
        let texts: ArrayRef = Arc::new((0..ROWS).map(|row| Some(text(row))).collect::<StringViewArray>());
        let lists: ArrayRef = Arc::new(lists.finish());
        let inner = Arc::new(Field::new("lists", lists.data_type().clone(), true));
        vec![
            texts,
            Arc::new(StructArray::from(vec![(inner, lists.clone())])),
            lists,
            Arc::new(list_views.finish()),
            Arc::new(maps.finish()),
        ]
    }

    #[test]
    fn a_few_rows_let_go_of_all_that_they_came_from_at_any_depth() {
        let few: BooleanArray = (0..ROWS).map(|row| Some(row == 7 || row == 4000)).collect();
        for column in columns() {
            let kept = filter(&column, &few).expect("rows can be picked");
            let held = Held::by(std::slice::from_ref(&kept));
            assert!(held.kept > 100_000 && held.used < 1000, "{}: {held:?}", column.data_type());
            let small = compact(&kept, &|_, _| true).expect("there is much to let go of");
            assert_eq!(&small, &kept);
            let held = Held::by(&[small]);
            assert!(held.kept < 20_000, "{}: {held:?}", column.data_type());
        }
    }

    #[test]
    fn what_nulls_hide_is_not_kept() {
        let texts = columns().remove(0);
        let hidden: BooleanArray = (0..ROWS).map(|row| Some(row > 2)).collect();
        let three = nullif(&texts, &hidden).expect("values can be hidden");
        let small = compact(&three, &|kept, used| kept > 2 * used).expect("there is much to let go of");
        assert_eq!(&small, &three);
        assert!(Held::by(&[small]).kept < 20_000);
    }

    #[test]
    fn a_buffer_that_columns_share_counts_once_and_what_is_used_is_not_copied() {
        let texts = columns().remove(0);
        let (one, both) = (Held::by(std::slice::from_ref(&texts)), Held::by(&[texts.clone(), texts.clone()]));
        assert_eq!((both.kept, both.used), (one.kept, 2 * one.used));
        assert!(compact(&texts, &|kept, used| kept > 2 * used).is_none());
        let words: ArrayRef =
            Arc::new(DictionaryArray::<Int32Type>::new(Int32Array::from(vec![3, 4]), texts));
        assert_eq!(Held::by(&[words]).kept, one.kept, "a dictionary is kept whole");
    }
}
