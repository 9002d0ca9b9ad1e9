//! Where a task's rows go: its edges, or a sink with retries.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::UInt32Array;
use conveyor_model::facts::StateKey;
use conveyor_model::manifest::StagedRef;
use conveyor_model::plan::Retry;
use conveyor_model::progress::Progress;
use conveyor_model::sink::Sink;
use conveyor_model::state::StateRef;
use conveyor_model::waits::Waiting;
use conveyor_model::{Batch, Epoch, Error, Frame, Result};
use tokio::sync::watch;

use super::held_rows::HeldRows;
use super::sink_retry::{Attempts, Failure, with_deadline};
use crate::codes;
use crate::edge::fan_out::{FanOut, Sent};
use crate::metrics::StageMeter;
use crate::operator::{Failed, StepInfo};

/// A task's output.
pub(crate) enum Output {
    /// Other tasks. The task's last stage is charged with the time and the errors of the edges' conditions.
    Edges(FanOut, StageMeter),
    /// To a sink.
    Sink(SinkOutput),
}

pub(crate) struct SinkOutput {
    /// The sink.
    pub(crate) sink: Box<dyn Sink>,
    /// Its node and manifest name, under which its dead letters are stored.
    pub(crate) info: StepInfo,
    /// Control loop updates, used to detect a hung call.
    pub(crate) progress: watch::Receiver<Progress>,
    /// Retry policy for writes.
    pub(crate) retry: Retry,
    /// Reports why writes are stalled. The wait continues between failed epochs.
    pub(crate) waiting: Waiting,
    /// Bytes that were counted already.
    pub(crate) counted: u64,
    pub(crate) held: Box<HeldRows>,
    pub(crate) meter: StageMeter,
}

impl Output {
    /// Hands on rows.
    /// Fails if a receiver is gone, or the sink cannot take rows even after retries.
    pub(crate) async fn send(&mut self, batch: Batch) -> Result<Sent> {
        match self {
            Output::Edges(edges, meter) => {
                let sent = meter.computing(edges.send(batch)).await?;
                sent.failed.iter().for_each(|(_, failed)| meter.count(0, 0, failed.count()));
                Ok(sent)
            }
            Output::Sink(sink) => sink.write(batch).await.map_err(|failure| failure.error),
        }
    }

    /// Sends a control frame; a sink needs none.
    /// Fails if a receiver is gone.
    pub(crate) async fn control(&mut self, frame: Frame) -> Result<()> {
        match self {
            Output::Edges(edges, _) => edges.control(frame).await,
            Output::Sink(_) => Ok(()),
        }
    }

    /// Marks this task as idle or active; see [`FanOut::set_idle`].
    /// Fails if a receiver is gone.
    pub(crate) async fn set_idle(&mut self, idle: bool) -> Result<()> {
        match self {
            Output::Edges(edges, _) => edges.set_idle(idle).await,
            Output::Sink(_) => Ok(()),
        }
    }

    /// Makes durable what was written since the last call.
    ///
    /// # Errors
    /// As for `Sink::prepare`, after retries.
    pub(crate) async fn prepare(&mut self, epoch: Epoch, is_last: bool) -> Result<Vec<StagedRef>, Failure> {
        let Output::Sink(sink) = self else { return Ok(Vec::new()) };
        let meter = sink.meter.clone();
        let _busy = meter.busy();
        if sink.held.save(sink.sink.open_for().filter(|_| !is_last)).await? {
            return Ok(Vec::new());
        }
        let mut attempts = Attempts::new(sink.retry);
        loop {
            match with_deadline(&sink.progress, &sink.waiting, sink.sink.prepare(epoch)).await? {
                Ok(staged) => {
                    sink.waiting.end();
                    sink.held.clear();
                    return Ok(staged);
                }
                Err(error) => sink.pause(&mut attempts, error).await?,
            }
        }
    }

    /// The objects with the rows that [`Self::prepare`] has saved instead of staging them.
    pub(crate) fn held_rows(&self) -> BTreeMap<StateKey, StateRef> {
        if let Output::Sink(sink) = self { sink.held.objects() } else { BTreeMap::new() }
    }

    /// As [`Sink::wants_epoch`].
    pub(crate) fn wants_epoch(&mut self) -> bool {
        match self {
            Output::Edges(..) => false,
            Output::Sink(sink) => sink.sink.wants_epoch(),
        }
    }

    /// Bytes written outside since the last call.
    pub(crate) fn take_bytes(&mut self) -> u64 {
        let Output::Sink(sink) = self else { return 0 };
        let now = sink.sink.bytes();
        now.saturating_sub(std::mem::replace(&mut sink.counted, now))
    }
}

impl SinkOutput {
    /// Backs off before the next attempt and reports the reason.
    async fn pause(&mut self, attempts: &mut Attempts, error: Error) -> Result<(), Failure> {
        let error = error.at(&self.info.name);
        self.waiting.begin(&error);
        tokio::time::sleep(attempts.after(error)?).await;
        Ok(())
    }

    async fn write(&mut self, batch: Batch) -> Result<Sent, Failure> {
        let (rows, meter) = (batch.num_rows() as u64, self.meter.clone());
        let _busy = meter.busy();
        let span = meter.span(&batch);
        meter.count(rows, 0, 0);
        let mut attempts = Attempts::new(self.retry);
        let refused = loop {
            let write = span.trace().scope(self.sink.write(batch.clone()));
            match with_deadline(&self.progress, &self.waiting, write).await? {
                Ok(refused) => break refused,
                Err(error) => self.pause(&mut attempts, error).await?,
            }
        };
        self.waiting.end();
        self.held.add(batch.rows(), &refused, self.sink.open_for().is_some()).await?;
        let mut sent = Sent { rows, ..Sent::default() };
        if !refused.is_empty() {
            let (rows, errors): (Vec<u32>, Vec<_>) = refused.into_iter().map(|(r, e)| (r as u32, e)).unzip();
            sent.rows -= rows.len() as u64;
            let rows = batch.take(&UInt32Array::from(rows)).map_err(|e| {
                Error::runtime(codes::SINK_REFUSED, "rejected rows cannot be selected").because(e)
            })?;
            sent.failed.push((self.info.clone(), Failed { rows, errors }));
        }
        meter.count(0, sent.rows, rows - sent.rows);
        span.end(sent.rows, rows - sent.rows);
        Ok(sent)
    }
}

/// A step's id and name that are the same word.
pub(crate) fn named(name: &str) -> StepInfo {
    let name: Arc<str> = name.into();
    StepInfo { id: name.clone(), name }
}
