//! Turns finished groups into output rows, or into dead letters if a sum or an expression fails.

use std::ops::Range;

use arrow::array::{ArrayRef, BooleanArray, Int64Array};
use arrow::compute::{cast, nullif};
use conveyor_model::windows::Emit;
use conveyor_model::{Batch, Origin, Result};

use super::functions::overflow;
use super::{Compiled, Table};
use crate::failed::Failed;
use crate::layout::{conform, kernel};
use crate::operator::Emitter;
use crate::partition::hash_key;
use crate::window::identity;

/// Consecutive groups of a table.
pub(super) struct Part {
    pub(super) groups: Range<usize>,
    /// The table's key columns.
    pub(super) keys: Vec<ArrayRef>,
}

impl Compiled {
    pub(super) fn part(&self, table: &Table, groups: Range<usize>) -> Result<Part> {
        let keys = table.groups.keys(groups.clone())?;
        Ok(Part { groups, keys })
    }

    /// The identities of results follow from their keys and the starts of their windows.
    fn origin(&self, table: &Table, part: &Part, starts: Option<Int64Array>) -> Origin {
        let (encoder, key, rows) =
            (self.key_encoder.clone(), part.keys[..self.key_fields.len()].to_vec(), part.groups.len());
        let positions = move || {
            let hashes = if key.is_empty() {
                vec![hash_key(&[]); rows]
            } else {
                encoder.hash_columns(&key).expect("a table has the types of its key")
            };
            let start = |row| starts.as_ref().map_or(0, |starts| starts.value(row) as u64);
            hashes.into_iter().enumerate().map(|(row, hash)| identity::combine(hash, start(row))).collect()
        };
        let counts = table.rows[part.groups.clone()].iter().map(|rows| *rows as u32);
        match self.grouping.emit {
            Emit::Updates => identity::results(&self.name, positions(), Some(counts.collect())),
            Emit::Final => identity::lazy_results(&self.name, rows, positions),
        }
    }

    /// Emits the groups of a part, or `only` some. `bounds` has the start and the end of each one's window.
    pub(super) fn emit(
        &self,
        table: &Table,
        part: &Part,
        bounds: Option<[Int64Array; 2]>,
        only: Option<&BooleanArray>,
        out: &mut Emitter,
    ) -> Result<()> {
        let mut columns = part.keys[..self.key_fields.len()].to_vec();
        for bound in bounds.iter().flatten() {
            columns.push(cast(bound, self.output.field(columns.len()).data_type()).map_err(kernel)?);
        }
        let (leading, mut failed) = (columns.len(), Failed::default());
        for (column, call) in table.columns.iter().zip(self.aggregates.calls()) {
            let (values, overflows) = column.finish(part.groups.clone())?;
            for (row, exact) in
                overflows.into_iter().filter(|(row, _)| only.is_none_or(|only| only.value(*row)))
            {
                let row = only.map_or(row, |only| only.slice(0, row).true_count());
                failed.add_row(row, || overflow(call, &exact));
            }
            columns.push(values);
        }
        let origin = self.origin(table, part, bounds.map(|[starts, _]| starts));
        let mut values = Batch::new(conform(self.aggregates.values(), columns, part.groups.len())?, origin);
        if let Some(only) = only {
            values = values.filter(only).map_err(kernel)?;
        }

        let mut columns = values.rows().columns()[..leading].to_vec();
        for (entry, field) in self.aggregates.fields().iter().enumerate() {
            let mut evaluated = self.aggregates.results()[entry].evaluate(values.rows());
            // An expression such as `coalesce` must not give a value for a call that has missed rows.
            let calls = self.aggregates.calls_of(entry);
            for missed in calls.filter_map(|call| table.columns[call].incomplete_among(part.groups.clone())) {
                let missed = match only {
                    Some(only) => only.values().set_indices().map(|row| missed.value(row)).collect(),
                    None => missed,
                };
                evaluated.failures.retain(|(row, _)| !missed.value(*row));
                evaluated.values =
                    nullif(&evaluated.values, &BooleanArray::new(missed, None)).map_err(kernel)?;
            }
            evaluated
                .failures
                .into_iter()
                .for_each(|(row, e)| failed.add_row(row, || e.column(field.name())));
            columns.push(evaluated.values);
        }
        let rows = conform(&self.output, columns, values.num_rows())?;
        out.produced(rows.num_rows() as u64);
        let (good, _) = failed.part(values.with_rows(rows), Vec::new(), out)?;
        out.emit(good);
        Ok(())
    }
}
