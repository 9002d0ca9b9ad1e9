//! Saves and restores a [`StepState`], also with another parallelism or other columns. `docs/storage.md`
//! describes the records.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use arrow::array::RecordBatch;
use bytes::Bytes;
use conveyor_model::{Clock, Result, Watermark};
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use super::{StepState, ValueKey};
use crate::operator::BuildContext;
use crate::partition::{hash_key, subtask_of};
use crate::snapshot::facts;
use crate::state::chunks::{Chunk, ChunkId, Content, HashRange};
use crate::state::kind::{Codec, StateKind, damaged, read_chunk, write_chunk, write_rows};
use crate::state::merge::Sorted;
use crate::state::values::{SLOT_BYTES, slot_of};
use crate::state::{Changes, Layout, packed};

/// Metadata key of the [`Head`].
const HEAD: &str = "step";
/// The fact below which [`StepState::rewind`] does not go. State of cluster version 3 lacks it.
const CLOSED: &str = "closed";
/// How far correct times may be ahead of the clock, as local times are.
const MAX_SKEW_US: i64 = 86_400_000_000;
/// First byte of a record's key.
const CHUNK: u8 = 0;
const VALUE: u8 = 1;

type Key = SmallVec<u8, 128>;

/// The metadata of a checkpoint.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Head {
    subtask: u32,
    parallelism: u32,
    watermark: i64,
    /// The input of an earlier run has ended.
    ended: bool,
    first_value_slot: i64,
    next_chunk: u64,
    facts: BTreeMap<String, i64>,
    /// The name of each kind, and an empty chunk of it in hexadecimal.
    kinds: Vec<(String, String)>,
}

/// What a state knows about its checkpoints.
pub(super) struct Checkpoints {
    layout: Arc<Layout>,
    head: Head,
    clock: Arc<dyn Clock>,
    /// The next checkpoint has the whole state, and replaces all earlier ones.
    pub(super) rewrite: bool,
    /// Earlier checkpoints may have records.
    has_records: bool,
    restoring: Option<Restoring>,
    /// The watermarks of the subtasks whose keys were restored, in their order.
    former: Vec<Watermark>,
}

struct Restoring {
    /// For each saved kind, its current index and, if they differ from the current ones, its saved columns.
    kinds: Vec<Option<(usize, Option<Codec>)>>,
    is_rescaled: bool,
    first_value_slot: i64,
    /// Chunks that a newer part has removed.
    removed: HashSet<Vec<u8>>,
}

impl Checkpoints {
    pub(super) fn new(form: &'static str, kinds: &[Codec], context: &BuildContext<'_>) -> Result<Self> {
        let describe = |kind: &Codec| {
            let empty = write_chunk(&RecordBatch::new_empty(kind.schema.clone()))?;
            Ok((kind.name.clone(), format!("{empty:x}")))
        };
        let kinds = kinds.iter().map(describe).collect::<Result<_>>()?;
        Ok(Self {
            layout: Arc::new(Layout::of_bytes(form)),
            head: Head {
                subtask: context.subtask,
                parallelism: context.parallelism,
                kinds,
                facts: [(CLOSED.to_owned(), i64::MIN)].into(),
                ..Head::default()
            },
            clock: context.clock.clone(),
            rewrite: false,
            has_records: false,
            restoring: None,
            former: Vec::new(),
        })
    }
}

impl StepState {
    /// Whether this is the newest part of such a state. It is restored from those of all former subtasks.
    pub fn is_head(part: &[u8]) -> bool {
        facts(part).is_some_and(|facts| facts.contains_key(HEAD))
    }

    /// See [`Operator::changes`](crate::operator::Operator::changes).
    pub fn changes(&mut self) -> Changes {
        let object_bytes = self.object_bytes();
        let Self { checkpoints, chunks, values, .. } = self;
        checkpoints.restoring = None;
        let is_obsolete = checkpoints.has_records && !chunks.has_saved() && values.bytes() == 0;
        let everything = std::mem::take(&mut checkpoints.rewrite) || is_obsolete;
        let live = chunks.bytes as u64 + values.bytes();
        checkpoints.has_records = live > 0;

        let (head, first) = (&mut checkpoints.head, values.first_slot);
        (head.watermark, head.first_value_slot, head.next_chunk) = (self.watermark.0, first, self.next_chunk);
        let text = serde_json::to_string(head).expect("numbers and text have a JSON form");
        let facts = HashMap::from([(HEAD.to_owned(), text)]);
        let (pending, size) = chunks.changes(everything);
        let records = ChunkRecords { writer: head.subtask, pending, current: None };
        let keep = Arc::new(move |value: &[u8]| slot_of(value) >= first);
        Changes::new(checkpoints.layout.clone(), facts, keep, values.changes(everything))
            .with_chunks(Box::new(records), size)
            .of_state(live, everything, object_bytes)
    }

    /// Starts to restore, from the newest parts of all former subtasks.
    pub fn restore(&mut self, parts: &[Bytes]) -> Result<()> {
        let mut heads = parts.iter().map(|part| Ok((self.head(part)?, part))).collect::<Result<Vec<_>>>()?;
        heads.sort_by_key(|(head, _)| head.subtask);
        let Some(greatest) = heads.iter().map(|(head, _)| Watermark(head.watermark)).max() else {
            return Ok(());
        };
        let has_ended = heads.iter().all(|(head, _)| Watermark(head.watermark) == Watermark::MAX);
        self.checkpoints.head.facts.remove(CLOSED);
        for (name, value) in heads.iter().flat_map(|(head, _)| &head.facts) {
            self.set_fact(name, self.fact(name).unwrap_or(i64::MIN).max(*value));
        }
        let Head { subtask, parallelism, .. } = self.checkpoints.head;
        let is_own = |(head, _): &(Head, _)| (head.subtask, head.parallelism) == (subtask, parallelism);
        let is_rescaled = !heads.iter().any(is_own);
        heads.retain(|head| is_rescaled || is_own(head));

        let head = &heads[0].0;
        let first_value_slot = heads.iter().map(|(head, _)| head.first_value_slot).fold(i64::MIN, i64::max);
        let kinds = head.kinds.iter().map(|kind| self.match_kind(kind)).collect::<Result<Vec<_>>>()?;
        let is_same =
            kinds.iter().enumerate().all(|(was, kind)| matches!(kind, Some((is, None)) if *is == was));
        self.checkpoints.rewrite = !is_same;
        (self.watermark, self.values.first_slot) = (greatest, first_value_slot);
        self.checkpoints.former = heads.iter().map(|(head, _)| Watermark(head.watermark)).collect();
        if has_ended {
            self.forget_watermark();
        }
        self.checkpoints.head.ended = has_ended || head.ended;
        self.next_chunk = head.next_chunk;
        self.checkpoints.has_records = true;
        self.checkpoints.restoring =
            Some(Restoring { kinds, is_rescaled, first_value_slot, removed: HashSet::new() });
        heads.iter().try_for_each(|(_, part)| self.restore_part(part))
    }

    /// Discards the restored watermark.
    pub(crate) fn forget_watermark(&mut self) {
        // Expired slots may be used again, so their values must leave the store.
        self.checkpoints.rewrite |= self.values.first_slot > i64::MIN;
        (self.watermark, self.values.first_slot) = (Watermark::MIN, i64::MIN);
        self.checkpoints.former.clear();
    }

    /// The latest time that does not count as the future.
    pub(crate) fn present(&self) -> i64 {
        self.checkpoints.clock.wall_us().saturating_add(MAX_SKEW_US)
    }

    /// Records the watermark that closes a result which began by the [present](Self::present).
    pub(crate) fn keep_closed(&mut self, watermark: i64) {
        if self.fact(CLOSED) < Some(watermark) {
            self.set_fact(CLOSED, watermark);
        }
    }

    /// Lowers a restored watermark that is above `limit` to what must stay closed, or to
    /// `otherwise` if that was not recorded. Returns whether it has moved.
    pub fn rewind(&mut self, limit: Watermark, otherwise: i64) -> bool {
        let to = Watermark(self.fact(CLOSED).unwrap_or(otherwise));
        if self.watermark <= limit.max(to) {
            return false;
        }
        let former = self.checkpoints.former.iter().map(|&reached| reached.min(to)).collect();
        self.forget_watermark();
        (self.watermark, self.checkpoints.former) = (to, former);
        true
    }

    fn head(&self, part: &[u8]) -> Result<Head> {
        match facts(part).and_then(|facts| serde_json::from_str(facts.get(HEAD)?).ok()) {
            Some(head) => Ok(head),
            None => self.checkpoints.layout.read(part).and(Err(damaged("its metadata is missing"))),
        }
    }

    fn match_kind(&self, (name, empty): &(String, String)) -> Result<Option<(usize, Option<Codec>)>> {
        let Some(kind) = self.kinds.iter().position(|kind| kind.name == *name) else { return Ok(None) };
        let byte = |at| u8::from_str_radix(empty.get(at..at + 2).unwrap_or_default(), 16).map_err(damaged);
        let empty = (0..empty.len()).step_by(2).map(byte).collect::<Result<Vec<_>>>()?;
        let schema = read_chunk(&empty)?.schema();
        let saved = Codec::new(StateKind { name: name.clone(), schema, key: Vec::new() })?;
        Ok(Some((kind, Some(saved).filter(|saved| !saved.has_columns_of(&self.kinds[kind])))))
    }

    /// Restores a further part; those of a subtask arrive newest first.
    pub fn restore_part(&mut self, part: &[u8]) -> Result<()> {
        let mut from = self.checkpoints.restoring.take().expect("`restore` is called first");
        self.checkpoints.layout.read(part)?.each(|key, value| self.load(&mut from, key, value))?;
        self.checkpoints.restoring = Some(from);
        Ok(())
    }

    fn load(&mut self, from: &mut Restoring, key: &[u8], value: Option<&[u8]>) -> Result<()> {
        let malformed = || damaged("a record is malformed");
        let (tag, saved) = ValueKey::decode(key).ok_or_else(malformed)?;
        let Some((kind, columns)) = from.kinds.get(saved.kind).ok_or_else(malformed)? else { return Ok(()) };
        let value = value.map(|value| value.get(SLOT_BYTES..).ok_or_else(malformed)).transpose()?;
        let (kind, Head { subtask, parallelism, .. }) = (*kind, &self.checkpoints.head);
        let is_own = |hash| subtask_of(hash, *parallelism) == *subtask;
        if tag == VALUE {
            if saved.slot < from.first_value_slot || (from.is_rescaled && !is_own(hash_key(saved.key))) {
                return Ok(());
            }
            return self.load_value(ValueKey { kind, ..saved }, value, columns.as_ref());
        }
        let Some(value) = value.filter(|_| !from.removed.contains(key)) else {
            from.removed.insert(key.to_vec());
            return Ok(());
        };
        let rows = columns.as_ref().unwrap_or(&self.kinds[kind]).read(Bytes::copy_from_slice(value))?;
        let rows = self.kinds[kind].migrate(&rows)?;
        if from.is_rescaled {
            let rows = self.filter(kind, rows, is_own)?;
            return if rows.num_rows() == 0 { Ok(()) } else { self.append(kind, saved.slot, rows).map(drop) };
        }
        let number = u64::from_be_bytes(*saved.suffix.first_chunk().ok_or_else(malformed)?);
        let id = ChunkId { kind, slot: saved.slot, number };
        self.chunks.insert(id, Chunk::new(&rows, HashRange::ALL, &self.kinds[kind], self.packs)?);
        self.spill()
    }

    fn load_value(&mut self, key: ValueKey<'_>, value: Option<&[u8]>, columns: Option<&Codec>) -> Result<()> {
        if self.values.get(&key.encode())?.is_some() {
            return Ok(());
        }
        match (value, columns) {
            (None, _) => self.remove(key),
            (Some(value), None) => self.put(key, value),
            (Some(value), Some(saved)) => {
                let codec = &self.kinds[key.kind];
                let rows = codec.encode_rows(&codec.migrate(&saved.decode_rows(value)?)?)?;
                self.put_with(key, |value| write_rows(&rows, 0..rows.num_rows(), value))
            }
        }
    }

    /// See [`Operator::mark_clean`](crate::operator::Operator::mark_clean).
    pub fn mark_clean(&mut self) {
        self.chunks.mark_clean();
        self.values.mark_clean();
    }

    /// Sets a number that is saved with each checkpoint, and restored as the greatest of all former subtasks.
    pub(crate) fn set_fact(&mut self, name: &str, value: i64) {
        self.checkpoints.head.facts.insert(name.to_owned(), value);
    }

    pub(crate) fn fact(&self, name: &str) -> Option<i64> {
        self.checkpoints.head.facts.get(name).copied()
    }

    /// Whether the input has ended, in this run or an earlier one.
    pub(crate) fn has_ended(&self) -> bool {
        self.checkpoints.head.ended || self.watermark == Watermark::MAX
    }

    /// The least watermark of the subtasks whose keys were restored. Results up to it have been written.
    pub(crate) fn least_restored_watermark(&self) -> Watermark {
        self.checkpoints.former.iter().copied().min().unwrap_or(Watermark::MIN)
    }

    /// Like [`Self::read`], without the keys whose former subtask had already reached the watermark `end`.
    pub(crate) fn read_unclosed(&self, id: ChunkId, range: HashRange, end: Watermark) -> Result<RecordBatch> {
        let (rows, former) = (self.read(id, range)?, &self.checkpoints.former);
        if former.iter().all(|reached| *reached < end) {
            return Ok(rows);
        }
        self.filter(id.kind, rows, |hash| former[subtask_of(hash, former.len() as u32) as usize] < end)
    }
}

impl<'a> ValueKey<'a> {
    pub(crate) fn encode(self) -> Key {
        self.tagged(VALUE)
    }

    /// The bytes sort by tag, kind and slot.
    fn tagged(self, tag: u8) -> Key {
        let (kind, slot) = ((self.kind as u16).to_be_bytes(), (self.slot ^ i64::MIN).to_be_bytes());
        // Appending to a `SmallVec` costs several times as much as this.
        let mut bytes = Key::new();
        bytes.resize(1 + 2 + 8 + self.key.len() + self.suffix.len() + 4, tag);
        let mut rest = &mut bytes[1..];
        let mut put =
            |part: &[u8]| rest.split_off_mut(..part.len()).expect("it has this size").copy_from_slice(part);
        put(&kind);
        put(&slot);
        put(self.key);
        put(self.suffix);
        put(&(self.key.len() as u32).to_be_bytes());
        bytes
    }

    pub(super) fn decode(bytes: &'a [u8]) -> Option<(u8, Self)> {
        let (tag, rest) = bytes.split_first()?;
        let (kind, rest) = rest.split_first_chunk()?;
        let (slot, rest) = rest.split_first_chunk()?;
        let (rest, len) = rest.split_last_chunk()?;
        let (key, suffix) = rest.split_at_checked(u32::from_be_bytes(*len) as usize)?;
        let (kind, slot) = (u16::from_be_bytes(*kind).into(), i64::from_be_bytes(*slot) ^ i64::MIN);
        Some((*tag, Self { kind, slot, key, suffix }))
    }
}

/// Whether a record gains little from compression.
pub(in crate::state) fn is_packed_chunk(key: &[u8], value: Option<&[u8]>) -> bool {
    key.first() == Some(&CHUNK) && value.and_then(|value| value.get(SLOT_BYTES)) == Some(&packed::TAG)
}

/// New and removed chunks as records, serialized one at a time. It starts before the first.
struct ChunkRecords {
    writer: u32,
    pending: BTreeMap<ChunkId, Option<Content>>,
    current: Option<(Key, Option<Vec<u8>>)>,
}

impl Sorted for ChunkRecords {
    fn current(&self) -> Option<(&[u8], Option<&[u8]>)> {
        self.current.as_ref().map(|(key, value)| (key.as_slice(), value.as_deref()))
    }

    fn advance(&mut self) -> Result<()> {
        self.current = None;
        let Some((ChunkId { kind, slot, number }, content)) = self.pending.pop_first() else { return Ok(()) };
        let key = ValueKey { kind, slot, key: &self.writer.to_be_bytes(), suffix: &number.to_be_bytes() };
        let chunk = content.map(|content| content.serialized()).transpose()?;
        let value = chunk.map(|chunk| [&i64::MAX.to_le_bytes()[..], &chunk].concat());
        self.current = Some((key.tagged(CHUNK), value));
        Ok(())
    }
}
