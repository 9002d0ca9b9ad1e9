//! Decides from a column's first values whether to write it with a dictionary. That affects only size and speed.
//!
//! The library starts every column with a dictionary and gives it up when it is full, after hashing that many values.

use ahash::{HashSet, HashSetExt};
use arrow::array::{Array, ArrayRef, AsArray};

/// Rows that are looked at.
pub(super) const SAMPLE_ROWS: usize = 1024;
/// The most distinct values for which a dictionary is faster than compressing the values themselves.
const MOST_VALUES: usize = 16 << 10;
/// How often the values of a dictionary must occur in a row group, on average.
const LEAST_USES: usize = 4;

/// Whether values repeat enough for a dictionary, in a row group of at most `rows` that begins with `parts`.
pub(super) fn pays<'a>(parts: impl Iterator<Item = &'a ArrayRef>, rows: usize) -> bool {
    // Fixed seeds, so that the same rows give the same file.
    let hasher = ahash::RandomState::with_seeds(1, 2, 3, 4);
    let (mut distinct, mut left, mut values) =
        (HashSet::with_capacity(SAMPLE_ROWS.min(rows)), SAMPLE_ROWS, 0);
    for part in parts {
        let (data, taken) = (part.to_data(), left.min(part.len()));
        let valid = (0..taken).filter(|row| data.is_valid(*row)).inspect(|_| values += 1);
        if let Some(texts) = part.as_string_view_opt() {
            distinct.extend(valid.map(|row| hasher.hash_one(texts.value(row))));
        } else if let Some(width) = part.data_type().primitive_width() {
            let bytes = &data.buffers()[0][data.offset() * width..];
            distinct.extend(valid.map(|row| hasher.hash_one(&bytes[row * width..][..width])));
        } else {
            return true;
        }
        left -= taken;
        if left == 0 {
            break;
        }
    }
    // Among n values that are drawn from many more, k, about n² / 2k repeat an earlier one.
    let expected = values * values / (2 * (rows / LEAST_USES).clamp(1, MOST_VALUES));
    values - distinct.len() >= expected.min(values / 2)
}
