//! Finds the tombstones among rows on their way to a `table` or an as-of join. They have no values, so no step may test those.

use arrow::array::{Array as _, AsArray as _, RecordBatch};
use conveyor_model::message::TOMBSTONE;

/// Tells whether a row of `rows` is a tombstone.
pub(crate) fn is_tombstone(rows: &RecordBatch) -> impl Fn(usize) -> bool + use<> {
    let flags = rows.column_by_name(TOMBSTONE).and_then(|flags| flags.as_boolean_opt()).cloned();
    move |row| flags.as_ref().is_some_and(|flags| flags.is_valid(row) && flags.value(row))
}
