//! An index over a table's key columns, with the columns selected through it.

use arrow::array::{ArrayRef, AsArray, RecordBatch};
use conveyor_model::step::LookupStep;
use conveyor_model::{Error, Result};

use super::key::{KeyTypes, describe};
use crate::codes;
use crate::groups::ABSENT;
use crate::key_index::{KeyIndex, null_keys};

/// The probe result for a missing key.
pub(super) const MISS: u32 = ABSENT;

/// An index over one version of a table.
pub(super) struct Index {
    keys: KeyIndex,
    columns: Vec<ArrayRef>,
    rows: usize,
}

impl Index {
    /// The index of `table` for this lookup. Rows with a null in their key match nothing.
    ///
    /// # Errors
    /// `lookup-duplicate-key` names the first key that two rows have, unless `all_matches` allows that.
    pub(super) fn build(
        lookup: &LookupStep,
        types: &KeyTypes,
        table: &RecordBatch,
        all_matches: bool,
    ) -> Result<Self> {
        if table.num_rows() >= MISS as usize {
            let message = format!("table `{}` has more than {MISS} rows", lookup.table);
            return Err(Error::exhausted(codes::LOOKUP_TOO_LARGE, message));
        }
        let named = |name: &String| {
            table.column_by_name(name).cloned().ok_or_else(|| {
                let message = format!("table `{}` has no column `{name}`", lookup.table);
                Error::bad_input(codes::LOOKUP_COLUMN_MISSING, message)
            })
        };
        let keys = lookup.on.iter().map(|(_, column)| named(column)).collect::<Result<Vec<_>>>()?;
        let keys = types.fit(&keys)?;
        let columns =
            lookup.select.iter().map(|(_, column)| Ok(compact(named(column)?))).collect::<Result<_>>()?;
        let index = KeyIndex::new(types.types(), vec![keys.clone()])?;
        if !all_matches && let Some(row) = first_repeat(&index, &keys) {
            let key = describe(lookup.on.iter().map(|(_, column)| column.as_str()), &keys, row as usize);
            let message = format!("table `{}` has several rows with {key}", lookup.table);
            return Err(Error::bad_input(codes::LOOKUP_DUPLICATE_KEY, message)
                .help("make the key unique in the table, add a column to `on`, or set `onMany: all`"));
        }
        Ok(Self { keys: index, columns, rows: table.num_rows() })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rows == 0
    }

    /// The next row with the key of this one, or [`MISS`].
    pub(super) fn next_match(&self, row: u32) -> u32 {
        self.keys.next(row)
    }

    /// The selected columns of the table.
    pub(super) fn columns(&self) -> &[ArrayRef] {
        &self.columns
    }

    /// The table's row for each key, or [`MISS`]. The keys have the common types.
    /// Fails if they have not.
    pub(super) fn probe(&self, keys: &[ArrayRef]) -> Result<Vec<u32>> {
        self.keys.find(keys, false)
    }
}

/// The first row that has the key of an earlier one. Keys with a null are equal to none.
fn first_repeat(index: &KeyIndex, keys: &[ArrayRef]) -> Option<u32> {
    let nulls = null_keys(keys);
    let rows = (0..keys[0].len()).filter(|row| nulls.as_ref().is_none_or(|nulls| nulls.is_valid(*row)));
    rows.map(|row| index.next(row as u32)).filter(|next| *next != MISS).min()
}

/// Enriched rows share the table's string buffers, so compact them and drop the loader's unused bytes.
fn compact(column: ArrayRef) -> ArrayRef {
    match column.as_string_view_opt() {
        Some(text) => std::sync::Arc::new(text.gc()),
        None => column,
    }
}
