//! `lookup`: enriches rows from a table, through an index that is refreshed in the background.

mod by_key;
mod index;
mod key;
mod matches;

use arrow::array::{Array, ArrayRef, BooleanArray, RecordBatch, UInt32Array, new_null_array};
use arrow::buffer::{BooleanBuffer, NullBuffer};
use arrow::compute::take;
use arrow::datatypes::DataType;
use conveyor_model::dead_letter::RowError;
use conveyor_model::step::{LookupStep, OnMiss, Step};
use conveyor_model::{Batch, Error, Result, RowRef};

use self::by_key::ByKey;
use self::index::{Index, MISS};
use self::key::KeyTypes;
use self::matches::Matches;
use super::failed::{Failed, describe};
use super::layout::{Layout, column_index, kernel};
use super::selected::Selected;
use crate::codes;
use crate::lookups::IndexHandle;
use crate::operator::{BuildContext, Emitter, Fetch, Operator};
use crate::tombstone::is_tombstone;

/// Looks every row's key up in the newest version of the table.
pub(super) struct Lookup {
    step: LookupStep,
    /// The row's key columns.
    keys: Vec<usize>,
    types: KeyTypes,
    index: IndexHandle<Index>,
    /// Fills the index on demand if the table is queried by key.
    by_key: Option<ByKey>,
    selected: Selected,
    layout: Layout,
    name: String,
    all_matches: bool,
    pending: Option<Matches>,
    /// The row that was numbered last.
    last: Option<RowRef>,
}

impl Lookup {
    /// The operator of `step`.
    /// Fails if the table lacks a column, its key has another type than the row's, or two of its rows have one key
    /// without `all_matches`.
    pub(super) fn new(
        step: &Step,
        lookup: &LookupStep,
        all_matches: bool,
        context: &BuildContext<'_>,
    ) -> Result<Self> {
        let table = context.lookups.rows(&lookup.table).map_err(|e| e.at(&step.name))?;
        let keys = lookup.on.iter().map(|(row, _)| column_index(step, row)).collect::<Result<Vec<_>>>()?;
        let row_types: Vec<_> = keys.iter().map(|&i| step.input.field(i).data_type().clone()).collect();
        let types = KeyTypes::new(lookup, &row_types, table.schema_ref()).map_err(|e| e.at(&step.name))?;
        let selected = Selected::new(step, &lookup.result, selected_columns(step, lookup, &table)?)?;
        let of = (&lookup.on, &types, &lookup.select, all_matches);
        let by_key = context
            .lookups
            .keyed(lookup)
            .map(|keyed| ByKey::new(keyed, lookup, &types, &table, all_matches, context.clock.clone()))
            .transpose()?;
        let index = match &by_key {
            Some(by_key) => by_key.index().clone(),
            None => {
                let (types, lookup) = (types.clone(), lookup.clone());
                context.lookups.index(&lookup.table.clone(), format!("{of:?}"), move |rows| {
                    Index::build(&lookup, &types, rows, all_matches)
                })?
            }
        };
        let layout = Layout::new(step, &selected.made)?;
        Ok(Self {
            step: lookup.clone(),
            keys,
            types,
            index,
            by_key,
            selected,
            layout,
            name: step.name.clone(),
            all_matches,
            pending: None,
            last: None,
        })
    }

    fn emit(&self, index: &Index, batch: Batch, found: Vec<u32>, out: &mut Emitter) -> Result<()> {
        let made = self.gather(index, found)?;
        let rows = self.layout.assemble(batch.rows(), &made)?;
        out.emit(batch.with_rows(rows));
        Ok(())
    }

    /// Columns of the table at `found`; null where there is no match.
    fn gather(&self, index: &Index, found: Vec<u32>) -> Result<Vec<ArrayRef>> {
        let hits =
            found.contains(&MISS).then(|| found.iter().map(|&row| row != MISS).collect::<NullBuffer>());
        let rows = found.len();
        let columns: Vec<ArrayRef> = if index.is_empty() {
            index.columns().iter().map(|c| new_null_array(c.data_type(), rows)).collect()
        } else {
            // A null index is never dereferenced, but must still be in bounds.
            let at: Vec<u32> = if hits.is_some() {
                found.into_iter().map(|row| if row == MISS { 0 } else { row }).collect()
            } else {
                found
            };
            let at = UInt32Array::new(at.into(), hits.clone());
            index.columns().iter().map(|c| take(c, &at, None)).collect::<Result<_, _>>().map_err(kernel)?
        };
        self.selected.arrange(columns, hits, rows)
    }

    /// Handles rows without a match; returns the remaining rows and their matches.
    fn settle(&self, batch: Batch, found: Vec<u32>, out: &mut Emitter) -> Result<(Batch, Vec<u32>)> {
        let is_tombstone = is_tombstone(batch.rows());
        let is_miss = |row: usize| found[row] == MISS && !is_tombstone(row);
        let missing = || (0..found.len()).filter(|row| is_miss(*row));
        let misses = missing().count();
        if misses == 0 || self.step.on_miss == OnMiss::Keep {
            return Ok((batch, found));
        }
        match self.step.on_miss {
            OnMiss::Keep => {}
            OnMiss::Drop => out.filtered(misses as u64),
            OnMiss::Fail => return Err(self.stop(&batch, missing().next().unwrap_or_default())),
            OnMiss::Dlq => {
                let mut failed = Failed::default();
                failed.add(missing().map(|row| (row, self.miss(batch.rows(), row))).collect());
                failed.report(&batch, out)?;
            }
        }
        let hit = BooleanArray::new(BooleanBuffer::collect_bool(found.len(), |row| !is_miss(row)), None);
        let found = hit.values().set_indices().map(|row| found[row]).collect();
        Ok((batch.filter(&hit).map_err(kernel)?, found))
    }

    fn miss(&self, rows: &RecordBatch, row: usize) -> RowError {
        let columns: Vec<_> = self.keys.iter().map(|&i| rows.column(i).clone()).collect();
        let key = key::describe(self.step.on.iter().map(|(_, table)| table.as_str()), &columns, row);
        let message = format!("no row of table `{}` has {key}", self.step.table);
        let error = RowError::new(codes::LOOKUP_MISS, message);
        match self.step.on.as_slice() {
            [(column, _)] => error.column(column),
            _ => error,
        }
    }

    fn stop(&self, batch: &Batch, row: usize) -> Error {
        let at = batch.origin().get(row);
        let text = describe(batch.rows(), row);
        Error::runtime(codes::LOOKUP_MISS, format!("{}: {text}", self.miss(batch.rows(), row).message))
            .at(&self.name)
            .in_split(&at.split)
            .at_position(at.position)
            .help("add the row to the table, or set `onMiss` to `keep`, `drop` or `dlq`")
    }
}

impl Operator for Lookup {
    fn fetch_load(&self) -> Option<f64> {
        self.by_key.as_ref().and_then(ByKey::load)
    }

    fn fetch(&mut self, batch: &Batch) -> Result<Option<Fetch>> {
        let Some(by_key) = &mut self.by_key else { return Ok(None) };
        let keys: Vec<_> = self.keys.iter().map(|&i| batch.rows().column(i).clone()).collect();
        by_key.fetch(&self.types.fit(&keys)?)
    }

    fn on_batch(&mut self, batch: Batch, out: &mut Emitter) -> Result<()> {
        let current = self.index.current();
        let keys: Vec<_> = self.keys.iter().map(|&i| batch.rows().column(i).clone()).collect();
        let (keys, mut failed) = (self.types.fit(&keys)?, Failed::default());
        if let Some(by_key) = &mut self.by_key {
            failed.add(by_key.take_failed(&keys)?);
        }
        let (batch, keys) = failed.part(batch, keys, out)?;
        let found = current.index.probe(&keys)?;
        let (batch, found) = self.settle(batch, found, out)?;
        if batch.is_empty() {
            return Ok(());
        }
        if self.all_matches {
            self.pending = Some(Matches::new(current, batch, found));
            return self.next_part(out);
        }
        self.emit(&current.index, batch, found, out)
    }

    fn has_more(&self) -> bool {
        self.pending.is_some()
    }

    fn next_part(&mut self, out: &mut Emitter) -> Result<()> {
        let Some(mut matches) = self.pending.take() else { return Ok(()) };
        let (batch, found) = matches.next_part(&mut self.last, out)?;
        self.emit(&matches.table.index, batch, found, out)?;
        self.pending = (!matches.is_done()).then_some(matches);
        Ok(())
    }
}

/// Names and types of the columns that the lookup selects.
fn selected_columns(
    step: &Step,
    lookup: &LookupStep,
    table: &RecordBatch,
) -> Result<Vec<(String, DataType)>> {
    let mut made = Vec::with_capacity(lookup.select.len());
    for (name, column) in &lookup.select {
        let schema = table.schema_ref();
        let field = schema.field_with_name(column).map_err(|_| {
            Error::bad_input(
                codes::LOOKUP_COLUMN_MISSING,
                format!("table `{}` has no column `{column}`", lookup.table),
            )
            .at(&step.name)
        })?;
        made.push((name.clone(), field.data_type().clone()));
    }
    Ok(made)
}
