//! Text of a column as values of another type, by the rules by which CSV reads them.

use arrow::array::{ArrayRef, StringViewArray};
use arrow::datatypes::DataType;
use conveyor_model::Result;

use super::csv::{self, CsvOptions};
use super::text::column::{Column, Kind};

/// The texts as values of a type; null where a text is none.
///
/// # Errors
/// If the type is one that text cannot be.
pub fn typed(texts: &StringViewArray, data_type: &DataType) -> Result<ArrayRef> {
    let kind = Kind::of(data_type);
    let options = CsvOptions::default();
    let mut column = Column::new(data_type);
    for text in texts.iter() {
        let cell = text.and_then(|text| csv::cell(&options, kind, text.trim().as_bytes()));
        if !cell.is_some_and(|cell| column.push(&cell, &[])) {
            column.push_null();
        }
    }
    column.finish()
}

#[cfg(test)]
mod tests {
    use arrow::array::AsArray;
    use arrow::datatypes::Int64Type;

    use super::*;

    #[test]
    fn text_is_a_number_only_if_nothing_is_lost() {
        let texts =
            StringViewArray::from(vec![Some("7"), Some("3.0"), Some("007"), None, Some("2.5"), Some("")]);
        let found = typed(&texts, &DataType::Int64).expect("a column");
        let found: Vec<_> = found.as_primitive::<Int64Type>().iter().collect();
        assert_eq!(found, [Some(7), Some(3), None, None, None, None]);
    }
}
