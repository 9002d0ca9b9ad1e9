//! Lookup keys: the common type of the row's and the table's columns, and key formatting for messages.

use arrow::array::ArrayRef;
use arrow::datatypes::{DataType, Schema};
use arrow::util::display::{ArrayFormatter, FormatOptions};
use conveyor_expr::keys::{common_type, fit};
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
            let met = common_type(row, field.data_type()).ok_or_else(|| {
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
    /// Fails if a column has another type than planned.
    pub(super) fn fit(&self, columns: &[ArrayRef]) -> Result<Vec<ArrayRef>> {
        columns.iter().zip(&self.0).map(|(column, to)| fit(column, to).map_err(kernel)).collect()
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
