//! A map from dead letters to numbers that spills from memory to a hash table in a temporary file.

use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;

use conveyor_model::{Error, Result};

use super::id::LetterKey;
use crate::codes;

/// Entries kept in memory, about 17 MiB.
const IN_MEMORY: usize = 450_000;
/// Bytes of a key and its number. The number 0 marks a free slot.
const ENTRY: usize = 20;
/// Bytes of a bucket, which is read at once.
const BUCKET: usize = 64 * ENTRY;

/// A number per dead letter; 0 by default.
#[derive(Debug, Default)]
pub struct LetterNumbers {
    memory: HashMap<LetterKey, u32>,
    disk: Option<Table>,
}

impl LetterNumbers {
    /// The number of a dead letter.
    ///
    /// # Errors
    /// If the temporary file cannot be read.
    pub fn get(&self, letter: &LetterKey) -> Result<u32> {
        match (self.memory.get(letter), &self.disk) {
            (Some(number), _) => Ok(*number),
            (None, None) => Ok(0),
            (None, Some(table)) => Ok(table.find(letter.0).map_err(failed)?.map_or(0, |(_, number)| number)),
        }
    }

    /// Sets a dead letter's number to `new` of its current one, unless that is lower.
    ///
    /// # Errors
    /// If the temporary file cannot be written.
    pub fn raise(&mut self, letter: LetterKey, new: impl FnOnce(u32) -> u32) -> Result<()> {
        if self.memory.len() < IN_MEMORY || self.memory.contains_key(&letter) {
            let number = self.memory.entry(letter).or_default();
            *number = new(*number).max(*number);
            return Ok(());
        }
        let table = match &mut self.disk {
            Some(table) => table,
            none => none.insert(Table::new(1).map_err(failed)?),
        };
        table.raise(letter.0, new).map_err(failed)
    }

    /// Whether the map is empty.
    pub fn is_empty(&self) -> bool {
        self.memory.is_empty()
    }
}

fn failed(error: io::Error) -> Error {
    Error::runtime(
        codes::LETTERS_ON_DISK,
        "the list of replayed dead letters cannot be kept in a temporary file",
    )
    .because(error)
    .in_split(std::env::temp_dir().display())
    .help("free some space there, or set TMPDIR to another folder")
}

/// Keys are hashes: their last bits choose the bucket. When one is full, all are split in two.
#[derive(Debug)]
struct Table {
    file: File,
    buckets: u64,
}

fn entry(bytes: &[u8]) -> (u128, u32) {
    let (key, number) = bytes.split_at(16);
    let whole = "an entry has 16 and 4 bytes";
    (u128::from_le_bytes(key.try_into().expect(whole)), u32::from_le_bytes(number.try_into().expect(whole)))
}

impl Table {
    fn new(buckets: u64) -> io::Result<Self> {
        let file = tempfile::tempfile()?;
        file.set_len(buckets * BUCKET as u64)?;
        Ok(Self { file, buckets })
    }

    fn bucket(&self, number: u64) -> io::Result<[u8; BUCKET]> {
        let mut bytes = [0; BUCKET];
        self.file.read_exact_at(&mut bytes, number * BUCKET as u64).map(|()| bytes)
    }

    /// A key's slot, existing or free, and its number. `None` if its bucket is full.
    fn find(&self, key: u128) -> io::Result<Option<(u64, u32)>> {
        let bucket = key as u64 % self.buckets;
        let bytes = self.bucket(bucket)?;
        let mut entries = (bucket * BUCKET as u64..).step_by(ENTRY).zip(bytes.chunks(ENTRY).map(entry));
        Ok(entries.find(|(_, (of, number))| *number == 0 || *of == key).map(|(at, (_, number))| (at, number)))
    }

    fn raise(&mut self, key: u128, new: impl FnOnce(u32) -> u32) -> io::Result<()> {
        loop {
            if let Some((at, number)) = self.find(key)? {
                let number = new(number).max(number).to_le_bytes();
                return self.file.write_all_at(&[&key.to_le_bytes()[..], &number].concat(), at);
            }
            *self = self.doubled()?;
        }
    }

    fn doubled(&self) -> io::Result<Self> {
        let new = Self::new(2 * self.buckets)?;
        for bucket in 0..self.buckets {
            let bytes = self.bucket(bucket)?;
            for half in [bucket, bucket + self.buckets] {
                let belongs = |(key, number): (u128, u32)| number > 0 && key as u64 % new.buckets == half;
                let entries: Vec<&[u8]> = bytes.chunks(ENTRY).filter(|bytes| belongs(entry(bytes))).collect();
                new.file.write_all_at(&entries.concat(), half * BUCKET as u64)?;
            }
        }
        Ok(new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn letters_beyond_the_memory_keep_their_numbers() {
        let key = |n: usize| {
            LetterKey((n as u128).wrapping_mul(0x2d99_7879_26d4_6932_a4c1_f326_80f7_0c55).swap_bytes())
        };
        let (mut numbers, all) = (LetterNumbers::default(), IN_MEMORY + 20_000);
        for n in (0..all).chain((0..all).step_by(7)) {
            numbers.raise(key(n), |times| times + 1).unwrap();
        }
        numbers.raise(key(all - 1), |_| 0).unwrap();
        assert_eq!(numbers.memory.len(), IN_MEMORY);
        for n in IN_MEMORY - 100..all + 100 {
            let wanted = if n < all { 1 + u32::from(n % 7 == 0) } else { 0 };
            assert_eq!(numbers.get(&key(n)).unwrap(), wanted, "{n}");
        }
    }
}
