//! The span of a stage's work on one batch.

use std::sync::Arc;

use conveyor_model::Batch;
use conveyor_model::telemetry::{Span, SpanContext, Stage, Trace, exporter};

use super::stage::TaskClock;

/// A span that has begun, if the batch is sampled. One that is dropped without [`OpenSpan::end`] is recorded as failed.
#[must_use]
pub(crate) struct OpenSpan {
    trace: Trace,
    /// With its clock, and the monotonic time of its start.
    recorded: Option<Box<(Span, TaskClock, u64)>>,
}

impl OpenSpan {
    /// Begins the span `context` at `ago_us` before now. Without a context, `parents` are passed on as they are, so
    /// that a process that exports nothing does not end a trace.
    pub(super) fn begin(
        context: Option<SpanContext>,
        parents: &Trace,
        stage: &Arc<Stage>,
        clock: &TaskClock,
        rows_in: u64,
        ago_us: u64,
    ) -> Self {
        let Some(context) = context else { return Self { trace: parents.clone(), recorded: None } };
        let span = Span {
            context,
            parents: parents.clone(),
            stage: stage.clone(),
            start_us: clock.wall_us().saturating_sub_unsigned(ago_us),
            duration_us: 0,
            rows_in,
            rows_out: 0,
            rows_failed: 0,
            completed: false,
        };
        let recorded = Some(Box::new((span, clock.clone(), clock.now_us().saturating_sub(ago_us))));
        Self { trace: Trace::from_iter([context]), recorded }
    }

    /// The trace of the rows that result.
    pub(crate) fn trace(&self) -> &Trace {
        &self.trace
    }

    /// Gives a batch that trace.
    pub(crate) fn mark(&self, batch: Batch) -> Batch {
        batch.with_trace(self.trace.clone())
    }

    pub(crate) fn end(mut self, rows_out: u64, rows_failed: u64) {
        if let Some((span, ..)) = self.recorded.as_deref_mut() {
            (span.rows_out, span.rows_failed, span.completed) = (rows_out, rows_failed, true);
        }
    }

    /// Ends the span with one batch as its result.
    pub(crate) fn end_with(self, batch: Batch, rows_failed: u64) -> Batch {
        let batch = self.mark(batch);
        self.end(batch.num_rows() as u64, rows_failed);
        batch
    }
}

impl Drop for OpenSpan {
    fn drop(&mut self) {
        if let Some(recorded) = self.recorded.take()
            && let Some(exporter) = exporter()
        {
            let (span, clock, began_us) = *recorded;
            exporter.record(Span { duration_us: clock.now_us().saturating_sub(began_us), ..span });
        }
    }
}
