//! When a column of a table that a sink has created gets a wider type, although the table keeps its rows.

use arrow::datatypes::DataType;

/// The greatest of the integers that a `Float64` holds without a gap. A column with a greater one cannot become that type.
pub const EXACT_IN_FLOAT: u64 = 1 << 53;

const MOST_DIGITS: u8 = 38;

/// A type for the values of both the `column` and the `rows`; `None` if the column has it, or if there is none.
pub fn wider(column: &DataType, rows: &DataType) -> Option<DataType> {
    let kind = match (column, rows) {
        (DataType::Float32, DataType::Float64) => DataType::Float64,
        (_, DataType::Float64) if column.is_integer() => DataType::Float64,
        _ if column.is_integer() && rows.is_integer() => {
            let holds_column = rows.primitive_width() > column.primitive_width()
                && (rows.is_signed_integer() || column.is_unsigned_integer());
            holds_column.then(|| rows.clone())?
        }
        (_, DataType::Decimal128(..)) => {
            let ((whole, scale), (new_whole, new_scale)) = digits(column).zip(digits(rows))?;
            if new_whole <= whole && new_scale <= scale {
                return None;
            }
            let (whole, scale) = (whole.max(new_whole), scale.max(new_scale));
            (whole + scale <= MOST_DIGITS).then_some(DataType::Decimal128(whole + scale, scale as i8))?
        }
        _ => return None,
    };
    Some(kind)
}

/// The digits before and after the point.
fn digits(kind: &DataType) -> Option<(u8, u8)> {
    match kind {
        DataType::Decimal128(all, scale) => {
            let scale = u8::try_from(*scale).ok()?;
            Some((all.checked_sub(scale)?, scale))
        }
        DataType::Int8 | DataType::UInt8 => Some((3, 0)),
        DataType::Int16 | DataType::UInt16 => Some((5, 0)),
        DataType::Int32 | DataType::UInt32 => Some((10, 0)),
        DataType::Int64 => Some((19, 0)),
        DataType::UInt64 => Some((20, 0)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use DataType::{Decimal128, Float64, Int16, Int32, Int64, UInt32, UInt64, Utf8View};

    use super::*;

    #[test]
    fn a_wider_type_holds_the_values_of_both() {
        assert_eq!(wider(&Int32, &Int64), Some(Int64));
        assert_eq!(wider(&UInt32, &Int64), Some(Int64));
        assert_eq!(wider(&Int64, &Float64), Some(Float64));
        assert_eq!(wider(&Decimal128(10, 2), &Decimal128(6, 3)), Some(Decimal128(11, 3)));
        assert_eq!(wider(&Int32, &Decimal128(6, 2)), Some(Decimal128(12, 2)));
        assert_eq!(wider(&Int64, &Decimal128(6, 2)), Some(Decimal128(21, 2)));
    }

    #[test]
    fn a_column_stays_if_it_is_wide_enough_or_would_lose_values() {
        for (column, rows) in [
            (Int64, Int16),
            (Int32, UInt64),
            (Float64, Int64),
            (Decimal128(10, 2), Decimal128(10, 2)),
            (Decimal128(10, 2), Float64),
            (Decimal128(38, 2), Decimal128(38, 3)),
            (Int64, Utf8View),
        ] {
            assert_eq!(wider(&column, &rows), None, "{column} and {rows}");
        }
    }
}
