//! Spilled state: sorted runs in anonymous temporary files that vanish with the process.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use conveyor_model::{Error, Result};

use super::merge::Sorted;
use super::table::{Record, write_record};
use crate::codes;
use crate::partition::hash_key;

/// Bytes read for one key lookup.
const BLOCK: usize = 16 << 10;
/// Bloom filter bits per key and number of hashes, for about 1% false positives.
const FILTER_BITS: (usize, u64) = (10, 6);

static FILES: AtomicU64 = AtomicU64::new(0);

/// Says which records are to be kept, by key and value.
pub(super) type RecordFilter<'a> = dyn FnMut(&[u8], Option<&[u8]>) -> bool + 'a;

/// The spill directory.
#[derive(Debug, Clone)]
pub(super) struct Folder(pub(super) PathBuf);

impl Folder {
    /// Creates an unlinked file, so that nothing is left however the process ends.
    pub(super) fn file(&self) -> io::Result<File> {
        fs::create_dir_all(&self.0)?;
        let name = format!("state-{}-{}", std::process::id(), FILES.fetch_add(1, Relaxed));
        let path = self.0.join(name);
        let file = OpenOptions::new().read(true).write(true).create_new(true).open(&path)?;
        fs::remove_file(&path)?;
        Ok(file)
    }

    pub(super) fn failed(&self, e: io::Error) -> Error {
        Error::runtime(codes::STATE_ON_DISK, "keys that do not fit in memory cannot be spilled to disk")
            .because(e)
            .in_split(self.0.display())
            .help("free some space there, or give the process more memory")
    }
}

/// The shortest prefix of `key` that is greater than the key of the record before it. It keeps the index of long keys small.
fn separator<'k>(record: &[u8], key: &'k [u8]) -> &'k [u8] {
    let Some((_, before)) = super::table::records(record).next() else { return &[] };
    let shared = before.key.iter().zip(key).take_while(|(a, b)| a == b).count();
    &key[..key.len().min(shared + 1)]
}

/// A file of records sorted by key.
pub(super) struct Run {
    folder: Folder,
    file: File,
    /// The [`separator`] and first byte of each block.
    blocks: Vec<(Box<[u8]>, u64)>,
    len: u64,
    pub(super) records: usize,
    /// One for each block, so that writing needs no list of all hashes.
    filters: Vec<BloomFilter>,
}

impl Run {
    /// Writes the records that are kept; `None` if there are none.
    pub(super) fn write(
        folder: &Folder,
        from: &mut dyn Sorted,
        keep: &mut RecordFilter<'_>,
    ) -> Result<Option<Self>> {
        let failed = |e| folder.failed(e);
        let mut out = BufWriter::with_capacity(128 << 10, folder.file().map_err(failed)?);
        let (mut blocks, mut hashes, mut len, mut bytes) =
            (Vec::<(Box<[u8]>, u64)>::new(), Vec::new(), 0, Vec::new());
        let (mut filters, mut records) = (Vec::new(), 0);
        while let Some((key, value)) = from.current() {
            if keep(key, value) {
                if blocks.last().is_none_or(|(_, start)| len - start >= BLOCK as u64) {
                    blocks.push((separator(&bytes, key).into(), len));
                    filters.extend((len > 0).then(|| BloomFilter::new(&hashes)));
                    hashes.clear();
                }
                hashes.push(hash_key(key));
                records += 1;
                bytes.clear();
                write_record(key, value, &mut bytes);
                out.write_all(&bytes).map_err(failed)?;
                len += bytes.len() as u64;
            }
            from.advance()?;
        }
        let file = out.into_inner().map_err(|e| failed(e.into_error()))?;
        filters.push(BloomFilter::new(&hashes));
        Ok((len > 0).then(|| Self { folder: folder.clone(), file, blocks, len, records, filters }))
    }

    pub(super) fn len(&self) -> u64 {
        self.len
    }

    /// Approximate size of its index and filters.
    pub(super) fn memory(&self) -> usize {
        self.records * FILTER_BITS.0 / 8
            + self.blocks.len() * (64 + self.blocks[self.blocks.len() / 2].0.len())
    }

    fn block(&self, number: usize) -> Result<Vec<u8>> {
        let start = self.blocks[number].1;
        let end = self.blocks.get(number + 1).map_or(self.len, |(_, next)| *next);
        let mut bytes = vec![0; (end - start) as usize];
        self.file.read_exact_at(&mut bytes, start).map_err(|e| self.folder.failed(e))?;
        Ok(bytes)
    }

    /// Looks up a key: `None` if unknown, `Some(None)` for a tombstone.
    pub(super) fn get(&self, hash: u64, key: &[u8]) -> Result<Option<Option<Vec<u8>>>> {
        let block = self.blocks.partition_point(|(first, _)| first.as_ref() <= key);
        if block == 0 || !self.filters[block - 1].may_contain(hash) {
            return Ok(None);
        }
        let bytes = self.block(block - 1)?;
        let found = super::table::records(&bytes).map(|(_, record)| record).find(|r| r.key >= key);
        Ok(found.filter(|r| r.key == key).map(|r| r.value.map(<[u8]>::to_vec)))
    }
}

/// Reads a run from its first record to its last.
pub(super) struct Reader {
    run: Arc<Run>,
    next: usize,
    bytes: Vec<u8>,
    at: usize,
}

impl Reader {
    /// At the first record.
    pub(super) fn new(run: Arc<Run>) -> Result<Self> {
        let bytes = run.block(0)?;
        Ok(Self { run, next: 1, bytes, at: 0 })
    }
}

impl Sorted for Reader {
    fn current(&self) -> Option<(&[u8], Option<&[u8]>)> {
        let rest = self.bytes.get(self.at..).filter(|rest| !rest.is_empty())?;
        let record = Record::read(rest);
        Some((record.key, record.value))
    }

    fn advance(&mut self) -> Result<()> {
        self.at += Record::read(&self.bytes[self.at..]).len();
        if self.at == self.bytes.len() && self.next < self.run.blocks.len() {
            (self.bytes, self.at) = (self.run.block(self.next)?, 0);
            self.next += 1;
        }
        Ok(())
    }
}

/// A Bloom filter.
struct BloomFilter(Vec<u64>);

impl BloomFilter {
    fn new(hashes: &[u64]) -> Self {
        let mut filter = Self(vec![0; (hashes.len() * FILTER_BITS.0).div_ceil(64).max(1)]);
        for &hash in hashes {
            for bit in filter.bits(hash) {
                filter.0[bit / 64] |= 1 << (bit % 64);
            }
        }
        filter
    }

    fn bits(&self, hash: u64) -> impl Iterator<Item = usize> + use<> {
        let (all, step) = (self.0.len() as u64 * 64, (hash >> 32) | 1);
        (0..FILTER_BITS.1).map(move |n| (hash.wrapping_add(n.wrapping_mul(step)) % all) as usize)
    }

    fn may_contain(&self, hash: u64) -> bool {
        self.bits(hash).all(|bit| self.0[bit / 64] & (1 << (bit % 64)) != 0)
    }
}
