//! Applies event time in a source task: rows that are too early or too late, and the watermark.

use std::sync::Arc;

use arrow::array::{BooleanArray, RecordBatch};
use arrow::compute::{filter_record_batch, not};
use arrow::error::ArrowError;
use conveyor_model::dead_letter::RowError;
use conveyor_model::origin::NO_MARK;
use conveyor_model::plan::Late;
use conveyor_model::{Batch, Error, Result, RowCounters, Watermark};

use super::SourceTask;
use crate::codes;
use crate::event_time::latest_allowed;
use crate::operator::Failed;
use crate::operators::time_reader::times;

impl SourceTask {
    /// Records the event times of rows, and returns those that are neither too early nor dropped as late.
    pub(super) async fn apply_event_time(
        &mut self,
        batch: Batch,
        split: &Arc<str>,
        delta: &mut RowCounters,
    ) -> Result<Batch> {
        if self.events.is_none() {
            return Ok(batch);
        }
        let mut timed = self.time_reader.read(batch.rows())?;
        let batch = self.drop_ahead(batch, &mut timed, delta).await?;
        self.drop_late(batch, &timed, split, delta).await
    }

    /// Makes dead letters of the rows that `maxAhead` does not allow, and returns the others.
    async fn drop_ahead(
        &mut self,
        batch: Batch,
        timed: &mut RecordBatch,
        delta: &mut RowCounters,
    ) -> Result<Batch> {
        let Some(settings) = self.events.as_ref().map(|events| events.settings()) else { return Ok(batch) };
        let Some(latest) = latest_allowed(settings, self.worker.shared.clock.as_ref()) else {
            return Ok(batch);
        };
        let times = times(timed, &settings.column).map_err(|e| e.at(&self.info.name))?;
        if arrow::compute::max(&times).is_none_or(|newest| newest <= latest) {
            return Ok(batch);
        }
        let ahead: BooleanArray = times.iter().map(|time| Some(time > Some(latest))).collect();
        let latest = Watermark(latest);
        let failed = failed(&batch, timed, &ahead, &settings.column, |time| {
            RowError::new(
                codes::EVENT_TIME_AHEAD,
                format!("event time {time} is after {latest}, the latest that `maxAhead` allowed"),
            )
        })?;
        delta.dead_letters += self.worker.dead.typed(&self.info, failed).await?;
        *timed = not(&ahead).and_then(|others| filter_record_batch(timed, &others)).map_err(not_selected)?;
        without(&batch, &ahead)
    }

    /// Records event times and removes late rows unless they are to be kept.
    async fn drop_late(
        &mut self,
        batch: Batch,
        timed: &RecordBatch,
        split: &Arc<str>,
        delta: &mut RowCounters,
    ) -> Result<Batch> {
        let Some(events) = &mut self.events else { return Ok(batch) };
        let now_us = events.now_us(self.worker.shared.clock.as_ref());
        let Some(marks) = events.rows(split, timed, now_us).map_err(|e| e.at(&self.info.name))? else {
            return Ok(batch);
        };
        if self.source.is_in_snapshot() {
            return Ok(batch);
        }
        let settings = events.settings();
        if settings.late == Late::Keep {
            return Ok(batch.with_marks(events.needs_marks().then(|| marks.into())));
        }
        let late: BooleanArray = marks.iter().map(|&mark| Some(mark != NO_MARK)).collect();
        self.meter.count_late(late.true_count() as u64);
        if settings.late == Late::Drop {
            delta.filtered += late.true_count() as u64;
        } else {
            let allowed_ms = settings.allowed_lateness_ms;
            let failed = failed(&batch, timed, &late, &settings.column, |time| {
                RowError::new(
                    codes::LATE,
                    format!("event time {time} is more than {allowed_ms} ms before the newest of its split"),
                )
            })?;
            delta.dead_letters += self.worker.dead.typed(&self.info, failed).await?;
        }
        without(&batch, &late)
    }

    pub(super) fn sync_splits(&mut self) {
        if let Some(events) = &mut self.events {
            events.sync(&self.source.positions(), events.now_us(self.worker.shared.clock.as_ref()));
        }
    }

    /// Passes on the watermark, and whether the task is idle.
    pub(super) async fn advance(&mut self) -> Result<()> {
        let Some(events) = &mut self.events else { return Ok(()) };
        let clock = self.worker.shared.clock.as_ref();
        let now_us = events.now_us(clock);
        if let Some(time_us) = self.source.event_time_us() {
            events.reach(time_us);
        }
        events.set_unopened(self.source.unopened_event_time_us());
        events.set_unconfirmed(|split| self.source.unconfirmed_for(split));
        events.keep_active(|split| self.source.is_behind(split), now_us);
        if self.quiet && !self.draining {
            events.follow_clock(|split| self.source.is_behind(split), clock);
        }
        let (watermark, idle) = events.watermark(now_us, self.quiet);
        self.report_holding_split(now_us);
        self.worker.advance(watermark).await?;
        self.worker.set_idle(idle).await
    }

    /// Names the split for which windows wait, in the log and as a wait of the node.
    fn report_holding_split(&mut self, now_us: u64) {
        let Some(events) = &self.events else { return };
        let newest_us = self.worker.metrics.newest_event_us(events.newest_us());
        let split = events.holding_split(newest_us, |split| self.source.is_behind(split), now_us);
        if split == self.holding.as_ref().map(|(split, _)| split.as_str()) {
            return;
        }
        self.holding = split.map(|split| {
            let why = format!(
                "windows wait for `{split}`, which has no new rows; with `eventTime.idleTimeout`, they close without it"
            );
            if !std::mem::replace(&mut self.has_logged_holding, true) {
                tracing::warn!(source = %self.info.name, "{why}");
            }
            let waiting = self.worker.metrics.waits().place();
            waiting.begin(why);
            (split.to_owned(), waiting)
        });
    }
}

/// The selected rows, each with an error about its event time.
fn failed(
    batch: &Batch,
    timed: &RecordBatch,
    selected: &BooleanArray,
    column: &str,
    error: impl Fn(Watermark) -> RowError,
) -> Result<Failed> {
    let rows = batch.filter(selected).map_err(not_selected)?;
    let times = times(timed, column)?;
    let errors = selected
        .values()
        .set_indices()
        .map(|row| error(Watermark(times.value(row))).column(column))
        .collect();
    Ok(Failed { rows, errors })
}

fn without(batch: &Batch, selected: &BooleanArray) -> Result<Batch> {
    not(selected).and_then(|others| batch.filter(&others)).map_err(not_selected)
}

fn not_selected(error: ArrowError) -> Error {
    Error::runtime(codes::LATE_ROWS, "late rows cannot be selected").because(error)
}
