//! Sorts rows by several terms as 64-bit integers, which is several times faster than comparing their values.
//!
//! A term is a sequence of 64-bit *digits*: one for a number, and one for each seven bytes of a text. An entry has as many leading digits
//! of a row as fit, then the row's index. A digit takes only the bits of its range, so a common prefix takes none. Rows with equal entries
//! are then sorted in the same way, starting at the first digit that did not fit.

use crate::partition::word_at;

const DIGIT_BYTES: usize = 7;
/// So few rows are sorted by the first digit in which they differ.
const FEW: usize = 16;

/// Appends the digit with this number of each row, and returns whether any row has a further digit.
pub(crate) type Term<'a> = Box<dyn Fn(&[u32], usize, &mut Vec<u64>) -> bool + 'a>;

pub(crate) fn numbers<'a>(of_row: impl Fn(usize) -> u64 + 'a) -> Term<'a> {
    Box::new(move |rows, _, digits| {
        digits.extend(rows.iter().map(|row| of_row(*row as usize)));
        false
    })
}

pub(crate) fn signed<'a>(of_row: impl Fn(usize) -> i64 + 'a) -> Term<'a> {
    numbers(move |row| (of_row(row) ^ i64::MIN) as u64)
}

/// The last byte of a digit counts the remaining bytes, up to 8, so that a prefix sorts first.
pub(crate) fn bytes<'a>(of_row: impl Fn(usize) -> &'a [u8] + 'a, is_descending: bool) -> Term<'a> {
    let flip = if is_descending { u64::MAX } else { 0 };
    Box::new(move |rows, digit, digits| {
        let (from, mut has_more) = (digit * DIGIT_BYTES, false);
        if digit <= 1
            && let first = of_row(rows[0] as usize)
            && rows[1..].iter().all(|row| of_row(*row as usize) == first)
        {
            digits.resize(rows.len(), 0);
            return false;
        }
        digits.extend(rows.iter().map(|row| {
            let all = of_row(*row as usize);
            let remaining = all.len().saturating_sub(from).min(DIGIT_BYTES + 1);
            has_more |= remaining > DIGIT_BYTES;
            (word_at(all, from).swap_bytes() & !0xff | remaining as u64) ^ flip
        }));
        has_more
    })
}

/// The indices of so many rows in the order of the terms. The sort is stable.
pub(crate) fn sorted(count: usize, terms: &[Term<'_>]) -> Vec<u32> {
    let (mut order, index_bits) = (Vec::from_iter(0..count as u32), usize::BITS - count.leading_zeros());
    let (mut entries, mut digits) = (Vec::new(), Vec::new());
    // The rows of a range are equal before this digit of this term.
    let mut open = Vec::from_iter((count > 1).then_some((0..count, 0, 0)));
    while let Some((range, mut term, mut digit)) = open.pop() {
        let (mut start, rows, mut free) = (range.start, &mut order[range], u64::BITS - index_bits);
        entries.clear();
        entries.extend(rows.iter().map(|row| u64::from(*row)));
        while term < terms.len() && free > 0 && (rows.len() > FEW || free == u64::BITS - index_bits) {
            digits.clear();
            let has_more = terms[term](rows, digit, &mut digits);
            let (low, high) =
                digits.iter().fold((u64::MAX, 0), |(low, high), one| (low.min(*one), high.max(*one)));
            let bits = u64::BITS - (high - low).leading_zeros();
            let dropped = bits.saturating_sub(free);
            free -= bits - dropped;
            if bits > 0 {
                let shift = free + index_bits;
                entries
                    .iter_mut()
                    .zip(&digits)
                    .for_each(|(entry, one)| *entry |= (one - low) >> dropped << shift);
            }
            if dropped == 0 {
                (term, digit) = if has_more { (term, digit + 1) } else { (term + 1, 0) };
            }
        }
        // Without a closure, the compiler would reuse the sort of a crate that is optimized for size. The stable sort merges sorted runs.
        match entries.windows(2).filter(|pair| pair[0] > pair[1]).count() {
            0 => {}
            descents if descents <= 8 && entries.len() > 1024 => entries.sort_by_key(|entry| *entry),
            _ => entries.sort_unstable_by_key(|entry| *entry),
        }
        rows.iter_mut()
            .zip(&entries)
            .for_each(|(row, entry)| *row = (entry & ((1 << index_bits) - 1)) as u32);
        for equal in entries.chunk_by(|a, b| (a ^ b) >> index_bits == 0).take_while(|_| term < terms.len()) {
            if equal.len() > 1 {
                open.push((start..start + equal.len(), term, digit));
            }
            start += equal.len();
        }
    }
    order
}

#[cfg(test)]
mod tests {
    use std::cmp::Reverse;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn text() -> impl Strategy<Value = Vec<u8>> {
        let part = (0..2_u8, 0..4_usize).prop_map(|(byte, size)| vec![byte * 255; [1, 7, 11, 37][size]]);
        vec(part, 0..4).prop_map(|parts| parts.concat())
    }

    proptest! {
        #[test]
        fn the_order_is_that_of_the_values(rows in vec((text(), prop_oneof![-2..2_i64, any::<i64>()], text()), 0..600), first in 0..2_usize) {
            let mut expected = Vec::from_iter(0..rows.len() as u32);
            expected.sort_by_key(|row| rows.get(*row as usize).map(|(a, b, c)| ((first == 0).then_some(a), b, Reverse(c))));
            let terms = [bytes(|row| &rows[row].0, false), signed(|row| rows[row].1), bytes(|row| &rows[row].2, true)];
            prop_assert_eq!(sorted(rows.len(), &terms[first..]), expected);
        }
    }
}
