//! A message made of several buffers, sent with vectored I/O.

use std::collections::VecDeque;
use std::io::IoSlice;

use bytes::{Buf, Bytes};

/// Non-contiguous bytes that HTTP/2 sends as one frame, in one system call.
#[derive(Debug, Default)]
pub(crate) struct Pieces {
    /// None of them is empty.
    pieces: VecDeque<Bytes>,
    length: usize,
}

impl Pieces {
    pub(crate) fn push(&mut self, piece: Bytes) {
        if !piece.is_empty() {
            self.length += piece.len();
            self.pieces.push_back(piece);
        }
    }
}

impl From<Bytes> for Pieces {
    fn from(piece: Bytes) -> Self {
        let mut pieces = Self::default();
        pieces.push(piece);
        pieces
    }
}

impl Buf for Pieces {
    fn remaining(&self) -> usize {
        self.length
    }

    fn chunk(&self) -> &[u8] {
        self.pieces.front().map_or(&[], |piece| piece)
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        for (slice, piece) in slices.iter_mut().zip(&self.pieces) {
            *slice = IoSlice::new(piece);
        }
        self.pieces.len().min(slices.len())
    }

    fn advance(&mut self, mut count: usize) {
        assert!(count <= self.length, "{count} bytes of {} are taken", self.length);
        self.length -= count;
        while count > 0 {
            let first = self.pieces.front_mut().expect("the length counts what the pieces have");
            if count < first.len() {
                first.advance(count);
                return;
            }
            count -= first.len();
            self.pieces.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn they_are_read_as_one_however_much_is_taken_at_a_time() {
        let parts: [&'static [u8]; 4] = [b"ab", b"", b"cdefg", b"h"];
        for step in 1..=8 {
            let mut pieces = Pieces::default();
            parts.iter().for_each(|part| pieces.push(Bytes::from_static(part)));
            let mut read = Vec::new();
            while pieces.has_remaining() {
                let mut slices = [IoSlice::new(&[]); 8];
                let count = pieces.chunks_vectored(&mut slices);
                let ahead: Vec<u8> = slices[..count].iter().flat_map(|s| s.to_vec()).collect();
                assert_eq!(ahead.len(), pieces.remaining());
                let taken = step.min(ahead.len());
                read.extend_from_slice(&ahead[..taken]);
                pieces.advance(taken);
            }
            assert_eq!(read, b"abcdefgh", "{step} at a time");
        }
    }
}
