//! Decides how much server-side validation a batch needs. Most rows certainly fit, and need no dry run.

use arrow::array::{Array, ArrayRef, AsArray, RecordBatch};
use arrow::compute::{cast, max, min};
use arrow::datatypes::{DataType, Int64Type, TimeUnit};

use super::lines::Action;
use super::target::Target;
use crate::types::{Builtin, Type};

/// Indexed values up to this many bytes per row fit in any index.
const INDEXED_BYTES: usize = 2000;
/// The years 1 to 9999, in days since 1970.
const DAYS: (i64, i64) = (-719_162, 2_932_896);

/// What might reject a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Validation {
    None,
    /// The types of the columns.
    Values,
    /// The column types or the table's constraints.
    Table,
}

/// Examines a batch column by column. Conflicts between rows and `CHECK` constraints are handled elsewhere.
pub(super) fn required(target: &Target, rows: &RecordBatch, actions: &[Action]) -> Validation {
    let Target { rules, table, .. } = target;
    if rules.needs_trial
        || !target.rows_decide_checks()
        || rules.rewrites
        || table.columns.iter().any(|c| c.generated || c.declared != c.base)
    {
        return Validation::Table;
    }
    let (mut sure, mut indexed) = (!actions.contains(&Action::Unknown), 0_usize);
    for (field, column) in &target.columns {
        let (array, in_key) = (rows.column(*field), target.key.contains(&column.name));
        let nulls =
            array.logical_nulls().filter(|nulls| (column.not_null || in_key) && nulls.null_count() > 0);
        if nulls.is_some_and(|nulls| {
            nulls.iter().zip(actions).any(|(valid, action)| !valid && action.needs(in_key))
        }) {
            return Validation::Table;
        }
        if column.indexed {
            indexed = indexed.saturating_add(longest(array));
        }
        sure &= always_fits(array, column.base);
    }
    match sure {
        _ if indexed > INDEXED_BYTES => Validation::Table,
        true => Validation::None,
        false => Validation::Values,
    }
}

/// Whether a column of type `to` takes all these values unchanged.
pub(super) fn always_fits(array: &ArrayRef, to: Type) -> bool {
    use DataType::*;
    let within = |least: i64, most: i64| {
        let numbers = cast(array, &Int64).ok().filter(|numbers| numbers.null_count() == array.null_count());
        numbers.is_some_and(|numbers| {
            let numbers = numbers.as_primitive::<Int64Type>();
            min(numbers).is_none_or(|n| n >= least) && max(numbers).is_none_or(|n| n <= most)
        })
    };
    match (array.data_type(), to.builtin()) {
        (Boolean, Builtin::BOOL)
        | (Int64, Builtin::INT8)
        | (Float64, Builtin::FLOAT8)
        | (Float32, Builtin::FLOAT4)
        | (BinaryView, Builtin::BYTEA) => true,
        (from, Builtin::INT8) if from.is_integer() => within(i64::MIN, i64::MAX),
        (from, Builtin::INT4) if from.is_integer() => within(i32::MIN.into(), i32::MAX.into()),
        (from, Builtin::INT2) if from.is_integer() => within(i16::MIN.into(), i16::MAX.into()),
        (Decimal128(all, scale), Builtin::NUMERIC)
            if to.digits() == Some(((*all).into(), (*scale).into())) =>
        {
            true
        }
        (from, Builtin::NUMERIC) => from.is_numeric() && to.digits().is_none(),
        (Date32, Builtin::DATE) => within(DAYS.0, DAYS.1),
        (
            Timestamp(unit @ (TimeUnit::Millisecond | TimeUnit::Microsecond), _),
            Builtin::TIMESTAMP | Builtin::TIMESTAMPTZ,
        ) => {
            let day = if *unit == TimeUnit::Millisecond { 86_400_000 } else { 86_400_000_000 };
            matches!(to.modifier, -1 | 6) && within(DAYS.0 * day, DAYS.1 * day)
        }
        (Utf8View, Builtin::TEXT | Builtin::VARCHAR) => {
            let short = to.length().is_none_or(|most| longest(array) <= most as usize);
            short && array.as_string_view().iter().flatten().all(|text| !text.as_bytes().contains(&0))
        }
        (Utf8, Builtin::TEXT | Builtin::VARCHAR) => {
            cast(array, &Utf8View).is_ok_and(|texts| always_fits(&texts, to))
        }
        _ => false,
    }
}

/// An upper bound on the size of the longest value.
fn longest(array: &ArrayRef) -> usize {
    match array.data_type() {
        DataType::Utf8View => array.as_string_view().lengths().max().unwrap_or(0) as usize,
        DataType::BinaryView => array.as_binary_view().lengths().max().unwrap_or(0) as usize,
        DataType::Boolean => 1,
        other => other.primitive_width().unwrap_or(usize::MAX),
    }
}
