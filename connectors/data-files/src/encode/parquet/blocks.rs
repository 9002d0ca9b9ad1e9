//! A queue for a closed row group. Its small blocks reuse the memory of the pages that are freed while it fills, where one
//! large buffer would double the peak.

use std::collections::VecDeque;
use std::io::{self, Write};

const BLOCK_BYTES: usize = 64 << 10;

/// Bytes in the order in which they were written.
#[derive(Default)]
pub(super) struct Blocks(VecDeque<Vec<u8>>);

impl Blocks {
    pub(super) fn bytes(&self) -> usize {
        self.0.back().map_or(0, |last| (self.0.len() - 1) * BLOCK_BYTES + last.len())
    }

    /// Moves about `most` bytes to the end of `out`.
    pub(super) fn drain_into(&mut self, out: &mut Vec<u8>, most: usize) {
        out.reserve(most.min(self.bytes()));
        self.0.drain(..self.0.len().min(most.div_ceil(BLOCK_BYTES))).for_each(|block| out.extend(block));
    }
}

impl Write for Blocks {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let open = self.0.pop_back_if(|last| last.len() < BLOCK_BYTES);
        let mut block = open.unwrap_or_else(|| Vec::with_capacity(BLOCK_BYTES));
        let taken = bytes.len().min(BLOCK_BYTES - block.len());
        block.extend_from_slice(&bytes[..taken]);
        self.0.push_back(block);
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
