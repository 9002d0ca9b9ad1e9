//! `CHECK` constraints that only bound numbers, like `price > 0`. A batch satisfies them if its extremes do.

use arrow::array::{Array, ArrayRef, AsArray, RecordBatch, UInt64Array, make_comparator};
use arrow::compute::{SortOptions, cast, take_record_batch};
use arrow::datatypes::{DataType, Float64Type};

use super::target::Target;
use crate::types::Builtin;

/// The words in the names of types that the server casts a bound to.
const NUMBER_TYPES: [&str; 7] = ["smallint", "integer", "bigint", "numeric", "real", "double", "precision"];

/// Whether a condition, as the server prints it, is only terms like `column < number` joined by `AND`.
pub(super) fn are_bounds(condition: &str) -> bool {
    let plain = condition.replace(" IS NOT FALSE", "").replace(['(', ')', ':'], " ");
    plain.split(" AND ").all(|part| {
        let words: Vec<&str> = part.split_whitespace().collect();
        let [column, "<" | "<=" | ">" | ">=", number, casts @ ..] = words.as_slice() else { return false };
        column.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_')
            && number.bytes().all(|b| b.is_ascii_digit() || b"'-.".contains(&b))
            && casts.iter().all(|word| NUMBER_TYPES.contains(word))
    })
}

/// The rows with each target column's minimum and maximum. `None` if the server may order one differently.
pub(super) fn extremes(target: &Target, rows: &RecordBatch) -> Option<RecordBatch> {
    use Builtin as B;
    let mut found = Vec::new();
    for (field, column) in &target.columns {
        let values = rows.column(*field);
        let numeric =
            matches!(column.base.builtin(), B::INT2 | B::INT4 | B::INT8 | B::FLOAT4 | B::FLOAT8 | B::NUMERIC);
        if !numeric || !are_numbers(values) {
            return None;
        }
        let order = make_comparator(values, values, SortOptions::default()).ok()?;
        let present = (0..values.len()).filter(|row| values.is_valid(*row));
        found.extend(present.clone().min_by(|a, b| order(*a, *b)));
        found.extend(present.max_by(|a, b| order(*a, *b)));
    }
    let places: UInt64Array = found.into_iter().map(|row| row as u64).collect();
    take_record_batch(rows, &places).ok().filter(|few| few.num_rows() > 0)
}

/// Arrow sorts NaN by its sign, while PostgreSQL sorts it last.
fn are_numbers(values: &ArrayRef) -> bool {
    let no_nan = |floats: ArrayRef| !floats.as_primitive::<Float64Type>().iter().flatten().any(f64::is_nan);
    let kind = values.data_type();
    kind.is_numeric() && (!kind.is_floating() || cast(values, &DataType::Float64).is_ok_and(no_nan))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_conditions_without_a_gap_are_bounds() {
        for (condition, bounds) in [
            ("(id > 0)", true),
            ("((a >= (0)::numeric) AND (b < ('-1.5'::numeric)::double precision))", true),
            ("(id <> 5)", false),
            ("((id < 3) OR (id > 7))", false),
            ("(NOT ((id > 3) AND (id < 7)))", false),
            ("(((id > 3) AND (id < 7)) IS FALSE)", false),
            ("(((id > 3) AND (id < 7)) = false)", false),
            ("(abs(id) > 3)", false),
            ("((id % 2) > 0)", false),
            ("(a < b)", false),
            ("((id)::text > '5'::text)", false),
        ] {
            assert_eq!(are_bounds(&format!("({condition}) IS NOT FALSE")), bounds, "{condition}");
        }
    }
}
