//! A builder for text columns, as Arrow string views.

use arrow::array::StringViewArray;
use arrow::buffer::{Buffer, NullBuffer, ScalarBuffer};
use bytes::Bytes;
use conveyor_model::Result;

use super::column::{Span, broken_invariant};
use super::scan::sixteen;

/// A text of at least this size is not copied if it makes up most of its input.
const SHARED: usize = 4 << 20;

/// One column's texts, copied out of the input. Referencing the input would keep all of it alive for a few
/// bytes, and prevent reusing its buffer.
#[derive(Debug, Default)]
pub(crate) struct Texts {
    views: Vec<u128>,
    /// The texts that are too long to inline in their views.
    bytes: Vec<u8>,
    /// An input that may hold a very long text, and that text, which becomes the buffer after `bytes`.
    input: Option<Bytes>,
    shared: Option<Buffer>,
}

impl Texts {
    pub(crate) fn reserve(&mut self, rows: usize) {
        self.views.reserve(rows);
    }

    pub(crate) fn truncate(&mut self, rows: usize) {
        self.views.truncate(rows);
    }

    pub(crate) fn share(&mut self, input: &Bytes) {
        self.input = (input.len() >= SHARED).then(|| input.clone());
    }

    /// Appends a text without copying, if possible. Returns whether it did.
    #[cold]
    fn push_shared(&mut self, text: &[u8]) -> bool {
        let is_most =
            |input: &&Bytes| input.as_ptr_range().contains(&text.as_ptr()) && 2 * text.len() > input.len();
        let Some(input) = self.input.as_ref().filter(is_most).filter(|_| self.shared.is_none()) else {
            return false;
        };
        self.shared = Some(input.slice_ref(text).into());
        self.views.push(long_view(text, 0) | 1 << 64);
        true
    }

    /// Appends text, which must be valid UTF-8.
    #[inline(always)]
    pub(crate) fn push(&mut self, text: &[u8]) {
        if text.len() > INLINE {
            if text.len() >= SHARED && self.push_shared(text) {
                return;
            }
            let start = self.bytes.len();
            self.bytes.extend_from_slice(text);
            self.views.push(long_view(text, start));
        } else {
            self.views.push(short_view(text, 0, text.len()));
        }
    }

    /// The same for a span of `input`, where a short text can be loaded together with the bytes after it.
    #[inline(always)]
    pub(crate) fn push_span(&mut self, input: &[u8], span: Span) {
        let len = span.len as usize;
        if len > INLINE {
            return self.push(span.of(input));
        }
        self.views.push(short_view(input, span.start as usize, len));
    }

    /// Appends what `write` appends to the bytes, if it succeeds.
    pub(crate) fn push_with<E>(
        &mut self,
        write: impl FnOnce(&mut Vec<u8>) -> Result<(), E>,
    ) -> Result<(), E> {
        let start = self.bytes.len();
        if let Err(error) = write(&mut self.bytes) {
            self.bytes.truncate(start);
            return Err(error);
        }
        let text = &self.bytes[start..];
        if text.len() > INLINE {
            self.views.push(long_view(text, start));
        } else {
            self.views.push(short_view(text, 0, text.len()));
            self.bytes.truncate(start);
        }
        Ok(())
    }

    /// Builds the array and resets the builder, reserving about as many bytes again.
    pub(crate) fn finish(&mut self, nulls: Option<NullBuffer>) -> Result<StringViewArray> {
        let (views, bytes) = (std::mem::take(&mut self.views), std::mem::take(&mut self.bytes));
        self.bytes = Vec::with_capacity((bytes.len() + bytes.len() / 8).max(bytes.capacity() / 2));
        assert!(
            u32::try_from(bytes.len()).is_ok(),
            "a batch has no more text than its input, which is cut to 31 bits"
        );
        self.input = None;
        let buffers = match self.shared.take() {
            Some(shared) => vec![Buffer::from_vec(bytes), shared],
            None if bytes.is_empty() => vec![],
            None => vec![Buffer::from_vec(bytes)],
        };
        text_array(views.into(), buffers, nulls)
    }
}

/// Builds the array from the views of [`Texts`]. Arrow's validation costs up to a tenth of reading and
/// writing a row, so it runs only in debug builds, where tests would catch a violation.
#[allow(unsafe_code)]
fn text_array(
    views: ScalarBuffer<u128>,
    buffers: Vec<Buffer>,
    nulls: Option<NullBuffer>,
) -> Result<StringViewArray> {
    if cfg!(debug_assertions) {
        return StringViewArray::try_new(views, buffers, nulls).map_err(broken_invariant);
    }
    // SAFETY: `Texts` builds each view from a slice just placed at that offset of the first buffer, which
    // only grows; from the whole second buffer, which is set once; or inline, padded with zeros. Decoders
    // push only text checked to be ASCII or UTF-8. Nulls and views have equal length: `Column` appends to
    // both.
    Ok(unsafe { StringViewArray::new_unchecked(views, buffers, nulls) })
}

/// Longest text that is inlined in its view.
const INLINE: usize = 12;

/// The view of a text of at most [`INLINE`] bytes at `at` of `data`.
#[inline(always)]
fn short_view(data: &[u8], at: usize, len: usize) -> u128 {
    let bytes = match sixteen(data, at) {
        Some(chunk) => u128::from_le_bytes(chunk),
        None => {
            let mut chunk = [0; 16];
            chunk[..len].copy_from_slice(&data[at..at + len]);
            u128::from_le_bytes(chunk)
        }
    };
    let kept = bytes & ((1u128 << (8 * len)) - 1);
    len as u128 | kept << 32
}

/// The view of a longer text at offset `start`. Offset and length fit in 32 bits (see [`Texts::finish`]).
#[inline(always)]
fn long_view(text: &[u8], start: usize) -> u128 {
    let prefix = u32::from_le_bytes([text[0], text[1], text[2], text[3]]);
    text.len() as u128 | u128::from(prefix) << 32 | (start as u128) << 96
}
