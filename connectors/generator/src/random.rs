//! Pseudo-random numbers that depend only on seed, row and salt.

use conveyor_model::hash::{GOLDEN_GAMMA, mix64};

/// A well-mixed number for a row and a use of it.
pub(super) fn mix(seed: u64, row: u64, salt: u64) -> u64 {
    mix64(seed ^ row.wrapping_mul(GOLDEN_GAMMA) ^ salt.wrapping_mul(0xd1b5_4a32_d192_ed03))
}

/// A number below `n`.
pub(super) fn below(seed: u64, row: u64, salt: u64, n: u64) -> u64 {
    ((u128::from(mix(seed, row, salt)) * u128::from(n)) >> 64) as u64
}

/// Picks one of `words`.
pub(super) fn pick<'a>(seed: u64, row: u64, salt: u64, words: &[&'a str]) -> &'a str {
    words[below(seed, row, salt, words.len() as u64) as usize]
}
