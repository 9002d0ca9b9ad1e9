//! Sort keys. Values of any type become integers or bytes that have the same order.

use std::sync::Arc;

use arrow::array::{Array as _, ArrayRef, AsArray as _, BinaryViewArray};
use arrow::compute::{SortOptions, cast};
use arrow::datatypes::{DataType, Float64Type, Int64Type};
use arrow_row::{RowConverter, SortField};
use conveyor_model::Result;
use conveyor_model::floats::canonical;

use crate::aggregate::extreme::ordered;
use crate::digit_sort::{self, Term};
use crate::layout::kernel;

/// A column of `Int64` or `BinaryView`, with the options that still apply to it.
pub(super) type Key = (ArrayRef, SortOptions);

pub(super) fn key(values: &ArrayRef, options: SortOptions) -> Result<Key> {
    use DataType::{BinaryView, Boolean, Date32, Float64, Int8, Int16, Int32, Int64, Timestamp, Utf8View};
    let values = canonical(values);
    let simple = match values.data_type() {
        Boolean | Int8 | Int16 | Int32 | Int64 | Date32 | Timestamp(..) => {
            cast(&values, &Int64).map_err(kernel)?
        }
        Float64 => Arc::new(
            values.as_primitive::<Float64Type>().unary::<_, Int64Type>(|one| ordered(one.to_bits() as i64)),
        ),
        Utf8View => cast(&values, &BinaryView).map_err(kernel)?,
        other => {
            let converter = RowConverter::new(vec![SortField::new_with_options(other.clone(), options)]);
            let rows =
                converter.and_then(|converter| converter.convert_columns(&[values])).map_err(kernel)?;
            return Ok((
                Arc::new(BinaryViewArray::from_iter_values(rows.iter().map(|row| row.data()))),
                SortOptions::default(),
            ));
        }
    };
    Ok((simple, options))
}

/// Nulls get a term of their own, and are equal in the term of the values.
pub(super) fn terms((values, options): &Key) -> impl Iterator<Item = Term<'_>> {
    let nulls = values.nulls().filter(|nulls| nulls.null_count() > 0);
    let is_valid = move |row| nulls.is_none_or(|nulls| nulls.is_valid(row));
    let of_values = if let Some(bytes) = values.as_binary_view_opt() {
        digit_sort::bytes(move |row| if is_valid(row) { bytes.value(row) } else { &[] }, options.descending)
    } else {
        let (numbers, flip) =
            (&values.as_primitive::<Int64Type>().values()[..], -i64::from(options.descending));
        digit_sort::signed(move |row| if is_valid(row) { numbers[row] ^ flip } else { 0 })
    };
    nulls
        .map(|_| digit_sort::numbers(move |row| u64::from(is_valid(row) == options.nulls_first)))
        .into_iter()
        .chain([of_values])
}
