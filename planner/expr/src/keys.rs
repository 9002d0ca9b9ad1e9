//! Keys of `lookup` and `join` whose two sides have different types.

use arrow::array::{Array, ArrayRef};
use arrow::compute::kernels::cmp::distinct;
use arrow::compute::{cast, nullif};
use arrow::datatypes::DataType;
use arrow::error::ArrowError;
use conveyor_model::floats::canonical;

/// The [`common_type`] of a join's keys; `None` also if different decimals would become the same float.
pub fn join_type(left: &DataType, right: &DataType) -> Option<DataType> {
    let is_rounded = |side: &DataType| {
        side.is_decimal()
            && digits(side).is_some_and(|(whole, scale)| whole + i16::from(scale) > f64::DIGITS as i16)
    };
    common_type(left, right)
        .filter(|common| !(common.is_floating() && (is_rounded(left) || is_rounded(right))))
}

/// The type of a key column that a full join fills from either side; `None` if none holds all values of both.
pub fn filled_type(left: &DataType, right: &DataType) -> Option<DataType> {
    let common = join_type(left, right)?;
    if left == right {
        return Some(left.clone());
    }
    let holds = |side: &DataType| match (side, &common) {
        (DataType::UInt64, DataType::Int64) | (DataType::Int64 | DataType::UInt64, DataType::Float64) => {
            false
        }
        (DataType::Timestamp(unit, _), DataType::Timestamp(finer, _)) => unit == finer,
        _ => true,
    };
    (holds(left) && holds(right)).then_some(common)
}

/// A key column in its [`common_type`]. A value that the type cannot hold becomes null, which matches nothing.
///
/// # Errors
/// If there is no cast between the types.
pub fn fit(column: &ArrayRef, to: &DataType) -> Result<ArrayRef, ArrowError> {
    let column = match column.data_type() {
        from if from == to => column.clone(),
        // As in comparisons; every decimal fits.
        from if from.is_decimal() && *to == DataType::Float64 => crate::cast(column, to, "").values,
        from @ (DataType::Int64 | DataType::UInt64) if *to == DataType::Float64 => {
            let floats = cast(column, to)?;
            let rounded = cast(&floats, from).and_then(|back| distinct(&back, column))?;
            nullif(&floats, &rounded)?
        }
        _ => cast(column, to)?,
    };
    Ok(canonical(&column))
}

/// The type in which two key columns are compared; `None` if they are never equal.
pub fn common_type(row: &DataType, table: &DataType) -> Option<DataType> {
    let text = |t: &DataType| matches!(t, DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View);
    if row.is_integer() && table.is_integer() {
        let both = *row == DataType::UInt64 && *table == DataType::UInt64;
        return Some(if both { DataType::UInt64 } else { DataType::Int64 });
    }
    if (row.is_floating() && table.is_numeric()) || (row.is_numeric() && table.is_floating()) {
        return Some(DataType::Float64);
    }
    if let (Some(row), Some(table)) = (digits(row), digits(table)) {
        let (whole, scale) = (row.0.max(table.0), row.1.max(table.1));
        let precision = u8::try_from(whole + i16::from(scale)).ok()?;
        return match precision {
            0..=38 => Some(DataType::Decimal128(precision, scale)),
            39..=76 => Some(DataType::Decimal256(precision, scale)),
            _ => None,
        };
    }
    match (row, table) {
        (r, t) if text(r) && text(t) => Some(DataType::Utf8View),
        (DataType::Timestamp(u, a), DataType::Timestamp(v, b)) if a.is_some() == b.is_some() => {
            // Use the finer unit: in the coarser one, different times could compare equal.
            Some(DataType::Timestamp(*u.max(v), a.clone()))
        }
        (r, t) if r == t && !r.is_nested() => Some(r.clone()),
        _ => None,
    }
}

/// Maximum digits before and after the decimal point for an exact numeric type.
fn digits(data_type: &DataType) -> Option<(i16, i8)> {
    match data_type {
        DataType::Decimal32(precision, scale)
        | DataType::Decimal64(precision, scale)
        | DataType::Decimal128(precision, scale)
        | DataType::Decimal256(precision, scale) => Some((i16::from(*precision) - i16::from(*scale), *scale)),
        integer if integer.is_integer() => Some((20, 0)),
        _ => None,
    }
}
