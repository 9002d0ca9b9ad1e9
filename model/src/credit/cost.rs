//! The credit cost of rows: the memory they reference, regardless of the size of the underlying buffers.

use arrow_array::cast::AsArray;
use arrow_array::{Array, ArrayRef, RecordBatch};
use arrow_schema::{DataType, UnionMode};

use super::MIN_COST;
use super::used::{Used, children};

/// Cost of a batch in bytes: the memory that its rows reference, slice-aware.
///
/// A slice of a large buffer costs what the slice covers, also within nested columns of any kind. String views cost their views and
/// the bytes they point to. A dictionary costs its keys and all of its values.
pub fn cost(rows: &RecordBatch) -> u64 {
    let bytes: u64 = rows.columns().iter().map(|c| column_cost(c.as_ref())).sum();
    bytes.max(MIN_COST)
}

/// Cost of one column, as [`cost`] counts it.
pub fn column_cost(array: &dyn Array) -> u64 {
    of_rows(array) + beside(array)
}

/// The cost of the rows themselves, which is divided when they are split.
pub(super) fn of_rows(array: &dyn Array) -> u64 {
    let nulls = array.nulls().map_or(0, |_| array.len().div_ceil(8) as u64);
    let rows = array.len() as u64;
    let own = match array.data_type() {
        DataType::Utf8View => 16 * rows + array.as_string_view().total_bytes_len() as u64,
        DataType::BinaryView => 16 * rows + array.as_binary_view().total_bytes_len() as u64,
        DataType::List(_) | DataType::Map(..) => 4 * (rows + 1),
        DataType::LargeList(_) => 8 * (rows + 1),
        DataType::ListView(_) => 8 * rows,
        DataType::LargeListView(_) => 16 * rows,
        DataType::Union(_, UnionMode::Sparse) => rows,
        DataType::Union(_, UnionMode::Dense) => 5 * rows,
        DataType::FixedSizeList(..) | DataType::Struct(_) | DataType::RunEndEncoded(..) => 0,
        DataType::Dictionary(..) => return of_rows(array.as_any_dictionary().keys()),
        plain if let Some(width) = plain.primitive_width() => width as u64 * rows,
        _ => {
            let data = array.to_data();
            return data.get_slice_memory_size().unwrap_or_else(|_| array.get_array_memory_size()) as u64;
        }
    };
    nulls + own + children(array).iter().map(|(child, used)| of_used(used, child)).sum::<u64>()
}

/// The cost of a child's used elements.
pub(super) fn of_used(used: &Used, child: &ArrayRef) -> u64 {
    used.ranges().iter().map(|range| of_rows(&child.slice(range.start, range.len()))).sum()
}

/// The cost that all rows share and every slice pays in full: dictionaries, at any depth.
fn beside(array: &dyn Array) -> u64 {
    match array.data_type() {
        DataType::Dictionary(..) => column_cost(array.as_any_dictionary().values()),
        nested if nested.is_nested() => children(array).iter().map(|(child, _)| beside(child)).sum(),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow_array::builder::{Int64Builder, ListBuilder, MapBuilder, StringBuilder};
    use arrow_array::{ArrayRef, FixedSizeListArray, Int64Array, StringViewArray, StructArray};
    use arrow_schema::Field;

    use super::*;

    const ROWS: i64 = 1000;

    fn nested() -> Vec<ArrayRef> {
        let mut lists = ListBuilder::new(Int64Builder::new());
        let mut maps = MapBuilder::new(None, StringBuilder::new(), Int64Builder::new());
        for n in 0..ROWS {
            lists.append_value([Some(n), None, Some(n)]);
            maps.keys().append_value("key");
            maps.values().append_value(n);
            maps.append(true).expect("as many keys as values");
        }
        let lists: ArrayRef = Arc::new(lists.finish());
        let item = Arc::new(Field::new("item", DataType::Int64, true));
        let pairs = Int64Array::from_iter_values(0..2 * ROWS);
        let texts =
            StringViewArray::from_iter_values((0..ROWS).map(|n| format!("longer than twelve bytes: {n:04}")));
        let field =
            |name: &str, column: &ArrayRef| Arc::new(Field::new(name, column.data_type().clone(), true));
        let texts: ArrayRef = Arc::new(texts);
        let inner = vec![(field("lists", &lists), lists.clone()), (field("texts", &texts), texts)];
        vec![
            lists,
            Arc::new(maps.finish()),
            Arc::new(FixedSizeListArray::new(item, 2, Arc::new(pairs), None)),
            Arc::new(StructArray::from(inner)),
        ]
    }

    #[test]
    fn a_slice_of_nested_rows_costs_its_share() {
        for array in nested() {
            let (all, part) = (column_cost(&array), column_cost(&array.slice(500, 10)));
            let share = all / 100;
            assert!((share..share + 64).contains(&part), "{}: {part} of {all}", array.data_type());
            assert_eq!(column_cost(&array.slice(3, 0)) / 64, 0, "{}: no rows", array.data_type());
        }
    }
}
