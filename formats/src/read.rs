//! What a source asks of the readers of its splits, and the rows that they return.

use std::sync::Arc;

use arrow::datatypes::SchemaRef;
use arrow::record_batch::RecordBatch;
use conveyor_model::dead_letter::Rejected;
use conveyor_model::dropped::Unplanned;
use conveyor_model::origin::RowIds;
use conveyor_model::predicate::Predicate;
use conveyor_model::source::SourceRows;
use conveyor_model::{Batch, Error, Origin, Result, RowRef};

use crate::{RejectedRecord, codes};

/// The read request shared by all readers of a source.
#[derive(Clone)]
pub struct ReadRequest {
    /// Full schema as planned.
    pub full_schema: SchemaRef,
    /// Columns to deliver, in this order.
    pub projection: Vec<String>,
    /// Schema of the projected columns.
    pub schema: SchemaRef,
    /// Only rows for which this is true.
    pub predicate: Predicate,
    /// Maximum rows decoded at once.
    pub batch_rows: usize,
    /// Streaming with `follow`: files may grow, and be renamed.
    pub grows: bool,
}

/// Rows of one read.
pub struct Piece {
    /// The rows, projected.
    pub rows: RecordBatch,
    /// Their positions.
    pub ids: RowIds,
    /// Records that could not become rows.
    pub rejected: Vec<RejectedRecord>,
    /// Rows dropped by the predicate.
    pub pruned: u64,
    /// Values of the rows that the schema has no place for.
    pub unplanned: Unplanned,
    /// Bytes read for it.
    pub bytes: u64,
}

impl Piece {
    /// Converts to the source's output. `split` was read; `known_as` is the split in the rows' identity.
    ///
    /// # Errors
    /// If the reader has lost track of its rows.
    pub fn delivered(self, source: &Arc<str>, split: &Arc<str>, known_as: &Arc<str>) -> Result<SourceRows> {
        if self.rows.num_rows() != self.ids.len() {
            return Err(Error::runtime(codes::ROWS_WITHOUT_PLACE, "a reader lost track of its rows")
                .in_split(known_as));
        }
        let rejected = self.rejected.into_iter().map(|bad| Rejected {
            row: RowRef { source: source.clone(), split: known_as.clone(), position: bad.offset, sub: 0 },
            error: bad.error,
            bytes: bad.bytes,
        });
        Ok(SourceRows {
            rejected: rejected.collect(),
            batch: Batch::new(self.rows, Origin::new(source.clone(), known_as.clone(), self.ids))
                .with_unplanned(self.unplanned),
            split: split.clone(),
            pruned: self.pruned,
            bytes: self.bytes,
        })
    }
}
