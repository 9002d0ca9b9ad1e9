//! Stored keyed state: parts, each an Arrow IPC stream of key columns and `value`, sorted by key.
//!
//! Keys are stored as columns because their in-memory encoding may change. A `StepState` has keys of bytes.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BinaryArray, BinaryBuilder, RecordBatch};
use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use arrow::ipc::CompressionType;
use bytes::Bytes;
use conveyor_model::state::StateRef;
use conveyor_model::{Error, Result};

use super::disk::{Reader, RecordFilter, Run};
use super::kind::damaged;
use super::merge::{Merge, Sorted, SortedLog};
use super::step::is_packed_chunk;
use super::table::{records, write_record};
use crate::codes;
use crate::partition::KeyEncoder;
use crate::snapshot::{Snapshot, facts};

/// Metadata key that distinguishes a part from a full snapshot.
const PART: &str = "part";
/// Last column: the value, null where the key was removed.
const VALUE: &str = "value";
/// In-memory size of the records in one object, unless a small budget asks for less.
pub(super) const OBJECT: usize = 8 << 20;
/// Records with keys of bytes are serialized in batches of this size, whose copies stay in the CPU cache.
const BATCH: usize = 128 << 10;

/// Whether a value is still live. See [the module](crate::state) for what this may depend on.
pub(crate) type Keep = Arc<dyn Fn(&[u8]) -> bool + Send + Sync>;

/// Whether these bytes are a part of a state, not a whole one.
pub fn is_part(bytes: &[u8]) -> bool {
    facts(bytes).is_some_and(|facts| facts.contains_key(PART))
}

/// How the keys of a step are stored.
pub struct Layout {
    form: &'static str,
    /// `None` if keys are stored as they are.
    encoder: Option<Arc<KeyEncoder>>,
    schema: SchemaRef,
}

impl Layout {
    /// Keys of these columns, in a state of this kind and version.
    pub fn new(form: &'static str, encoder: Arc<KeyEncoder>, mut keys: Vec<Field>) -> Self {
        keys.push(Field::new(VALUE, DataType::Binary, true));
        Self { form, encoder: Some(encoder), schema: Arc::new(Schema::new(keys)) }
    }

    /// Keys that are stored as they are.
    pub(crate) fn of_bytes(form: &'static str) -> Self {
        let fields =
            vec![Field::new("key", DataType::Binary, false), Field::new(VALUE, DataType::Binary, true)];
        Self { form, encoder: None, schema: Arc::new(Schema::new(fields)) }
    }

    /// The columns of a log of records in the layout of [`write_record`].
    fn rows(&self, log: &[u8]) -> Result<RecordBatch> {
        let failed =
            |e| Error::runtime(codes::STATE_NOT_WRITTEN, "keys cannot be decoded into columns").because(e);
        let keys = records(log).map(|(_, record)| record.key);
        let mut columns: Vec<ArrayRef> = match &self.encoder {
            Some(encoder) => {
                let parser = encoder.converter().parser();
                encoder.converter().convert_rows(keys.map(|key| parser.parse(key))).map_err(failed)?
            }
            None => vec![Arc::new(BinaryArray::from_vec(keys.collect()))],
        };
        let bytes = records(log).map(|(_, record)| record.value.map_or(0, <[u8]>::len)).sum();
        let mut values = BinaryBuilder::with_capacity(columns.first().map_or(0, Array::len), bytes);
        records(log).for_each(|(_, record)| values.append_option(record.value));
        columns.push(Arc::new(values.finish()));
        RecordBatch::try_new(self.schema.clone(), columns).map_err(failed)
    }

    /// None if the log consists mostly of packed chunks.
    fn compression(&self, log: &[u8]) -> Option<CompressionType> {
        let packed = records(log)
            .filter(|(_, record)| self.encoder.is_none() && is_packed_chunk(record.key, record.value));
        let bytes: usize = packed.filter_map(|(_, record)| record.value).map(<[u8]>::len).sum();
        (bytes <= log.len() / 2).then_some(CompressionType::LZ4_FRAME)
    }

    fn part(&self, facts: &HashMap<String, String>, log: &[u8]) -> Result<Snapshot> {
        let mut facts = facts.clone();
        facts.insert(PART.to_owned(), "1".to_owned());
        Ok(Snapshot { form: self.form, facts, schema: self.schema.clone(), rows: vec![self.rows(log)?] })
    }

    /// Reads a part.
    pub(crate) fn read(&self, bytes: &[u8]) -> Result<StatePart> {
        let Snapshot { facts, rows, .. } = Snapshot::read(bytes, self.form, &self.schema)?;
        let mut batches = VecDeque::new();
        for rows in rows.iter().filter(|rows| rows.num_rows() > 0) {
            let (values, keys) = rows.columns().split_last().expect("a part has the column of values");
            let keys = match &self.encoder {
                Some(encoder) => encoder.encode_columns(keys)?.try_into_binary().map_err(damaged)?,
                None => keys[0].as_binary::<i32>().clone(),
            };
            batches.push_back((keys, values.as_binary::<i32>().clone()));
        }
        Ok(StatePart { facts, batches, at: 0 })
    }
}

/// The records of one object.
pub(crate) struct StatePart {
    /// Metadata.
    pub(crate) facts: HashMap<String, String>,
    batches: VecDeque<(BinaryArray, BinaryArray)>,
    at: usize,
}

impl StatePart {
    /// Takes all records, in their order.
    ///
    /// # Errors
    /// Those of `take`.
    pub(crate) fn each(&self, mut take: impl FnMut(&[u8], Option<&[u8]>) -> Result<()>) -> Result<()> {
        for (keys, values) in &self.batches {
            for row in 0..keys.len() {
                take(keys.value(row), values.is_valid(row).then(|| values.value(row)))?;
            }
        }
        Ok(())
    }
}

impl Sorted for StatePart {
    fn current(&self) -> Option<(&[u8], Option<&[u8]>)> {
        let (keys, values) = self.batches.front()?;
        Some((keys.value(self.at), values.is_valid(self.at).then(|| values.value(self.at))))
    }

    fn advance(&mut self) -> Result<()> {
        self.at += 1;
        if self.batches.front().is_some_and(|(keys, _)| self.at == keys.len()) {
            self.batches.pop_front();
            self.at = 0;
        }
        Ok(())
    }
}

/// Appends live records from `from` to `log` until it fills an object, `from` has no current record, or
/// `enough` says so. Returns whether it fills an object.
fn gather<S: Sorted>(
    from: &mut S,
    log: &mut Vec<u8>,
    object_bytes: usize,
    keep: &mut RecordFilter<'_>,
    enough: impl Fn(&S) -> bool,
) -> Result<bool> {
    while log.len() < object_bytes {
        let Some((key, value)) = from.current().filter(|_| !enough(from)) else { return Ok(false) };
        if keep(key, value) {
            write_record(key, value, log);
        }
        from.advance()?;
    }
    Ok(true)
}

/// Changes in memory, and those that went to disk.
pub(super) type Raw = (Vec<Bytes>, Vec<Arc<Run>>);

/// The changes since the last checkpoint, to be serialized while processing continues.
pub struct Changes {
    layout: Arc<Layout>,
    facts: HashMap<String, String>,
    keep: Keep,
    size: u64,
    object_bytes: usize,
    /// Until the first object is made.
    raw: Option<Raw>,
    /// Further records, not yet at the first one.
    chunks: Option<Box<dyn Sorted>>,
    /// The size of the whole state, if it is known.
    pub live: Option<u64>,
    /// These changes are the whole state, so that earlier parts must not be used.
    pub replaces: bool,
    records: Merge<Box<dyn Sorted>>,
}

impl Changes {
    /// Changes in memory and those that went to disk, which are the older ones.
    pub(super) fn new(
        layout: Arc<Layout>,
        facts: HashMap<String, String>,
        keep: Keep,
        (pieces, runs): Raw,
    ) -> Self {
        let size =
            pieces.iter().map(|p| p.len() as u64).sum::<u64>() + runs.iter().map(|r| r.len()).sum::<u64>();
        let (raw, records) = (Some((pieces, runs)), Merge::new(Vec::new()));
        Self {
            layout,
            facts,
            keep,
            size,
            object_bytes: OBJECT,
            raw,
            chunks: None,
            live: None,
            replaces: false,
            records,
        }
    }

    pub(super) fn with_chunks(self, chunks: Box<dyn Sorted>, size: u64) -> Self {
        Self { chunks: Some(chunks), size: self.size + size, ..self }
    }

    pub(super) fn of_state(self, live: u64, replaces: bool, object_bytes: usize) -> Self {
        Self { live: Some(live), replaces, object_bytes, ..self }
    }

    /// Approximate size of the records, in bytes.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// The compactor for these changes.
    pub fn compactor(&self) -> Compactor {
        Compactor { layout: self.layout.clone(), keep: self.keep.clone(), object_bytes: self.object_bytes }
    }

    /// Serializes the next object and says whether it is the last. There is always one, for metadata.
    ///
    /// # Errors
    /// If serialization or a disk read fails.
    pub fn next_object(&mut self) -> Result<(Bytes, bool)> {
        if let Some((pieces, runs)) = self.raw.take() {
            let mut places: Vec<Box<dyn Sorted>> = vec![Box::new(SortedLog::new(pieces))];
            for run in runs {
                places.push(Box::new(Reader::new(run)?));
            }
            if let Some(mut chunks) = self.chunks.take() {
                chunks.advance()?;
                places.push(chunks);
            }
            self.records = Merge::new(places);
        }
        let Self { layout, keep, records, object_bytes, .. } = self;
        let mut stays = |_: &[u8], value: Option<&[u8]>| value.is_none_or(|v| keep(v));
        let (mut log, batch) = (Vec::new(), if layout.encoder.is_some() { *object_bytes } else { BATCH });
        gather(records, &mut log, batch, &mut stays, |_| false)?;
        let (part, compression, mut length) =
            (layout.part(&self.facts, &log)?, layout.compression(&log), log.len());
        if layout.encoder.is_some() {
            return Ok((part.write()?, records.current().is_none()));
        }
        let more = std::iter::from_fn(|| {
            records.current().filter(|_| length < *object_bytes)?;
            log.clear();
            let gathered =
                gather(records, &mut log, BATCH.min(*object_bytes - length), &mut stays, |_| false);
            length += log.len();
            Some(gathered.and_then(|_| layout.rows(&log)))
        });
        let size = if compression.is_some() { 0 } else { (self.size as usize).min(*object_bytes) / 8 * 9 };
        Ok((part.write_more(more, compression, size)?, records.current().is_none()))
    }
}

/// Compacts the parts of one step's state.
#[derive(Clone)]
pub struct Compactor {
    layout: Arc<Layout>,
    keep: Keep,
    object_bytes: usize,
}

impl Compactor {
    /// Compacts parts, given newest first, each as its objects in order. `all` means that there are no older
    /// parts, so tombstones can be dropped.
    pub fn compact(self, parts: impl IntoIterator<Item = Vec<StateRef>>, all: bool) -> Compaction {
        let inputs = parts.into_iter().map(|objects| Input { objects: objects.into(), part: None }).collect();
        Compaction { compactor: self, all, inputs: Merge::new(inputs), log: Vec::new(), size: 0 }
    }
}

/// A part that is read object by object.
struct Input {
    objects: VecDeque<StateRef>,
    part: Option<StatePart>,
}

impl Input {
    /// Whether its next record is in an object that is not read yet.
    fn needs_object(&self) -> bool {
        self.part.as_ref().is_none_or(|part| part.batches.is_empty()) && !self.objects.is_empty()
    }
}

impl Sorted for Input {
    fn current(&self) -> Option<(&[u8], Option<&[u8]>)> {
        self.part.as_ref()?.current()
    }

    fn advance(&mut self) -> Result<()> {
        self.part.as_mut().map_or(Ok(()), StatePart::advance)
    }
}

/// A compaction in progress, with one object of each part in memory.
pub struct Compaction {
    compactor: Compactor,
    all: bool,
    inputs: Merge<Input>,
    log: Vec<u8>,
    /// The size of the records that it has written.
    pub size: u64,
}

/// The next I/O that a [`Compaction`] needs.
pub enum Next {
    /// Read this object and pass it to [`Compaction::feed`] with the number.
    Read(usize, StateRef),
    /// Write this object.
    Write(Bytes),
    /// Nothing.
    Done,
}

impl Compaction {
    /// Supplies a requested object.
    pub fn feed(&mut self, input: usize, object: &[u8]) -> Result<()> {
        let part = self.compactor.layout.read(object)?;
        self.inputs.change(input, |input| input.part = Some(part));
        Ok(())
    }

    /// Advances until I/O is needed.
    ///
    /// # Errors
    /// If an object cannot be serialized.
    pub fn resume(&mut self) -> Result<Next> {
        let Self { compactor: Compactor { layout, keep, object_bytes }, all, inputs, log, size } = self;
        let mut stays = |_: &[u8], value: Option<&[u8]>| value.map_or(!*all, |v| keep(v));
        let full = gather(inputs, log, *object_bytes, &mut stays, |inputs| {
            inputs.places().iter().any(Input::needs_object)
        })?;
        if let Some(number) = inputs.places().iter().position(Input::needs_object).filter(|_| !full) {
            let object = inputs.change(number, |input| {
                input.part = None;
                input.objects.pop_front().expect("it wants one that is there")
            });
            return Ok(Next::Read(number, object));
        }
        if log.is_empty() {
            return Ok(Next::Done);
        }
        *size += log.len() as u64;
        let compression = layout.compression(log);
        let part = layout.part(&HashMap::new(), &std::mem::take(log))?;
        part.write_with(compression).map(Next::Write)
    }
}
