//! What every task does with rows, watermarks, barriers and ends, wherever its input comes from.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use conveyor_model::manifest::{Idle, TaskAck};
use conveyor_model::progress::{Progress, Report};
use conveyor_model::{
    Batch, Epoch, Frame, Positions, Result, RowCounters, TaskId, Watermark, level, planted,
};
use tokio::sync::watch;
use tokio::time::Instant;

use super::Shared;
use super::dead_letters::DeadLetterOutput;
use super::sink::Output;
use super::sink_retry::{Failure, Refusals};
use super::uncommitted::{UncommittedTotals, add_codes};
use super::uploader::{PendingAck, StateUploader, UploadQueue};
use crate::batch_size::BatchSizer;
use crate::chain::{Chain, Flow};
use crate::coalesce::Coalescer;
use crate::edge::fan_out::Sent;
use crate::failpoints::{self, pass};
use crate::metrics::NodeMetrics;
use crate::restore::Run;

/// How long rows wait for others before a sink that wants many at once.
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
    coalescer: Coalescer,
    /// Rows that its sink wants at once, and until when those that are held wait for more.
    gathers: usize,
    gathers_until: Option<Instant>,
    /// How long the output takes for rows.
    batch_size: BatchSizer,
    output: Output,
    shares: UncommittedTotals,
    /// The last one before the end of event time.
    watermark: Watermark,
    /// Its input holds back no watermark.
    idle: bool,
    /// A watermark that waits behind held rows.
    held_mark: Option<Watermark>,
    ended: bool,
    /// The newest epoch whose barrier this task has passed.
    passed: Epoch,
    refusals: Refusals,
    /// Parts of states that its steps go on from, until the keeper has them.
    runs: BTreeMap<String, Vec<Run>>,
    /// Keeps the states of its steps.
    uploader: Option<UploadQueue>,
}

/// The parts of a worker.
pub(crate) struct Parts {
    pub(crate) id: TaskId,
    pub(crate) name: Arc<str>,
    pub(crate) shared: Arc<Shared>,
    pub(crate) metrics: Arc<NodeMetrics>,
    pub(crate) dead: DeadLetterOutput,
    pub(crate) chain: Chain,
    /// Parts of states that its steps go on from.
    pub(crate) runs: BTreeMap<String, Vec<Run>>,
    pub(crate) output: Output,
    /// Below this the task's watermark must not fall.
    pub(crate) floor: Watermark,
}

impl Worker {
    /// Puts a worker together.
    pub(crate) fn new(parts: Parts) -> Self {
        let Parts { id, name, shared, metrics, dead, chain, runs, output, floor } = parts;
        // Rows that pass no step have the size that their source or the task before gave them.
        let target = if chain.is_empty() { 0 } else { shared.config.coalesce_rows };
        let gathers = if let Output::Sink(sink) = &output { sink.sink.gathers() } else { 0 };
        let batch_size = BatchSizer::new(target, shared.drain_time);
        metrics.watermark(id, floor);
        Self {
            id,
            name,
            progress: shared.progress.clone(),
            shared,
            metrics,
            dead,
            chain,
            coalescer: Coalescer::new(target.max(gathers)),
            gathers,
            gathers_until: None,
            batch_size,
            output,
            shares: UncommittedTotals::default(),
            watermark: floor,
            idle: false,
            held_mark: None,
            ended: false,
            passed: Epoch(0),
            refusals: Refusals::default(),
            runs,
            uploader: None,
        }
    }

    /// The newest word of the control loop.
    pub(crate) fn progress(&mut self) -> Progress {
        self.progress.borrow_and_update().clone()
    }

    /// Waits until the control loop says something new. Cancel-safe.
    pub(crate) async fn progress_changed(&mut self) {
        // An error means that the control loop is gone: this task is about to be cancelled.
        if self.progress.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Forgets what is committed.
    pub(crate) fn forget(&mut self, progress: &Progress) {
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

    /// The epoch whose barrier is asked for and not passed yet.
    pub(crate) fn wanted_epoch(&self, progress: &Progress) -> Option<Epoch> {
        let wanted = progress.inject;
        (wanted > self.passed && wanted > progress.aborted && wanted > progress.committed).then_some(wanted)
    }

    /// Whether nothing follows from this task.
    pub(crate) fn has_ended(&self) -> bool {
        self.ended
    }

    /// How long the chain wants to rest before the next batch.
    pub(crate) fn delay(&self) -> Option<Duration> {
        self.chain.delay()
    }

    /// Until when held rows wait for more; `None` if they go on as soon as nothing else is there.
    pub(crate) fn linger(&mut self) -> Option<Instant> {
        let waits = self.gathers > 0 && !self.coalescer.is_empty();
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

    /// Repeats the watermark that this task had come to when its state was saved, before anything else: the next tasks know of none
    /// yet, and a quiet input would hold back all others.
    ///
    /// # Errors
    /// As for `rows`.
    pub(crate) async fn begin(&mut self) -> Result<()> {
        if self.watermark == Watermark::MIN {
            return Ok(());
        }
        let mut flow = Flow::default();
        self.chain.on_watermark(self.watermark, &mut flow).await?;
        self.held_mark = Some(self.watermark);
        self.carry(flow).await?;
        self.flush().await
    }

    /// Sends rows through the chain and on.
    ///
    /// # Errors
    /// What a step, an edge, the sink or the dead letters report.
    pub(crate) async fn rows(&mut self, batch: Batch) -> Result<()> {
        self.notify_drain();
        let mut flow = Flow::default();
        self.chain.on_batch(batch, &mut flow).await?;
        self.carry(flow).await?;
        // What was too much at once comes in parts, each gone before the next is made.
        let mut flow = Flow::default();
        while self.chain.resume(&mut flow).await? {
            self.carry(std::mem::take(&mut flow)).await?;
        }
        Ok(())
    }

    /// Tells the chain and the next tasks that event time has advanced.
    ///
    /// # Errors
    /// As for `rows`.
    pub(crate) async fn advance(&mut self, watermark: Watermark) -> Result<()> {
        if watermark <= self.watermark {
            return Ok(());
        }
        self.watermark = watermark;
        self.shared.touch();
        self.metrics.watermark(self.id, watermark);
        let mut flow = Flow::default();
        self.chain.on_watermark(watermark, &mut flow).await?;
        self.carry(flow).await?;
        self.held_mark = Some(watermark);
        if self.coalescer.is_empty() { self.send_watermark().await } else { Ok(()) }
    }

    /// Says whether the input holds back a watermark; it does not while it is idle.
    ///
    /// # Errors
    /// As for `rows`.
    pub(crate) async fn set_idle(&mut self, idle: bool) -> Result<()> {
        if idle != std::mem::replace(&mut self.idle, idle) {
            self.shared.touch();
            self.metrics.rests(self.id, idle);
        }
        if idle {
            self.flush().await?;
        }
        self.output.set_idle(idle).await
    }

    /// Sends on what is held back.
    ///
    /// # Errors
    /// As for `rows`.
    pub(crate) async fn flush(&mut self) -> Result<()> {
        let mut ready = Vec::new();
        self.coalescer.flush(&mut ready)?;
        self.deliver(ready).await?;
        self.send_watermark().await
    }

    /// Ends the task's output: steps give out the rows that they hold back, after a drain too, since nobody may start the pipeline again.
    /// `whole` says that the input was read to its very end, and event time with it; otherwise the next run goes on from the last watermark.
    ///
    /// # Errors
    /// As for `rows`.
    pub(crate) async fn end(&mut self, whole: bool) -> Result<()> {
        // The last watermark before the end goes on by itself: it counts once all others rest.
        self.flush().await?;
        if whole {
            self.shared.touch();
            self.metrics.watermark(self.id, Watermark::MAX);
            let mut passed = Flow::default();
            self.chain.on_watermark(Watermark::MAX, &mut passed).await?;
            self.carry(passed).await?;
        }
        self.notify_drain();
        let mut rest = Flow::default();
        self.chain.on_end(&mut rest).await?;
        self.carry(rest).await?;
        self.flush().await?;
        if whole {
            self.output.control(Frame::Watermark(Watermark::MAX)).await?;
        }
        self.ended = true;
        self.output.control(Frame::End).await
    }

    fn notify_drain(&mut self) {
        if self.progress.borrow().drain {
            self.chain.operators().for_each(|(_, operator)| operator.on_drain());
        }
    }

    async fn carry(&mut self, flow: Flow) -> Result<()> {
        let Flow { batches, failed, filtered, expanded } = flow;
        let mut delta = RowCounters { filtered, expanded, ..RowCounters::default() };
        for (step, rows) in failed {
            delta.dead_letters += self.dead.typed(&step, rows).await?;
        }
        self.count(delta);
        let mut ready = Vec::new();
        for batch in batches {
            self.coalescer.push(batch, &mut ready)?;
        }
        self.deliver(ready).await?;
        if self.coalescer.is_empty() { self.send_watermark().await } else { Ok(()) }
    }

    async fn deliver(&mut self, batches: Vec<Batch>) -> Result<()> {
        for batch in batches {
            let (rows, began_us) = (batch.num_rows(), self.shared.now_us());
            let sent = self.output.send(batch).await?;
            self.gathers_until = None;
            if self.batch_size.took(rows, self.shared.now_us().saturating_sub(began_us)) {
                self.coalescer.aim(self.batch_size.rows().max(self.gathers));
            }
            let Sent { rows: rows_out, filtered, copies: expanded, .. } = sent;
            // An edge filters by its condition alone.
            let unmatched = filtered;
            let mut delta = RowCounters { rows_out, filtered, expanded, unmatched, ..RowCounters::default() };
            for (step, rows) in sent.failed {
                delta.dead_letters += self.dead.typed(&step, rows).await?;
            }
            delta.bytes = self.output.take_bytes();
            self.count(delta);
            if self.output.wants_epoch() {
                self.shared.report(Report::Full);
            }
        }
        Ok(())
    }

    async fn send_watermark(&mut self) -> Result<()> {
        match self.held_mark.take() {
            Some(watermark) => self.output.control(Frame::Watermark(watermark)).await,
            None => Ok(()),
        }
    }

    /// Passes a barrier: flushes, takes snapshots, sends it on, makes this task's share durable and acknowledges it.
    ///
    /// # Errors
    /// What stops the pipeline. What a later epoch can mend is told to the control loop as refused instead, a few times.
    pub(crate) async fn barrier(&mut self, epoch: Epoch, read: SourceProgress) -> Result<()> {
        self.passed = epoch;
        pass(failpoints::BARRIER)?;
        // Not marked as seen, hence the clone: the task's own loop has to look at it too.
        let progress = progress_for(self.progress.clone(), epoch).await;
        self.forget(&progress);
        self.flush().await?;
        if !self.ended {
            self.output.control(Frame::Barrier(epoch)).await?;
        }
        if let Err(Failure { error, fatal }) = self.stage(epoch).await {
            if fatal || self.refusals.record(self.shared.now_us()) {
                return Err(error);
            }
            self.shared.report(Report::Refused { epoch, task: self.id, why: error.to_string() });
            return Ok(());
        }
        self.refusals.none();
        // Only now: a step gives its changes once, and a refused epoch would take them along.
        let states = self.chain.snapshot(self.shared.level >= level::NEWEST);
        let share = self.shares.close(epoch);
        let ack = TaskAck {
            task: self.id,
            positions: read.positions,
            whole: read.whole,
            state: crate::staging::objects(&share.staged),
            staged: share.staged,
            dead_letters: if planted("dead-letters-unacked") { Vec::new() } else { share.dead_letters },
            counters: share.counters,
            watermark: Some(self.watermark).filter(|&w| w > Watermark::MIN),
            idle: Some(Idle { task: self.idle, splits: read.idle }),
            finished: self.ended,
        };
        let share = PendingAck { epoch, ack, sent: share.sent, codes: share.codes };
        if states.is_empty() || planted("ack-before-state") {
            return share.acknowledge(&self.shared);
        }
        // Rows go on while the state is written down and travels; the ack follows when it has arrived.
        let uploader = self.uploader.get_or_insert_with(|| {
            StateUploader::start(&self.shared, (self.id, self.name.clone()), std::mem::take(&mut self.runs))
        });
        if uploader.send((share, states)).is_err() {
            tracing::debug!("the control work has ended before a task");
        }
        Ok(())
    }

    async fn stage(&mut self, epoch: Epoch) -> Result<(), Failure> {
        pass(failpoints::PREPARE_BEFORE)?;
        let staged = self.output.prepare(epoch).await?;
        self.shares.open.staged.extend(staged);
        let bytes = self.output.take_bytes();
        self.count(RowCounters { bytes, ..RowCounters::default() });
        pass(failpoints::PREPARE_AFTER)?;
        let dead = self.dead.stage(epoch).await?;
        self.shares.open.dead_letters.extend(dead);
        add_codes(&mut self.shares.open.codes, &self.dead.take_codes());
        pass(failpoints::DEAD_LETTERS_STAGED)?;
        if let Output::Edges(edges) = &mut self.output {
            for (edge, rows) in edges.take_sent() {
                self.shares.open.sent.push((edge, rows));
            }
        }
        Ok(())
    }
}

/// How far a source task had come at a barrier; nothing of others.
#[derive(Debug, Default)]
pub(crate) struct SourceProgress {
    /// Positions of its splits.
    pub(crate) positions: Positions,
    /// Nothing is missing in them.
    pub(crate) whole: bool,
    /// Open splits that were idle.
    pub(crate) idle: BTreeSet<String>,
}

/// The control loop's word of an epoch. From another process a barrier may come before it, and what became of the epoch
/// before stands in it: without it a task would acknowledge once more what is committed.
async fn progress_for(mut progress: watch::Receiver<Progress>, epoch: Epoch) -> Progress {
    let known = |p: &Progress| p.inject.max(p.aborted).max(p.committed) >= epoch;
    let found = progress.wait_for(known).await.map(|p| p.clone());
    match found {
        Ok(progress) => progress,
        // The control loop is gone: this task is about to be cancelled.
        Err(_) => std::future::pending().await,
    }
}
