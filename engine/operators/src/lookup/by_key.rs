//! A bounded cache for lookup tables that are queried by key.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, BooleanArray, RecordBatch, UInt32Array};
use arrow::compute::{cast, concat_batches, filter_record_batch, take};
use arrow::datatypes::{Schema, SchemaRef};
use arrow_row::{RowConverter, SortField};
use conveyor_model::credit::cost;
use conveyor_model::dead_letter::RowError;
use conveyor_model::step::LookupStep;
use conveyor_model::{Clock, Error, Result};
use parking_lot::Mutex;

use super::super::layout::kernel;
use super::index::{Index, MISS};
use super::key::KeyTypes;
use crate::codes;
use crate::lookups::{IndexHandle, Keyed};
use crate::operator::Fetch;

/// Maximum cached keys. Exceeding it clears the whole cache.
const MOST_KEYS: usize = 1 << 16;
/// Maximum bytes of cached rows.
const MOST_BYTES: u64 = 64 << 20;

/// The keys that have made a service fail, each as the first row of its batch that has it.
type FailedKeys = Arc<Mutex<Vec<(usize, RowError)>>>;

/// One subtask's cache.
pub(super) struct ByKey {
    keyed: Keyed,
    lookup: LookupStep,
    types: KeyTypes,
    all_matches: bool,
    converter: RowConverter,
    /// The table's key columns.
    keys: SchemaRef,
    /// Keys already queried, with or without a match.
    asked: HashSet<Box<[u8]>>,
    since_us: u64,
    /// Keys of the last query.
    last_keys: usize,
    /// Set from the query for a batch until that batch is processed.
    fetched: Option<FailedKeys>,
    index: IndexHandle<Index>,
    clock: Arc<dyn Clock>,
}

impl ByKey {
    /// Creates an empty cache. `table` has the table's columns and no rows.
    pub(super) fn new(
        keyed: Keyed,
        lookup: &LookupStep,
        types: &KeyTypes,
        table: &RecordBatch,
        all_matches: bool,
        clock: Arc<dyn Clock>,
    ) -> Result<Self> {
        let schema = table.schema();
        let keys = lookup.on.iter().map(|(_, column)| schema.field_with_name(column).cloned());
        let keys = Arc::new(Schema::new(keys.collect::<Result<Vec<_>, _>>().map_err(kernel)?));
        let fields = types.types().iter().map(|to| SortField::new(to.clone())).collect();
        Ok(Self {
            converter: RowConverter::new(fields).map_err(kernel)?,
            index: IndexHandle::new(table.clone(), Index::build(lookup, types, table, all_matches)?),
            all_matches,
            lookup: lookup.clone(),
            types: types.clone(),
            since_us: clock.monotonic_us(),
            asked: HashSet::new(),
            last_keys: 0,
            fetched: None,
            keyed,
            keys,
            clock,
        })
    }

    /// The index over the cached rows.
    pub(super) fn index(&self) -> &IndexHandle<Index> {
        &self.index
    }

    /// The keys of the last query, as a multiple of those that the table answers at once. A live table has no limit.
    pub(super) fn load(&self) -> Option<f64> {
        self.keyed.as_live().is_none().then(|| self.last_keys as f64 / self.keyed.concurrency() as f64)
    }

    /// Queries the keys that are not cached, or all keys of a live table. `keys` has the common types.
    /// Fails if the keys have other types.
    pub(super) fn fetch(&mut self, keys: &[ArrayRef]) -> Result<Option<Fetch>> {
        // Even if the query took longer than `refresh`, its results serve the batch that it was made for.
        if self.fetched.is_some() {
            return Ok(None);
        }
        if let Some(table) = self.keyed.as_live() {
            let known = self.index.current().rows.schema();
            let rows = as_planned(&table.find_now(keys)?, &known, &self.lookup.table)?;
            let built = Index::build(&self.lookup, &self.types, &rows, self.all_matches)?;
            self.index.set(rows, built);
            return Ok(None);
        }
        let age_us = self.clock.monotonic_us().saturating_sub(self.since_us);
        if self.keyed.refresh().is_some_and(|refresh| u128::from(age_us) >= refresh.as_micros()) {
            self.forget()?;
        }
        let encoded = self.converter.convert_columns(keys).map_err(kernel)?;
        // Null matches nothing, so it is not queried.
        let whole = |row: usize| keys.iter().all(|column| !column.is_null(row));
        let mut new = self.news(&encoded, whole);
        if new.is_empty() {
            return Ok(None);
        }
        let full = self.asked.len() > MOST_KEYS || cost(&self.index.current().rows) > MOST_BYTES;
        if full && self.asked.len() > new.len() {
            self.forget()?;
            new = self.news(&encoded, whole);
        }
        self.last_keys = new.len();
        let (wanted, first_rows) = self.wanted(keys, new)?;
        let failed = self.fetched.insert(FailedKeys::default()).clone();
        let (keyed, lookup, types, index) =
            (self.keyed.clone(), self.lookup.clone(), self.types.clone(), self.index.clone());
        let all_matches = self.all_matches;
        Ok(Some(Box::pin(async move {
            if wanted.num_rows() == 0 {
                return Ok(());
            }
            let only_keys = LookupStep { select: Vec::new(), ..lookup.clone() };
            let asked = all_matches.then(|| Index::build(&only_keys, &types, &wanted, true)).transpose()?;
            let found = keyed.query(wanted).await?;
            failed.lock().extend(found.failed.into_iter().map(|(key, error)| (first_rows[key], error)));
            let known = index.current().rows.clone();
            let mut parts = vec![known.clone()];
            for part in &found.rows {
                let part = as_planned(part, &known.schema(), &lookup.table)?;
                parts.push(match &asked {
                    Some(asked) => only_asked(&part, asked, &lookup, &types)?,
                    None => part,
                });
            }
            let rows = concat_batches(&known.schema(), &parts).map_err(kernel)?;
            let built = Index::build(&lookup, &types, &rows, all_matches)?;
            index.set(rows, built);
            Ok(())
        })))
    }

    /// The rows of the current batch whose key has failed. Such keys are not cached, since the cause may pass.
    pub(super) fn take_failed(&mut self, keys: &[ArrayRef]) -> Result<Vec<(usize, RowError)>> {
        let failed =
            self.fetched.take().map(|failed| std::mem::take(&mut *failed.lock())).unwrap_or_default();
        if failed.is_empty() {
            return Ok(failed);
        }
        let encoded = self.converter.convert_columns(keys).map_err(kernel)?;
        let errors: HashMap<_, _> =
            failed.into_iter().map(|(row, error)| (encoded.row(row), error)).collect();
        for key in errors.keys() {
            self.asked.remove(key.data());
        }
        Ok(encoded
            .iter()
            .enumerate()
            .filter_map(|(row, key)| Some((row, errors.get(&key)?.clone())))
            .collect())
    }

    /// Marks keys as queried and returns the row of each new key's first occurrence.
    fn news(&mut self, encoded: &arrow_row::Rows, whole: impl Fn(usize) -> bool) -> Vec<u32> {
        let rows = encoded.iter().enumerate().filter(|(row, _)| whole(*row));
        let new =
            rows.filter(|(_, key)| !self.asked.contains(key.data()) && self.asked.insert(key.data().into()));
        new.map(|(row, _)| row as u32).collect()
    }

    /// Casts keys to the table's types. A key that does not fit cannot match. Also returns the row of each remaining key.
    fn wanted(&self, keys: &[ArrayRef], rows: Vec<u32>) -> Result<(RecordBatch, Vec<usize>)> {
        let rows = UInt32Array::from(rows);
        let column = |(key, field): (&ArrayRef, &Arc<arrow::datatypes::Field>)| {
            take(key, &rows, None).and_then(|key| cast(&key, field.data_type())).map_err(kernel)
        };
        let columns = keys.iter().zip(self.keys.fields()).map(column).collect::<Result<Vec<_>>>()?;
        let fits: BooleanArray =
            (0..rows.len()).map(|row| Some(columns.iter().all(|column| !column.is_null(row)))).collect();
        let nullable = self.keys.fields().iter().map(|field| field.as_ref().clone().with_nullable(true));
        let schema = Arc::new(Schema::new(nullable.collect::<Vec<_>>()));
        let wanted = RecordBatch::try_new(schema, columns).and_then(|all| filter_record_batch(&all, &fits));
        Ok((wanted.map_err(kernel)?, fits.values().set_indices().map(|at| rows.value(at) as usize).collect()))
    }

    fn forget(&mut self) -> Result<()> {
        let none = self.index.current().rows.slice(0, 0);
        let built = Index::build(&self.lookup, &self.types, &none, self.all_matches)?;
        self.index.set(none, built);
        self.asked.clear();
        self.since_us = self.clock.monotonic_us();
        Ok(())
    }
}

/// Leaves out rows of other keys: a later query may return them again, and they would count as further matches.
fn only_asked(
    part: &RecordBatch,
    asked: &Index,
    lookup: &LookupStep,
    types: &KeyTypes,
) -> Result<RecordBatch> {
    let keys: Vec<_> = lookup.on.iter().map(|(_, column)| part[column.as_str()].clone()).collect();
    let keep: BooleanArray = asked.probe(&types.fit(&keys)?)?.iter().map(|&row| Some(row != MISS)).collect();
    filter_record_batch(part, &keep).map_err(kernel)
}

/// Selects the planned columns from a query result.
fn as_planned(part: &RecordBatch, schema: &SchemaRef, table: &str) -> Result<RecordBatch> {
    let column = |field: &Arc<arrow::datatypes::Field>| {
        let column =
            part.column_by_name(field.name()).filter(|column| column.data_type() == field.data_type());
        column.cloned().ok_or_else(|| {
            let why = format!(
                "table `{table}` answered without the column `{}` as {}",
                field.name(),
                field.data_type()
            );
            Error::bad_input(codes::LOOKUP_COLUMN_MISSING, why)
        })
    };
    let columns = schema.fields().iter().map(column).collect::<Result<Vec<_>>>()?;
    RecordBatch::try_new(schema.clone(), columns).map_err(kernel)
}
