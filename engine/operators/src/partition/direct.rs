//! A hash of integers, times and text that works on the columns, and is several times faster than [`hash_key`](super::hash_key).
//!
//! A change of parallelism divides stored state by `hash_key`. So this hash only routes the rows of a rebuild, whose parallelism never
//! changes during a run. It is the same on every machine, and it must not change within a cluster version.

use arrow::array::{Array as _, ArrayRef, AsArray as _, MAX_INLINE_VIEW_LEN};
use arrow::datatypes::DataType::{Date32, Int32, Int64, Timestamp, Utf8View};

use super::{K, SEED, fold, word_at};

/// The hash of each row; `None` if a column has another type.
pub fn hashes(columns: &[ArrayRef]) -> Option<Vec<u64>> {
    let mut all = vec![SEED; columns.first()?.len()];
    for column in columns {
        let data = column.to_data();
        match column.data_type() {
            Int32 | Date32 => {
                add(&mut all, column, data.buffer::<u32>(0).iter().map(|number| u64::from(*number)))
            }
            Int64 | Timestamp(..) => add(&mut all, column, data.buffer::<u64>(0).iter().copied()),
            Utf8View => {
                let texts = column.as_string_view();
                let word = |(row, view): (usize, &u128)| match *view as u32 <= MAX_INLINE_VIEW_LEN {
                    true => mix(SEED, *view),
                    false => of_bytes(texts.value(row).as_bytes()),
                };
                add(&mut all, column, texts.views().iter().enumerate().map(word));
            }
            _ => return None,
        }
    }
    Some(all)
}

/// The hash of a text. Its upper half is well mixed.
#[inline]
pub(crate) fn of_bytes(bytes: &[u8]) -> u64 {
    let last = bytes.last_chunk().map_or_else(
        || u128::from(word_at(bytes, 0)) | u128::from(word_at(bytes, 8)) << 64,
        |last| u128::from_le_bytes(*last),
    );
    let blocks =
        bytes[..bytes.len().saturating_sub(1)].as_chunks().0.iter().map(|block| u128::from_le_bytes(*block));
    mix(blocks.fold(SEED ^ (bytes.len() as u64).wrapping_mul(K), mix), last).wrapping_mul(K)
}

#[inline(always)]
fn mix(hash: u64, block: u128) -> u64 {
    let product = u128::from(block as u64 ^ hash) * u128::from((block >> 64) as u64 ^ K);
    (product >> 64) as u64 ^ product as u64
}

#[inline(always)]
fn add(all: &mut [u64], column: &ArrayRef, words: impl Iterator<Item = u64>) {
    let nulls = column.nulls();
    for (row, (hash, word)) in all.iter_mut().zip(words).enumerate() {
        let is_valid = nulls.is_none_or(|nulls| nulls.is_valid(row));
        *hash = fold(*hash ^ (word * u64::from(is_valid))).wrapping_mul(K);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{BooleanArray, Int64Array, StringViewArray};
    use arrow::compute::nullif;

    use super::*;
    use crate::partition::subtask_of;

    #[test]
    fn keys_spread_evenly_and_do_not_depend_on_their_storage() {
        let texts =
            |width| Arc::new(StringViewArray::from_iter_values((0..3000).map(|n| format!("{n:0width$}"))));
        let columns: [ArrayRef; 5] = [
            Arc::new(Int64Array::from_iter_values((0..3000).map(|n| n << 20))),
            texts(4),
            texts(13),
            texts(16),
            texts(40),
        ];
        for column in columns {
            let all = hashes(std::slice::from_ref(&column)).unwrap();
            assert!(
                (0..3)
                    .all(|subtask| all.iter().filter(|hash| subtask_of(**hash, 3) == subtask).count() > 900)
            );
            assert_eq!(hashes(&[column.slice(7, 9)]).unwrap(), all[7..16]);
            let nulls = hashes(&[nullif(&column, &BooleanArray::from(vec![true; 3000])).unwrap()]).unwrap();
            assert!(nulls.iter().all(|hash| *hash == nulls[0]));
        }
    }
}
