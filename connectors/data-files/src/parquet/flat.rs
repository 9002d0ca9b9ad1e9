//! The fast path of the reader, for flat columns in the plain and dictionary encodings.
//!
//! It converts a dictionary to its Arrow type once, and filters codes before it looks them up. The library still parses, checks and
//! decompresses pages. Whatever fails or panics here is read again by the library, which words the errors.

mod column;
mod hybrid;
mod plain;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use arrow::array::{ArrayRef, BooleanArray, Int64Array, RecordBatch};
use arrow::compute::FilterBuilder;
use arrow::datatypes::{DataType, Field, Schema};
use arrow::error::ArrowError;
use conveyor_formats::columnar::ROW;
use parquet::arrow::arrow_reader::ArrowReaderMetadata;
use parquet::arrow::async_reader::AsyncFileReader;
use parquet::errors::{ParquetError, Result};

use self::column::Column;

/// Says which rows to keep, from the columns that it needs.
pub type Test = Box<dyn Fn(RecordBatch) -> Result<BooleanArray, ArrowError> + Send>;

/// What to read. Columns are named by their index at the top level.
pub struct Scan {
    /// Row groups, each with the number of its first row.
    pub groups: Vec<(usize, u64)>,
    /// The columns of the result. [`ROW`] follows them.
    pub columns: Vec<usize>,
    /// The columns for `test`, which is not called if there are none.
    pub tested: Vec<usize>,
    /// The filter.
    pub test: Test,
    /// Rows to decode at once.
    pub batch_rows: usize,
}

/// Reads row groups batch by batch.
pub struct FlatReader<R> {
    bytes: R,
    file: ArrowReaderMetadata,
    scan: Scan,
    /// The leaf of each column that is needed.
    leaves: BTreeMap<usize, usize>,
    /// The current row group, its rows that are left, and the columns that were fetched so far.
    group: (usize, u64),
    left: Range<usize>,
    open: BTreeMap<usize, Column>,
}

fn declined() -> ParquetError {
    ParquetError::General("only the library reads this".to_owned())
}

impl<R: AsyncFileReader> FlatReader<R> {
    /// `None` if only the library can read one of the columns.
    pub fn new(bytes: R, file: ArrowReaderMetadata, mut scan: Scan) -> Option<Self> {
        let stored = file.parquet_schema();
        let all = BTreeMap::from_iter(
            (0..stored.num_columns()).map(|leaf| (stored.get_column_root_idx(leaf), leaf)),
        );
        let leaf = |&root: &usize| {
            let (leaf, field) = (*all.get(&root)?, file.schema().field(root));
            let mut groups = scan.groups.iter().map(|(group, _)| file.metadata().row_group(*group));
            let is_known = stored.column(leaf).path().parts() == [field.name().as_str()]
                && groups.all(|group| Column::reads(group.column(leaf), group.num_rows(), field.data_type()));
            is_known.then_some((root, leaf))
        };
        let leaves = scan.columns.iter().chain(&scan.tested).map(leaf).collect::<Option<_>>()?;
        scan.groups.reverse();
        Some(Self { bytes, file, scan, leaves, group: (0, 0), left: 0..0, open: BTreeMap::new() })
    }

    /// The next rows; never an empty batch. After a call that failed or was cancelled, the next one may fail too.
    pub async fn next(&mut self) -> Result<Option<RecordBatch>> {
        loop {
            if self.left.is_empty() {
                self.open.clear();
                let Some(group) = self.scan.groups.pop() else { return Ok(None) };
                (self.group, self.left) =
                    (group, 0..self.file.metadata().row_group(group.0).num_rows().try_into()?);
                continue;
            }
            let rows = self.left.start..self.left.end.min(self.left.start + self.scan.batch_rows);
            let batch = self.read(rows.clone()).await?;
            self.left.start = rows.end;
            if batch.is_some() {
                return Ok(batch);
            }
        }
    }

    /// `None` if no row passes the test. The other columns are not even fetched before one does.
    async fn read(&mut self, rows: Range<usize>) -> Result<Option<RecordBatch>> {
        let (schema, mut tested, mut filter) = (self.file.schema().clone(), BTreeMap::new(), None);
        if !self.scan.tested.is_empty() {
            self.fetch(self.scan.tested.clone()).await?;
            for (root, column) in self.open.iter_mut().filter(|(root, _)| self.scan.tested.contains(root)) {
                tested.insert(*root, column.read(rows.clone(), None).ok_or_else(declined)?);
            }
            let named = tested.iter().map(|(root, values)| (schema.field(*root).name(), values.clone()));
            let kept =
                FilterBuilder::new(&(self.scan.test)(RecordBatch::try_from_iter(named)?)?).optimize().build();
            if kept.count() == 0 {
                return Ok(None);
            }
            filter = Some(kept);
        }
        self.fetch(self.scan.columns.clone()).await?;
        let kept =
            |values: ArrayRef| filter.as_ref().map_or(Ok(values.clone()), |filter| filter.filter(&values));
        let mut columns = Vec::with_capacity(self.scan.columns.len() + 1);
        for root in &self.scan.columns {
            columns.push(match tested.remove(root) {
                Some(values) => kept(values)?,
                None => self
                    .open
                    .get_mut(root)
                    .and_then(|column| column.read(rows.clone(), filter.as_ref()))
                    .ok_or_else(declined)?,
            });
        }
        let first = i64::try_from(self.group.1)?;
        columns.push(kept(Arc::new(Int64Array::from(Vec::from_iter(
            first + rows.start as i64..first + rows.end as i64,
        ))))?);
        let fields = self.scan.columns.iter().map(|root| schema.fields()[*root].clone()).chain([Field::new(
            ROW,
            DataType::Int64,
            false,
        )
        .into()]);
        Ok(Some(RecordBatch::try_new(Arc::new(Schema::new(Vec::from_iter(fields))), columns)?))
    }

    async fn fetch(&mut self, mut roots: Vec<usize>) -> Result<()> {
        roots.retain(|root| !self.open.contains_key(root));
        let chunk = |root: &usize| self.file.metadata().row_group(self.group.0).column(self.leaves[root]);
        let ranges = roots
            .iter()
            .map(|root| chunk(root).byte_range())
            .map(|(start, length)| start..start + length)
            .collect();
        for (bytes, root) in self.bytes.get_byte_ranges(ranges).await?.into_iter().zip(&roots) {
            self.open
                .insert(*root, Column::new(bytes, chunk(root), self.file.schema().field(*root).data_type())?);
        }
        Ok(())
    }
}
