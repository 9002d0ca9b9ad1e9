//! The fast path of [`hash_key`](super::hash_key) for integers, times and text: it hashes their row encoding without writing it.

use arrow::array::{Array as _, ArrayRef, AsArray as _, MAX_INLINE_VIEW_LEN};
use arrow::datatypes::DataType::{Date32, Int32, Int64, Timestamp, Utf8View};

use super::{SEED, finish, fold, word_at};

/// The bytes of a block of text. The first block is divided into four.
const BLOCK: usize = 32;

/// A hash, and the bits that do not fill a word yet.
#[derive(Clone, Copy)]
struct Hasher {
    hash: u64,
    rest: u64,
    bits: u32,
}

impl Hasher {
    #[inline(always)]
    fn word(&mut self, word: u64) {
        self.hash = fold(self.hash ^ (self.rest | word << self.bits));
        self.rest = word >> 1 >> (63 - self.bits);
    }

    #[inline(always)]
    fn part(&mut self, word: u64, bits: u32) {
        if self.bits + bits >= u64::BITS {
            self.word(word)
        } else {
            self.rest |= word << self.bits
        }
        self.bits = (self.bits + bits) % u64::BITS;
    }

    /// Each block is padded with zeros, and followed by its length if it is the last one, or else by 0xff.
    #[inline(always)]
    fn text(mut self, length: usize, word: impl Fn(usize) -> u64) -> Self {
        self.part(1 + u64::from(length > 0), 8);
        let mut at = 0;
        while at < length {
            let size = if at < BLOCK { 8 } else { BLOCK };
            self.word(word(at));
            if size == BLOCK {
                (1..4).for_each(|number| self.word(word(at + 8 * number)));
            }
            self.part(if length - at > size { 0xff } else { (length - at) as u64 }, 8);
            at += size;
        }
        self
    }
}

/// `None` for other types.
pub(super) fn hashes(columns: &[ArrayRef]) -> Option<Vec<u64>> {
    if !columns.iter().all(|one| matches!(one.data_type(), Int32 | Date32 | Int64 | Timestamp(..) | Utf8View))
    {
        return None;
    }
    let fixed = columns.iter().map(|one| 1 + one.data_type().primitive_width().unwrap_or(0)).sum::<usize>();
    let mut lengths = vec![fixed; columns.first()?.len()];
    for texts in columns.iter().filter_map(|column| column.as_string_view_opt()) {
        for (row, (all, own)) in lengths.iter_mut().zip(texts.lengths()).enumerate() {
            let own = if texts.is_valid(row) { own as usize } else { 0 };
            *all += own.min(BLOCK).div_ceil(8) * 9 + own.saturating_sub(BLOCK).div_ceil(BLOCK) * (BLOCK + 1);
        }
    }
    let mut all = Vec::from_iter(lengths.iter().map(|length| Hasher {
        hash: fold(SEED ^ *length as u64),
        rest: 0,
        bits: 0,
    }));
    for column in columns {
        match column.data_type() {
            Utf8View => add_texts(&mut all, column),
            Int32 | Date32 => add_numbers::<4>(&mut all, column),
            _ => add_numbers::<8>(&mut all, column),
        }
    }
    Some(
        all.iter()
            .map(|one| finish(if one.bits > 0 { fold(one.hash ^ one.rest) } else { one.hash }))
            .collect(),
    )
}

fn add_numbers<const N: usize>(all: &mut [Hasher], column: &ArrayRef) {
    let (data, bits) = (column.to_data(), 8 * N as u32);
    for (row, (hasher, number)) in
        all.iter_mut().zip(&data.buffers()[0].as_chunks::<N>().0[data.offset()..]).enumerate()
    {
        let is_valid = u64::from(data.is_valid(row));
        hasher.part(is_valid, 8);
        hasher.part(is_valid * (word_at(number, 0).swap_bytes() >> (u64::BITS - bits) ^ 0x80), bits);
    }
}

fn add_texts(all: &mut [Hasher], column: &ArrayRef) {
    let texts = column.as_string_view();
    for (row, (hasher, view)) in all.iter_mut().zip(texts.views()).enumerate() {
        if texts.is_null(row) {
            hasher.part(0, 8);
        } else if *view as u32 <= MAX_INLINE_VIEW_LEN {
            *hasher = hasher.text(*view as u32 as usize, |at| (view >> (32 + 8 * at)) as u64);
        } else {
            let text = texts.value(row).as_bytes();
            *hasher = hasher.text(text.len(), |at| word_at(text, at));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{Date32Array, StringViewArray, TimestampSecondArray};
    use arrow_row::{RowConverter, SortField};
    use proptest::collection::vec;
    use proptest::option::of;
    use proptest::prelude::*;

    use super::*;
    use crate::partition::hash_key;

    proptest! {
        #[test]
        fn keys_hash_as_their_encoding_does(rows in vec((any::<Option<i32>>(), any::<Option<i64>>(), of("[a-cé\0]{0,90}")), 1..30), chosen in vec(0..3_usize, 1..5)) {
            let all: [ArrayRef; 3] = [
                Arc::new(Date32Array::from_iter(rows.iter().map(|row| row.0))),
                Arc::new(TimestampSecondArray::from_iter(rows.iter().map(|row| row.1))),
                Arc::new(StringViewArray::from_iter(rows.iter().map(|row| row.2.as_ref()))),
            ];
            let columns = Vec::from_iter(chosen.iter().map(|at| all[*at].slice(1, rows.len() - 1)));
            let converter = RowConverter::new(columns.iter().map(|one| SortField::new(one.data_type().clone())).collect()).unwrap();
            let expected = converter.convert_columns(&columns).unwrap().iter().map(|row| hash_key(row.data())).collect();
            prop_assert_eq!(hashes(&columns), Some(expected));
        }
    }
}
