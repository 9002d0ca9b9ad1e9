//! Finds a number or date that a cast would change, at any depth.

use arrow::array::{Array, ArrayRef, AsArray, make_comparator};
use arrow::compute::{SortOptions, cast};
use arrow::datatypes::{DataType, Float64Type};
use arrow::error::ArrowError;
use arrow::util::display::array_value_to_string;

use super::nested::items;
use super::types::{depends_on_value, item};

/// The first value that has no exact form in `to`, as text. The types must be [convertible](super::types::is_convertible).
pub(super) fn first_inexact(column: &ArrayRef, to: &DataType) -> Result<Option<String>, ArrowError> {
    let inner: Vec<(ArrayRef, &DataType)> = match (column.data_type(), to) {
        (from, to) if depends_on_value(from, to) => return in_leaf(column, to),
        (DataType::Dictionary(..), _) => vec![(column.as_any_dictionary().values().clone(), to)],
        (DataType::Struct(_), DataType::Struct(fields)) => {
            let whole = column.as_struct();
            fields
                .iter()
                .filter_map(|f| Some((whole.column_by_name(f.name())?.clone(), f.data_type())))
                .collect()
        }
        (DataType::Map(..), DataType::Map(entries, _))
            if let DataType::Struct(pair) = entries.data_type() =>
        {
            column
                .as_map()
                .entries()
                .columns()
                .iter()
                .cloned()
                .zip(pair.iter().map(|f| f.data_type()))
                .collect()
        }
        _ => items(column).map(|(_, values)| values).zip(item(to)).into_iter().collect(),
    };
    inner.iter().find_map(|(column, to)| first_inexact(column, to).transpose()).transpose()
}

fn in_leaf(column: &ArrayRef, to: &DataType) -> Result<Option<String>, ArrowError> {
    let from = column.data_type();
    let back = cast(&cast(column, to)?, from)?;
    let row = if from.is_floating() {
        let limit = float_limit(from, to);
        let (before, after) = (cast(column, &DataType::Float64)?, cast(&back, &DataType::Float64)?);
        let mut pairs = before.as_primitive::<Float64Type>().iter().zip(after.as_primitive::<Float64Type>());
        pairs.position(|pair| match pair {
            (Some(before), Some(after)) => before.abs() > limit || before != after && !after.is_nan(),
            (before, _) => before.is_some(),
        })
    } else {
        let compare = make_comparator(column, &back, SortOptions::default())?;
        (0..column.len()).find(|row| compare(*row, *row).is_ne())
    };
    row.map(|row| array_value_to_string(column, row)).transpose()
}

/// A larger float stands for several values of `to`, so it may have been rounded already.
fn float_limit(from: &DataType, to: &DataType) -> f64 {
    let bits = match from {
        DataType::Float16 => 11,
        DataType::Float32 => 24,
        _ => 53,
    };
    match to {
        DataType::Decimal128(_, scale) | DataType::Decimal256(_, scale) => {
            2_f64.powi(bits - 2) / 10_f64.powi(i32::from(*scale))
        }
        _ if to.is_floating() => f64::INFINITY,
        _ => 2_f64.powi(bits) - 1.0,
    }
}
