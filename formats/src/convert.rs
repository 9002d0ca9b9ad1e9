//! Lossless conversion: a value changes its type only if it keeps every digit, fraction and zone.
//!
//! `types` decides what it can from two types alone; the rest is checked value by value. The entry points differ in what they
//! accept and in what a loss does:
//!
//! | entry point | used by | accepts | a value that would change |
//! |---|---|---|---|
//! | [`convert`] | columnar files, Avro and Protobuf messages | any pair of types | becomes null, and its row a dead letter |
//! | [`typed`] | text in any source | the spelling of CSV: `007` is no number | the same |
//! | [`for_cast`] | the `parse` step | the spelling of SQL's `CAST`: `007` is 7, and long fractions round | fails the cast |
//! | [`fit`] | batches that clients send | types of the same kind, such as any two numbers | fails the batch, so that the client can correct it |

mod batch;
mod canonical;
mod digits;
mod exact;
mod nested;
mod size;
mod text;
mod types;
mod unions;

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, make_comparator, new_null_array};
use arrow::compute::{CastOptions, SortOptions, cast, cast_with_options, nullif};
use arrow::datatypes::{DataType, Field, Float32Type, Float64Type};
use arrow::error::ArrowError;
use conveyor_model::types::type_name;
use conveyor_model::{Error, Result};

pub use self::batch::{fit, pick};
pub use self::canonical::{Meaning, canonical, canonical_field};
pub(crate) use self::digits::widened;
pub(crate) use self::nested::{any_leaf, items, unplanned, unplanned_values};
pub use self::text::{for_cast, numbers_as_text, typed};
pub use self::types::common;
use self::types::{changes_meaning, keeps_all, may_lose};
#[cfg(feature = "avro")]
pub(crate) use self::unions::marked;
use crate::{codes, ndjson};

/// [`convert`], and the rows in which a value was lost at any depth. A row may be listed twice.
pub fn convert_checked(before: &ArrayRef, found: &Field, field: &Field) -> Result<(ArrayRef, Vec<usize>)> {
    convert_checked_in("file", before, found, field)
}

/// As [`convert_checked`]. Errors name `container` as what holds the column.
pub(crate) fn convert_checked_in(
    container: &str,
    before: &ArrayRef,
    found: &Field,
    field: &Field,
) -> Result<(ArrayRef, Vec<usize>)> {
    let column = match changes_meaning(before.data_type(), field.data_type()) {
        true => new_null_array(field.data_type(), before.len()),
        false => convert_in(container, before, found, field)?,
    };
    let mut lost = Vec::new();
    if column.null_count() > before.logical_null_count() {
        lost.extend(failed(before, &column));
    }
    if column.data_type().is_nested() && may_lose(before.data_type(), column.data_type()) {
        lost.extend(nested::lost(before, &column));
    }
    Ok((column, lost))
}

/// Converts a column to the requested type; values that would not convert exactly become null. `found` is the
/// file's own field.
///
/// # Errors
/// If the file's type cannot be converted to the requested type at all.
pub fn convert(column: &ArrayRef, found: &Field, field: &Field) -> Result<ArrayRef> {
    convert_in("file", column, found, field)
}

fn convert_in(container: &str, column: &ArrayRef, found: &Field, field: &Field) -> Result<ArrayRef> {
    let from = found.data_type();
    let to = field.data_type();
    if column.data_type() == to {
        return Ok(column.clone());
    }
    let impossible = |e: ArrowError| {
        let message = format!(
            "column `{}` is {} in the {container} and cannot be converted to {}",
            field.name(),
            type_name(from),
            type_name(to)
        );
        Error::bad_input(codes::COLUMN_TYPE, message)
            .because(e)
            .help("declare another type in `schema`, or leave the column out")
    };
    let column = canonical::to_canonical(column, found)
        .and_then(|held| canonical::align_members(&held, to))
        .map_err(impossible)?;
    let from = column.data_type();
    if from.is_nested() && to.is_string() {
        let texts: ArrayRef = Arc::new(ndjson::texts(&column)?);
        return cast(&texts, to).map_err(impossible);
    }
    let options = CastOptions { safe: true, ..CastOptions::default() };
    let cast_to =
        |column: &ArrayRef, to: &DataType| cast_with_options(column, to, &options).map_err(impossible);
    if from.is_string() && !to.is_string() && !to.is_nested() && !to.is_binary() {
        return typed(cast_to(&column, &DataType::Utf8View)?.as_string_view(), to);
    }
    let converted = cast_to(&column, to)?;
    if from.equals_datatype(to) || keeps_all(from, to) {
        return Ok(converted);
    }
    let back = cast_to(&converted, from)?;
    let same = make_comparator(&column, &back, SortOptions::default()).map_err(impossible)?;
    let narrow = matches!((from, to), (DataType::Float64, DataType::Float32 | DataType::Float16));
    let floats = column.as_primitive_opt::<Float64Type>();
    let kept = (0..column.len()).map(|row| {
        // Floats always round fractions, but an integer that does not round-trip is rejected.
        let rounded = || floats.is_some_and(|f| f.value(row).fract() != 0.0 && back.is_valid(row));
        same(row, row).is_eq() || narrow && rounded() && !left_range(&converted, row)
    });
    let lost = BooleanArray::from_iter(kept.map(|kept| Some(!kept)));
    nullif(&converted, &lost).map_err(impossible)
}

/// Whether a float overflowed to infinity or underflowed to zero.
fn left_range(column: &ArrayRef, row: usize) -> bool {
    column
        .as_primitive_opt::<Float32Type>()
        .is_some_and(|f| f.value(row).is_infinite() || f.value(row) == 0.0)
}

fn failed<'a>(before: &'a ArrayRef, after: &'a ArrayRef) -> impl Iterator<Item = usize> + 'a {
    let nulls = before.logical_nulls();
    (0..after.len()).filter(move |&row| after.is_null(row) && nulls.as_ref().is_none_or(|n| n.is_valid(row)))
}
