//! Keys of any length, one after the other.

use conveyor_model::simd::prefetch;

use super::index::Keys;

pub(super) struct Strings {
    bytes: Vec<u8>,
    offsets: Vec<usize>,
}

impl Strings {
    pub(super) fn new() -> Self {
        Self { bytes: Vec::new(), offsets: vec![0] }
    }

    pub(super) fn memory(&self) -> usize {
        self.bytes.capacity() + self.offsets.capacity() * size_of::<usize>()
    }

    pub(super) fn get(&self, group: usize) -> &[u8] {
        &self.bytes[self.offsets[group]..self.offsets[group + 1]]
    }
}

impl Keys<&[u8]> for Strings {
    fn hash(key: &&[u8]) -> u64 {
        crate::partition::direct::of_bytes(key)
    }

    fn prefetch(&self, group: usize) {
        prefetch(&self.offsets, group);
    }

    fn prefetch_rest(&self, group: usize) {
        let (start, end) = (self.offsets[group], self.offsets[group + 1]);
        [start, start.midpoint(end), end].into_iter().for_each(|at| prefetch(&self.bytes, at));
    }

    fn equals(&self, group: usize, key: &&[u8]) -> bool {
        self.get(group) == *key
    }

    fn append(&mut self, key: &&[u8]) {
        self.bytes.extend_from_slice(key);
        self.offsets.push(self.bytes.len());
    }
}
