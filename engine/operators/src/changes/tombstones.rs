//! Finds the key that a tombstone deletes from a `table`.
//!
//! A tombstone has only the key of its record. That stands for the step's key if the two were the same text in all other rows,
//! which the step's state records. Otherwise the step's key must be computed from the record's.

use arrow::array::{Array as _, ArrayRef, AsArray as _, BooleanArray, RecordBatch};
use arrow::compute::cast;
use arrow::compute::kernels::zip::zip;
use arrow::datatypes::DataType;
use conveyor_model::message::{KEY, TOMBSTONE};
use conveyor_model::{Error, Result};

use super::store::Store;
use crate::codes;
use crate::layout::{conform, kernel};

/// A fact of the state, which is set once a row's key has differed from that of its record.
const KEYS_DIFFER: &str = "keys-differ";

/// The tombstones among the rows of a batch.
pub(super) struct Tombstones {
    are_tombstones: BooleanArray,
    record_keys: ArrayRef,
}

impl Tombstones {
    /// `None` if the rows do not come from keyed records.
    pub(super) fn of(input: &RecordBatch) -> Option<Self> {
        let are_tombstones = input.column_by_name(TOMBSTONE)?.as_boolean_opt()?;
        let are_tombstones = are_tombstones.iter().map(|flag| Some(flag == Some(true))).collect();
        Some(Self { are_tombstones, record_keys: input.column_by_name(KEY)?.clone() })
    }

    pub(super) fn has(&self, row: usize) -> bool {
        self.are_tombstones.value(row)
    }

    /// The rows with the step's key in each tombstone. It is null if the tombstone can delete no row.
    /// Fails if the key is unknown.
    pub(super) fn with_keys(
        &self,
        rows: RecordBatch,
        key: &[String],
        store: &mut Store,
    ) -> Result<RecordBatch> {
        let indices = Vec::from_iter(key.iter().filter_map(|name| rows.schema_ref().index_of(name).ok()));
        let record_keys = cast(&self.record_keys, &DataType::Utf8View).map_err(kernel)?;
        if store.state.fact(KEYS_DIFFER).is_none() {
            if let [index] = indices[..]
                && self.are_same(rows.column(index), &record_keys)
                && let Ok(keys) = cast(&record_keys, rows.column(index).data_type())
            {
                let mut columns = rows.columns().to_vec();
                columns[index] = zip(&self.are_tombstones, &keys, rows.column(index)).map_err(kernel)?;
                return conform(rows.schema_ref(), columns, rows.num_rows());
            }
            store.state.set_fact(KEYS_DIFFER, 1);
        }
        let lacks_key = |row: usize| {
            self.record_keys.is_valid(row) && indices.iter().any(|index| rows.column(*index).is_null(row))
        };
        if !self.are_tombstones.values().set_indices().any(lacks_key) {
            return Ok(rows);
        }
        let why = "a tombstone has only the key of its record, which differs from the step's `key`";
        Err(Error::bad_input(codes::CHANGE_UNCLEAR, why).help(
            "give the source `keyColumn: record_key` and the step `key: [record_key]`, and start again with `--reset`",
        ))
    }

    /// Whether each row that is no tombstone has the key of its record.
    fn are_same(&self, keys: &ArrayRef, record_keys: &ArrayRef) -> bool {
        cast(keys, &DataType::Utf8View).is_ok_and(|keys| {
            let pairs = keys.as_string_view().iter().zip(record_keys.as_string_view());
            pairs.enumerate().all(|(row, (own, of_record))| self.has(row) || own == of_record)
        })
    }
}
