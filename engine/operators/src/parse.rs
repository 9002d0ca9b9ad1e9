//! `parse`: parses a text column into typed columns; malformed text becomes a dead letter.
//!
//! Each format produces one text column per field. A single strict cast then types them, so a number is
//! treated the same in JSON, CSV and log lines.

mod columns;
mod csv;
mod json;
mod key_value;
mod regex;

use arrow::array::{Array, ArrayRef, AsArray, StringViewArray};
use arrow::compute::cast;
use arrow::datatypes::{DataType, FieldRef};
use conveyor_formats::convert::for_cast;
use conveyor_model::dead_letter::RowError;
use conveyor_model::step::{Parse, ParseFormat, Step};
use conveyor_model::{Batch, Result};

use super::failed::Failed;
use super::layout::{Layout, column_index, kernel};
use super::plan_error;
use crate::operator::{Emitter, Operator};

/// The parsed columns, null for missing or failed values, and the rows that failed.
struct Parts {
    columns: Vec<ArrayRef>,
    failures: Vec<(usize, RowError)>,
}

/// A text format.
trait Format: Send {
    /// Columns for the fields, in their order: text, or the field's own type with text in it.
    ///
    /// # Errors
    /// Only if a kernel fails; texts that do not parse are failures.
    fn parse(&mut self, texts: &StringViewArray) -> Result<Parts>;
}

/// Parses one text column.
pub(super) struct ParseText {
    column: usize,
    fields: Vec<FieldRef>,
    format: Box<dyn Format>,
    layout: Layout,
}

impl ParseText {
    /// The operator of `step`.
    /// Fails if the column is not text or the settings of the format are wrong.
    pub(super) fn new(step: &Step, parse: &Parse) -> Result<Self> {
        let column = column_index(step, &parse.column)?;
        let of = step.input.field(column).data_type();
        if !matches!(of, DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View) {
            return Err(plan_error(step, format!("`{}` is {of}, and only text can be parsed", parse.column)));
        }
        let format: Box<dyn Format> = match &parse.format {
            ParseFormat::Json => Box::new(json::Json::new(&parse.column, &parse.fields)),
            ParseFormat::Csv { delimiter } => {
                Box::new(csv::Csv::new(step, &parse.column, *delimiter, parse.fields.len())?)
            }
            ParseFormat::Regex { pattern } => {
                Box::new(regex::Pattern::new(step, &parse.column, pattern, &parse.fields)?)
            }
            ParseFormat::KeyValue { pair, separator } => {
                Box::new(key_value::KeyValue::new(step, &parse.column, pair, separator, &parse.fields)?)
            }
        };
        let made: Vec<_> = parse.fields.iter().map(|f| (f.name().clone(), f.data_type().clone())).collect();
        Ok(Self { column, fields: parse.fields.clone(), format, layout: Layout::new(step, &made)? })
    }
}

impl Operator for ParseText {
    fn on_batch(&mut self, batch: Batch, out: &mut Emitter) -> Result<()> {
        let texts = cast(batch.rows().column(self.column), &DataType::Utf8View).map_err(kernel)?;
        let parts = self.format.parse(texts.as_string_view())?;
        let mut failed = Failed::default();
        failed.add(parts.failures);
        let mut made = Vec::with_capacity(self.fields.len());
        for (values, field) in parts.columns.into_iter().zip(&self.fields) {
            if values.data_type() == field.data_type() {
                made.push(values);
                continue;
            }
            let values = for_cast(&values, field.data_type()).map_err(kernel)?;
            let typed = conveyor_expr::cast(&values, field.data_type(), field.name());
            failed.add(typed.failures);
            made.push(typed.values);
        }
        failed.emit(batch, made, &self.layout, out)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::datatypes::TimeUnit;

    use super::*;

    #[test]
    fn what_a_cast_would_change_is_refused() {
        for (to, kept, changed) in [
            (DataType::Decimal128(5, 2), "-1.230", "-1.239"),
            (DataType::Decimal128(5, 2), "1.239e1", "1e-3"),
            (DataType::Float64, "9007199254740992", "9007199254740993"),
            (DataType::Float32, "0.1234567891", "1e-60"),
            (DataType::Time64(TimeUnit::Microsecond), "09:30", "0930"),
            (DataType::Date32, "2024-01-01 00:00:00", "2024-01-01T23:00:00-05:00"),
            (
                DataType::Timestamp(TimeUnit::Microsecond, None),
                "2024-01-01T23:00:00",
                "2024-01-01T23:00:00-05:00",
            ),
        ] {
            let texts: ArrayRef = Arc::new(StringViewArray::from(vec![kept, changed]));
            let typed = conveyor_expr::cast(&for_cast(&texts, &to).expect("texts"), &to, "v");
            let failed: Vec<usize> = typed.failures.iter().map(|(row, _)| *row).collect();
            assert_eq!(failed, [1], "{kept} {changed}");
        }
    }
}
