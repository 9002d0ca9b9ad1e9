//! Handling of rows, watermarks, barriers and end of input that is common to all tasks.

mod barrier;
mod inboxes;
mod output;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use conveyor_model::facts::PlanKind;
use conveyor_model::facts::StateKey;
use conveyor_model::plan::Port;
use conveyor_model::progress::Progress;
use conveyor_model::source::RecordChange;
use conveyor_model::{Batch, Epoch, Frame, Kind, Result, RowCounters, TaskId, Watermark, planted};
use tokio::sync::watch;
use tokio::time::Instant;

pub(crate) use self::barrier::SourceProgress;
use self::inboxes::Inboxes;
use super::Shared;
use super::dead_letters::DeadLetterOutput;
use super::missing_rows::MissingRowCounter;
use super::sink::Output;
use super::sink_retry::Refusals;
use super::time_order::TimeOrder;
use super::uncommitted::UncommittedTotals;
use super::uploader::UploadQueue;
use crate::batch_size::BatchSizer;
use crate::branch_order::{RowsToSort, Sorted, has_own_order};
use crate::chain::{Chain, Flow, Signal};
use crate::coalesce::Coalescer;
use crate::inbox::Inbox;
use crate::metrics::{NodeMetrics, StageMeter};
use crate::restore::Run;

/// How long rows linger to fill a batch for a sink that prefers large ones.
const LINGER: Duration = Duration::from_millis(25);

/// A task without its input.
pub(crate) struct Worker {
    pub(crate) id: TaskId,
    pub(crate) name: Arc<str>,
    pub(crate) shared: Arc<Shared>,
    pub(crate) progress: watch::Receiver<Progress>,
    pub(crate) metrics: Arc<NodeMetrics>,
    pub(crate) dead: DeadLetterOutput,
    chain: Chain,
    /// Holds the input until the next barrier, if it comes through several branches.
    to_sort: Option<RowsToSort>,
    /// Its rows lose their sequence numbers.
    has_own_order: bool,
    /// Rows that wait in front of a chain that fetches, and a watermark queued after them.
    input: Coalescer,
    input_mark: Option<Watermark>,
    coalescer: Coalescer,
    /// The sink's preferred batch size, and the deadline for filling a batch.
    gathers: usize,
    gathers_until: Option<Instant>,
    /// How long the output takes for rows.
    batch_size: BatchSizer,
    /// Holds the sink's rows until the next barrier.
    time_order: Option<TimeOrder>,
    output: Output,
    shares: UncommittedTotals,
    missing_rows: Option<MissingRowCounter>,
    /// The last watermark of the input before the end of event time.
    watermark: Watermark,
    /// The same of the output, which a step may hold back.
    output_mark: Watermark,
    /// Its input is idle.
    idle: bool,
    /// A watermark queued after buffered rows.
    held_mark: Option<Watermark>,
    ended: bool,
    /// The newest epoch whose barrier this task has passed.
    passed: Epoch,
    /// The value of `passed` when it last looked for finished replays.
    merged: Option<Epoch>,
    refusals: Refusals,
    inboxes: Inboxes,
    /// Restored state runs, until the uploader takes them.
    runs: BTreeMap<StateKey, Vec<Run>>,
    /// Changes of its source's records that the uploader has not taken; `None` if it keeps none.
    records: Option<Vec<RecordChange>>,
    /// The queue of the state uploader.
    uploader: Option<UploadQueue>,
}

pub(crate) struct Parts {
    pub(crate) id: TaskId,
    pub(crate) name: Arc<str>,
    pub(crate) shared: Arc<Shared>,
    pub(crate) metrics: Arc<NodeMetrics>,
    pub(crate) dead: DeadLetterOutput,
    pub(crate) chain: Chain,
    /// The state runs that its steps resume from.
    pub(crate) runs: BTreeMap<StateKey, Vec<Run>>,
    pub(crate) time_order: Option<TimeOrder>,
    pub(crate) output: Output,
    pub(crate) inboxes: Vec<Inbox>,
    /// Lower bound for the task's watermark.
    pub(crate) floor: Watermark,
}

impl Worker {
    pub(crate) fn new(parts: Parts) -> Self {
        let Parts { id, name, shared, metrics, dead, chain, runs, time_order, output, inboxes, floor } =
            parts;
        // Rows that pass no step have the size that their source or the task before gave them.
        let target = if chain.is_empty() { 0 } else { shared.config.coalesce_rows };
        let gathers = if let Output::Sink(sink) = &output { sink.sink.gathers() } else { 0 };
        let batch_size = BatchSizer::new(target, shared.drain_time)
            .starting_small(shared.starts_small)
            .at_least(shared.least_rows);
        let mut coalescer = Coalescer::new(target.max(gathers));
        coalescer.aim(batch_size.rows().max(gathers));
        metrics.watermark(id, floor);
        Self {
            id,
            name,
            progress: shared.progress.clone(),
            to_sort: shared.branch_order.rows_to_sort(id.node),
            has_own_order: has_own_order(shared.plan.node(id.node)),
            missing_rows: MissingRowCounter::new(&shared.plan, id.node),
            shared,
            metrics,
            dead,
            chain,
            input: Coalescer::new(2),
            input_mark: None,
            coalescer,
            gathers,
            gathers_until: None,
            batch_size,
            time_order,
            output,
            shares: UncommittedTotals::default(),
            watermark: floor,
            output_mark: floor,
            idle: false,
            held_mark: None,
            ended: false,
            passed: Epoch(0),
            merged: None,
            refusals: Refusals::default(),
            inboxes: Inboxes::new(inboxes),
            runs,
            records: None,
            uploader: None,
        }
    }

    /// The newest control loop update.
    pub(crate) fn progress(&mut self) -> Progress {
        self.progress.borrow_and_update().clone()
    }

    /// Waits for the next control loop update. Cancel-safe.
    pub(crate) async fn progress_changed(&mut self) {
        // An error means that the control loop is gone: this task is about to be cancelled.
        if self.progress.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Acts on the newest commit.
    pub(crate) fn follow(&mut self, progress: &Progress) {
        if let Output::Edges(edges, _) = &mut self.output {
            edges.follow(progress);
        }
        let known = if planted("abort-forgets") {
            progress.committed.max(progress.aborted)
        } else {
            progress.committed
        };
        let freed = self.shares.forget(known);
        if freed > 0 {
            self.shared.uncommitted.fetch_sub(freed, Relaxed);
        }
    }

    /// The epoch whose barrier is requested but not yet passed.
    pub(crate) fn wanted_epoch(&self, progress: &Progress) -> Option<Epoch> {
        let wanted = progress.inject;
        (wanted > self.passed && wanted > progress.aborted && wanted > progress.committed).then_some(wanted)
    }

    /// Whether this task's output has ended.
    pub(crate) fn has_ended(&self) -> bool {
        self.ended
    }

    /// As [`Chain::delay`].
    pub(crate) fn delay(&self) -> Option<(Duration, StageMeter)> {
        self.chain.delay()
    }

    /// As [`Chain::input_rows`].
    pub(crate) fn input_rows(&self) -> usize {
        self.chain.input_rows()
    }

    /// The deadline for coalescing buffered rows; `None` if they are flushed as soon as the input is empty.
    pub(crate) fn linger(&mut self) -> Option<Instant> {
        let waits = (self.gathers > 0 && !self.coalescer.is_empty()) || !self.input.is_empty();
        waits.then(|| *self.gathers_until.get_or_insert_with(|| Instant::now() + LINGER))
    }

    /// Counts rows and bytes in this task's share of the epoch and in the metrics.
    pub(crate) fn count(&mut self, delta: RowCounters) {
        self.shares.open.counters.add(&delta);
        self.metrics.add(&delta);
    }

    /// Counts bytes that wait for a commit.
    pub(crate) fn count_uncommitted(&mut self, bytes: u64) {
        self.shares.open.uncommitted += bytes;
        self.shared.uncommitted.fetch_add(bytes, Relaxed);
    }

    /// Resends the restored watermark before anything else: downstream tasks have none yet, so a quiet input
    /// would hold back all others.
    pub(crate) async fn begin(&mut self) -> Result<()> {
        self.held_mark = Some(self.output_mark).filter(|&watermark| watermark > Watermark::MIN);
        self.chain.advance(self.watermark);
        self.work().await?;
        self.chain.report_status();
        self.flush().await?;
        self.read_inboxes().await
    }

    /// Sends rows through the chain and on.
    ///
    /// # Errors
    /// What a step, an edge, the sink or the dead letters report.
    pub(crate) async fn rows(&mut self, port: Port, batch: Batch) -> Result<()> {
        let Some(to_sort) = &mut self.to_sort else { return self.accept(port, batch).await };
        let due = to_sort.push(batch)?;
        self.accept_sorted(due).await
    }

    /// Processes the input that waits for all branches.
    async fn release_branches(&mut self) -> Result<()> {
        let due = self.to_sort.as_mut().map(RowsToSort::release_all).transpose()?;
        self.accept_sorted(due.flatten()).await
    }

    async fn accept_sorted(&mut self, due: Option<Sorted>) -> Result<()> {
        let Some(due) = due else { return Ok(()) };
        for batch in due.batches() {
            self.accept(Port::Main, batch?).await?;
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    fn holds_branches(&self) -> bool {
        self.to_sort.as_ref().is_some_and(|rows| !rows.is_empty())
    }

    async fn accept(&mut self, port: Port, batch: Batch) -> Result<()> {
        let batch = if self.has_own_order { batch.with_sequence(None) } else { batch };
        let mut ready = Vec::new();
        match self.input_rows() {
            rows if rows > 0 && port == Port::Main => self.input.aim(rows),
            _ => return self.process(port, batch).await,
        }
        self.input.push(batch, &mut ready)?;
        self.process_input(ready).await
    }

    /// Takes the result of the remote transform before the chain.
    pub(crate) async fn answer(&mut self, mut flow: Flow) -> Result<()> {
        let batches = std::mem::take(&mut flow.batches);
        self.carry(flow).await?;
        for batch in batches {
            self.rows(Port::Main, batch).await?;
        }
        Ok(())
    }

    /// Processes rows that have left `input`, and the watermark that has waited for them.
    async fn process_input(&mut self, batches: Vec<Batch>) -> Result<()> {
        for batch in batches {
            self.process(Port::Main, batch).await?;
            self.gathers_until = None;
        }
        match self.input_mark.take() {
            Some(watermark) => self.advance(watermark).await,
            None => Ok(()),
        }
    }

    async fn process(&mut self, port: Port, batch: Batch) -> Result<()> {
        if self.merged.replace(self.passed) != Some(self.passed) {
            let (store, pipeline) = (self.shared.state.as_ref(), &self.shared.plan.pipeline);
            match crate::replayed::merge(&mut self.chain, store, pipeline, |_| false).await {
                Err(error) if error.kind() == Kind::Unavailable => {
                    tracing::debug!(%error, "finished replays are looked for in the next epoch");
                }
                merged => merged?,
            }
        }
        self.chain.push(port, batch);
        self.work().await
    }

    /// Gives a signal to all steps, and sends all their output.
    async fn signal(&mut self, signal: Signal) -> Result<()> {
        self.chain.signal(signal);
        self.work().await?;
        self.flush_output().await?;
        self.release_time_order().await
    }

    /// Passes a watermark to the chain and to downstream tasks.
    pub(crate) async fn advance(&mut self, watermark: Watermark) -> Result<()> {
        if watermark <= self.watermark {
            return Ok(());
        }
        if !self.input.is_empty() || self.holds_branches() {
            self.input_mark = self.input_mark.max(Some(watermark));
            return Ok(());
        }
        self.watermark = watermark;
        self.shared.touch();
        self.metrics.watermark(self.id, watermark);
        self.chain.advance(watermark);
        self.work().await
    }

    /// Marks the input as idle or active. An idle input does not hold back the watermark.
    pub(crate) async fn set_idle(&mut self, idle: bool) -> Result<()> {
        if idle != std::mem::replace(&mut self.idle, idle) {
            self.shared.touch();
            self.metrics.rests(self.id, idle);
        }
        if idle {
            self.flush().await?;
        }
        self.dead.set_idle(idle).await?;
        self.output.set_idle(idle).await
    }

    /// Lets an as-of join emit the rows that wait for its watermark.
    pub(crate) async fn quiet(&mut self) -> Result<()> {
        self.shared.touch();
        self.signal(|operator, out| operator.on_quiet(out)).await?;
        // That output has made the channels active.
        if self.idle { self.set_idle(true).await } else { Ok(()) }
    }

    /// Flushes buffered rows.
    pub(crate) async fn flush(&mut self) -> Result<()> {
        let mut ready = Vec::new();
        self.input.flush(&mut ready)?;
        self.process_input(ready).await?;
        self.flush_output().await
    }

    /// Ends the task's output. Steps flush their buffers, even after a drain, since the pipeline may never
    /// restart. `whole` means that the input, and so event time, has ended; otherwise the next run resumes
    /// from the last watermark, and windows stay open unless the drain is final.
    pub(crate) async fn end(&mut self, whole: bool) -> Result<()> {
        self.release_branches().await?;
        self.read_inboxes().await?;
        // Send the last watermark before the end separately: it applies once all other inputs are idle.
        self.flush().await?;
        if whole {
            self.shared.touch();
            self.metrics.watermark(self.id, Watermark::MAX);
            self.chain.advance(Watermark::MAX);
            self.run_chain().await?;
        } else if self.progress.borrow().close_windows {
            self.chain.signal(|operator, out| operator.on_final(out));
            self.run_chain().await?;
            // Only for the ack: downstream it could make the last results of an idle task late.
            self.raise_output_mark();
        }
        self.signal(|operator, out| operator.on_barrier(out)).await?;
        self.signal(|operator, out| operator.on_end(out)).await?;
        if whole {
            self.control(Frame::Watermark(Watermark::MAX)).await?;
        }
        self.ended = true;
        self.control(Frame::End).await
    }

    /// Tells the join of a rebuild that one of its inputs is complete.
    pub(crate) fn end_input(&mut self, port: Port) -> Result<()> {
        let Some((info, join)) =
            self.chain.operators().next().filter(|_| self.shared.plan.facts.kind == PlanKind::Rebuild)
        else {
            return Ok(());
        };
        let ended = join
            .on_input_end(port)
            .and_then(|()| self.shared.joins.report(self.id.node, port, join.as_ref()));
        ended.map_err(|e| e.at(&info.name))
    }

    fn notify_drain(&mut self) {
        if self.progress.borrow().drain {
            self.chain.operators().for_each(|(_, operator)| operator.on_drain());
        }
    }
}
