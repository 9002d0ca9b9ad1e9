//! Tasks that take their rows from edges.

use conveyor_model::plan::Port;
use conveyor_model::{Batch, Result, RowCounters, Watermark};
use futures::FutureExt;

use super::quiet::QuietTimer;
use super::worker::{SourceProgress, Worker};
use crate::edge::combine::counted_rows;
use crate::edge::inlet_set::{Arrival, InletSet};
use crate::metrics::StageMeter;
use crate::remote::{Answered, Next, Remote};

/// A task with inlets.
pub(crate) struct StageTask {
    pub(crate) worker: Worker,
    pub(crate) inlets: InletSet,
    /// The remote transform between the inlets and the chain.
    pub(crate) remote: Option<Remote>,
    /// The inlets have reached the final watermark.
    pub(crate) whole: bool,
    /// Some of its rows come from another process.
    pub(crate) from_afar: bool,
    /// Its meter, if it has neither steps nor a sink.
    pub(crate) merge: Option<StageMeter>,
    pub(crate) quiet: QuietTimer,
}

impl StageTask {
    /// Runs until it is cancelled.
    pub(crate) async fn run(mut self) -> Result<()> {
        self.worker.begin().await?;
        loop {
            let progress = self.worker.progress();
            self.worker.follow(&progress);
            self.inlets.abort(progress.aborted);
            if self.worker.has_ended() {
                // Upstream sends no more barriers, so the control loop's request replaces them.
                if let Some(epoch) = self.worker.wanted_epoch(&progress) {
                    self.worker.barrier(epoch, SourceProgress::default()).await?;
                }
                self.worker.progress_changed().await;
                continue;
            }
            self.pause().await?;
            match self.next().await? {
                Some(Next::Arrival(arrival)) => self.take(arrival).await?,
                Some(Next::Answered(answered)) => self.answered(*answered).await?,
                None => continue,
            }
            tokio::task::yield_now().await;
        }
    }

    /// The next arrival, or `None` on a control loop update or after a quiet period. Flushes buffered rows before waiting.
    async fn next(&mut self) -> Result<Option<Next>> {
        if let Some(arrival) = input(&mut self.inlets, &mut self.remote).now_or_never() {
            return arrival.map(Some);
        }
        if let Some(until) = self.worker.linger()
            && let Ok(arrival) =
                tokio::time::timeout_at(until, input(&mut self.inlets, &mut self.remote)).await
        {
            return arrival.map(Some);
        }
        self.worker.flush().await?;
        // All are cancel-safe: the set keeps what it took, and the newest progress is read again.
        tokio::select! {
            biased;
            arrival = input(&mut self.inlets, &mut self.remote) => arrival.map(Some),
            () = self.worker.progress_changed() => Ok(None),
            () = self.quiet.expired() => {
                if self.inlets.has_right_timed_out() {
                    self.worker.quiet().await?;
                } else {
                    self.quiet.restart();
                }
                Ok(None)
            }
        }
    }

    async fn pause(&mut self) -> Result<()> {
        if let Some((delay, step)) = self.worker.delay() {
            self.worker.flush().await?;
            let _busy = step.busy();
            tokio::time::sleep(delay).await;
        }
        Ok(())
    }

    fn count_input(&mut self, port: Port, batch: &Batch) {
        let (rows_in, shared) = (counted_rows(port, batch), &self.worker.shared);
        match port {
            _ if !self.from_afar => {}
            Port::Partial => shared.ratio.arrived_combined(batch.origin(), rows_in, shared.now_us()),
            Port::Main | Port::Right => shared.ratio.arrived(batch.origin(), shared.now_us()),
        }
        self.worker.count(RowCounters { rows_in, ..RowCounters::default() });
    }

    /// Passes on the result of a call, and tells the transform how long all that follows it has taken.
    async fn answered(&mut self, answered: Answered) -> Result<()> {
        let Answered { input, flow, watermark } = answered;
        let began_us = self.worker.shared.now_us();
        self.count_input(Port::Main, &input);
        self.worker.answer(flow).await?;
        if let Some(watermark) = watermark {
            self.worker.advance(watermark).await?;
        }
        self.worker.flush().await?;
        self.pause().await?;
        if let Some(remote) = &mut self.remote {
            remote.passed_on(input.num_rows(), self.worker.shared.now_us().saturating_sub(began_us));
        }
        Ok(())
    }

    async fn take(&mut self, arrival: Arrival) -> Result<()> {
        match arrival {
            Arrival::Data(port, mut batch) => {
                self.count_input(port, &batch);
                self.quiet.restart();
                if let Some(merge) = &self.merge {
                    batch = merge.pass(batch);
                }
                self.worker.rows(port, batch).await
            }
            Arrival::Barrier(epoch) => self.worker.barrier(epoch, SourceProgress::default()).await,
            Arrival::Watermark(Watermark::MAX) => {
                // Passed to the chain at the end, when the steps flush their buffers.
                self.whole = true;
                Ok(())
            }
            Arrival::Watermark(watermark) => self.worker.advance(watermark).await,
            Arrival::Idle => self.worker.set_idle(true).await,
            Arrival::Awake => self.worker.set_idle(false).await,
            Arrival::InputEnd(port) => self.worker.end_input(port),
            Arrival::End => self.worker.end(self.whole).await,
        }
    }
}

/// What comes next from the inlets, through the remote transform if there is one. Cancel-safe.
async fn input(inlets: &mut InletSet, remote: &mut Option<Remote>) -> Result<Next> {
    match remote {
        Some(remote) => remote.next(inlets).await,
        None => inlets.next().await.map(Next::Arrival),
    }
}
