//! Tasks that take their rows from edges.

use conveyor_model::{Result, RowCounters, Watermark};
use futures::FutureExt;

use super::worker::{SourceProgress, Worker};
use crate::edge::inlet_set::{Arrival, InletSet};

/// A task with inlets.
pub(crate) struct StageTask {
    pub(crate) worker: Worker,
    pub(crate) inlets: InletSet,
    /// The inlets have reached the final watermark.
    pub(crate) whole: bool,
    /// Some of its rows come from another process.
    pub(crate) from_afar: bool,
}

impl StageTask {
    /// Runs until it is cancelled.
    ///
    /// # Errors
    /// What stops the pipeline.
    pub(crate) async fn run(mut self) -> Result<()> {
        self.worker.begin().await?;
        loop {
            let progress = self.worker.progress();
            self.worker.forget(&progress);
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
                Some(arrival) => {
                    self.take(arrival).await?;
                    tokio::task::yield_now().await;
                }
                None => continue,
            }
        }
    }

    /// The next arrival, or `None` on a control loop update. Flushes buffered rows before waiting.
    async fn next(&mut self) -> Result<Option<Arrival>> {
        if let Some(arrival) = self.inlets.next().now_or_never() {
            return arrival.map(Some);
        }
        if let Some(until) = self.worker.linger()
            && let Ok(arrival) = tokio::time::timeout_at(until, self.inlets.next()).await
        {
            return arrival.map(Some);
        }
        self.worker.flush().await?;
        // Both are cancel-safe: the set keeps what it took, and the newest progress is read again.
        tokio::select! {
            biased;
            arrival = self.inlets.next() => arrival.map(Some),
            () = self.worker.progress_changed() => Ok(None),
        }
    }

    async fn pause(&mut self) -> Result<()> {
        if let Some(delay) = self.worker.delay() {
            self.worker.flush().await?;
            tokio::time::sleep(delay).await;
        }
        Ok(())
    }

    async fn take(&mut self, arrival: Arrival) -> Result<()> {
        match arrival {
            Arrival::Data(batch) => {
                if self.from_afar {
                    self.worker.shared.ratio.arrived(batch.origin(), self.worker.shared.now_us());
                }
                self.worker.count(RowCounters { rows_in: batch.num_rows() as u64, ..RowCounters::default() });
                self.worker.rows(batch).await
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
            Arrival::End => self.worker.end(self.whole).await,
        }
    }
}
