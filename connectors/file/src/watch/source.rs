//! One subtask of the file source: reads the splits that the [`Watch`] has queued for it. Files that grow are read
//! by [`LogSource`](super::follow::LogSource).
//!
//! In job mode the files are listed once, when the source opens; a file that appears later is read by the next run.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use conveyor_formats::read::ReadRequest;
use conveyor_model::key_filter::KeyFilter;
use conveyor_model::origin::RowIds;
use conveyor_model::plan::Mode;
use conveyor_model::secret::Secrets;
use conveyor_model::source::{
    BacklogGauge, FirstEventTime, Read, RecordChange, SavedRecords, SetAside, Source, SourceContext,
    SourceRows,
};
use conveyor_model::{Batch, Error, Origin, Positions, Result};
use parking_lot::MutexGuard;

use super::quiescence::OPEN_END;
use super::record::Presence;
use super::records::{Records, Work};
use super::{Watch, recognize};
use crate::base::config::SourceConfig;
use crate::codes;
use crate::read::fingerprint::{self, Content};
use crate::read::quarantine::{self, Quarantine};
use crate::read::request::wanted;
use crate::read::split::Progress;
use crate::read::{self, Next, SplitReader};

/// Least time that a split waits for the scanner to find its file again, in microseconds.
const PATIENCE_US: u64 = 5_000_000;
/// Queued files whose first event time is read with each batch.
const SAMPLED: usize = 4;
/// Reads of a file, and rows in each, that are searched for its first event time.
const SAMPLE: (usize, usize) = (16, 256);

struct Current {
    work: Work,
    reader: Box<dyn SplitReader>,
    /// The position at which it was opened.
    from: Option<Progress>,
    /// The file's fingerprint, if its reader does not compute one.
    whole: Option<Content>,
    /// Some of it was delivered, in this run or an earlier one.
    begun: bool,
}

impl Current {
    /// How far it is read.
    fn progress(&self) -> Progress {
        let read = self.reader.content().map_or(self.whole, |read| read.behind(self.from.as_ref()));
        Progress { content: read, ..Progress::of(&self.work.split, self.reader.position()) }
    }
}

/// Reads files.
pub(crate) struct FileSource {
    context: SourceContext,
    config: SourceConfig,
    wanted: Arc<ReadRequest>,
    /// Target number of rows per read.
    batch_rows: usize,
    watch: Arc<Watch>,
    current: Option<Current>,
    /// The last read found nothing to do.
    idle: bool,
    aside: Quarantine,
    /// The splits that were skipped, and the revision of the records at which they were last checked.
    skipped: (Vec<Work>, u64),
    /// A file that cannot be read is skipped, as in a stream.
    pub(crate) skips_unreadable: bool,
    key_filters: Vec<(String, KeyFilter)>,
    draining: bool,
    total_bytes: u64,
    read_bytes: u64,
}

impl FileSource {
    /// Opens a subtask. Without `saved`, every file is listed in the positions.
    /// Fails with `BadInput` if nothing matches, or a file that was read has changed.
    pub(crate) async fn open(
        config: SourceConfig,
        mut context: SourceContext,
        saved: Option<SavedRecords>,
        secrets: &dyn Secrets,
    ) -> Result<Self> {
        let wanted = wanted(&context, false)?;
        let watch = Watch::open(&context, &config, saved, secrets).await?;
        context.restore.clear();
        let total_bytes =
            watch.shared.records.lock().queue(context.subtask).iter().map(|work| work.split.bytes()).sum();
        Ok(Self {
            skips_unreadable: context.mode == Mode::Streaming,
            context,
            config,
            batch_rows: wanted.batch_rows,
            wanted,
            watch,
            current: None,
            idle: false,
            aside: Quarantine::default(),
            skipped: (Vec::new(), 0),
            key_filters: Vec::new(),
            draining: false,
            total_bytes,
            read_bytes: 0,
        })
    }

    fn records(&self) -> MutexGuard<'_, Records> {
        self.watch.shared.records.lock()
    }

    fn is_streaming(&self) -> bool {
        self.context.mode == Mode::Streaming
    }

    async fn read_any(&mut self) -> Result<Read> {
        self.watch.begin_reading().await;
        let mut waited = false;
        loop {
            if self.draining {
                self.finish_current().await;
                return Ok(Read::End);
            }
            if let Some(read) = self.read_current().await? {
                self.sample_queued().await;
                return Ok(read);
            }
            self.forget_skipped();
            let next = self.records().next(self.context.subtask);
            match next {
                Some((work, at)) => {
                    if let Some(read) = self.open_split(work, at).await? {
                        return Ok(read);
                    }
                }
                None if !self.is_streaming() => return Ok(Read::End),
                None if waited => {
                    self.idle = true;
                    return Ok(Read::Idle);
                }
                None => {
                    self.watch.wait().await?;
                    waited = true;
                }
            }
        }
    }

    /// Makes a split the current one. Returns what the read has to return first, if anything.
    async fn open_split(&mut self, work: Work, at: Option<Progress>) -> Result<Option<Read>> {
        if std::mem::take(&mut self.idle) && self.context.usage.first_event_time.is_some() {
            // An idle subtask holds back no watermark, so it reports its split before others can overtake it.
            let origin =
                Origin::new(self.context.name.clone(), work.id.clone(), RowIds::Range { start: 0, len: 0 });
            let batch = Batch::new(RecordBatch::new_empty(self.wanted.schema.clone()), origin);
            let rows =
                SourceRows { batch, split: work.split.id.clone(), rejected: Vec::new(), pruned: 0, bytes: 0 };
            self.records().queue(self.context.subtask).push_front(work);
            return Ok(Some(Read::Rows(rows)));
        }
        match read::open(&work.split, &self.config, &self.wanted, at.map(|at| at.next)).await {
            Ok(mut reader) => {
                reader.set_key_filters(&self.key_filters);
                let whole = match at {
                    Some(at) => at.content,
                    None if self.context.usage.is_rebuild => None,
                    None => fingerprint::of_columns(&work.split, &self.config).await,
                };
                self.current = Some(Current { work, reader, from: at, whole, begun: at.is_some() });
                Ok(None)
            }
            Err(e) => self.failed(work, at.is_some(), e).await,
        }
    }

    /// Reads more of the current split; `None` if there is none or it is exhausted.
    async fn read_current(&mut self) -> Result<Option<Read>> {
        let Some(mut current) = self.current.take() else { return Ok(None) };
        let piece = match current.reader.next(self.batch_rows).await {
            Ok(Next::Rows(piece)) => Some(piece),
            Ok(Next::End | Next::Wait) => None,
            Err(e) => return self.failed(current.work, current.begun, e).await,
        };
        let (work, at) = (&current.work, current.progress());
        let is_wanted = self.records().advance(work, self.context.subtask, &at, piece.is_none());
        let Some(piece) = piece.filter(|_| is_wanted) else { return Ok(None) };
        self.read_bytes += piece.bytes;
        // Pieces share the file's id, so that a row's identity does not depend on how the file is cut.
        let rows = piece.delivered(&self.context.name, &work.split.id, &work.id)?;
        self.records().count_read(&mut current.work, rows.bytes);
        (current.begun, current.work.failed_us) = (true, None);
        self.current = Some(current);
        Ok(Some(Read::Rows(rows)))
    }

    /// Before a stop: a split without further rows is done, so that its file may be removed.
    async fn finish_current(&mut self) {
        let Some(mut current) = self.current.take() else { return };
        if matches!(current.reader.next(1).await, Ok(Next::End)) {
            self.records().advance(&current.work, self.context.subtask, &current.progress(), true);
        }
    }

    /// Handles the error of a split. Unless it is skipped, the split is opened again at its last position.
    async fn failed(&mut self, mut work: Work, begun: bool, error: Error) -> Result<Option<Read>> {
        let (subtask, changed) = (self.context.subtask, error.code() == codes::FILE_CHANGED);
        let away = [codes::FILE_VANISHED, codes::FILE_NOT_FOUND].contains(&error.code());
        if !self.records().is_wanted(&work) {
            return Ok(None);
        }
        if self.is_streaming() && (changed || away) {
            // The scanner withdraws the file or finds it again, under whatever name.
            let (now_us, is_first) = (self.context.clock.monotonic_us(), work.failed_us.is_none());
            let waited_us = now_us - *work.failed_us.get_or_insert(now_us);
            if waited_us < PATIENCE_US.max(self.config.poll_interval * 1000 * OPEN_END) {
                match begun {
                    true => self.records().queue(subtask).push_front(work),
                    false => self.records().queue(subtask).push_back(work),
                }
                return if is_first { Ok(None) } else { self.watch.wait().await.map(|()| Some(Read::Idle)) };
            }
            if away && self.records().withdraw(&work.id) {
                tracing::warn!(file = %work.split.file.url, "a new file was removed before it was read");
                return Ok(None);
            }
        }
        if self.skips_unreadable
            && (quarantine::is_content_error(&error) || error.code() == codes::FILE_NOT_ACCESSIBLE)
        {
            self.records().skip(&work.id);
            self.aside.add(&work.split.file.url, quarantine::reason(&error));
            self.skipped.0.push(work);
            return Ok(None);
        }
        self.records().queue(subtask).push_front(work.clone());
        match changed && self.renew(&work).await? {
            true => Ok(None),
            false => Err(self.located(error, &work.split.file.url)),
        }
    }

    /// Accepts the current version of a file that is unread, or still has what was read. False if it was replaced.
    async fn renew(&mut self, work: &Work) -> Result<bool> {
        let before = &work.split.file;
        let record = self.records().get(&work.id).cloned();
        let (Some(record), Ok(now)) = (record, before.now().await) else { return Ok(false) };
        if now.same(before) && now.etag == before.etag
            || work.split.piece.is_some() && now.size != before.size
        {
            return Ok(false);
        }
        let now = Arc::new(now);
        let fits = record.parts.is_empty() || recognize::continues(&record, &now, &self.config).await?;
        if fits {
            self.records().attach(&work.id, &now);
        }
        Ok(fits)
    }

    /// Adds the file's location to an error.
    fn located(&self, error: Error, url: &str) -> Error {
        if self.is_streaming() {
            return error.in_split(url);
        }
        let records = self.records();
        let others =
            records.all().map(|(_, record)| &*record.url).filter(|url| self.config.format_of(url).is_ok());
        quarantine::leave_out(error, url, &self.config.patterns().unwrap_or_default(), others)
    }

    /// Stops reporting skipped files that were removed or replaced.
    fn forget_skipped(&mut self) {
        if self.context.subtask == 0 {
            self.aside.set_scanned(&self.watch.shared.unreadable.lock());
        }
        let records = self.watch.shared.records.lock();
        if std::mem::replace(&mut self.skipped.1, records.revision) == records.revision {
            return;
        }
        self.skipped.0.retain(|work| {
            let here = records.get(&work.id).filter(|record| record.presence == Presence::Here);
            let stays = here.is_some_and(|record| record.damaged || records.is_wanted(work));
            if !stays {
                self.aside.remove(&work.split.file.url);
            }
            stays
        });
    }

    /// Reads the first event time of some queued files, so that the watermark can advance up to it.
    async fn sample_queued(&mut self) {
        for _ in 0..if self.context.ordered { SAMPLED } else { 0 } {
            let next = self.records().next_unsampled(self.context.subtask);
            let (Some(work), Some(first)) = (next, self.context.usage.first_event_time.clone()) else {
                return;
            };
            let first_us = first_event_time(&work, &self.config, &self.wanted, &first).await;
            let mut records = self.records();
            if first_us.is_some() && records.is_wanted(&work) {
                records.set_first_time(&work.id, first_us);
            }
        }
    }
}

/// `None` if it is not found. Errors are reported when the file is read.
async fn first_event_time(
    work: &Work,
    config: &SourceConfig,
    wanted: &Arc<ReadRequest>,
    first: &FirstEventTime,
) -> Option<i64> {
    let mut reader = read::open(&work.split, config, wanted, None).await.ok()?;
    for _ in 0..SAMPLE.0 {
        let Next::Rows(piece) = reader.next(SAMPLE.1).await.ok()? else { return Some(i64::MAX) };
        if let Some(time_us) = first(&piece.rows) {
            return Some(time_us);
        }
    }
    None
}

#[async_trait]
impl Source for FileSource {
    fn schema(&self) -> SchemaRef {
        self.wanted.schema.clone()
    }

    async fn read(&mut self) -> Result<Read> {
        let name = self.context.name.clone();
        self.read_any().await.map_err(|e| e.at(name))
    }

    fn positions_are_whole(&self) -> bool {
        true
    }

    fn positions(&self) -> Positions {
        let (records, subtask) = (self.records(), self.context.subtask);
        let mut positions = records.positions(subtask);
        self.skipped
            .0
            .iter()
            .filter(|work| records.is_wanted(work))
            .for_each(|work| quarantine::remember(&mut positions, &work.split));
        positions
    }

    fn keeps_records(&self) -> bool {
        self.records().keyed
    }

    fn take_record_changes(&mut self) -> Vec<RecordChange> {
        self.records().take_changes(self.context.subtask)
    }

    fn has_record_changes(&self) -> bool {
        self.records().has_changes(self.context.subtask)
    }

    fn unopened_event_time_us(&self) -> Option<i64> {
        let mut records = self.records();
        let has_ended = !self.is_streaming() && records.queue(self.context.subtask).is_empty();
        records.earliest_unopened().filter(|_| !has_ended)
    }

    /// A file is done as soon as it has no more rows, so any file that is open or queued has some.
    fn is_behind(&self, _split: &str) -> bool {
        self.current.is_some() || !self.records().queue(self.context.subtask).is_empty()
    }

    fn progress(&self) -> Option<(u64, u64)> {
        (self.context.mode == Mode::Job).then_some((self.total_bytes, self.read_bytes.min(self.total_bytes)))
    }

    fn backlog(&mut self) -> Option<BacklogGauge> {
        Some(self.records().unread.gauge())
    }

    fn has_input(&self) -> bool {
        // The read that finds the end of the last split goes on to wait for new files.
        !self.is_streaming() || !self.records().queue(self.context.subtask).is_empty()
    }

    fn set_aside(&self) -> Option<&SetAside> {
        self.aside.told()
    }

    fn set_batch_rows(&mut self, rows: usize) {
        self.batch_rows = rows.max(1);
    }

    fn set_key_filters(&mut self, filters: &[(String, KeyFilter)]) {
        self.key_filters = filters.to_vec();
    }

    fn drain(&mut self) {
        self.draining = true;
    }
}
