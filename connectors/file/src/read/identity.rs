//! Compares the beginning of a file with what was read of it, by the sum of all bytes or by the first and last ones.

use std::sync::Arc;

use conveyor_model::Result;
use conveyor_model::hash::fnv1a;
use serde::{Deserialize, Serialize};

use super::fingerprint::Content;
use super::split::Progress;
use crate::base::chunks;
use crate::base::decompress::{Compression, Limits, decompress};
use crate::base::listing::SourceFile;
use crate::codes;

/// Bytes that are compared at the start of a file.
pub(crate) const HEAD: u64 = 1024;
/// Bytes that are compared before a position.
pub(crate) const TAIL: u64 = 64;

/// A fingerprint of some bytes of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Digest {
    /// How many.
    bytes: u64,
    /// FNV-1a.
    hash: u64,
}

impl Digest {
    /// `None` without any bytes.
    fn of(bytes: &[u8]) -> Option<Self> {
        (!bytes.is_empty()).then(|| Digest { bytes: bytes.len() as u64, hash: fnv1a(bytes) })
    }

    /// Whether these bytes are long enough and match the fingerprint.
    fn fits(&self, bytes: Option<&[u8]>) -> bool {
        bytes.is_some_and(|bytes| fnv1a(bytes) == self.hash)
    }
}

/// The fingerprints that identify a file read up to some position.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Signature {
    /// Its first bytes, at most [`HEAD`]. Positions of earlier versions have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    head: Option<Digest>,
    /// The bytes before the position, at most [`TAIL`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    tail: Option<Digest>,
}

impl Signature {
    /// Whether there are no fingerprints: nothing was read, or no text.
    pub(crate) fn are_none(&self) -> bool {
        self.tail.is_none()
    }

    /// Whether they cover the first bytes.
    pub(crate) fn have_head(&self) -> bool {
        self.head.is_some()
    }

    /// Only the fingerprint of the first bytes.
    pub(crate) fn head(self) -> Self {
        Self { tail: None, ..self }
    }
}

/// The bytes from which a file's fingerprints are computed.
#[derive(Default)]
pub(crate) struct SignatureWindow {
    first: Vec<u8>,
    last: Vec<u8>,
}

impl SignatureWindow {
    /// Starts from the first and last bytes of a file that was read earlier.
    pub(crate) fn of(first: &[u8], last: &[u8]) -> Self {
        Self { first: first.to_vec(), last: last.to_vec() }
    }

    /// Records the next bytes read.
    pub(crate) fn push(&mut self, read: &[u8]) {
        let room = (HEAD as usize).saturating_sub(self.first.len());
        self.first.extend_from_slice(&read[..read.len().min(room)]);
        self.last.extend_from_slice(&read[read.len().saturating_sub(TAIL as usize)..]);
        self.last.drain(..self.last.len().saturating_sub(TAIL as usize));
    }

    /// Whether these bytes match the fingerprints.
    pub(crate) fn fits(&self, marks: &Signature) -> bool {
        let (first, last) = (&self.first, &self.last);
        let length = |print: &Digest| usize::try_from(print.bytes).unwrap_or(usize::MAX);
        marks.head.is_none_or(|head| head.fits(first.get(..length(&head))))
            && marks.tail.is_none_or(|tail| {
                tail.fits(last.len().checked_sub(length(&tail)).and_then(|from| last.get(from..)))
            })
    }

    /// The fingerprints of what has been read so far.
    pub(crate) fn marks(&self) -> Signature {
        Signature { head: Digest::of(&self.first), tail: Digest::of(&self.last) }
    }
}

/// Error codes meaning that a file has changed or moved.
pub(crate) const GONE: [&str; 2] = [codes::FILE_CHANGED, codes::FILE_VANISHED];

/// Whether a file begins with what was read up to `at`, judged by its [`Signature`].
pub(crate) async fn begins(file: &SourceFile, at: &Progress) -> Result<bool> {
    if file.size < at.next {
        return Ok(false);
    }
    let Signature { head, tail } = at.marks;
    let head = head.map(|print| (print, 0));
    let tail = tail.filter(|print| print.bytes <= at.next).map(|print| (print, at.next - print.bytes));
    for (print, from) in tail.into_iter().chain(head) {
        if fnv1a(&chunks::get(file, from..from + print.bytes, true).await?) != print.hash {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The beginning of a text.
#[derive(Default)]
pub(crate) struct Prefix {
    /// In bytes.
    pub(crate) length: u64,
    pub(crate) content: Content,
    pub(crate) window: SignatureWindow,
    /// Whether the file continues after it.
    pub(crate) more: bool,
}

/// Reads the first `most` decompressed bytes of a file, or all that it has.
pub(crate) async fn prefix(file: &SourceFile, how: Compression, limits: Limits, most: u64) -> Result<Prefix> {
    let size = if how == Compression::None { file.size.min(most.saturating_add(1)) } else { file.size };
    let mut text = decompress(&Arc::new(SourceFile { size, ..file.clone() }), how, limits);
    let mut read = Prefix::default();
    while !read.more
        && let Some(piece) = text.next().await.transpose()?
    {
        let wanted = &piece[..(most - read.length).min(piece.len() as u64) as usize];
        read.content.push(read.length, wanted);
        read.window.push(wanted);
        read.length += wanted.len() as u64;
        read.more = wanted.len() < piece.len();
    }
    Ok(read)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_are_known_again_also_where_they_were_taken_of_less() {
        let text: Vec<u8> = (0..3000_u32).flat_map(u32::to_le_bytes).collect();
        for read in [1, 10, 64, 100, 1024, 5000] {
            let mut trace = SignatureWindow::default();
            text[..read].chunks(7).for_each(|piece| trace.push(piece));
            let marks = trace.marks();
            let again = SignatureWindow::of(&text[..read.min(1024)], &text[read.saturating_sub(64)..read]);
            assert!(again.fits(&marks), "{read}");
            let short = Signature { tail: Digest::of(&text[read - 1..read]), head: None };
            assert!(again.fits(&short) && !SignatureWindow::of(b"other", b"other").fits(&short), "{read}");
        }
    }
}
