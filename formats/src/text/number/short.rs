//! The fast path for numbers: those of a usual length, parsed without loops.

use std::hint::select_unpredictable;

use super::{EXACT10, POW10, leading_digits};

/// The least number that has so many digits without a leading zero. No number has none.
const LEAST: [u64; 9] = [u64::MAX, 0, 10, 100, 1_000, 10_000, 100_000, 1_000_000, 10_000_000];

/// The sign, value and end of the integer part of a number, if it has up to fifteen digits. The fixed size of the
/// window saves bounds checks.
#[inline(always)]
fn short_whole(window: &[u8; 32]) -> Option<(bool, u64, usize)> {
    let negative = window[0] == b'-';
    let first = usize::from(negative);
    let (value, count) = leading_digits(*window[first..].first_chunk()?);
    if value < LEAST[count] {
        return None;
    }
    if count < 8 {
        return Some((negative, value, first + count));
    }
    let (rest, count) = leading_digits(*window[first + 8..].first_chunk()?);
    (count < 8).then_some((negative, value * POW10[count] + rest, first + 8 + count))
}

/// As [`integer`](super::integer) for up to fifteen digits, away from the end of the text.
#[inline(always)]
pub(crate) fn short_integer(text: &[u8], at: usize) -> Option<(i64, usize)> {
    let window = text.get(at..at + 32)?.first_chunk()?;
    let (negative, value, end) = short_whole(window)?;
    let value = select_unpredictable(negative, -(value as i64), value as i64);
    (window[end] != b'.' && window[end] | 0x20 != b'e').then_some((value, at + end))
}

/// As [`float`](super::float) for up to fifteen digits, seven of them after the point, away from the end of the text.
#[inline(always)]
pub(crate) fn short_float(text: &[u8], at: usize) -> Option<(f64, usize)> {
    let window = text.get(at..at + 32)?.first_chunk()?;
    let (negative, mut mantissa, mut end) = short_whole(window)?;
    let mut places = 0;
    if window[end] == b'.' {
        let (fraction, count) = leading_digits(*window[end + 1..].first_chunk()?);
        if !(1..8).contains(&count) || end + count > 15 {
            return None;
        }
        (mantissa, places, end) = (mantissa * POW10[count] + fraction, count, end + 1 + count);
    }
    let value = (mantissa as i64 as f64 / EXACT10[places]).to_bits() | u64::from(negative) << 63;
    (window[end] | 0x20 != b'e').then_some((f64::from_bits(value), at + end))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::{float, integer};
    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(5000))]

        #[test]
        fn short_numbers_are_what_the_general_parsers_read(token in "-?0?[0-9]{0,18}(\\.[0-9]{0,10})?[,,,eE.:/é-]1?") {
            let text = format!("[{token:40}").into_bytes();
            let bits = |(value, end): (f64, usize)| (value.to_bits(), end);
            let is_usual = token.len() < 9 && !token.contains(['e', 'E']);
            if is_usual || short_integer(&text, 1).is_some() {
                prop_assert_eq!(short_integer(&text, 1), integer(&text, 1));
            }
            if is_usual || short_float(&text, 1).is_some() {
                prop_assert_eq!(short_float(&text, 1).map(bits), float(&text, 1).map(bits));
            }
        }
    }
}
