//! Sorts keys in Arrow's row encoding as integers, which is several times faster than comparing their bytes.
//!
//! An entry has twelve bytes of a key, then the key's index. Only bytes in which the keys differ are taken, so that null flags, high
//! digits and common prefixes use no room. Keys whose entries are equal are then sorted by their next bytes in the same way.

const ENTRY_BYTES: usize = 12;
/// How many bytes are searched for differences at a time.
const WINDOW: usize = 32;
/// Up to this many keys are compared directly.
const FEW: usize = 12;

/// The indices of the keys in order. `order_ties` gets those of each set of equal keys. No key may be a proper prefix of another.
pub(crate) fn sorted(keys: &[&[u8]], mut order_ties: impl FnMut(&mut [u32])) -> Vec<u32> {
    let (mut order, mut entries) = (Vec::from_iter(0..keys.len() as u32), Vec::new());
    let (mut open, key) = (vec![(0..keys.len(), 0)], |index: &u32| keys[*index as usize]);
    // The keys of a range have the same bytes before `depth`.
    while let Some((range, depth)) = open.pop() {
        let (mut start, own) = (range.start, &mut order[range]);
        if own.len() <= FEW {
            if own.is_sorted_by(|a, b| key(a) < key(b)) {
                continue;
            }
            own.sort_by_key(key);
            own.chunk_by_mut(|a, b| key(a) == key(b)).filter(|ties| ties.len() > 1).for_each(&mut order_ties);
            continue;
        }
        if key(&own[0]).len() <= depth {
            order_ties(own);
            continue;
        }
        let places = differing(own.iter().map(|index| window(key(index), depth)));
        entries.clear();
        entries.extend(own.iter().map(|index| entry(&window(key(index), depth), &places, *index)));
        // The stable sort merges runs that are in order already.
        let descents = entries.windows(2).filter(|pair| pair[0] > pair[1]).count();
        if descents * descents <= entries.len() {
            entries.sort()
        } else {
            entries.sort_unstable()
        }
        own.iter_mut().zip(&entries).for_each(|(index, entry)| *index = *entry as u32);
        for equal in entries.chunk_by(|a, b| a >> u32::BITS == b >> u32::BITS) {
            if equal.len() > 1 {
                open.push((start..start + equal.len(), depth + places[ENTRY_BYTES - 1] + 1));
            }
            start += equal.len();
        }
    }
    order
}

#[inline(always)]
fn window(key: &[u8], depth: usize) -> [u8; WINDOW] {
    let rest = key.get(depth..).unwrap_or_default();
    rest.first_chunk().copied().unwrap_or_else(|| {
        // Whole words, because a load that spans several recent stores stalls the processor.
        let word = |from: usize| match rest.get(from..).unwrap_or_default() {
            [] => 0,
            part if let Some(all) = part.first_chunk() => u128::from_le_bytes(*all),
            part if let Some(last) = key.last_chunk() => u128::from_le_bytes(*last) >> (128 - 8 * part.len()),
            part => part.iter().rfold(0, |word, byte| word << 8 | u128::from(*byte)),
        };
        [word(0).to_le_bytes(), word(16).to_le_bytes()]
            .as_flattened()
            .try_into()
            .expect("a window has two words")
    })
}

/// The first places at which the windows differ. If there are too few, the last place of a window is repeated.
fn differing(windows: impl Iterator<Item = [u8; WINDOW]>) -> [usize; ENTRY_BYTES] {
    let (mut any, mut all) = ([0; WINDOW / 8], [u64::MAX; WINDOW / 8]);
    for window in windows {
        for (at, word) in window.as_chunks().0.iter().enumerate() {
            any[at] |= u64::from_le_bytes(*word);
            all[at] &= u64::from_le_bytes(*word);
        }
    }
    let mut places = (0..WINDOW).filter(|at| (any[at / 8] ^ all[at / 8]).to_le_bytes()[at % 8] != 0);
    std::array::from_fn(|_| places.next().unwrap_or(WINDOW - 1))
}

#[inline(always)]
fn entry(window: &[u8; WINDOW], places: &[usize; ENTRY_BYTES], index: u32) -> u128 {
    let number =
        |places: &[usize]| places.iter().fold(0, |all: u64, at| all << 8 | u64::from(window[at % WINDOW]));
    u128::from(number(&places[..8])) << 64 | u128::from(number(&places[8..]) << u32::BITS | u64::from(index))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn the_order_is_that_of_the_bytes(parts in prop::collection::vec(prop::collection::vec((0..2_u8, 0..3_usize), 0..4), 0..600)) {
            let key = |parts: &Vec<(u8, usize)>| Vec::from_iter(parts.iter().flat_map(|(byte, size)| vec![byte * 200; [1, 11, 37][*size]]).chain([9]));
            let keys = Vec::from_iter(parts.iter().map(key));
            let mut expected = Vec::from_iter((0..keys.len() as u32).rev());
            expected.sort_by_key(|index| &keys[*index as usize]);
            prop_assert_eq!(super::sorted(&Vec::from_iter(keys.iter().map(Vec::as_slice)), |ties| ties.sort_by(|a, b| b.cmp(a))), expected);
        }
    }
}
