//! Reads growing, rotated files such as logs, with the scanner and the records of all other files (ADR 18).
//!
//! One subtask scans and reads in turn, so no position advances while files are compared.

mod names;
mod rotation;
mod unknown;

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use conveyor_formats::read::ReadRequest;
use conveyor_model::plan::Mode;
use conveyor_model::secret::Secrets;
use conveyor_model::source::{Read, RecordChange, SavedRecords, SetAside, Source, SourceContext};
use conveyor_model::{Error, Positions, Result};

use super::IDLE;
use super::quiescence::OPEN_END;
use super::record::{Log, Metadata, Record};
use super::records::Records;
use super::restore::Restored;
use super::scan::Scanner;
use super::scope::Scope;
use crate::base::config::{FileFormat, SourceConfig};
use crate::base::decompress::Compression;
use crate::base::folder;
use crate::base::listing::SourceFile;
use crate::base::store::file_changed;
use crate::read::identity::{GONE, begins};
use crate::read::quarantine::{Quarantine, is_content_error, reason};
use crate::read::request::wanted;
use crate::read::split::{Progress, Split, url_of};
use crate::read::{self, Next, SplitReader, resume};

/// The id of a file.
type Id = Arc<str>;

/// Reads files that grow.
pub(crate) struct LogSource {
    scanner: Scanner,
    scope: Scope,
    wanted: Arc<ReadRequest>,
    batch_rows: usize,
    present: HashMap<Id, Present>,
    /// Files that stay open, so that they can be read after they are deleted, and their greatest number.
    held: HashMap<Id, SourceFile>,
    most_held: usize,
    /// Hashes of unknown files that are not examined again until they change, with the reason if they are unreadable.
    examined: HashMap<u64, Option<String>>,
    /// The files to read before the next scan.
    queue: VecDeque<Id>,
    aside: Quarantine,
    /// In monotonic microseconds; 0 until the first scan has ended.
    next_scan_us: i64,
    ended: bool,
    /// It reads what its first scan finds, and ends.
    is_job: bool,
}

/// A file that exists. Times are monotonic microseconds.
struct Present {
    file: SourceFile,
    changed_us: i64,
    /// When it is read again if it does not change.
    due_us: i64,
    /// It is not read beyond this offset.
    limit: u64,
    /// It has no known name, only a handle.
    detached: bool,
    /// It is not the newest generation of a log that the paths match.
    rotated: bool,
    /// Why it cannot be read.
    error: Option<String>,
    /// Kept while it is read, and while its last record waits for more lines.
    reading: Option<Reading>,
    open_quote: Option<OpenQuote>,
}

/// A CSV record whose quote is not closed yet.
#[derive(Clone, Copy)]
struct OpenQuote {
    /// The offset of the record.
    position: u64,
    /// When the quote counts as stray. Further lines do not postpone that, or a stray quote would hold back a busy log.
    stray_us: i64,
}

struct Reading {
    file: Arc<SourceFile>,
    reader: Box<dyn SplitReader>,
    from: Progress,
    /// A truncation may replace what it reads.
    verifies: bool,
    /// It reads up to the file's current end.
    to_end: bool,
}

impl Record {
    /// How far a followed file is read.
    fn at(&self) -> Progress {
        self.progress(&self.parts[0])
    }

    fn log(&self) -> &Log {
        self.log.as_deref().expect("each followed file belongs to a log")
    }
}

impl LogSource {
    /// Opens a subtask and locates the logs read earlier, even if they have been rotated since.
    /// Fails with `BadInput` if the files cannot be listed, or one was partly read in ranges.
    pub(crate) async fn open(
        config: SourceConfig,
        context: SourceContext,
        saved: Option<SavedRecords>,
        secrets: &dyn Secrets,
    ) -> Result<Self> {
        let is_job = context.mode == Mode::Job;
        // A job differs from a stream only in that it ends.
        let context = SourceContext { parallelism: 1, mode: Mode::Streaming, ..context };
        let mut source = Self {
            scanner: Scanner::new(&context, &config, secrets, Arc::default())?,
            scope: Scope::new(&config, secrets)?,
            wanted: wanted(&context, true)?,
            batch_rows: context.batch_rows.max(1),
            present: HashMap::new(),
            held: HashMap::new(),
            most_held: open_file_limit().unwrap_or(256).min(16_384) / 4,
            examined: HashMap::new(),
            queue: VecDeque::new(),
            aside: Quarantine::default(),
            next_scan_us: 0,
            ended: context.subtask != 0,
            is_job,
        };
        if source.ended {
            return Ok(source);
        }
        let listing = source.scanner.first_listing(true).await?;
        let mut restored = source.scanner.restore(context.restore, saved.as_ref(), &listing, secrets).await?;
        let mut in_ranges = restored.files.values().filter(|record| record.parts[0].piece.is_some());
        if let Some(record) = in_ranges.find(|record| listing.iter().any(|found| found.url() == record.url)) {
            return Err(resume::layout_changed(&record.url));
        }
        // 0.1.0 did not update the positions of a log's earlier generations.
        let replaced: HashSet<String> = restored.files.keys().filter_map(|id| previous_id(id)).collect();
        restored.files.retain(|id, record| {
            !replaced.contains(&**id) || record.metadata.inode != 0 || record.at().marks.have_head()
        });
        *source.records() = Records::new(restored.files, 1, false);
        source.records().event_times = restored.event_times;
        source.records().has_expired = restored.has_expired;
        source.scan().await?;
        if saved.is_some() {
            source.save_all_records();
        }
        Ok(source)
    }

    /// The engine has started this subtask's keyed state empty, so all records are saved again.
    fn save_all_records(&self) {
        let mut records = self.records();
        records.keyed = true;
        let ids: Vec<Id> = records.all().map(|(id, _)| id.clone()).collect();
        ids.iter().for_each(|id| records.update(id, |_| {}));
    }

    fn records(&self) -> parking_lot::MutexGuard<'_, Records> {
        self.scanner.shared.records.lock()
    }

    fn record(&self, id: &str) -> Record {
        self.records()
            .get(id)
            .cloned()
            .expect("records expire only at the start of a scan, once they are gone")
    }

    fn change(&self, id: &Id, change: impl FnOnce(&mut Record)) {
        let mut record = self.record(id);
        change(&mut record);
        self.records().put(id, record);
    }

    fn state(&mut self, id: &str) -> &mut Present {
        self.present.get_mut(id).expect("only files that exist are read or compared")
    }

    fn now_us(&self) -> i64 {
        self.scanner.context.clock.monotonic_us() as i64
    }

    /// How long a file has to be unchanged until its writer is assumed to have finished.
    fn patience_us(&self) -> i64 {
        (self.scanner.config.poll_interval * 1000 * OPEN_END) as i64
    }

    /// Opens a present file, and keeps it open if there is room.
    async fn open_file(&mut self, id: &Id) -> Result<SourceFile> {
        let listed = self.held.get(id).unwrap_or(&self.present[id].file).clone();
        let file = folder::open(&listed).await?;
        if self.held.len() < self.most_held
            && self.scanner.config.compression_of(&file.url) == Compression::None
        {
            self.held.insert(id.clone(), file.clone());
        }
        Ok(file)
    }

    /// Opens a reader for what the last scan has found of a file.
    async fn open_reader(&mut self, id: &Id) -> Result<Reading> {
        let (now, record) = (self.open_file(id).await?, self.record(id));
        let (from, size) = (record.at(), record.metadata.size.min(self.present[id].limit));
        let to_end = size == now.size && record.metadata.same_version(&Metadata::of(&now));
        let file = Arc::new(SourceFile { url: url_of(id).into(), size, ..now });
        let verifies = matches!(file.format(&self.scanner.config)?, FileFormat::Text(_, Compression::None));
        let split = Split { id: id.clone(), ..Split::whole(&file) };
        let mut reader =
            read::open(&split, &self.scanner.config, &self.wanted, Some(from.next).filter(|next| *next > 0))
                .await?;
        if !(verifies || to_end) || !reader.matches_signature(&from.marks).await? {
            return Err(file_changed(&file.url));
        }
        if to_end
            && self.present[id].rotated
            && self.now_us() - self.present[id].changed_us >= self.patience_us()
        {
            reader.stop_following();
        }
        Ok(Reading { file, reader, from, verifies, to_end })
    }

    /// When the record at `position`, to which more lines may be added, is read as it is.
    fn record_ends_us(&mut self, id: &Id, position: u64) -> i64 {
        let changed_us = self.present[id].changed_us;
        let framing = &self.scanner.config.framing;
        if framing.joins() {
            return changed_us.saturating_add_unsigned(framing.timeout_us());
        }
        let new = OpenQuote { position, stray_us: changed_us + self.patience_us() };
        let known = &mut self.state(id).open_quote;
        known.take_if(|quote| quote.position != position);
        known.get_or_insert(new).stray_us
    }

    /// Reads more of a file; `None` if it has nothing more for now.
    async fn read_file(&mut self, id: &Id) -> Result<Option<Read>> {
        let mut reading = match self.state(id).reading.take() {
            Some(reading) => reading,
            None => self.open_reader(id).await?,
        };
        let mut next = reading.reader.next(self.batch_rows).await?;
        let is_open = matches!(next, Next::Wait) && !reading.reader.open_record().is_empty();
        let timeout_us = if is_open { self.record_ends_us(id, reading.reader.position()) } else { i64::MAX };
        if is_open && reading.to_end && (self.is_job || self.now_us() >= timeout_us) {
            reading.reader.end_record();
            next = reading.reader.next(self.batch_rows).await?;
        }
        let (mut record, rotated, patience_us) =
            (self.record(id), self.present[id].rotated, self.patience_us());
        (record.damaged, self.state(id).error) = (false, None);
        if matches!(next, Next::Wait) {
            if self.is_job && reading.to_end && record.at().next < record.metadata.size {
                tracing::warn!(file = %record.url, "the last line has no line break yet, so a later run reads it");
            }
            // A rotated file is still followed, but does not hold back the watermark.
            record.parts[0].done = rotated && record.at().next >= record.metadata.size;
            self.records().put(id, record);
            let (is_held, state) = (self.held.contains_key(id), self.state(id));
            let times =
                [(!reading.to_end, 0), (is_open, timeout_us), (rotated, state.changed_us + patience_us)];
            state.due_us = times.iter().filter(|time| time.0).map(|time| time.1).min().unwrap_or(i64::MAX);
            state.reading = (is_open && is_held).then_some(reading);
            return Ok(None);
        }
        if reading.verifies && reading.file.store.local && !begins(&reading.file, &record.at()).await? {
            return Err(file_changed(&record.url));
        }
        let (part, reader) = (&mut record.parts[0], &reading.reader);
        (part.next, part.done) = (reader.position(), matches!(next, Next::End));
        part.content = reader.content().and_then(|read| read.behind(Some(&reading.from)));
        record.log.get_or_insert_default().marks = reader.marks();
        self.records().put(id, record);
        let Next::Rows(piece) = next else { return Ok(None) };
        self.state(id).reading = Some(reading);
        piece.delivered(&self.scanner.context.name, id, id).map(|rows| Some(Read::Rows(rows)))
    }

    /// Sets a file aside after an error: until it changes if its content is at fault, otherwise for a while.
    fn failed(&mut self, id: &Id, error: Error) -> Result<()> {
        let due_us = if is_content_error(&error) { i64::MAX } else { self.now_us() + self.patience_us() };
        if let Some(reason) = tolerate(error, &self.present[id].file)? {
            (self.state(id).due_us, self.state(id).error) = (due_us, Some(reason));
            self.change(id, |record| record.damaged = true);
        }
        Ok(())
    }

    /// A job fails at a file that a stream would set aside.
    fn end_job(&self) -> Result<Read> {
        let Some((url, reason)) = self.scanner.unreadable().into_iter().next() else { return Ok(Read::End) };
        Err(Error::bad_input(crate::codes::FILE_NOT_ACCESSIBLE, format!("{url} cannot be read"))
            .because(reason)
            .help("repair it, or exclude it from `path`"))
    }

    async fn read_any(&mut self) -> Result<Read> {
        if self.ended {
            return Ok(Read::End);
        }
        for scans in [true, false] {
            while let Some(id) = self.queue.front().cloned() {
                match self.read_file(&id).await {
                    Ok(Some(read)) => return Ok(read),
                    Ok(None) => {}
                    Err(error) if self.is_job && !GONE.contains(&error.code()) => {
                        return Err(error.in_split(url_of(&id)));
                    }
                    Err(error) => self.failed(&id, error)?,
                }
                self.queue.pop_front();
            }
            if self.is_job && self.next_scan_us != 0 {
                return self.end_job();
            }
            if scans && self.now_us() >= self.next_scan_us {
                self.scan().await?;
            }
        }
        let wait_us = (self.next_scan_us - self.now_us()).max(1000);
        tokio::time::sleep(Duration::from_micros(wait_us as u64).min(IDLE)).await;
        Ok(Read::Idle)
    }
}

/// Whether a job of 0.3.0, which ignored `follow`, has read a file in ranges. Such a job continues to ignore it until its reset.
pub(crate) fn has_ranges(context: &SourceContext, saved: Option<&SavedRecords>) -> bool {
    let restored = || Restored::read(resume::recall(context.restore.clone()), saved, context, false);
    context.mode == Mode::Job
        && restored().is_ok_and(|all| {
            all.files.values().flat_map(|record| &record.parts).any(|part| part.piece.is_some())
        })
}

/// The reason to set a file aside; `None` if it has only changed, which the next scan sees.
///
/// # Errors
/// The error itself, if it concerns a whole store.
fn tolerate(error: Error, file: &SourceFile) -> Result<Option<String>> {
    match GONE.contains(&error.code()) {
        true => Ok(None),
        false if file.store.local || is_content_error(&error) => Ok(Some(reason(&error))),
        false => Err(error),
    }
}

/// The id of the generation before this one, as earlier releases counted them.
fn previous_id(id: &str) -> Option<String> {
    let (url, number) = id.split_once("#@")?;
    let number = number.parse::<u64>().ok()?.checked_sub(1)?;
    Some(if number == 0 { url.to_owned() } else { format!("{url}#@{number}") })
}

fn open_file_limit() -> Option<usize> {
    let limits = std::fs::read_to_string("/proc/self/limits").ok()?;
    limits.split_once("Max open files")?.1.split_whitespace().next()?.parse().ok()
}

#[async_trait]
impl Source for LogSource {
    fn schema(&self) -> SchemaRef {
        self.wanted.schema.clone()
    }

    async fn read(&mut self) -> Result<Read> {
        let name = self.scanner.context.name.clone();
        self.read_any().await.map_err(|e| e.at(name))
    }

    fn positions_are_whole(&self) -> bool {
        true
    }

    fn positions(&self) -> Positions {
        self.records().positions(0)
    }

    fn keeps_records(&self) -> bool {
        self.records().keyed
    }

    fn take_record_changes(&mut self) -> Vec<RecordChange> {
        self.records().take_changes(0)
    }

    fn has_record_changes(&self) -> bool {
        self.records().has_changes(0)
    }

    fn is_behind(&self, split: &str) -> bool {
        self.queue.iter().any(|id| **id == *split)
    }

    fn set_aside(&self) -> Option<&SetAside> {
        self.aside.told()
    }

    fn set_batch_rows(&mut self, rows: usize) {
        self.batch_rows = rows.max(1);
    }

    fn drain(&mut self) {
        self.ended = true;
    }
}
