//! Lookup keys: the common type of the row's and the table's columns, and key formatting for messages.

use arrow::array::{Array, ArrayRef};
use arrow::compute::kernels::cmp::distinct;
use arrow::compute::{cast, nullif};
use arrow::datatypes::{DataType, Schema};
use arrow::util::display::{ArrayFormatter, FormatOptions};
use conveyor_model::floats::canonical;
use conveyor_model::step::LookupStep;
use conveyor_model::{Error, Result};

use super::super::layout::kernel;
use crate::codes;

/// Longest text of a key's value in a message, in characters.
const VALUE_TEXT: usize = 100;

/// The common type of each pair of key columns.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct KeyTypes(Vec<DataType>);

impl KeyTypes {
    /// Finds the common types.
    ///
    /// # Errors
    /// `lookup-column-missing`, or `lookup-key-type` if two columns can never be equal.
    pub(super) fn new(lookup: &LookupStep, row: &[DataType], table: &Schema) -> Result<Self> {
        let mut types = Vec::with_capacity(row.len());
        for ((row_column, table_column), row) in lookup.on.iter().zip(row) {
            let field = table.field_with_name(table_column).map_err(|_| {
                let message = format!("table `{}` has no column `{table_column}`", lookup.table);
                Error::bad_input(codes::LOOKUP_COLUMN_MISSING, message)
            })?;
            let met = common(row, field.data_type()).ok_or_else(|| {
                let message = format!(
                    "`{row_column}` is {row}, `{table_column}` of table `{}` is {}: they are never equal",
                    lookup.table,
                    field.data_type()
                );
                Error::bad_input(codes::LOOKUP_KEY_TYPE, message).help("cast one of them before the lookup")
            })?;
            types.push(met);
        }
        Ok(Self(types))
    }

    /// The types, in key order.
    pub(super) fn types(&self) -> &[DataType] {
        &self.0
    }

    /// Key columns in the common types. What does not fit becomes null, and null matches nothing: an integer that the
    /// other side's type cannot hold is equal to none of its values.
    ///
    /// # Errors
    /// If a column has another type than planned.
    pub(super) fn fit(&self, columns: &[ArrayRef]) -> Result<Vec<ArrayRef>> {
        columns.iter().zip(&self.0).map(|(column, to)| fit(column, to)).collect()
    }
}

fn fit(column: &ArrayRef, to: &DataType) -> Result<ArrayRef> {
    let column = match column.data_type() {
        from if from == to => column.clone(),
        // As in comparisons; every decimal fits.
        from if from.is_decimal() && *to == DataType::Float64 => conveyor_expr::cast(column, to, "").values,
        from @ (DataType::Int64 | DataType::UInt64) if *to == DataType::Float64 => {
            let floats = cast(column, to).map_err(kernel)?;
            let rounded = cast(&floats, from).and_then(|back| distinct(&back, column)).map_err(kernel)?;
            nullif(&floats, &rounded).map_err(kernel)?
        }
        _ => cast(column, to).map_err(kernel)?,
    };
    Ok(canonical(&column))
}

fn common(row: &DataType, table: &DataType) -> Option<DataType> {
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

/// `carrier = AA and year = 2013`, for a message.
pub(super) fn describe<'a>(names: impl Iterator<Item = &'a str>, columns: &[ArrayRef], row: usize) -> String {
    let options = FormatOptions::default().with_null("null");
    let parts: Vec<String> = names
        .zip(columns)
        .map(|(name, column)| {
            let value = match ArrayFormatter::try_new(column, &options) {
                Ok(formatter) => formatter.value(row).try_to_string().unwrap_or_else(|_| "?".to_owned()),
                Err(_) => "?".to_owned(),
            };
            match value.char_indices().nth(VALUE_TEXT) {
                Some((end, _)) => format!("{name} = {}...", &value[..end]),
                None => format!("{name} = {value}"),
            }
        })
        .collect();
    parts.join(" and ")
}
