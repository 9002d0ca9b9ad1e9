//! Immutable Arrow batches by kind and time slot.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::File;
use std::ops::RangeInclusive;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use arrow::array::RecordBatch;
use bytes::{Bytes, BytesMut};
use conveyor_model::{Result, credit};

use super::disk::Folder;
use super::kind::{Codec, trim, write_chunk};
use super::packed::pack;

/// Least size of a spill file before the next is begun. Disk space is freed a file at a time.
const FILE_BYTES: u64 = 1 << 20;
/// Memory for the entries that list a packed chunk.
const PACKED_OVERHEAD: usize = 256;
/// The size of a slab. The allocator gives such a block huge pages, which saves most page faults.
pub(super) const SLAB_BYTES: usize = 16 << 20;

/// Names a chunk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ChunkId {
    /// Index of its kind.
    pub(crate) kind: usize,
    /// Its time slot.
    pub(crate) slot: i64,
    pub(super) number: u64,
}

/// The keys whose hash starts with some hexadecimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct HashRange {
    digits: u32,
    prefix: u32,
}

impl HashRange {
    /// All keys.
    pub(crate) const ALL: Self = Self { digits: 0, prefix: 0 };
    /// Number of ranges that a range is split into.
    pub(super) const PARTS: usize = 16;

    pub(super) fn can_split(self) -> bool {
        self.digits < 4
    }

    pub(super) fn part(self, number: usize) -> Self {
        Self { digits: self.digits + 1, prefix: self.prefix << 4 | number as u32 }
    }

    /// The part of this range that one of its hashes is in.
    pub(super) fn part_of(self, hash: u64) -> usize {
        Self::prefix_of(hash, self.digits + 1) as usize % Self::PARTS
    }

    pub(super) fn contains(self, hash: u64) -> bool {
        Self::prefix_of(hash, self.digits) == self.prefix
    }

    pub(super) fn covers(self, other: Self) -> bool {
        other.digits.checked_sub(self.digits).is_some_and(|more| other.prefix >> (4 * more) == self.prefix)
    }

    /// Mixes the hash again, because subtasks use its high bits and hash tables its low ones.
    fn prefix_of(hash: u64, digits: u32) -> u32 {
        hash.wrapping_mul(0x9e37_79b9_7f4a_7c15).unbounded_shr(64 - 4 * digits) as u32
    }
}

/// Where the rows of a chunk are.
#[derive(Clone)]
pub(super) enum Content {
    Memory(RecordBatch),
    Packed(Bytes),
    Disk { file: Arc<SpillFile>, at: u64, len: usize },
}

pub(super) struct SpillFile {
    folder: Folder,
    file: File,
    /// The length at which it is full.
    capacity: u64,
}

impl Content {
    pub(super) fn serialized(&self) -> Result<Bytes> {
        match self {
            Self::Memory(rows) => write_chunk(rows),
            Self::Packed(bytes) => Ok(bytes.clone()),
            Self::Disk { file, at, len } => {
                let mut bytes = vec![0; *len];
                file.file.read_exact_at(&mut bytes, *at).map_err(|e| file.folder.failed(e))?;
                Ok(bytes.into())
            }
        }
    }

    pub(super) fn rows(&self, codec: &Codec) -> Result<RecordBatch> {
        match self {
            Self::Memory(rows) => Ok(rows.clone()),
            Self::Packed(_) | Self::Disk { .. } => codec.read(self.serialized()?),
        }
    }
}

pub(super) struct Chunk {
    pub(super) content: Content,
    /// A range that has all its keys.
    pub(super) range: HashRange,
    /// Size of its rows when they are unpacked.
    pub(super) row_bytes: usize,
    /// Size as it is held, with the overhead of a chunk.
    pub(super) bytes: usize,
    pub(super) rows: u64,
}

impl Chunk {
    pub(super) fn new(rows: &RecordBatch, range: HashRange, codec: &Codec, packs: bool) -> Result<Self> {
        let cost = |rows: &RecordBatch| rows.columns().iter().map(|c| credit::column_cost(c) as usize).sum();
        let rows = if packs { rows.clone() } else { trim(rows)? };
        let (row_bytes, count) = (cost(&rows), rows.num_rows() as u64);
        let (bytes, content) = match packs.then(|| pack(&rows, row_bytes)).transpose()? {
            Some(packed) => (packed.len() + PACKED_OVERHEAD, Content::Packed(packed)),
            None => (row_bytes + codec.overhead, Content::Memory(rows)),
        };
        Ok(Self { content, range, row_bytes, bytes, rows: count })
    }
}

/// The chunks of one state.
pub(super) struct Chunks {
    all: BTreeMap<ChunkId, Chunk>,
    /// Those in memory, by number.
    resident: BTreeMap<u64, ChunkId>,
    unsaved: BTreeSet<ChunkId>,
    /// Saved chunks that were removed since the last checkpoint.
    removed: Vec<ChunkId>,
    folder: Folder,
    /// The file being filled, and its length.
    filling: Option<(Arc<SpillFile>, u64)>,
    /// The unused rest of each kind's slab; none if each packed chunk has its own allocation.
    slabs: Vec<BytesMut>,
    /// Number of rows of each kind.
    pub(super) rows: Vec<u64>,
    pub(super) bytes: usize,
    pub(super) memory: usize,
}

impl Chunks {
    pub(super) fn new(kinds: usize, folder: Folder) -> Self {
        let (all, resident, unsaved, removed) = Default::default();
        Self {
            all,
            resident,
            unsaved,
            removed,
            folder,
            filling: None,
            slabs: Vec::new(),
            rows: vec![0; kinds],
            bytes: 0,
            memory: 0,
        }
    }

    pub(super) fn get(&self, id: ChunkId) -> &Chunk {
        self.all.get(&id).expect("the id of a removed chunk is not used")
    }

    pub(super) fn of(
        &self,
        kind: usize,
        slots: RangeInclusive<i64>,
    ) -> impl DoubleEndedIterator<Item = (&ChunkId, &Chunk)> {
        let first = ChunkId { kind, slot: *slots.start(), number: 0 };
        self.all.range(first..first.max(ChunkId { kind, slot: *slots.end(), number: u64::MAX }))
    }

    pub(super) fn use_slabs(&mut self, uses: bool) {
        self.slabs.resize_with(if uses { self.rows.len() } else { 0 }, BytesMut::new);
    }

    /// Copies a packed chunk to where it is kept.
    fn copy(&mut self, kind: usize, bytes: &[u8]) -> Bytes {
        let Some(slab) = self.slabs.get_mut(kind) else { return Bytes::copy_from_slice(bytes) };
        if slab.capacity() < bytes.len() {
            *slab = BytesMut::with_capacity(SLAB_BYTES);
        }
        slab.extend_from_slice(bytes);
        slab.split().freeze()
    }

    pub(super) fn insert(&mut self, id: ChunkId, mut chunk: Chunk) {
        if let Content::Packed(bytes) = &mut chunk.content {
            *bytes = self.copy(id.kind, bytes);
        }
        let (bytes, count) = (chunk.bytes, chunk.rows);
        self.all.insert(id, chunk);
        self.resident.insert(id.number, id);
        self.unsaved.insert(id);
        self.rows[id.kind] += count;
        self.bytes += bytes;
        self.memory += bytes;
    }

    pub(super) fn remove(&mut self, id: ChunkId) {
        let Some(chunk) = self.all.remove(&id) else { return };
        self.rows[id.kind] -= chunk.rows;
        self.bytes -= chunk.bytes;
        if self.resident.remove(&id.number).is_some() {
            self.memory -= chunk.bytes;
        }
        if !self.unsaved.remove(&id) {
            self.removed.push(id);
        }
        if self.resident.len() == self.all.len() {
            self.filling = None;
        }
    }

    /// Moves the oldest chunk in memory to disk.
    pub(super) fn spill(&mut self) -> Result<()> {
        if self.filling.take_if(|(file, len)| *len >= file.capacity).is_some() {
            self.in_sparse_files().into_iter().try_for_each(|id| self.write(id))?;
        }
        let Some((_, id)) = self.resident.pop_first() else { return Ok(()) };
        self.memory -= self.get(id).bytes;
        self.write(id)
    }

    /// The chunks that keep mostly unused files from being freed.
    fn in_sparse_files(&self) -> Vec<ChunkId> {
        let spilled = self.all.iter().filter_map(|(id, chunk)| match &chunk.content {
            Content::Disk { file, len, .. } => Some((*id, file, *len as u64)),
            Content::Memory(_) | Content::Packed(_) => None,
        });
        let mut used = HashMap::<_, u64>::new();
        for (_, file, len) in spilled.clone() {
            *used.entry(Arc::as_ptr(file)).or_default() += len;
        }
        spilled
            .filter(|(_, file, _)| used[&Arc::as_ptr(file)] < file.capacity / 4)
            .map(|(id, ..)| id)
            .collect()
    }

    fn write(&mut self, id: ChunkId) -> Result<()> {
        let failed = |e| self.folder.failed(e);
        let (file, at) = match self.filling.take() {
            Some(filling) => filling,
            None => {
                let (folder, capacity) = (self.folder.clone(), FILE_BYTES.max(self.bytes as u64 / 4));
                (Arc::new(SpillFile { file: folder.file().map_err(failed)?, folder, capacity }), 0)
            }
        };
        let content = &mut self.all.get_mut(&id).expect("only a known chunk is written").content;
        let bytes = content.serialized()?;
        file.file.write_all_at(&bytes, at).map_err(failed)?;
        self.filling = Some((file.clone(), at + bytes.len() as u64));
        *content = Content::Disk { file, at, len: bytes.len() };
        Ok(())
    }

    /// Whether a chunk of an earlier checkpoint is still in use.
    pub(super) fn has_saved(&self) -> bool {
        self.unsaved.len() < self.all.len()
    }

    /// Takes the new and the removed chunks in the order of their ids, with the size of the new ones. With
    /// `everything`, all chunks count as new.
    pub(super) fn changes(&mut self, everything: bool) -> (BTreeMap<ChunkId, Option<Content>>, u64) {
        if everything {
            self.removed.clear();
            self.unsaved = self.all.keys().copied().collect();
        }
        let new = self.unsaved.iter().map(|id| (*id, Some(self.get(*id).content.clone())));
        let changes = new.chain(self.removed.iter().map(|id| (*id, None))).collect();
        let size = self.unsaved.iter().map(|id| self.get(*id).bytes as u64).sum();
        self.mark_clean();
        (changes, size)
    }

    pub(super) fn mark_clean(&mut self) {
        self.unsaved.clear();
        self.removed = Vec::new();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunks_keep_their_bytes_across_slabs() {
        let mut chunks = Chunks::new(2, Folder(std::env::temp_dir()));
        chunks.use_slabs(true);
        let sizes = [1, 7, SLAB_BYTES - 1, SLAB_BYTES - 6, SLAB_BYTES + 1, 0, 3];
        let given = Vec::from_iter(sizes.into_iter().zip(0_u8..).map(|(size, byte)| vec![byte; size]));
        let kept = Vec::from_iter(given.iter().enumerate().map(|(at, bytes)| chunks.copy(at % 2, bytes)));
        assert!(kept == given);
    }
}
