//! Wraps an `aggregate`, `top` or `join` whose input outlasts a run.

use bytes::Bytes;
use conveyor_model::plan::Port;
use conveyor_model::step_status::StepStatus;
use conveyor_model::{Batch, Error, Result, Watermark};

use crate::operator::{Emitter, Operator};
use crate::state::Changes;

/// What happens at the end of the input.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum AtEnd {
    /// The step's last checkpoint is taken before it turns its state into results.
    SaveFirst,
    /// The step keeps its input by itself.
    Delegate,
    /// The step does not learn of it.
    Nothing,
}

/// Only the end of the input closes its windows.
pub(super) struct Kept {
    inner: Box<dyn Operator>,
    at_end: AtEnd,
    /// For each input, the error that a row causes.
    refusals: [Option<Error>; 2],
    /// It has taken rows since it last wrote its results.
    is_pending: bool,
    /// See [`AtEnd::SaveFirst`].
    saved: Option<(Option<Changes>, Option<StepStatus>)>,
}

impl Kept {
    pub(super) fn new(
        inner: Box<dyn Operator>,
        at_end: AtEnd,
        refusals: [Option<Error>; 2],
        is_pending: bool,
    ) -> Self {
        Self { inner, at_end, refusals, is_pending, saved: None }
    }
}

impl Operator for Kept {
    fn on_batch(&mut self, batch: Batch, out: &mut Emitter) -> Result<()> {
        self.on_input(Port::Main, batch, out)
    }

    fn on_input(&mut self, port: Port, batch: Batch, out: &mut Emitter) -> Result<()> {
        if let Some(error) = self.refusals[usize::from(port == Port::Right)].take() {
            return Err(error);
        }
        self.is_pending = true;
        self.inner.on_input(port, batch, out)
    }

    fn has_more(&self) -> bool {
        self.inner.has_more()
    }

    fn next_part(&mut self, out: &mut Emitter) -> Result<()> {
        self.inner.next_part(out)
    }

    fn output_watermark(&self, input: Watermark) -> Watermark {
        if input == Watermark::MAX { input } else { Watermark::MIN }
    }

    fn on_barrier(&mut self, out: &mut Emitter) -> Result<()> {
        self.inner.on_barrier(out)
    }

    fn on_final(&mut self, out: &mut Emitter) -> Result<()> {
        self.on_watermark(Watermark::MAX, out)
    }

    fn on_watermark(&mut self, watermark: Watermark, out: &mut Emitter) -> Result<()> {
        if watermark < Watermark::MAX || self.at_end == AtEnd::Nothing {
            return Ok(());
        }
        self.is_pending = false;
        if self.at_end == AtEnd::SaveFirst {
            // No window closes here, so this only moves tables into the state.
            self.inner.on_barrier(out)?;
            self.saved = Some((self.inner.changes(), self.inner.status()));
        }
        self.inner.on_watermark(watermark, out)
    }

    fn status(&self) -> Option<StepStatus> {
        let status = self.saved.as_ref().map_or_else(|| self.inner.status(), |(_, status)| *status)?;
        let open_windows = if self.is_pending { status.open_windows.max(1) } else { 0 };
        Some(StepStatus { open_windows, oldest_end: None, newest_end: None, watermark: None, ..status })
    }

    fn changes(&mut self) -> Option<Changes> {
        match &mut self.saved {
            Some((changes, _)) => changes.take(),
            None => self.inner.changes(),
        }
    }

    fn restore(&mut self, snapshots: &[Bytes]) -> Result<()> {
        self.inner.restore(snapshots)
    }

    fn restore_part(&mut self, part: &[u8]) -> Result<()> {
        self.inner.restore_part(part)
    }

    fn mark_clean(&mut self) {
        self.inner.mark_clean();
    }

    fn on_restored(&mut self) -> Result<()> {
        self.inner.on_restored()
    }
}
