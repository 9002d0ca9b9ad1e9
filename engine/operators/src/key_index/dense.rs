//! Numbers integer keys that lie close together by their rank in a bitmap, which is far smaller than a hash index.

use arrow::array::{Array as _, ArrayRef, AsArray as _, Int64Array};
use arrow::compute::{cast, max, min};
use arrow::datatypes::{DataType, Int64Type};
use conveyor_model::simd::vectorized;

use crate::groups::ABSENT;

/// Most bits for each row. That makes 16 bytes, still less than a hash index takes.
const SPREAD: u64 = 64;
/// A bitmap of fewer bits stays in the cache, so it is faster even for the sparse keys of a filtered table.
const SMALL: u64 = 1 << 23;

pub(super) struct DenseKeys {
    least: i64,
    /// For each 32 numbers, which of them are keys, and how many keys come before them.
    words: Vec<(u32, u32)>,
    pub(super) len: usize,
}

fn numbers(keys: &ArrayRef) -> Int64Array {
    cast(keys, &DataType::Int64).expect("it takes only integers").as_primitive::<Int64Type>().clone()
}

impl DenseKeys {
    pub(super) fn takes(types: &[DataType]) -> bool {
        matches!(types, [only] if only.is_signed_integer())
    }

    /// `None` if a key is null, or they are too far apart.
    pub(super) fn new(parts: &[ArrayRef]) -> Option<Self> {
        let parts = Vec::from_iter(parts.iter().map(numbers));
        let least = parts.iter().filter_map(min).min()?;
        let span = parts.iter().filter_map(max).max()?.abs_diff(least);
        if span / if span < SMALL { 64 * SPREAD } else { SPREAD }
            > parts.iter().map(|part| part.len() as u64).sum()
            || parts.iter().any(|part| part.null_count() > 0)
        {
            return None;
        }
        let mut words = vec![(0_u32, 0); span as usize / 32 + 1];
        parts
            .iter()
            .flat_map(Int64Array::values)
            .map(|key| (key - least) as usize)
            .for_each(|bit| words[bit / 32].0 |= 1 << (bit % 32));
        let mut len = 0;
        for (bits, before) in &mut words {
            *before = len;
            len += bits.count_ones();
        }
        Some(Self { least, words, len: len as usize })
    }

    pub(super) fn bytes(&self) -> usize {
        size_of_val(self.words.as_slice())
    }

    /// The rank of each key, or [`ABSENT`]. That of a null is arbitrary.
    pub(super) fn find(&self, keys: &ArrayRef) -> Vec<u32> {
        let (keys, mut ranks) = (numbers(keys), vec![0; keys.len()]);
        vectorized(
            #[inline(always)]
            || {
                let (least, words) = (self.least, self.words.as_slice());
                for (rank, key) in ranks.iter_mut().zip(keys.values().iter()) {
                    let bit = key.wrapping_sub(least) as usize;
                    let (bits, before) = words.get(bit / 32).copied().unwrap_or_default();
                    let found = before + (bits & !(!0 << (bit % 32))).count_ones();
                    *rank = std::hint::select_unpredictable(bits >> (bit % 32) & 1 == 1, found, ABSENT);
                }
            },
        );
        ranks
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn ranks_are_those_of_a_binary_search(
            base in prop::sample::select(vec![i64::MIN, -100, 0, i64::MAX - 299]),
            keys in prop::collection::btree_set(0..300_i64, 5..100),
        ) {
            let keys = Vec::from_iter(keys.iter().map(|key| base + key));
            let column = |keys: &[i64]| Arc::new(Int64Array::from(keys.to_vec())) as ArrayRef;
            let dense = DenseKeys::new(&[column(&keys[2..]), column(&keys[..4])]).unwrap();
            let sought = Vec::from_iter((-70..370).map(|key| base.wrapping_add(key)).chain([i64::MIN, 0, i64::MAX]));
            let expected = Vec::from_iter(sought.iter().map(|key| keys.binary_search(key).map_or(ABSENT, |rank| rank as u32)));
            prop_assert_eq!((dense.len, dense.find(&column(&sought))), (keys.len(), expected));
        }
    }
}
