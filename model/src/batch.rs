//! A batch: Arrow rows together with where each of them came from.

use arrow_array::{Array, ArrayRef, BooleanArray, RecordBatch, RecordBatchOptions, UInt32Array};
use arrow_buffer::ScalarBuffer;
use arrow_schema::{ArrowError, SchemaRef};
use arrow_select::{concat::concat_batches, filter::filter_record_batch};

use crate::dropped::Unplanned;
use crate::gather;
use crate::origin::Origin;
use crate::telemetry::Trace;

/// Target number of rows in a batch.
pub const BATCH_ROWS: usize = 8192;

/// Columns of equal length and the origin of each row.
///
/// `rows.num_rows() == origin.len()` always holds.
#[derive(Debug, Clone)]
pub struct Batch {
    rows: RecordBatch,
    origin: Origin,
    unplanned: Option<Box<Unplanned>>,
    trace: Trace,
}

impl Batch {
    /// Combines rows with their origin.
    ///
    /// # Panics
    /// If their lengths differ, which is a bug in the operator.
    pub fn new(rows: RecordBatch, origin: Origin) -> Self {
        assert_eq!(rows.num_rows(), origin.len(), "a batch and its origin must have the same number of rows");
        Self { rows, origin, unplanned: None, trace: Trace::default() }
    }

    /// Sets the spans that last handled these rows. Batches derived from this one inherit them.
    #[must_use]
    pub fn with_trace(self, trace: Trace) -> Self {
        Self { trace, ..self }
    }

    /// See [`Batch::with_trace`].
    pub fn trace(&self) -> &Trace {
        &self.trace
    }

    /// Records, for a batch that a source returns, the values of its records that were not read. Batches derived
    /// from this one do not inherit the counts.
    #[must_use]
    pub fn with_unplanned(self, unplanned: Unplanned) -> Self {
        Self { unplanned: (!unplanned.is_empty()).then(|| Box::new(unplanned)), ..self }
    }

    /// The counts given to [`Batch::with_unplanned`], unless all are zero.
    pub fn unplanned(&self) -> Option<&Unplanned> {
        self.unplanned.as_deref()
    }

    /// The columns.
    pub fn rows(&self) -> &RecordBatch {
        &self.rows
    }

    /// Where the rows came from.
    pub fn origin(&self) -> &Origin {
        &self.origin
    }

    /// Splits the batch into its rows and their origin.
    pub fn into_parts(self) -> (RecordBatch, Origin) {
        (self.rows, self.origin)
    }

    /// The schema of the columns.
    pub fn schema(&self) -> SchemaRef {
        self.rows.schema()
    }

    /// Number of rows.
    pub fn num_rows(&self) -> usize {
        self.rows.num_rows()
    }

    /// Whether there are no rows.
    pub fn is_empty(&self) -> bool {
        self.num_rows() == 0
    }

    /// Replaces the columns, keeping the origin.
    ///
    /// # Panics
    /// If the number of rows differs.
    #[must_use]
    pub fn with_rows(self, rows: RecordBatch) -> Self {
        Self::new(rows, self.origin).with_trace(self.trace)
    }

    /// Replaces the marks of the rows, as [`Origin::with_marks`] does.
    #[must_use]
    pub fn with_marks(self, marks: Option<ScalarBuffer<i64>>) -> Self {
        Self { origin: self.origin.with_marks(marks), ..self }
    }

    /// Replaces the sequence numbers of the rows, as [`Origin::with_sequence`] does.
    #[doc(hidden)]
    #[must_use]
    pub fn with_sequence(self, sequence: Option<ScalarBuffer<u64>>) -> Self {
        Self { origin: self.origin.with_sequence(sequence), ..self }
    }

    /// Rows `offset .. offset + length`, without a copy.
    #[must_use]
    pub fn slice(&self, offset: usize, length: usize) -> Self {
        Self::new(self.rows.slice(offset, length), self.origin.slice(offset, length))
            .with_trace(self.trace.clone())
    }

    /// The rows where `keep` is true; null counts as false.
    ///
    /// # Errors
    /// If the mask's length differs from the batch's.
    pub fn filter(&self, keep: &BooleanArray) -> Result<Self, ArrowError> {
        let rows = filter_record_batch(&self.rows, keep)?;
        let origin = match keep.nulls() {
            Some(nulls) => self.origin.filter(&(keep.values() & nulls.inner())),
            None => self.origin.filter(keep.values()),
        };
        Ok(Self { rows, origin, unplanned: None, trace: self.trace.clone() })
    }

    /// The rows at `indices`, which may repeat.
    ///
    /// # Errors
    /// If an index is out of bounds.
    pub fn take(&self, indices: &UInt32Array) -> Result<Self, ArrowError> {
        let columns = self.rows.columns().iter().map(|column| gather::take(column, indices));
        let rows = record_batch(self.rows.schema(), columns.collect::<Result<_, _>>()?, indices.len())?;
        Ok(Self {
            rows,
            origin: self.origin.take(indices.values()),
            unplanned: None,
            trace: self.trace.clone(),
        })
    }

    /// Concatenates `parts` into one batch.
    ///
    /// # Errors
    /// If a part's schema is not `schema`.
    pub fn concat(schema: &SchemaRef, parts: &[Batch]) -> Result<Self, ArrowError> {
        let rows = concat_batches(schema, parts.iter().map(|b| &b.rows))?;
        let trace = parts.iter().flat_map(|b| b.trace.spans()).copied().collect();
        Ok(Self { rows, origin: Origin::concat(parts.iter().map(|b| &b.origin)), unplanned: None, trace })
    }
}

/// Builds a record batch that keeps its number of rows even if it has no columns.
pub fn record_batch(
    schema: SchemaRef,
    columns: Vec<ArrayRef>,
    rows: usize,
) -> Result<RecordBatch, ArrowError> {
    RecordBatch::try_new_with_options(schema, columns, &RecordBatchOptions::new().with_row_count(Some(rows)))
}

/// The mask with false for null.
pub fn only_true(mask: &BooleanArray) -> BooleanArray {
    match mask.nulls() {
        Some(nulls) => BooleanArray::new(mask.values() & nulls.inner(), None),
        None => mask.clone(),
    }
}
