//! Compacts batches before sending, so that no more is sent than they cost. Otherwise views would carry every
//! buffer they point into, and some nested columns their whole children.

use arrow_array::{ArrayRef, RecordBatch};
use arrow_schema::ArrowError;
use conveyor_model::batch::record_batch;
use conveyor_model::credit;

/// Bytes that are not worth a copy.
const SLACK_BYTES: usize = 1024;

/// The same rows, where columns that would send much more than they need are copied.
pub(super) fn compact(rows: &RecordBatch) -> Result<RecordBatch, ArrowError> {
    let small: Vec<_> = rows.columns().iter().map(|column| credit::compact(column, &too_much)).collect();
    if small.iter().all(Option::is_none) {
        return Ok(rows.clone());
    }
    let either = |(small, column): (Option<ArrayRef>, &ArrayRef)| small.unwrap_or_else(|| column.clone());
    let columns = small.into_iter().zip(rows.columns()).map(either).collect();
    record_batch(rows.schema(), columns, rows.num_rows())
}

/// Whether buffers are 50% larger than their used part.
fn too_much(kept: usize, used: usize) -> bool {
    kept > SLACK_BYTES && kept > used + used / 2 + SLACK_BYTES
}
