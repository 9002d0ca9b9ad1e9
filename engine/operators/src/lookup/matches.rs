//! The output of `onMany: all`: a row for each match, in parts of bounded size.

use std::sync::Arc;

use arrow::array::{ArrayRef, UInt32Array};
use arrow::datatypes::DataType::{BinaryView, Boolean, Utf8View};
use conveyor_model::batch::BATCH_ROWS;
use conveyor_model::credit::{MAX_WINDOW, column_cost, cost};
use conveyor_model::{Batch, Result, RowRef};

use super::super::layout::kernel;
use super::index::{Index, MISS};
use crate::lookups::Indexed;
use crate::operator::Emitter;

/// A batch whose matches are not all emitted yet.
pub(super) struct Matches {
    /// The version of the table that the batch was looked up in.
    pub(super) table: Arc<Indexed<Index>>,
    batch: Batch,
    /// The next match of each row.
    found: Vec<u32>,
    /// The first row that is not finished.
    row: usize,
}

impl Matches {
    pub(super) fn new(table: Arc<Indexed<Index>>, batch: Batch, found: Vec<u32>) -> Self {
        Self { table, batch, found, row: 0 }
    }

    pub(super) fn is_done(&self) -> bool {
        self.row == self.found.len()
    }

    /// The next rows, each with its row of the table. `last` is the row that was numbered last.
    pub(super) fn next_part(
        &mut self,
        last: &mut Option<RowRef>,
        out: &mut Emitter,
    ) -> Result<(Batch, Vec<u32>)> {
        let (mut rows, mut matches, mut bytes) = (Vec::new(), Vec::new(), 0);
        let (index, first) = (&self.table.index, self.row);
        // Repeated text shares its bytes, and values of a fixed width are bounded by the number of rows.
        let is_copied = |column: &&ArrayRef| {
            !column.data_type().is_primitive()
                && !matches!(column.data_type(), Boolean | Utf8View | BinaryView)
        };
        let ours: Vec<_> = self.batch.rows().columns().iter().filter(is_copied).collect();
        let theirs: Vec<_> = index.columns().iter().filter(is_copied).collect();
        let average = cost(self.batch.rows()) / self.found.len() as u64;
        while self.row < self.found.len() && rows.len() < BATCH_ROWS && bytes < MAX_WINDOW {
            let at = self.found[self.row];
            rows.push(self.row as u32);
            matches.push(at);
            let copied = ours.iter().map(|column| column.slice(self.row, 1));
            let copied =
                copied.chain(theirs.iter().filter(|_| at != MISS).map(|column| column.slice(at as usize, 1)));
            bytes += average + copied.map(|value| column_cost(&value)).sum::<u64>();
            match index.next_match(at) {
                MISS => self.row += 1,
                next => self.found[self.row] = next,
            }
        }
        out.expanded((rows.len() - (self.row - first)) as u64);
        let origin = self.batch.origin().expand(&rows, last);
        let (repeated, _) = self.batch.take(&UInt32Array::from(rows)).map_err(kernel)?.into_parts();
        Ok((Batch::new(repeated, origin), matches))
    }
}
