//! Stable sorts for code that runs rarely or on few items.
//!
//! The standard library's sort is compiled again for each closure. These share one sort of positions, at the cost of an indirect call for each comparison.

use std::cmp::Ordering;

/// The methods give the same order as `sort_by` and `sort_by_key`.
pub trait ColdSort<T> {
    /// Sorts by a comparison.
    fn cold_sort_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    /// Sorts by a key.
    fn cold_sort_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.cold_sort_by(|a, b| key(a).cmp(&key(b)));
    }
}

impl<T> ColdSort<T> for [T] {
    fn cold_sort_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        let order = sorted_positions(self.len(), &mut |a, b| compare(&self[a], &self[b]));
        permute(order, &mut |a, b| self.swap(a, b));
    }
}

fn sorted_positions(length: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Vec<usize> {
    let mut order = Vec::from_iter(0..length);
    order.sort_by(|a, b| compare(*a, *b));
    order
}

/// Moves the item at `order[n]` to position `n`, one cycle of the permutation at a time.
fn permute(mut order: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for start in 0..order.len() {
        let mut position = start;
        loop {
            let from = std::mem::replace(&mut order[position], position);
            if from == start {
                break;
            }
            swap(position, from);
            position = from;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::ColdSort as _;

    proptest! {
        #[test]
        fn the_order_is_that_of_the_standard_stable_sort(mut items: Vec<u16>) {
            let mut expected = items.clone();
            expected.sort_by_key(|item| item % 7);
            items.cold_sort_by_key(|item| item % 7);
            prop_assert_eq!(items, expected);
        }
    }
}
