//! The event times of a step's input, and the rows that it refuses for them.

use arrow::array::{Array, ArrayRef, BooleanArray, Int64Array, RecordBatch};
use arrow::buffer::{BooleanBuffer, ScalarBuffer};
use arrow::datatypes::Schema;
use conveyor_model::dead_letter::RowError;
use conveyor_model::step::Step;
use conveyor_model::windows::{OnLate, Retention, TimeColumn};
use conveyor_model::{Batch, Result, Watermark};

use crate::codes;
use crate::event_time::micros;
use crate::failed::Failed;
use crate::labels::is_replayed;
use crate::layout::{kernel, no_such_column};
use crate::operator::Emitter;

/// Reads the event times of one input.
#[derive(Debug, Clone)]
pub(crate) struct EventTimes {
    index: usize,
    time: TimeColumn,
    retention: Retention,
}

impl EventTimes {
    /// Fails with `plan-mismatch` if `schema` lacks the column.
    pub(crate) fn new(step: &Step, schema: &Schema, time: &TimeColumn, retention: Retention) -> Result<Self> {
        let index = schema.index_of(&time.column).map_err(|_| no_such_column(step, &time.column))?;
        Ok(Self { index, time: time.clone(), retention })
    }

    /// The event times as they are in the rows.
    pub(crate) fn column<'r>(&self, rows: &'r RecordBatch) -> &'r ArrayRef {
        rows.column(self.index)
    }

    /// The event times in microseconds.
    /// Fails if the column is of another type than planned.
    pub(crate) fn read(&self, rows: &RecordBatch) -> Result<Int64Array> {
        let times = micros(rows.column(self.index))?;
        Ok(if self.time.is_window_end { times.unary(|end| end.saturating_sub(1)) } else { times })
    }

    /// Fails or drops the rows that have no time or are late, and returns the others with their times.
    ///
    /// `is_late` gets a row's time and the later of its mark and `watermark`, only if the time is before that.
    pub(crate) fn admit(
        &self,
        batch: Batch,
        watermark: Watermark,
        mut is_late: impl FnMut(i64, i64) -> bool,
        out: &mut Emitter,
    ) -> Result<(Batch, ScalarBuffer<i64>)> {
        let (times, marks) = (self.read(batch.rows())?, batch.origin().marks());
        let values = times.values();
        let mut good =
            times.nulls().map_or_else(|| BooleanBuffer::new_set(times.len()), |n| n.inner().clone());
        if self.retention.by_watermark {
            good = &good
                & &BooleanBuffer::collect_bool(times.len(), |row| {
                    let limit = marks.map_or(watermark.0, |marks| marks[row].max(watermark.0));
                    values[row] >= limit || !is_late(values[row], limit)
                });
        }
        let refused = times.len() - good.count_set_bits();
        if refused == 0 {
            return Ok((batch, values.clone()));
        }
        out.late((refused - times.null_count()) as u64);
        let mut failed = Failed::default();
        let has_replayed = batch.origin().segments().iter().any(|segment| is_replayed(&segment.split));
        for row in (!&good).set_indices() {
            match self.retention.on_late {
                _ if batch.rows().column(self.index).is_null(row) => failed.add_row(row, || self.null()),
                _ if times.is_null(row) => failed.add_row(row, || self.out_of_range()),
                OnLate::Drop if !has_replayed || !is_replayed(&batch.origin().get(row).split) => {
                    out.filtered(1)
                }
                OnLate::Dlq | OnLate::Drop => failed.add_row(row, || self.late(values[row])),
            }
        }
        failed.report(&batch, out)?;
        let times = good.set_indices().map(|row| values[row]).collect();
        Ok((batch.filter(&BooleanArray::new(good, None)).map_err(kernel)?, times))
    }

    fn null(&self) -> RowError {
        RowError::new(codes::EVENT_TIME_NULL, "the event time is null").column(&self.time.column)
    }

    /// It does not name the watermark, which may depend on timing.
    fn late(&self, time: i64) -> RowError {
        let message =
            format!("the event time {} is too far behind the watermark for this step", Watermark(time));
        RowError::new(codes::LATE, message).column(&self.time.column)
    }

    /// The error of a row whose window has a bound that is no timestamp.
    pub(crate) fn out_of_range(&self) -> RowError {
        let message = "the event time or a bound of its window is beyond the range of timestamps";
        RowError::new(codes::EVENT_TIME_RANGE, message).column(&self.time.column)
    }
}
