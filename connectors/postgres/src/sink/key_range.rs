//! Detects batches whose keys are all new (initial loads, serial keys), which need no dry run or merge.
//!
//! A few index probes prove this for a whole batch: the table has no key in the ranges that the batch covers.

use arrow::array::{AsArray, RecordBatch};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Int64Type};
use conveyor_model::Result;

use super::target::Target;
use crate::catalog::Column;
use crate::connection::Connection;
use crate::sql::{joined, quoted};
use crate::types::Builtin;

/// Maximum ranges per span.
const RANGES: usize = 8;

/// The key ranges that a batch covers.
#[derive(Debug)]
pub(super) struct KeyRange {
    /// Minimum and maximum keys. A batch combined from several subtasks' parts has several ranges.
    ranges: Vec<(i64, i64)>,
    /// Whether no key occurs twice.
    distinct: bool,
}

impl KeyRange {
    /// None if the batch has no keys, or the table no [`integer_key`].
    pub(super) fn of(target: &Target, rows: &RecordBatch) -> Option<Self> {
        let keys = Some(rows.column(integer_key(target)?.0)).filter(|keys| keys.data_type().is_integer())?;
        let keys = cast(keys, &DataType::Int64).ok()?;
        let mut keys: Vec<i64> = keys.as_primitive::<Int64Type>().iter().flatten().collect();
        keys.sort_unstable();
        let mut gaps: Vec<u64> = keys.windows(2).map(|pair| pair[0].abs_diff(pair[1])).collect();
        gaps.sort_unstable();
        let usual = gaps.iter().rev().nth(RANGES - 1).copied().unwrap_or(1);
        let ranges = keys.chunk_by(|a, b| a.abs_diff(*b) <= usual).map(|run| (run[0], run[run.len() - 1]));
        (!keys.is_empty()).then(|| Self { ranges: ranges.collect(), distinct: gaps.first() != Some(&0) })
    }

    pub(super) fn overlaps(&self, other: &Self) -> bool {
        self.ranges.iter().any(|one| other.ranges.iter().any(|other| one.0 <= other.1 && other.0 <= one.1))
    }

    /// Whether its keys differ from each other and from all in the table.
    pub(super) async fn is_new(&self, connection: &Connection, target: &Target) -> Result<bool> {
        let Some((_, column)) = integer_key(target).filter(|_| self.distinct) else { return Ok(false) };
        if target.empty_copy.is_some() {
            return Ok(true);
        }
        let (key, table) = (quoted(&column.name), target.table.only());
        // The `ORDER BY` makes the planner use the index, whatever its statistics say.
        let empty = self.ranges.iter().map(|(least, greatest)| {
            format!("(SELECT {key} FROM {table} WHERE {key} BETWEEN {least} AND {greatest} ORDER BY 1 LIMIT 1) IS NULL")
        });
        Ok(connection.is(&joined(empty, " AND ")).await?)
    }
}

/// The written column and its field, if that one integer is the only way in which rows can conflict.
fn integer_key(target: &Target) -> Option<&(usize, Column)> {
    let Target { rules, table, columns, .. } = target;
    let [index] = table.indexes.as_slice() else { return None };
    let [name] = index.key.as_deref()? else { return None };
    let found = columns.iter().find(|(_, column)| column.name == *name)?;
    let integer = matches!(found.1.base.builtin(), Builtin::INT2 | Builtin::INT4 | Builtin::INT8);
    (integer && rules.readable && !rules.exclusion && !rules.references_itself).then_some(found)
}
