//! A task's part of an epoch: what it does at a barrier, up to its acknowledgement.

use std::collections::BTreeSet;

use conveyor_model::facts::StateKey;
use conveyor_model::manifest::{Idle, TaskAck};
use conveyor_model::progress::{Progress, Report};
use conveyor_model::source::RecordChange;
use conveyor_model::{Epoch, Frame, Positions, Result, RowCounters, Watermark, planted};
use tokio::sync::watch;

use super::Worker;
use crate::failpoints::{self, pass};
use crate::source_records;
use crate::task::sink::Output;
use crate::task::sink_retry::Failure;
use crate::task::uncommitted::add_codes;
use crate::task::uploader::{PendingAck, StateUploader};

impl Worker {
    /// Handles a barrier: flushes, snapshots, forwards it, makes its share durable and acknowledges it.
    ///
    /// # Errors
    /// Fatal errors. Those that a later epoch can recover from are reported as a refusal instead, up to a
    /// limit.
    pub(crate) async fn barrier(&mut self, epoch: Epoch, read: SourceProgress) -> Result<()> {
        self.passed = epoch;
        if let Some(changes) = read.records {
            self.records.get_or_insert_default().extend(changes);
        }
        pass(failpoints::BARRIER)?;
        // Not marked as seen, hence the clone: the task's own loop has to look at it too.
        let progress = progress_for(self.progress.clone(), epoch).await;
        self.follow(&progress);
        self.release_branches().await?;
        self.flush().await?;
        if !self.ended {
            if self.inboxes.has_record() {
                self.read_inboxes().await?;
            }
            self.signal(|operator, out| operator.on_barrier(out)).await?;
            // Output of the barrier has made the channels active.
            if self.idle {
                self.set_idle(true).await?;
            }
            self.control(Frame::Barrier(epoch)).await?;
        }
        if let Err(Failure { error, fatal }) = self.stage(epoch).await {
            if fatal || self.refusals.record(self.shared.now_us()) {
                return Err(error);
            }
            self.shared.report(Report::Refused { epoch, task: self.id, why: error.to_string() });
            return Ok(());
        }
        self.refusals.none();
        // Snapshot only now: a step returns its changes once, and a refused epoch would lose them.
        let mut states = self.chain.snapshot();
        states.extend(self.inboxes.snapshot());
        if let Some(changes) = self.records.take() {
            let state = source_records::state(&changes, &self.shared.config.room)?;
            states.push((StateKey::SourceRecords, state));
        }
        let share = self.shares.close(epoch);
        let staged_rows = crate::staging::objects(&share.staged);
        let ack = TaskAck {
            task: self.id,
            positions: read.positions,
            whole: read.whole,
            state: staged_rows.into_iter().chain(self.output.held_rows()).collect(),
            staged: share.staged,
            dead_letters: if planted("dead-letters-unacked") { Vec::new() } else { share.dead_letters },
            counters: share.counters,
            watermark: Some(self.output_mark).filter(|&w| w > Watermark::MIN),
            idle: Some(Idle { task: self.idle, splits: read.idle }),
            finished: self.ended,
            status: self.chain.report_status(),
        };
        let share = PendingAck { epoch, ack, sent: share.sent, codes: share.codes, counts: share.counts };
        if states.is_empty() || planted("ack-before-state") {
            return share.acknowledge(&self.shared);
        }
        // Processing continues while the state is serialized and uploaded; the ack follows the upload.
        let uploader = self.uploader.get_or_insert_with(|| {
            StateUploader::start(
                &self.shared,
                self.id,
                self.name.clone(),
                self.metrics.waits().place(),
                std::mem::take(&mut self.runs),
            )
        });
        if uploader.send((share, states)).is_err() {
            tracing::debug!("the control work has ended before a task");
        }
        Ok(())
    }

    async fn stage(&mut self, epoch: Epoch) -> Result<(), Failure> {
        pass(failpoints::PREPARE_BEFORE)?;
        let staged = self.output.prepare(epoch, self.ended).await?;
        self.shares.open.staged.extend(staged);
        let bytes = self.output.take_bytes();
        self.count(RowCounters { bytes, ..RowCounters::default() });
        pass(failpoints::PREPARE_AFTER)?;
        let dead = self.dead.stage(epoch).await?;
        self.shares.open.dead_letters.extend(dead);
        add_codes(&mut self.shares.open.codes, &self.dead.take_codes());
        pass(failpoints::DEAD_LETTERS_STAGED)?;
        if let Output::Edges(edges, _) = &mut self.output {
            self.shares.open.sent.extend(edges.take_sent());
        }
        self.shares.open.sent.extend(self.dead.take_sent());
        Ok(())
    }
}

/// A source task's progress at a barrier; empty for other tasks.
#[derive(Debug, Default)]
pub(crate) struct SourceProgress {
    pub(crate) positions: Positions,
    /// The positions are complete.
    pub(crate) whole: bool,
    /// Changes of its records; `None` if it keeps none.
    pub(crate) records: Option<Vec<RecordChange>>,
    /// Open splits that were idle.
    pub(crate) idle: BTreeSet<String>,
}

/// Waits for the control loop's update for an epoch. A barrier from another process may overtake it, and it
/// carries the previous epoch's outcome, without which a task would acknowledge committed rows again.
async fn progress_for(mut progress: watch::Receiver<Progress>, epoch: Epoch) -> Progress {
    let known = |p: &Progress| p.inject.max(p.aborted).max(p.committed) >= epoch;
    let found = progress.wait_for(known).await.map(|p| p.clone());
    match found {
        Ok(progress) => progress,
        // The control loop is gone: this task is about to be cancelled.
        Err(_) => std::future::pending().await,
    }
}
