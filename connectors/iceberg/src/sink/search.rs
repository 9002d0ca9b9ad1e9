//! Nets a run of changes by key, and finds the older rows that they replace or delete.

use ahash::HashMap;
use arrow::array::{BooleanArray, RecordBatch};
use arrow::row::{RowConverter, Rows};
use conveyor_model::Result;
use roaring::RoaringTreemap;

use crate::errors::broken;
use crate::scan::{FileRows, Task, converter};
use crate::spec::manifest::DataFile;
use crate::spec::types::{Field, Type};
use crate::spec::value::Value;
use crate::table::Table;

/// The key of each change.
pub(super) struct Keys {
    fields: Vec<Field>,
    converter: RowConverter,
    rows: Rows,
    /// For each field, its distinct values in order; none if bounds say nothing about them.
    values: Vec<Option<Vec<Value>>>,
}

/// What a run of changes amounts to.
pub(super) struct Net<'a> {
    keys: &'a Keys,
    /// How many older rows of each key go.
    removals: HashMap<&'a [u8], u64>,
    /// Whether each change is a row that stays.
    pub(super) stays: Vec<bool>,
}

impl Keys {
    /// `key` has indices of `fields`, which are those of the batches.
    pub(super) fn of(batches: &[RecordBatch], fields: &[Field], key: &[usize]) -> Result<Self> {
        let fields = Vec::from_iter(key.iter().map(|at| fields[*at].clone()));
        let converter = converter(&fields)?;
        let mut rows = converter.empty_rows(0, 0);
        for batch in batches {
            converter.append(&mut rows, batch.project(key).map_err(broken)?.columns()).map_err(broken)?;
        }
        let sorted = |(field, at): (&Field, &usize)| {
            // Writers differ in how they order UUIDs, and bounds leave out nulls and NaN.
            let has_order = field.kind.members().is_empty()
                && ![Type::Float, Type::Double, Type::Uuid].contains(&field.kind);
            let all: Option<Vec<_>> =
                batches.iter().map(|batch| has_order.then(|| Value::all(batch.column(*at)).ok())?).collect();
            let mut all = all?.concat();
            all.sort_unstable();
            all.dedup();
            (all.first() != Some(&Value::Null)).then_some(all)
        };
        // Two columns keep the memory small, and the first often has few values.
        let values = fields.iter().zip(key).take(2).map(sorted).collect();
        Ok(Self { fields, converter, rows, values })
    }

    /// With `has_duplicates`, a delete removes one row of its key and a write none. Otherwise both remove all.
    pub(super) fn net(&self, deletes: &[BooleanArray], has_duplicates: bool) -> Net<'_> {
        let (mut stays, mut removals) = (vec![false; self.rows.num_rows()], HashMap::default());
        let is_delete = Vec::from_iter(deletes.iter().flat_map(|some| some.values()));
        // The last change comes first, so `removals` has the deletes that are still to meet their rows.
        for row in (0..stays.len()).rev() {
            let later: &mut u64 = removals.entry(self.rows.row(row).data()).or_default();
            stays[row] = !is_delete[row] && *later == 0;
            *later = match (has_duplicates, is_delete[row]) {
                (false, _) => u64::MAX,
                (true, true) => *later + 1,
                (true, false) => later.saturating_sub(1),
            };
        }
        removals.retain(|_, count| *count > 0);
        Net { keys: self, removals, stays }
    }
}

impl Net<'_> {
    /// Whether a file's bounds allow it to have a row that goes.
    pub(super) fn may_match(&self, file: &DataFile) -> bool {
        let is_within = |(field, values): (&Field, &Option<Vec<Value>>)| {
            let [lower, upper] =
                file.bounds.each_ref().map(|of| Value::from_bytes(of.get(&field.id)?, &field.kind));
            let (Some(values), Some(lower), Some(upper)) = (values, lower, upper) else { return true };
            values.get(values.partition_point(|value| *value < lower)).is_some_and(|value| *value <= upper)
        };
        !self.removals.is_empty() && self.keys.fields.iter().zip(&self.keys.values).all(is_within)
    }

    /// The positions of the rows in a file that go, other than those in `deleted`.
    pub(super) async fn find(
        &mut self,
        table: &Table,
        task: &Task,
        deleted: &RoaringTreemap,
    ) -> Result<RoaringTreemap> {
        let (mut file, mut found) =
            (FileRows::open(table, &task.data, &self.keys.fields, 0).await?, RoaringTreemap::new());
        while let Some((start, rows)) = file.next().await? {
            for (position, key) in
                (start..).zip(&self.keys.converter.convert_columns(rows.columns()).map_err(broken)?)
            {
                if let Some(count) = self
                    .removals
                    .get_mut(key.data())
                    .filter(|count| **count > 0 && !deleted.contains(position))
                {
                    *count -= 1;
                    found.insert(position);
                }
            }
            tokio::task::yield_now().await;
        }
        Ok(found)
    }
}
