//! `dedupe`: passes the first row of each key, within an event-time window or for ever.
//!
//! A key expires once the watermark passes its window. Expiry depends only on the watermark and event time,
//! not on when memory was last swept, so a restart from a snapshot gives the same results. Without a
//! window, all rows have the time 0 and watermarks are ignored.

use std::collections::HashMap;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, Int64Array, RecordBatch};
use arrow::buffer::BooleanBuffer;
use arrow::datatypes::{DataType, Field, Int64Type, Schema, SchemaRef};
use arrow_row::RowConverter;
use bytes::Bytes;
use conveyor_model::dead_letter::RowError;
use conveyor_model::step::{self, Extension, Step};
use conveyor_model::{Batch, Error, Result, Watermark};
use smallvec::SmallVec;

use super::event_time;
use super::failed::Failed;
use super::layout::{column_index, kernel, with_schema};
use super::snapshot::Snapshot;
use crate::codes;
use crate::operator::{BuildContext, Emitter, Operator, StateCopy};
use crate::partition::{KeyEncoder, hash_key, subtask_of};
use crate::state::{Changes, KeyedState, Layout, SHARDS, WARM_KEYS, is_part};
use crate::tombstone::is_tombstone;

/// Kind and version of the snapshot.
const FORM: &str = "dedupe/1";
/// Kind and version of incremental state.
const PARTS: &str = "dedupe/2";
/// Snapshot metadata: the watermark in microseconds.
const WATERMARK: &str = "watermark";
/// Snapshot metadata for keys added during a drain: their count, a space, and their latest time.
const DRAINED: &str = "drained";
/// Snapshot metadata: the earliest event time of a row that passed. Releases up to 0.2.0 did not write it.
const EARLIEST: &str = "earliest";
/// Snapshot metadata: the number of replays whose keys were merged, unless it is 0.
const REPLAYS: &str = "replays";
/// Last column of the snapshot: event time of the row that passed, in microseconds.
const PASSED: &str = "passed_us";
/// Keys in one batch of a snapshot.
const SNAPSHOT_ROWS: usize = 65_536;
/// About how many keys are swept between two batches.
const SWEPT_KEYS: usize = 8192;

/// Remembers, for each key, when a row of it was let through.
pub(super) struct Dedupe {
    name: String,
    /// The event-time column; `None` if keys never expire.
    time: Option<usize>,
    time_name: String,
    within_us: i64,
    max_keys: usize,
    encoder: Arc<KeyEncoder>,
    /// Event times at which rows of a key were let through, mostly one: see [`times_of`].
    seen: KeyedState,
    /// Number of stored times over all keys.
    count: usize,
    draining: bool,
    /// Count and latest time of keys added during a drain. A merge then emits rows ahead of the watermark, so
    /// these are exempt from `max_keys`; otherwise the pipeline could neither stop nor resume.
    drained: Option<(usize, i64)>,
    watermark: i64,
    /// The earliest time of any row that passed. No key has expired while that one is remembered.
    earliest: i64,
    /// The number of replays whose keys were merged.
    replays: u64,
    /// The watermark at the start of the current sweep, and the number of shards swept.
    swept: (i64, usize),
    subtask: u32,
    parallelism: u32,
    saved: SchemaRef,
    parts: Arc<Layout>,
    schema: SchemaRef,
}

/// The event times of a value: 8 bytes each, little-endian.
fn times_of(value: &[u8]) -> impl Iterator<Item = i64> {
    value.as_chunks::<8>().0.iter().map(|time| i64::from_le_bytes(*time))
}

/// Whether an entry for a row that passed at `time` is still live at this watermark.
fn remembers(watermark: i64, within_us: i64, time: i64) -> bool {
    watermark <= time.saturating_add(within_us)
}

/// Keys and their times, in as few allocations as can be.
#[derive(Default)]
struct Known {
    /// Concatenated.
    keys: Vec<u8>,
    /// Where each key ends, and its time.
    entries: Vec<(usize, i64)>,
}

impl Known {
    /// Keys and times as columns, a batch of bounded length at a time.
    fn columns(&self, converter: &RowConverter, schema: &SchemaRef) -> Result<Vec<RecordBatch>> {
        let parser = converter.parser();
        let (mut batches, mut start) = (Vec::new(), 0);
        for part in self.entries.chunks(SNAPSHOT_ROWS) {
            let keys = part.iter().map(|&(end, _)| {
                let key = &self.keys[start..end];
                start = end;
                parser.parse(key)
            });
            let mut columns: Vec<ArrayRef> = converter.convert_rows(keys).map_err(kernel)?;
            columns.push(Arc::new(part.iter().map(|(_, time)| *time).collect::<Int64Array>()));
            batches.push(RecordBatch::try_new(schema.clone(), columns).map_err(kernel)?);
        }
        Ok(batches)
    }
}

impl Dedupe {
    /// The operator of `step`.
    /// Fails if a column is missing, cannot be a key, or the event time is no time.
    pub(super) fn new(step: &Step, dedupe: &step::Dedupe, context: &BuildContext<'_>) -> Result<Self> {
        Self::with_time(step, dedupe, Some(event_time::column(step, &dedupe.event_time)?), context)
    }

    /// The operator of a `dedupe` step without a window.
    /// Fails if a column is missing or cannot be a key.
    pub(super) fn by_key(
        step: &Step,
        extension: &Extension,
        context: &BuildContext<'_>,
    ) -> Result<Box<dyn Operator>> {
        let step::DedupeByKey { keys, max_keys } = extension.settings()?;
        let dedupe = step::Dedupe { keys, event_time: String::new(), within_ms: 0, max_keys };
        Ok(Box::new(Self::with_time(step, &dedupe, None, context)?))
    }

    fn with_time(
        step: &Step,
        dedupe: &step::Dedupe,
        time: Option<usize>,
        context: &BuildContext<'_>,
    ) -> Result<Self> {
        let keys = dedupe.keys.iter().map(|k| column_index(step, k)).collect::<Result<Vec<_>>>()?;
        let mut saved: Vec<_> =
            keys.iter().map(|&i| step.input.field(i).as_ref().clone().with_nullable(true)).collect();
        let encoder = Arc::new(KeyEncoder::new(&step.input, &dedupe.keys).map_err(|e| e.at(&step.name))?);
        let parts = Arc::new(Layout::new(PARTS, encoder.clone(), saved.clone()));
        saved.push(Field::new(PASSED, DataType::Int64, false));
        Ok(Self {
            name: step.name.clone(),
            time,
            time_name: dedupe.event_time.clone(),
            within_us: i64::try_from(dedupe.within_ms.saturating_mul(1000)).unwrap_or(i64::MAX),
            max_keys: usize::try_from(dedupe.max_keys).unwrap_or(usize::MAX),
            encoder,
            seen: KeyedState::new(context.room.clone()),
            count: 0,
            draining: false,
            drained: None,
            watermark: i64::MIN,
            earliest: i64::MAX,
            replays: 0,
            swept: (i64::MIN, 0),
            subtask: context.subtask,
            parallelism: context.parallelism,
            saved: Arc::new(Schema::new(saved)),
            parts,
            schema: step.output.clone(),
        })
    }

    /// Whether the row passes; remembers it if so.
    fn admit(&mut self, key: &[u8], time: i64) -> Result<bool> {
        let (within, watermark) = (self.within_us, self.watermark);
        let mut times = SmallVec::<u8, 32>::new();
        if let Some(known) = self.seen.get(key)? {
            for at in times_of(&known).filter(|at| remembers(watermark, within, *at)) {
                if at.abs_diff(time) <= within.unsigned_abs() {
                    return Ok(false);
                }
                times.extend(at.to_le_bytes());
            }
        }
        times.extend(time.to_le_bytes());
        self.seen.put(key, &times)?;
        self.count += 1;
        if self.draining {
            self.drained =
                Some(self.drained.map_or((1, time), |(keys, newest)| (keys + 1, newest.max(time))));
        }
        let most = self.max_keys.saturating_add(self.drained.map_or(0, |(keys, _)| keys));
        if self.count > most {
            self.sweep_all()?;
        }
        if self.count > most {
            return Err(self.overflow());
        }
        Ok(true)
    }

    fn overflow(&self) -> Error {
        if self.time.is_none() {
            let message = format!("`dedupe` has seen more than {} different keys", self.max_keys);
            return Error::exhausted(codes::DEDUPE_KEYS, message)
                .at(&self.name)
                .help("raise `maxKeys`; keys expire only with `within` and an event time");
        }
        let message = format!("more than {} keys are within the `dedupe` window", self.max_keys);
        Error::exhausted(codes::DEDUPE_KEYS, message)
            .at(&self.name)
            .help("raise `maxKeys`, shorten `within`, or check that the watermark advances")
    }

    /// Frees expired keys and counts the live ones.
    fn sweep_all(&mut self) -> Result<()> {
        let (within, watermark) = (self.within_us, self.watermark);
        let mut count = 0;
        self.seen.retain(0..SHARDS, &mut |value| {
            let alive = times_of(value).filter(|time| remembers(watermark, within, *time)).count();
            count += alive;
            alive > 0
        })?;
        self.count = count;
        self.swept = (watermark, 0);
        Ok(())
    }

    /// Frees expired keys one shard at a time, so each key is visited a few times and pauses stay short.
    /// It stops after about `keys` keys.
    fn sweep(&mut self, keys: usize) -> Result<()> {
        let (within, watermark) = (self.within_us, self.watermark);
        let (began, done) = self.swept;
        let each = (within / 4 / SHARDS as i64).max(1);
        let wanted = (watermark.saturating_sub(began) / each).min(SHARDS as i64) as usize;
        let wanted = wanted.min(done + (keys / (self.count / SHARDS + 1)).clamp(1, SHARDS));
        if wanted <= done {
            return Ok(());
        }
        let mut gone = 0;
        self.seen.retain(done..wanted, &mut |value| {
            let stays = times_of(value).any(|time| remembers(watermark, within, time));
            gone += if stays { 0 } else { times_of(value).count() };
            stays
        })?;
        self.count = self.count.saturating_sub(gone);
        self.swept = if wanted == SHARDS { (watermark, 0) } else { (began, wanted) };
        Ok(())
    }

    /// Copies the live keys.
    fn known(&self) -> Result<Known> {
        let mut known = Known::default();
        self.seen.each(&mut |key, value| {
            for time in times_of(value).filter(|time| remembers(self.watermark, self.within_us, *time)) {
                known.keys.extend_from_slice(key);
                known.entries.push((known.keys.len(), time));
            }
        })?;
        Ok(known)
    }

    fn owns(&self, key: &[u8]) -> bool {
        subtask_of(hash_key(key), self.parallelism) == self.subtask
    }

    /// Loads this subtask's keys from a snapshot batch, re-encoding them: earlier versions distinguished
    /// equal keys.
    fn load(&mut self, rows: &RecordBatch) -> Result<()> {
        let (times, keys) = rows.columns().split_last().expect("a snapshot has the column of times");
        let keys = self.encoder.encode_columns(keys)?;
        for (key, time) in keys.iter().zip(times.as_primitive::<Int64Type>().values()) {
            let key = key.data();
            if self.owns(key) {
                let mut times = self.seen.get(key)?.map(|known| known.into_owned()).unwrap_or_default();
                times.extend_from_slice(&time.to_le_bytes());
                self.seen.put(key, &times)?;
                self.count += 1;
            }
        }
        Ok(())
    }

    /// Loads this subtask's keys from a part, unless a newer part had them. Returns the part's metadata.
    fn load_part(&mut self, bytes: &[u8]) -> Result<HashMap<String, String>> {
        let part = self.parts.read(bytes)?;
        part.each(|key, value| {
            if self.owns(key) && self.seen.load(key, value)? {
                self.count += value.map_or(0, |times| times_of(times).count());
            }
            Ok(())
        })?;
        self.load_facts(&part.facts);
        Ok(part.facts)
    }

    /// Loads the metadata that all parts contribute to.
    fn load_facts(&mut self, facts: &HashMap<String, String>) {
        let earliest = facts.get(EARLIEST).and_then(|time| time.parse().ok());
        self.earliest = self.earliest.min(earliest.unwrap_or(i64::MIN));
        if let Some((keys, newest)) = facts.get(DRAINED).and_then(|fact| fact.split_once(' '))
            && let (Ok(keys), Ok(newest)) = (keys.parse(), newest.parse())
        {
            self.drained =
                Some(self.drained.map_or((keys, newest), |known| (known.0.max(keys), known.1.max(newest))));
        }
    }

    fn facts(&self) -> HashMap<String, String> {
        let drained = self.drained.map(|(keys, newest)| (DRAINED.to_owned(), format!("{keys} {newest}")));
        let times = [(WATERMARK, self.watermark), (EARLIEST, self.earliest)];
        let replays = (self.replays > 0).then(|| (REPLAYS.to_owned(), self.replays.to_string()));
        drained
            .into_iter()
            .chain(replays)
            .chain(times.map(|(name, time)| (name.to_owned(), time.to_string())))
            .collect()
    }
}

impl Operator for Dedupe {
    fn on_batch(&mut self, batch: Batch, out: &mut Emitter) -> Result<()> {
        self.sweep(SWEPT_KEYS)?;
        let keys = self.encoder.encode(batch.rows())?;
        let times = match self.time {
            Some(column) => event_time::micros(batch.rows().column(column))?,
            None => Int64Array::from_value(0, batch.num_rows()),
        };
        let mut failed = Failed::default();
        let mut pass = Vec::with_capacity(batch.num_rows());
        let is_tombstone = is_tombstone(batch.rows());
        for (row, key) in keys.iter().enumerate() {
            if row % WARM_KEYS == 0 {
                self.seen.warm((row..keys.num_rows()).map(|row| keys.row(row).data()));
            }
            if is_tombstone(row) {
                pass.push(true);
                continue;
            }
            if times.is_null(row) {
                failed.add_row(row, || {
                    RowError::new(
                        codes::EVENT_TIME_NULL,
                        "a row without an event time cannot be assigned to a window",
                    )
                    .column(&self.time_name)
                });
                pass.push(false);
                continue;
            }
            let time = times.value(row);
            let passes = self.admit(key.data(), time)?;
            if passes {
                // Behind the watermark, the row's window reaches back to keys that have expired.
                if time < self.watermark && !remembers(self.watermark, self.within_us, self.earliest) {
                    out.unchecked(1);
                }
                self.earliest = self.earliest.min(time);
            }
            pass.push(passes);
        }
        let passed = pass.iter().filter(|p| **p).count();
        out.filtered((batch.num_rows() - passed - failed.len()) as u64);
        failed.report(&batch, out)?;
        if passed == 0 {
            return Ok(());
        }
        let batch = if passed == batch.num_rows() {
            batch
        } else {
            let pass = BooleanArray::new(BooleanBuffer::from(pass), None);
            batch.filter(&pass).map_err(kernel)?
        };
        let (rows, origin) = batch.into_parts();
        out.emit(Batch::new(with_schema(rows, &self.schema)?, origin));
        Ok(())
    }

    fn on_watermark(&mut self, watermark: Watermark, _out: &mut Emitter) -> Result<()> {
        // End of input must not expire keys: the next run of a finished job deduplicates against it.
        if watermark == Watermark::MAX || self.time.is_none() {
            return Ok(());
        }
        // What the batches since the last watermark have left.
        self.sweep(usize::MAX)?;
        self.watermark = self.watermark.max(watermark.0);
        self.drained = self.drained.filter(|(_, newest)| remembers(self.watermark, self.within_us, *newest));
        self.sweep(SWEPT_KEYS)
    }

    fn on_drain(&mut self) {
        self.draining = true;
    }

    fn snapshot(&mut self) -> Option<StateCopy> {
        let (facts, known) = (self.facts(), self.known());
        let (converter, schema) = (self.encoder.converter().clone(), self.saved.clone());
        Some(StateCopy::new(move || {
            let rows = known?.columns(&converter, &schema)?;
            Snapshot { form: FORM, facts, schema, rows }.write()
        }))
    }

    fn changes(&mut self) -> Option<Changes> {
        let (within, watermark) = (self.within_us, self.watermark);
        let keep = move |value: &[u8]| times_of(value).any(|time| remembers(watermark, within, time));
        Some(self.seen.changes(&self.parts, self.facts(), Arc::new(keep)))
    }

    fn restore(&mut self, snapshots: &[Bytes]) -> Result<()> {
        let mut watermark: Option<i64> = None;
        let mut replays = Vec::<u64>::new();
        for bytes in snapshots {
            let facts = if is_part(bytes) {
                self.load_part(bytes).map_err(|e| e.at(&self.name))?
            } else {
                let snapshot = Snapshot::read(bytes, FORM, &self.saved).map_err(|e| e.at(&self.name))?;
                for rows in &snapshot.rows {
                    self.load(rows)?;
                }
                self.load_facts(&snapshot.facts);
                snapshot.facts
            };
            replays.push(facts.get(REPLAYS).and_then(|n| n.parse().ok()).unwrap_or(0));
            let at: i64 = facts.get(WATERMARK).and_then(|w| w.parse().ok()).unwrap_or(i64::MIN);
            watermark = Some(watermark.map_or(at, |w| w.min(at)));
        }
        self.replays = replays.into_iter().min().unwrap_or(0);
        self.watermark = watermark.unwrap_or(i64::MIN);
        self.swept = (self.watermark, 0);
        Ok(())
    }

    fn restore_part(&mut self, part: &[u8]) -> Result<()> {
        self.load_part(part).map(drop).map_err(|e| e.at(&self.name))
    }

    fn merged_replays(&mut self) -> Option<&mut u64> {
        Some(&mut self.replays)
    }

    fn merge_replay(&mut self, part: &[u8]) -> Result<()> {
        // The store has checked these bytes, so they fail only if the replay's step had other key columns.
        let Ok(part) = self.parts.read(part) else { return Ok(()) };
        part.each(|key, added| {
            let Some(added) = added.filter(|_| self.owns(key)) else { return Ok(()) };
            let mut times = self.seen.get(key)?.map(|known| known.into_owned()).unwrap_or_default();
            for time in times_of(added) {
                if times_of(&times).all(|known| known != time) {
                    times.extend_from_slice(&time.to_le_bytes());
                    self.count += 1;
                    self.earliest = self.earliest.min(time);
                }
            }
            self.seen.put(key, &times)
        })
    }

    fn rewind(&mut self, limit: Watermark) {
        if self.watermark > limit.0 {
            (self.watermark, self.swept) = (i64::MIN, (i64::MIN, 0));
        }
    }

    fn mark_clean(&mut self) {
        self.seen.mark_clean();
    }
}
