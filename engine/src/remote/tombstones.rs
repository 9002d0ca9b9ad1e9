//! Passes tombstones around a service, on their way to a `table` or an as-of join.
//!
//! The service gets neither tombstones nor hidden columns. Each row of its answer gets the hidden columns of its input row,
//! and the tombstones return to their places as rows of nulls.

use std::sync::Arc;

use arrow::array::{AsArray as _, RecordBatch, UInt32Array, new_null_array};
use arrow::compute::{concat_batches, take, take_record_batch};
use arrow::datatypes::SchemaRef;
use arrow::error::ArrowError;
use async_trait::async_trait;
use conveyor_model::Batch;
use conveyor_model::message::TOMBSTONE;
use conveyor_model::transform::{Answer, CallError, Limits, Transform};

use crate::operators::kernel;

pub(super) struct WithTombstones {
    pub(super) service: Arc<dyn Transform>,
    /// The input columns that the service gets.
    pub(super) reads: Vec<usize>,
    /// The columns that the service returns.
    pub(super) returned: SchemaRef,
    /// The returned columns, followed by the hidden ones.
    pub(super) output: SchemaRef,
}

impl WithTombstones {
    /// Merges the answer to the rows at `sent` with the rows at `tombstones`, in the order of `input`.
    fn merged(
        &self,
        input: &RecordBatch,
        answer: Answer,
        sent: &UInt32Array,
        tombstones: &[u32],
    ) -> Result<Answer, ArrowError> {
        let input_row = |index: u32| {
            let row = sent.values().get(index as usize).copied();
            row.ok_or_else(|| ArrowError::ComputeError(format!("the row {index} was not sent")))
        };
        let fields = self.returned.fields().iter();
        let nulls = fields.map(|field| new_null_array(field.data_type(), tombstones.len()));
        let mut parts = vec![RecordBatch::try_new(self.returned.clone(), nulls.collect())?];
        let mut sources = tombstones.to_vec();
        for (rows, indices) in answer.rows {
            parts.push(rows);
            for index in indices.values() {
                sources.push(input_row(*index)?);
            }
        }
        let mut order = Vec::from_iter(0..sources.len() as u32);
        order.sort_by_key(|row| sources[*row as usize]);
        let sources = UInt32Array::from_iter_values(order.iter().map(|row| sources[*row as usize]));

        let rows = concat_batches(&self.returned, &parts)?;
        let mut columns = take_record_batch(&rows, &UInt32Array::from(order))?.columns().to_vec();
        for hidden in &self.output.fields()[columns.len()..] {
            columns.push(take(input.column(input.schema().index_of(hidden.name())?), &sources, None)?);
        }
        let failed = answer.failed.into_iter().map(|(index, error)| Ok((input_row(index)?, error)));
        Ok(Answer {
            rows: vec![(RecordBatch::try_new(self.output.clone(), columns)?, sources)],
            failed: failed.collect::<Result<_, ArrowError>>()?,
        })
    }
}

#[async_trait]
impl Transform for WithTombstones {
    fn limits(&self) -> Limits {
        self.service.limits()
    }

    async fn call(&self, input: &Batch) -> Result<Answer, CallError> {
        let failed = |error: ArrowError| CallError::Failed(kernel(error));
        let flags = input.rows().column_by_name(TOMBSTONE).and_then(|flags| flags.as_boolean_opt());
        let is_tombstone = |row: &u32| flags.is_some_and(|flags| flags.value(*row as usize));
        let (tombstones, sent): (Vec<u32>, Vec<u32>) = (0..input.num_rows() as u32).partition(is_tombstone);
        let sent = UInt32Array::from(sent);
        // A call without any rows probes the service.
        let answer = if sent.is_empty() && !tombstones.is_empty() {
            Answer::default()
        } else {
            let rows = input.take(&sent).map_err(failed)?;
            let columns = rows.rows().project(&self.reads).map_err(failed)?;
            self.service.call(&rows.with_rows(columns)).await?
        };
        self.merged(input.rows(), answer, &sent, &tombstones).map_err(failed)
    }
}
