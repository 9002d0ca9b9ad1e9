//! The deletes among the right rows of an as-of join. Each is stored as a version that matches no left row.
//!
//! The planner gives a tombstone the key of its record. That stands for the join's key only if the two were the same text in all other
//! rows, which the state records.

use arrow::array::{Array as _, ArrayRef, AsArray as _};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Schema};
use conveyor_model::dead_letter::RowError;
use conveyor_model::message::{KEY, TOMBSTONE};
use conveyor_model::{Batch, Result};

use super::chunk::{Chunk, Shape};
use crate::codes;
use crate::failed::Failed;
use crate::layout::kernel;
use crate::operator::Emitter;
use crate::state::StepState;

/// A fact of the state, which is set once a row's key has differed from that of its record.
const KEYS_DIFFER: &str = "keys-differ";

/// Where the stored versions have the flag of a delete.
#[derive(Clone, Copy)]
pub(super) struct Deletes {
    column: Option<usize>,
}

impl Deletes {
    /// `values` has the stored values of the right input.
    pub(super) fn new(shape: &Shape, values: &Schema) -> Self {
        Self { column: values.index_of(TOMBSTONE).ok().map(|index| shape.values.start + index) }
    }

    /// The flag is null in versions from before format level 6.
    pub(super) fn has(self, versions: &Chunk, row: usize) -> bool {
        self.column.is_some_and(|column| is_true(versions.rows.column(column), row))
    }
}

fn is_true(flags: &ArrayRef, row: usize) -> bool {
    flags.is_valid(row) && flags.as_boolean().value(row)
}

fn text(column: &ArrayRef, row: usize) -> Option<&str> {
    column.is_valid(row).then(|| column.as_string_view().value(row))
}

/// Fails the tombstones whose key is unknown, and returns the other rows. `keys` has the indices of the join's key.
pub(super) fn check_keys(
    batch: Batch,
    keys: &[usize],
    state: &mut StepState,
    out: &mut Emitter,
) -> Result<Batch> {
    let rows = batch.rows();
    let (Some(flags), Some(record_keys)) = (rows.column_by_name(TOMBSTONE), rows.column_by_name(KEY)) else {
        return Ok(batch);
    };
    let as_text = |column: &ArrayRef| cast(column, &DataType::Utf8View).map_err(kernel);
    let (own, of_records) = (as_text(rows.column(keys[0])).ok(), as_text(record_keys)?);
    let is_same = |row: usize| {
        keys.len() == 1 && own.as_ref().is_some_and(|own| text(own, row) == text(&of_records, row))
    };
    let (mut failed, mut keys_differ) = (Failed::default(), state.fact(KEYS_DIFFER).is_some());
    for row in 0..rows.num_rows() {
        let has_key = keys.iter().all(|key| rows.column(*key).is_valid(row));
        if !is_true(flags, row) {
            keys_differ = keys_differ || has_key && !is_same(row);
        } else if record_keys.is_valid(row) && (!has_key || keys_differ && is_same(row)) {
            failed.add_row(row, || {
                let why = "the tombstone has only the key of its record, which differs from the join's key: \
                           give the source a `keyColumn`, and join on that column";
                RowError::new(codes::CHANGE_UNCLEAR, why)
            });
        }
    }
    if keys_differ {
        state.set_fact(KEYS_DIFFER, 1);
    }
    Ok(failed.part(batch, Vec::new(), out)?.0)
}
