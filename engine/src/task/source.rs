//! Tasks that read a source.

pub(crate) mod dropped;
mod time;

use std::collections::VecDeque;
use std::time::Duration;

use conveyor_epoch::Backoff;
use conveyor_model::plan::{Port, Retry};
use conveyor_model::progress::{Progress, Report};
use conveyor_model::source::{Read, Source, SourceRows};
use conveyor_model::waits::Waiting;
use conveyor_model::{Epoch, Error, Positions, Result, RowCounters, planted};
use tokio_util::sync::CancellationToken;

use self::dropped::DroppedValues;
use super::worker::{SourceProgress, Worker};
use crate::batch_size::BatchSizer;
use crate::branch_order::Numbering;
use crate::corrections::{InputCorrector, RecordCorrector};
use crate::event_time::EventTimes;
use crate::failpoints::{self, pass};
use crate::join_schedule::SourceSchedule;
use crate::metrics::StageMeter;
use crate::operator::StepInfo;
use crate::operators::time_reader::TimeReader;
use crate::read_limit::ReadLimit;
use crate::source_order::SourceTurn;

/// Maximum time that rows are buffered for coalescing.
const HOLD: Duration = Duration::from_millis(2);
/// Shorter than the grace period of cancelled tasks.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(4);
/// How often a task that delays a barrier says that it still reads, in microseconds.
const EXTEND_EVERY_US: u64 = 500_000;

pub(crate) struct SourceTask {
    pub(crate) worker: Worker,
    pub(crate) source: Box<dyn Source>,
    pub(crate) info: StepInfo,
    pub(crate) meter: StageMeter,
    pub(crate) events: Option<EventTimes>,
    pub(crate) time_reader: TimeReader,
    pub(crate) dropped: DroppedValues,
    pub(crate) corrector: Option<RecordCorrector>,
    pub(crate) input_corrector: Option<InputCorrector>,
    pub(crate) retry: Retry,
    /// Positions of epochs that are not known to be committed.
    pub(crate) positions: VecDeque<(Epoch, Positions)>,
    pub(crate) draining: bool,
    /// When the task last asked for more time to finish a transaction.
    pub(crate) extended_us: u64,
    /// No rows have arrived since the source last reported no data.
    pub(crate) quiet: bool,
    /// How long rows take on their way through this task.
    pub(crate) batch_size: BatchSizer,
    /// The batch size that the source was given last.
    pub(crate) batch_rows: usize,
    pub(crate) limit: ReadLimit,
    pub(crate) schedule: SourceSchedule,
    pub(crate) turn: SourceTurn,
    pub(crate) numbering: Option<Numbering>,
    /// The next barrier was requested for a waiting client.
    pub(crate) epoch_requested: bool,
    /// Rows that were read last, and the time that they have taken so far, in microseconds.
    pub(crate) last: (usize, u64),
    /// The split of the last rows; another one means that splits were opened or finished.
    pub(crate) split: Option<std::sync::Arc<str>>,
    /// The split for which windows wait, and the report of that wait.
    pub(crate) holding: Option<(String, Waiting)>,
    pub(crate) has_logged_holding: bool,
}

impl SourceTask {
    /// Runs until it is cancelled.
    pub(crate) async fn run(mut self, cancel: &CancellationToken) -> Option<Result<()>> {
        let ended = cancel.run_until_cancelled(self.work()).await;
        if tokio::time::timeout(CLOSE_TIMEOUT, self.source.close()).await.is_err() {
            tracing::debug!(source = %self.info.name, "the source did not close in time");
        }
        ended
    }

    async fn work(&mut self) -> Result<()> {
        let backlog = self.source.backlog();
        self.meter.set_backlog(backlog.as_ref());
        self.worker.begin().await?;
        let mut backoff = Backoff::new(self.retry).told(self.worker.metrics.waits().place());
        loop {
            let progress = self.worker.progress();
            self.follow(&progress).await?;
            if self.worker.has_ended() {
                if self.turn.wants_epoch(&progress) {
                    self.worker.shared.report(Report::Full);
                }
                self.worker.progress_changed().await;
                continue;
            }
            if self.turn.must_wait() && !self.draining {
                // Both are cancel-safe. An update comes first, because the manifest of an older one may be deleted.
                tokio::select! {
                    biased;
                    () = self.worker.progress_changed() => {}
                    waited = self.turn.wait(&progress) => waited?,
                }
                continue;
            }
            if self.schedule.must_wait() && !self.draining {
                // Both are cancel-safe.
                tokio::select! {
                    // The source would drop rows by the keys that they have before their correction.
                    filters = self.schedule.wait() => if self.input_corrector.is_none() {
                        self.source.set_key_filters(filters);
                    },
                    () = self.worker.progress_changed() => {}
                }
                continue;
            }
            if !self.epoch_requested && self.limit.is_published() && self.wants_epoch() {
                self.epoch_requested = true;
                self.worker.shared.report(Report::Full);
            }
            if let Some((delay, step)) = self.worker.delay() {
                self.worker.flush().await?;
                let began_us = self.worker.shared.now_us();
                let _busy = step.busy();
                self.pause(delay).await;
                self.last.1 += self.worker.shared.now_us().saturating_sub(began_us);
                continue;
            }
            let is_full = self.worker.shared.is_full() || self.limits().any(ReadLimit::is_full);
            if (is_full || self.limits().any(|limit| limit.room() == 0)) && !self.must_read() {
                if is_full {
                    self.worker.shared.report(Report::Full);
                }
                self.worker.progress_changed().await;
                continue;
            }
            self.size_next_read();
            match self.read().await? {
                Ok(read) => {
                    backoff.reset();
                    let began_us = self.worker.shared.now_us();
                    let rows = if let Read::Rows(rows) = &read { records(rows) as usize } else { 0 };
                    self.take(read).await?;
                    self.last = (rows, self.worker.shared.now_us().saturating_sub(began_us));
                    // Yield, since there may be more tasks than threads; otherwise a barrier could wait for a
                    // whole file.
                    tokio::task::yield_now().await;
                }
                Err(error) => {
                    let delay = backoff.after(self.locate(error))?;
                    self.pause(delay).await;
                }
            }
        }
    }

    fn wants_epoch(&self) -> bool {
        let for_sink = |numbering: &Numbering| numbering.wants_epoch(self.worker.shared.now_us());
        self.source.wants_epoch() || self.numbering.as_ref().is_some_and(for_sink)
    }

    fn limits(&self) -> impl Iterator<Item = &ReadLimit> {
        std::iter::once(&self.limit).chain(self.numbering.iter().flat_map(Numbering::limits))
    }

    /// Whether no commit can happen before more rows are read.
    fn must_read(&self) -> bool {
        self.draining || self.source.is_in_transaction()
    }

    /// Keeps an epoch that waits for the end of a transaction from timing out, as long as rows arrive.
    fn extend_epoch(&mut self, progress: &Progress) {
        let now_us = self.worker.shared.now_us();
        if !self.quiet
            && self.worker.wanted_epoch(progress).is_some()
            && now_us >= self.extended_us + EXTEND_EVERY_US
        {
            self.extended_us = now_us;
            self.worker.shared.report(Report::Full);
        }
    }

    fn size_next_read(&mut self) {
        let (rows, us) = std::mem::take(&mut self.last);
        self.batch_size.took(rows, us);
        let wanted = self.batch_size.rows().max(self.worker.input_rows());
        let room = self.limit.room().min(self.numbering.as_ref().map_or(u64::MAX, Numbering::room));
        let room = if self.must_read() { u64::MAX } else { room };
        let rows = room.min(wanted.min(self.worker.shared.config.batch_rows) as u64) as usize;
        if std::mem::replace(&mut self.batch_rows, rows) != rows {
            self.source.set_batch_rows(rows);
        }
    }

    /// Reads from the source. Buffered rows do not wait for the read.
    async fn read(&mut self) -> Result<Result<Read>> {
        if self.worker.has_enough() {
            return Ok(Ok(Read::End));
        }
        let is_cancel_safe = self.source.read_is_cancel_safe();
        let has_input = self.source.has_input();
        self.meter.begin_read();
        let mut read = std::pin::pin!(self.meter.computing(self.source.read()));
        let busy = has_input.then(|| self.meter.busy());
        let mut began_us = self.worker.shared.now_us();
        let first = tokio::time::timeout(HOLD, &mut read).await;
        drop(busy);
        let read = if let Ok(read) = first {
            read
        } else {
            let flushing_us = self.worker.shared.now_us();
            self.worker.flush().await?;
            began_us += self.worker.shared.now_us().saturating_sub(flushing_us);
            let _busy = has_input.then(|| self.meter.busy());
            // Both are cancel-safe: the read says so, and the newest progress is read again.
            tokio::select! {
                biased;
                read = read => read,
                () = self.worker.progress_changed(), if is_cancel_safe => Ok(Read::Idle),
            }
        };
        if let Some(events) = &mut self.events {
            events.count_reading(self.worker.shared.now_us().saturating_sub(began_us));
        }
        Ok(read)
    }

    /// Handles the control loop's requests since the last call.
    async fn follow(&mut self, progress: &Progress) -> Result<()> {
        self.worker.follow(progress);
        self.limit.follow(progress);
        if let Some(numbering) = &mut self.numbering {
            numbering.follow(progress, self.worker.shared.now_us());
        }
        if let Some(events) = &mut self.events
            && progress.watermarks.contains_key(&self.worker.id.node)
        {
            events.note_open_split();
        }
        self.acknowledge(progress.published).await;
        if self.source.is_in_transaction() && !self.worker.has_ended() {
            self.extend_epoch(progress);
            return Ok(());
        }
        if progress.drain && !self.draining {
            self.draining = true;
            if !self.worker.has_ended() {
                self.source.drain();
            }
        }
        let Some(epoch) = self.worker.wanted_epoch(progress) else { return Ok(()) };
        let ahead = if planted("positions-after-barrier") { Some(self.source.read().await?) } else { None };
        let (positions, whole) = (self.source.positions(), self.source.positions_are_whole());
        let records = self.source.keeps_records().then(|| self.source.take_record_changes());
        let mut read = SourceProgress { positions, whole, records, ..SourceProgress::default() };
        if let Some(events) = &self.events {
            events.fill(&mut read.positions);
            read.idle = events.idle_splits();
        }
        pass(failpoints::INJECTED)?;
        self.positions.push_back((epoch, read.positions.clone()));
        self.limit.barrier(epoch);
        if let Some(numbering) = &mut self.numbering {
            numbering.barrier(epoch, self.worker.shared.now_us());
        }
        self.meter.barrier(epoch);
        self.epoch_requested = false;
        if self.worker.has_ended() {
            self.turn.end_acknowledged(epoch);
        }
        self.worker.barrier(epoch, read).await?;
        match ahead {
            Some(read) => self.take(read).await,
            None => Ok(()),
        }
    }

    /// Acknowledges committed positions upstream.
    async fn acknowledge(&mut self, published: Epoch) {
        let mut newest = None;
        while self.positions.front().is_some_and(|(epoch, _)| *epoch <= published) {
            newest = self.positions.pop_front();
        }
        // An aborted epoch is only covered by a later commit, so acknowledge only an exact match.
        let Some((epoch, positions)) = newest.filter(|(epoch, _)| *epoch == published) else { return };
        if let Err(error) = self.source.committed(epoch, &positions).await {
            tracing::warn!(source = %self.info.name, %epoch, %error, "upstream did not accept the acknowledgement");
        }
        self.worker.shared.report(Report::Acknowledged { task: self.worker.id, epoch });
    }

    /// Sleeps for `delay` or until the next control loop update.
    async fn pause(&mut self, delay: Duration) {
        tokio::select! {
            () = tokio::time::sleep(delay) => {}
            () = self.worker.progress_changed() => {}
        }
    }

    fn has_unread_input(&self) -> bool {
        self.source.unopened_event_time_us().is_some()
            || self.source.is_in_transaction()
            || self.source.positions().iter().any(|(split, at)| !at.done && self.source.is_behind(split))
    }

    async fn take(&mut self, read: Read) -> Result<()> {
        if let Some((total, read)) = self.source.progress() {
            self.worker.metrics.progress(self.worker.id, total, read);
        }
        if let Some(aside) = self.source.set_aside() {
            self.worker.metrics.aside(self.worker.id, aside);
        }
        self.worker.metrics.refused(self.worker.id, self.source.refused_requests());
        let is_idle = matches!(read, Read::End) || matches!(read, Read::Idle) && !self.has_unread_input();
        self.worker.metrics.idle(self.worker.id, is_idle);
        match read {
            Read::Rows(rows) => self.rows(rows).await,
            Read::Idle => {
                if !self.quiet || self.source.has_record_changes() {
                    // After the last rows, the source has marked their splits as done.
                    self.quiet = true;
                    self.worker.shared.touch();
                }
                self.worker.flush().await?;
                self.sync_splits();
                self.advance().await
            }
            Read::End => {
                let whole = !self.draining;
                self.sync_splits();
                if let Some(events) = self.events.as_mut().filter(|_| whole) {
                    events.end();
                }
                self.advance().await?;
                self.worker.end(whole).await?;
                self.worker.shared.report(Report::SourceEnded { task: self.worker.id, whole });
                Ok(())
            }
        }
    }

    async fn rows(&mut self, mut read: SourceRows) -> Result<()> {
        if let Some(corrector) = &self.corrector {
            corrector.apply(&mut read)?;
        }
        if let Some(corrector) = &self.input_corrector {
            corrector.apply(&mut read)?;
        }
        self.schedule.filter(&mut read)?;
        self.worker.shared.originals.add(
            &self.worker.shared.plan,
            &self.info.name,
            self.source.take_originals(),
        );
        let rows_in = records(&read);
        let span = self.meter.first_span(rows_in);
        let SourceRows { batch, split, rejected, pruned, bytes } = read;
        if rows_in > 0 {
            self.meter.read();
        }
        self.limit.count(rows_in);
        self.quiet = false;
        self.worker.shared.touch();
        // Rows of one file may be read as several splits, and name the file.
        let named = batch.origin().segments().first().map_or(&split, |segment| &segment.split);
        self.worker.shared.ratio.read(&self.info.name, named, rows_in, self.worker.shared.now_us());
        self.worker.count_uncommitted(if bytes > 0 {
            bytes
        } else {
            conveyor_model::credit::cost(batch.rows())
        });
        let mut delta = RowCounters { rows_in, filtered: pruned, bytes, ..RowCounters::default() };
        if let Some(values) = batch.unplanned() {
            let counted = self.dropped.count(values);
            delta.dropped_values = counted.map_err(|error| error.at(&self.info.name).in_split(named))?;
        }
        delta.dead_letters = self.worker.dead.raw(&self.info, rejected).await?;
        if self.split.as_ref() != Some(&split) {
            self.sync_splits();
            self.split = Some(split.clone());
        }
        let mut batch = self.apply_event_time(batch, &split, &mut delta).await?;
        if let Some(numbering) = &mut self.numbering {
            batch = numbering.put_on(batch);
        }
        let batch = span.end_with(batch, delta.dead_letters);
        self.meter.emit(rows_in, std::slice::from_ref(&batch), delta.dead_letters);
        self.worker.count(delta);
        if !batch.is_empty() {
            self.worker.rows(Port::Main, batch).await?;
        }
        self.advance().await
    }

    fn locate(&self, error: Error) -> Error {
        match &self.split {
            Some(split) => error.at(&self.info.name).in_split(split),
            None => error.at(&self.info.name),
        }
    }
}

/// How many records a read has consumed.
fn records(read: &SourceRows) -> u64 {
    read.batch.num_rows() as u64 + read.rejected.len() as u64 + read.pruned
}
