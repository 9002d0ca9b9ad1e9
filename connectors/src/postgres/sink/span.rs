//! Batches whose keys are surely new, as in a first load or with serial numbers. They need neither a trial nor a merge.
//!
//! One look into the index proves that for a whole batch: the table has no key between its least and its greatest.

use arrow::array::{AsArray, RecordBatch};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Int64Type};
use conveyor_model::Result;

use super::target::Target;
use crate::postgres::catalog::Column;
use crate::postgres::connection::Connection;
use crate::postgres::sql::quoted;
use crate::postgres::types::Builtin;

/// Where the keys of a batch lie.
#[derive(Debug, Clone, Copy)]
pub(super) struct Span {
    least: i64,
    greatest: i64,
    /// No key comes twice.
    distinct: bool,
}

impl Span {
    /// None if the batch has no keys, or the table no [`integer_key`].
    pub(super) fn of(target: &Target, rows: &RecordBatch) -> Option<Self> {
        let keys = Some(rows.column(integer_key(target)?.0)).filter(|keys| keys.data_type().is_integer())?;
        let keys = cast(keys, &DataType::Int64).ok()?;
        let mut keys: Vec<i64> = keys.as_primitive::<Int64Type>().iter().flatten().collect();
        keys.sort_unstable();
        Some(Self {
            least: *keys.first()?,
            greatest: *keys.last()?,
            distinct: keys.is_sorted_by(|a, b| a < b),
        })
    }

    pub(super) fn overlaps(self, other: Self) -> bool {
        self.least <= other.greatest && other.least <= self.greatest
    }

    /// Whether its keys differ from each other and from all in the table.
    pub(super) async fn is_new(self, connection: &Connection, target: &Target) -> Result<bool> {
        let Some((_, column)) = integer_key(target).filter(|_| self.distinct) else { return Ok(false) };
        let (key, table, Self { least, greatest, .. }) = (quoted(&column.name), target.table.only(), self);
        // With the order the planner takes the index, whatever its statistics say.
        let first = format!(
            "SELECT {key} FROM {table} WHERE {key} BETWEEN {least} AND {greatest} ORDER BY 1 LIMIT 1"
        );
        Ok(connection.is(&format!("({first}) IS NULL")).await?)
    }
}

/// The written column and its field, if rows can be in each other's way by that one integer only.
fn integer_key(target: &Target) -> Option<&(usize, Column)> {
    let Target { rules, table, columns, .. } = target;
    let [index] = table.indexes.as_slice() else { return None };
    let [name] = index.key.as_deref()? else { return None };
    let found = columns.iter().find(|(_, column)| column.name == *name)?;
    let integer = matches!(found.1.base.builtin(), Builtin::INT2 | Builtin::INT4 | Builtin::INT8);
    (integer && rules.readable && !rules.exclusion && !rules.references_itself).then_some(found)
}
