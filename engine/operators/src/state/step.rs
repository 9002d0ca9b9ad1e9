//! The state of `aggregate`, `top` and `join`: Arrow chunks by time slot, values by key, and a watermark, in
//! one memory budget and one incremental checkpoint.
//!
//! Chunks are split by the hash of their key only when a slot is too large to be read at once.

mod checkpoint;
mod scan;

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::ops::{Range, RangeInclusive};

use arrow::array::{BooleanArray, RecordBatch, UInt32Array};
use arrow::compute::{concat_batches, filter_record_batch, take_record_batch};
use conveyor_model::{Error, Result, Watermark, credit};

use super::budget::Reservation;
use super::chunks::{Chunk, ChunkId, Chunks, Content, HashRange, SLAB_BYTES};
use super::disk::Folder;
use super::kind::{Codec, StateKind, split_rows, write_rows};
use super::stored::OBJECT;
use super::values::{SLOT_BYTES, Values};
use crate::codes;
use crate::layout::kernel;
use crate::operator::BuildContext;
use checkpoint::Checkpoints;
pub(super) use checkpoint::is_packed_chunk;

/// Bounds of [`StepState::work_bytes`].
const WORK_BYTES: (usize, usize) = (32 << 10, 16 << 20);
/// Least size of a stored object.
const LEAST_OBJECT: usize = 128 << 10;
/// Memory of an upload and a compaction together, in objects.
const OBJECTS_IN_MEMORY: usize = 32;
/// Values that take less memory are not spilled.
const LEAST_SPILL: usize = 16 << 10;

/// Names a value.
#[derive(Debug, Clone, Copy)]
pub struct ValueKey<'a> {
    /// Index of its kind.
    pub kind: usize,
    /// The time slot that it expires with; `i64::MAX` keeps it until it is removed.
    pub slot: i64,
    /// The partition key in row encoding; empty if the step has none.
    pub key: &'a [u8],
    /// Distinguishes several values of one key.
    pub suffix: &'a [u8],
}

type VisitValue<'a> = &'a mut dyn FnMut(ValueKey<'_>, &[u8]) -> Result<()>;

/// The state of one subtask. Its methods fail if the disk cannot be read or written.
pub struct StepState {
    kinds: Vec<Codec>,
    chunks: Chunks,
    next_chunk: u64,
    packs: bool,
    values: Values,
    watermark: Watermark,
    budget: Reservation,
    max_bytes: u64,
    /// The size of the operator's own tables.
    table_bytes: usize,
    checkpoints: Checkpoints,
    /// The value being written.
    buffer: Vec<u8>,
}

impl StepState {
    /// An empty state, stored under the kind and version `form`.
    pub fn new(
        form: &'static str,
        kinds: Vec<StateKind>,
        max_bytes: u64,
        context: &BuildContext<'_>,
    ) -> Result<Self> {
        let kinds = kinds.into_iter().map(Codec::new).collect::<Result<Vec<_>>>()?;
        let budget = context.room.clone().reserve();
        Ok(Self {
            chunks: Chunks::new(kinds.len(), Folder(budget.folder())),
            next_chunk: 0,
            packs: true,
            values: Values::new(budget.share(), Folder(budget.folder())),
            watermark: Watermark::MIN,
            budget,
            max_bytes,
            table_bytes: 0,
            checkpoints: Checkpoints::new(form, &kinds, context)?,
            buffer: Vec::new(),
            kinds,
        })
    }

    /// Holds chunks as they are, for a step that reads each many times.
    pub(crate) fn unpacked(self) -> Self {
        Self { packs: false, ..self }
    }

    /// Puts further chunks into slabs, if both the state and the budget are large. A slab is freed with its last chunk, so
    /// this is for a step that removes the chunks of a kind in their order.
    pub(crate) fn prefer_slabs(&mut self) {
        self.chunks.use_slabs(self.chunks.memory >= SLAB_BYTES / 8 && self.share() >= 16 * SLAB_BYTES);
    }

    /// Adds one chunk.
    pub fn append(&mut self, kind: usize, slot: i64, rows: RecordBatch) -> Result<ChunkId> {
        self.insert((kind, slot), HashRange::ALL, &rows)
    }

    /// Adds any number of rows, all with keys in `range`, as chunks of a bounded size.
    pub(crate) fn extend(
        &mut self,
        kind: usize,
        slot: i64,
        range: HashRange,
        rows: &RecordBatch,
    ) -> Result<()> {
        let count = rows.num_rows();
        let step = count
            .div_ceil(credit::cost(rows) as usize / self.work_bytes().min(self.object_bytes()) + 1)
            .max(1);
        for start in (0..count).step_by(step) {
            let part = match step == count {
                true => rows.clone(),
                false if self.packs => rows.slice(start, step.min(count - start)),
                false => credit::detached(rows, start..count.min(start + step)).map_err(kernel)?,
            };
            self.insert((kind, slot), range, &part)?;
        }
        Ok(())
    }

    fn insert(
        &mut self,
        (kind, slot): (usize, i64),
        range: HashRange,
        rows: &RecordBatch,
    ) -> Result<ChunkId> {
        let id = ChunkId { kind, slot, number: self.next_chunk };
        self.next_chunk += 1;
        self.chunks.insert(id, Chunk::new(rows, range, &self.kinds[kind], self.packs)?);
        self.spill().map(|()| id)
    }

    /// The slots that have chunks, in order.
    pub(crate) fn slots(&self, kind: usize) -> impl DoubleEndedIterator<Item = i64> + use<> {
        let next = |slot: &i64| self.first_slot(kind, slot.checked_add(1)?);
        std::iter::successors(self.first_slot(kind, i64::MIN), next).collect::<Vec<_>>().into_iter()
    }

    /// The first slot at or after `from` that has chunks.
    pub(crate) fn first_slot(&self, kind: usize, from: i64) -> Option<i64> {
        self.chunks.of(kind, from..=i64::MAX).next().map(|(id, _)| id.slot)
    }

    /// The chunks that may have keys of `range`, in the order of their slots.
    pub(crate) fn chunks(&self, kind: usize, slots: RangeInclusive<i64>, range: HashRange) -> Vec<ChunkId> {
        let chunks = self.chunks.of(kind, slots);
        chunks.filter(|(_, c)| range.covers(c.range) || c.range.covers(range)).map(|(id, _)| *id).collect()
    }

    /// A chunk's rows with keys of `range`.
    pub(crate) fn read(&self, id: ChunkId, range: HashRange) -> Result<RecordBatch> {
        let chunk = self.chunks.get(id);
        let rows = chunk.content.rows(&self.kinds[id.kind])?;
        if range.covers(chunk.range) { Ok(rows) } else { self.filter(id.kind, rows, |h| range.contains(h)) }
    }

    /// The rows whose hash is wanted; all of them if the kind has no key.
    fn filter(&self, kind: usize, rows: RecordBatch, wanted: impl Fn(u64) -> bool) -> Result<RecordBatch> {
        let Some(key) = &self.kinds[kind].key else { return Ok(rows) };
        let wanted = BooleanArray::new(key.hash(&rows)?.into_iter().map(wanted).collect(), None);
        filter_record_batch(&rows, &wanted).map_err(kernel)
    }

    /// Divides these chunks into disjoint ranges of at most [`Self::work_bytes`], unless one key has more.
    /// This may replace the chunks.
    pub(crate) fn ranges(&mut self, kinds: &[usize], slots: RangeInclusive<i64>) -> Result<Vec<HashRange>> {
        self.split_until(kinds, slots, |state, ids| state.row_bytes(ids) <= state.work_bytes())
    }

    /// The size of the rows of these chunks when they are read.
    pub(crate) fn row_bytes<'i>(&self, ids: impl IntoIterator<Item = &'i ChunkId>) -> usize {
        ids.into_iter().map(|id| self.chunks.get(*id).row_bytes).sum()
    }

    pub(crate) fn rows_of(&self, id: ChunkId) -> usize {
        self.chunks.get(id).rows as usize
    }

    /// As [`Self::ranges`], where `fits` says whether the chunks of a range are small enough.
    pub(crate) fn split_until(
        &mut self,
        kinds: &[usize],
        slots: RangeInclusive<i64>,
        fits: impl Fn(&Self, &[ChunkId]) -> bool,
    ) -> Result<Vec<HashRange>> {
        let ids: Vec<_> = kinds.iter().flat_map(|&k| self.chunks(k, slots.clone(), HashRange::ALL)).collect();
        if ids.iter().any(|id| self.kinds[id.kind].key.is_none()) {
            return Ok(vec![HashRange::ALL]);
        }
        let (mut ranges, mut pending) = (Vec::new(), vec![(HashRange::ALL, ids)]);
        while let Some((range, ids)) = pending.pop() {
            if fits(self, &ids) || !range.can_split() {
                ranges.push(range);
                continue;
            }
            let ids = self.split(range, ids)?;
            for part in (0..HashRange::PARTS).map(|number| range.part(number)) {
                let within = ids.iter().copied().filter(|id| part.covers(self.chunks.get(*id).range));
                pending.extend(Some((part, within.collect::<Vec<_>>())).filter(|(_, ids)| !ids.is_empty()));
            }
        }
        Ok(ranges)
    }

    /// Replaces the chunks that span `range` with chunks of its parts. Returns those, and the other ids.
    fn split(&mut self, range: HashRange, ids: Vec<ChunkId>) -> Result<BTreeSet<ChunkId>> {
        let (mut wide, mut narrow): (BTreeSet<_>, _) =
            ids.into_iter().partition(|id| self.chunks.get(*id).range == range);
        let (mut gathered, mut bytes) = (Vec::new(), 0);
        while let Some(id) = wide.pop_first() {
            gathered.push(self.read(id, range)?);
            bytes += self.chunks.get(id).row_bytes;
            self.chunks.remove(id);
            // Small chunks are split together, so that their parts are not tiny.
            let place = (id.kind, id.slot);
            if bytes < self.work_bytes() && wide.first().is_some_and(|id| (id.kind, id.slot) == place) {
                continue;
            }
            let Codec { schema, key, .. } = &self.kinds[id.kind];
            let rows = concat_batches(schema, &std::mem::take(&mut gathered)).map_err(kernel)?;
            bytes = 0;
            let hashes = key.as_ref().expect("only kinds with a key are split").hash(&rows)?;
            let mut parts = vec![Vec::new(); HashRange::PARTS];
            hashes.into_iter().zip(0_u32..).for_each(|(hash, row)| parts[range.part_of(hash)].push(row));
            for (number, part) in parts.into_iter().enumerate().filter(|(_, part)| !part.is_empty()) {
                let part = take_record_batch(&rows, &UInt32Array::from(part)).map_err(kernel)?;
                narrow.insert(self.insert(place, range.part(number), &part)?);
            }
        }
        Ok(narrow)
    }

    pub(crate) fn remove_chunk(&mut self, id: ChunkId) {
        self.chunks.remove(id);
    }

    /// Removes the chunks of these slots.
    pub(crate) fn remove_slots(&mut self, kind: usize, slots: RangeInclusive<i64>) {
        self.chunks(kind, slots, HashRange::ALL).into_iter().for_each(|id| self.chunks.remove(id));
    }

    /// The size of the chunks of these slots.
    pub(crate) fn slot_bytes(&self, kind: usize, slots: RangeInclusive<i64>) -> usize {
        self.chunks.of(kind, slots).map(|(_, chunk)| chunk.bytes).sum()
    }

    /// Number of rows in chunks.
    pub fn rows(&self, kind: usize) -> u64 {
        self.chunks.rows[kind]
    }

    /// Number of values, with those that are obsolete but not yet freed.
    pub fn values(&self) -> u64 {
        self.values.count() as u64
    }

    pub(crate) fn is_spilled(&self, id: ChunkId) -> bool {
        matches!(self.chunks.get(id).content, Content::Disk { .. })
    }

    /// The value under a key.
    pub fn get(&self, key: ValueKey<'_>) -> Result<Option<Cow<'_, [u8]>>> {
        if key.slot < self.values.first_slot {
            return Ok(None);
        }
        Ok(self.values.get(&key.encode())?.flatten().map(|value| match value {
            Cow::Borrowed(value) => Cow::Borrowed(&value[SLOT_BYTES..]),
            Cow::Owned(mut value) => Cow::Owned(value.split_off(SLOT_BYTES)),
        }))
    }

    /// Sets an opaque value, of a kind without columns.
    pub fn put(&mut self, key: ValueKey<'_>, value: &[u8]) -> Result<()> {
        self.put_with(key, |buffer| buffer.extend_from_slice(value))
    }

    fn put_with(&mut self, key: ValueKey<'_>, write: impl FnOnce(&mut Vec<u8>)) -> Result<()> {
        self.buffer.clear();
        self.buffer.extend_from_slice(&key.slot.to_le_bytes());
        write(&mut self.buffer);
        self.values.write(&key.encode(), Some(&self.buffer))?;
        self.spill()
    }

    pub(crate) fn remove(&mut self, key: ValueKey<'_>) -> Result<()> {
        self.values.write(&key.encode(), None)?;
        self.spill()
    }

    /// The rows that are stored under these keys, in order, and for each row the index of its key.
    pub(crate) fn get_rows<'k>(
        &self,
        kind: usize,
        slot: i64,
        keys: impl Iterator<Item = &'k [u8]>,
    ) -> Result<(RecordBatch, Vec<u32>)> {
        let (mut found, mut owners) = (Vec::new(), Vec::new());
        for (key, index) in keys.zip(0..) {
            if let Some(value) = self.get(ValueKey { kind, slot, key, suffix: &[] })? {
                owners.extend(split_rows(&value).map(|_| index));
                found.extend_from_slice(&value);
            }
        }
        Ok((self.kinds[kind].decode_rows(&found)?, owners))
    }

    /// Stores some of `rows` under each key. An empty range removes the key.
    pub(crate) fn put_rows<'k>(
        &mut self,
        kind: usize,
        slot: i64,
        rows: &RecordBatch,
        keys: impl Iterator<Item = (&'k [u8], Range<usize>)>,
    ) -> Result<()> {
        let rows = self.kinds[kind].encode_rows(rows)?;
        for (key, which) in keys {
            let key = ValueKey { kind, slot, key, suffix: &[] };
            match which.is_empty() {
                true => self.remove(key)?,
                false => self.put_with(key, |value| write_rows(&rows, which, value))?,
            }
        }
        Ok(())
    }

    /// Drops the values of all slots up to this one, without tombstones. These slots take no more values.
    pub(crate) fn expire_values(&mut self, through_slot: i64) -> Result<()> {
        match through_slot.checked_add(1) {
            Some(first) => self.values.expire_before(first),
            None => self.clear_values(),
        }
        self.spill()
    }

    /// The greatest slot that may have values.
    pub(crate) fn last_value_slot(&self) -> Option<i64> {
        self.values.last_slot
    }

    /// Counts the values of a step whose values do not expire.
    pub(crate) fn live_values(&self) -> Result<u64> {
        let mut count = 0;
        self.values.each(&mut |_, _| {
            count += 1;
            Ok(())
        })?;
        Ok(count)
    }

    /// Removes all those values, and returns a function that visits them.
    pub(crate) fn take_values(&mut self) -> impl FnOnce(VisitValue<'_>) -> Result<()> + use<> {
        self.checkpoints.rewrite = true;
        let taken = std::mem::replace(
            &mut self.values,
            Values::new(self.budget.share(), Folder(self.budget.folder())),
        );
        move |visit| {
            taken.each(&mut |key, value| {
                visit(ValueKey::decode(key).expect("it was encoded here").1, &value[SLOT_BYTES..])
            })
        }
    }

    /// The rows in values that [`Self::put_rows`] wrote.
    pub(crate) fn decode_rows(&self, kind: usize, values: &[u8]) -> Result<RecordBatch> {
        self.kinds[kind].decode_rows(values)
    }

    /// Fails if the rows of one key, which are needed at once, exceed the whole budget.
    pub(crate) fn check_one_key(&self, bytes: usize) -> Result<()> {
        if bytes as u64 <= self.budget.total().max(4 * WORK_BYTES.1 as u64) {
            return Ok(());
        }
        Err(Error::runtime(codes::STATE_FULL, format!("the rows of one key take over {bytes} bytes of memory"))
            .help("give the process more memory; or use a finer key, `approx_percentile_cont`, or a frame that ends before the partition does"))
    }

    pub(crate) fn clear_values(&mut self) {
        self.values.clear();
        self.checkpoints.rewrite = true;
    }

    /// Drops all chunks and values.
    pub fn clear(&mut self) {
        self.chunks = Chunks::new(self.kinds.len(), Folder(self.budget.folder()));
        self.clear_values();
    }

    /// Counts the operator's own tables in the budget. Returns whether it should free them.
    ///
    /// # Errors
    /// `state-full` beyond `maxBytes`.
    pub(crate) fn account(&mut self, table_bytes: usize) -> Result<bool> {
        let must_free = self.count_tables(table_bytes)?;
        if self.bytes() > self.max_bytes {
            self.values.sweep()?;
        }
        if self.bytes() > self.max_bytes {
            let (bytes, most) = (self.bytes(), self.max_bytes);
            let message = format!("the state of a subtask has {bytes} bytes, and `maxBytes` allows {most}");
            return Err(Error::runtime(codes::STATE_FULL, message).help(
                "raise `maxBytes` or the parallelism, use shorter windows, or see in `describe` which input holds \
                 the watermark back",
            ));
        }
        Ok(must_free)
    }

    /// Like [`Self::account`] without the check of `maxBytes`, for tables that are temporary copies.
    pub(crate) fn count_tables(&mut self, table_bytes: usize) -> Result<bool> {
        self.table_bytes = table_bytes;
        self.spill()?;
        Ok(table_bytes > self.share() / 16 && self.is_over_budget())
    }

    /// Data counts twice: tables are copied when they grow or become chunks, and a checkpoint holds on to chunks
    /// and values that are spilled meanwhile. Tables and chunks count twice more, because they are replaced so often
    /// that the allocator keeps about as much freed memory.
    fn is_over_budget(&mut self) -> bool {
        let data = 2 * (self.table_bytes + self.chunks.memory) + self.values.memory;
        let buffers =
            (OBJECTS_IN_MEMORY * self.object_bytes()).min(self.share() / 4).min(self.bytes() as usize);
        self.budget.is_exceeded((2 * data + buffers + self.values.index_bytes) as u64)
    }

    /// Its part of the memory budget.
    pub(crate) fn share(&self) -> usize {
        self.budget.share() as usize
    }

    fn object_bytes(&self) -> usize {
        (self.share() / 4 / OBJECTS_IN_MEMORY).clamp(LEAST_OBJECT, OBJECT)
    }

    /// Moves chunks and values to disk until the budget holds.
    fn spill(&mut self) -> Result<()> {
        while self.is_over_budget() {
            let before = self.chunks.memory + self.values.memory;
            if self.chunks.memory > 0 {
                self.chunks.spill()?;
            } else if self.values.memory > LEAST_SPILL.max(self.share() / 8) {
                self.values.spill()?;
            } else {
                break;
            }
            self.budget.count_spilled(before - self.chunks.memory - self.values.memory);
        }
        Ok(())
    }

    /// How many bytes of chunks an operator should work on at once.
    pub(crate) fn work_bytes(&self) -> usize {
        (self.share() / 64).clamp(WORK_BYTES.0, WORK_BYTES.1)
    }

    /// The size of the state in memory and on disk, with the operator's tables.
    pub fn bytes(&self) -> u64 {
        (self.table_bytes + self.chunks.bytes) as u64 + self.values.bytes()
    }

    /// The step's input watermark. After a restore it is the greatest of all former subtasks, or none if the
    /// input had ended.
    pub fn watermark(&self) -> Watermark {
        self.watermark
    }

    /// Raises the watermark, and returns whether it moved.
    pub(crate) fn advance(&mut self, watermark: Watermark) -> bool {
        let moves = watermark > self.watermark;
        self.watermark = self.watermark.max(watermark);
        moves
    }
}
