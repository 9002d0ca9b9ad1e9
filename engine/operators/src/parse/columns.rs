//! Row-by-row builder for parsed text columns.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, StringViewArray, StringViewBuilder};
use conveyor_model::dead_letter::RowError;

use super::Parts;

/// Text columns that are filled row by row, in any order within a row.
pub(super) struct Columns {
    builders: Vec<StringViewBuilder>,
    row: Vec<Option<String>>,
}

impl Columns {
    pub(super) fn new(fields: usize, rows: usize) -> Self {
        let builders = (0..fields).map(|_| StringViewBuilder::with_capacity(rows)).collect();
        Self { builders, row: vec![None; fields] }
    }

    /// Fills a row from each text. Nulls and texts that fail give a row of nulls.
    pub(super) fn parse(
        fields: usize,
        texts: &StringViewArray,
        mut fill: impl FnMut(&str, &mut Self) -> Result<(), RowError>,
    ) -> Parts {
        let (mut columns, mut failures) = (Self::new(fields, texts.len()), Vec::new());
        for (row, text) in texts.iter().enumerate() {
            if let Some(Err(error)) = text.map(|text| fill(text, &mut columns)) {
                columns.row.fill(None);
                failures.push((row, error));
            }
            columns.end_row();
        }
        Parts { columns: columns.finish(), failures }
    }

    pub(super) fn set(&mut self, field: usize, value: Option<impl Into<String>>) {
        self.row[field] = value.map(Into::into);
    }

    /// Finishes the current row.
    pub(super) fn end_row(&mut self) {
        for (builder, value) in self.builders.iter_mut().zip(&mut self.row) {
            builder.append_option(value.take());
        }
    }

    /// The columns.
    pub(super) fn finish(self) -> Vec<ArrayRef> {
        self.builders.into_iter().map(|mut b| Arc::new(b.finish()) as ArrayRef).collect()
    }
}
