//! A builder for text columns, as Arrow string views.

use std::hint::select_unpredictable;

use arrow::array::StringViewArray;
use arrow::buffer::{Buffer, NullBuffer, ScalarBuffer};
use bytes::Bytes;
use conveyor_model::Result;

use super::column::{Span, broken_invariant};
use super::simd::{self, STEP};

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
    #[inline(never)]
    pub(crate) fn push(&mut self, text: &[u8]) {
        if text.len() > INLINE {
            if text.len() >= SHARED && self.push_shared(text) {
                return;
            }
            let start = self.bytes.len();
            self.bytes.extend_from_slice(text);
            self.views.push(long_view(text, start));
        } else {
            self.views.push(short_view(text));
        }
    }

    /// The same for a span of `input`, where a short text can be loaded together with the bytes after it.
    #[inline(always)]
    pub(crate) fn push_span(&mut self, input: &[u8], span: Span) {
        let len = span.len as usize;
        let Some(step) = simd::step(input, span.start as usize).filter(|_| len <= STEP) else {
            return self.push(span.of(input));
        };
        // Both forms are prepared, because a branch on the length is often mispredicted.
        let start = self.bytes.len();
        self.bytes.extend_from_slice(step);
        self.bytes.truncate(select_unpredictable(len > INLINE, start + len, start));
        let head = u128::from_le_bytes(step.as_chunks().0[0]) << 32 & VIEW_MASKS[len];
        let offset = select_unpredictable(len > INLINE, start as u32, 0);
        self.views.push(len as u128 | head | u128::from(offset) << 96);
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
            self.views.push(short_view(text));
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
#[allow(unsafe_code, reason = "the safe constructor validates each text again")]
fn text_array(
    views: ScalarBuffer<u128>,
    buffers: Vec<Buffer>,
    nulls: Option<NullBuffer>,
) -> Result<StringViewArray> {
    if cfg!(debug_assertions) {
        return StringViewArray::try_new(views, buffers, nulls).map_err(broken_invariant);
    }
    // SAFETY: `Texts` builds each view from a slice just placed at that offset of the first buffer, which
    // keeps it; from the whole second buffer, which is set once; or inline, padded with zeros. Decoders
    // push only text checked to be ASCII or UTF-8. Nulls and views have equal length: `Column` appends to
    // both.
    Ok(unsafe { StringViewArray::new_unchecked(views, buffers, nulls) })
}

/// Longest text that is inlined in its view.
const INLINE: usize = 12;

/// For each length, the bits of a view that hold text: all of it, or its first four bytes.
static VIEW_MASKS: [u128; STEP + 1] = {
    let (mut masks, mut len) = ([0xFFFF_FFFF << 32; STEP + 1], 0);
    while len <= INLINE {
        masks[len] = ((1 << (8 * len)) - 1) << 32;
        len += 1;
    }
    masks
};

/// The view of a text of at most [`INLINE`] bytes.
#[inline(always)]
fn short_view(text: &[u8]) -> u128 {
    text.iter().rfold(0, |view, byte| view << 8 | u128::from(*byte)) << 32 | text.len() as u128
}

/// The view of a longer text at offset `start`. Offset and length fit in 32 bits (see [`Texts::finish`]).
#[inline(always)]
fn long_view(text: &[u8], start: usize) -> u128 {
    let prefix = u32::from_le_bytes([text[0], text[1], text[2], text[3]]);
    text.len() as u128 | u128::from(prefix) << 32 | (start as u128) << 96
}

#[cfg(test)]
mod tests {
    use arrow::array::Array;

    use super::*;

    #[test]
    fn views_are_valid_for_each_length_and_distance_from_the_end() {
        let input: String = ('a'..='z').cycle().take(2 * STEP + 2).collect();
        let spans = (0..=input.len()).flat_map(|end| (0..=end).map(move |start| (start, end)));
        let mut texts = Texts::default();
        spans.clone().for_each(|(start, end)| texts.push_span(input.as_bytes(), Span::new(start, end, true)));
        let array = texts.finish(None).unwrap();
        array.to_data().validate_full().unwrap();
        assert!(array.iter().eq(spans.map(|(start, end)| input.get(start..end))));
    }
}
