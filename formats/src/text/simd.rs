//! Byte searches with the widest vector instructions that the processor has, chosen at run time.
//!
//! Code that is generic over [`Simd`] must be inlined into its `dispatch!` to be compiled for those instructions.

use fearless_simd::prelude::*;
use fearless_simd::{Level, dispatch, u8x16, u8x64};

/// Bytes that are searched in one step: one for each bit of a mask.
pub(crate) const STEP: usize = 64;

/// The instruction set of the fast paths. Tests choose others, and `None` for the scalar paths alone.
pub(crate) fn level() -> Option<Level> {
    #[cfg(test)]
    return super::testing::LEVEL.get();
    #[cfg(not(test))]
    Some(Level::new())
}

/// [`STEP`] bytes from `at` on, if there are as many.
#[inline(always)]
pub(crate) fn step(text: &[u8], at: usize) -> Option<&[u8; STEP]> {
    text.get(at..at + STEP)?.first_chunk()
}

/// One bit for each byte that is one of `bytes`, or less than `below`.
#[inline(always)]
pub(crate) fn find<S: Simd, const N: usize>(simd: S, step: &[u8; STEP], bytes: [u8; N], below: u8) -> u64 {
    let step = u8x64::load_array_ref(simd, step);
    let mut found = step.simd_lt(below);
    for byte in bytes {
        found |= step.simd_eq(byte);
    }
    found.to_bitmask()
}

/// The same for sixteen bytes, with instructions that need no check at run time.
#[inline(always)]
pub(crate) fn find_short<const N: usize>(chunk: [u8; 16], bytes: [u8; N], below: u8) -> u32 {
    dispatch!(const { Level::baseline() }, simd => {
        let chunk = u8x16::load_array(simd, chunk);
        let mut found = chunk.simd_lt(below);
        for byte in bytes {
            found |= chunk.simd_eq(byte);
        }
        found.to_bitmask() as u32
    })
}

/// One bit for each of sixteen bytes that is not ASCII.
#[inline(always)]
pub(crate) fn non_ascii(chunk: [u8; 16]) -> u32 {
    find_short(chunk, [], 0x80) ^ 0xFFFF
}

/// Stores `first` plus the index of each bit of `mask` in `offsets[count..]`, and returns the new count.
///
/// It stores `N` at a time, and so up to `N` too many: a loop over the exact number would be mispredicted.
#[inline(always)]
pub(crate) fn push_offsets<const N: usize>(
    offsets: &mut [u32],
    count: usize,
    first: usize,
    mut mask: u64,
) -> usize {
    let (mut at, total) = (count, count + mask.count_ones() as usize);
    loop {
        for offset in &mut offsets[at..at + N] {
            *offset = first as u32 + mask.trailing_zeros();
            mask &= mask.wrapping_sub(1);
        }
        at += N;
        if mask == 0 {
            return total;
        }
    }
}

/// The indices of a mask's bits, from the lowest.
#[derive(Clone, Copy)]
pub(crate) struct Bits(pub(crate) u64);

impl Iterator for Bits {
    type Item = usize;

    #[inline(always)]
    fn next(&mut self) -> Option<usize> {
        let index = std::num::NonZero::new(self.0)?.trailing_zeros();
        self.0 &= self.0 - 1;
        Some(index as usize)
    }
}

/// The bits from each odd quote up to, but without, the next one. `before` is all ones if the step begins between them.
#[inline(always)]
pub(crate) fn between(quotes: u64, before: u64) -> u64 {
    [1, 2, 4, 8, 16, 32].into_iter().fold(quotes, |mask, shift| mask ^ mask << shift) ^ before
}

/// All ones if the last bit is set.
#[inline(always)]
pub(crate) fn carry(mask: u64) -> u64 {
    (mask >> 63).wrapping_neg()
}
