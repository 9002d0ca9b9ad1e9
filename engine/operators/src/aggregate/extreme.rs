//! Aggregates that choose one value: `min`, `max`, `bool_and`, `bool_or`, `first_value` and `last_value`.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::sync::Arc;

use arrow::array::{Array as _, ArrayRef, AsArray as _, Int64Array, StringViewArray, UInt32Array};
use arrow::compute::{cast, take_arrays};
use arrow::datatypes::{DataType, Decimal128Type, Float64Type, Int64Type, UInt64Type};
use conveyor_model::Result;
use conveyor_model::floats::canonical;
use conveyor_model::simd::vectorized;
use smallvec::SmallVec;

use super::accumulator::{Function, Overflows, States};
use super::codec::{self, Encoding};
use crate::layout::kernel;

/// The least or greatest of values that map to `i64` in their order.
pub(super) struct ExtremeNumber {
    pub(super) greatest: bool,
    pub(super) data_type: DataType,
}

impl ExtremeNumber {
    pub(super) fn takes(data_type: &DataType) -> bool {
        data_type.is_integer()
            || data_type.is_floating()
            || matches!(data_type, DataType::Boolean | DataType::Date32 | DataType::Timestamp(..))
    }

    #[inline]
    fn offer(&self, best: &mut Option<i64>, value: i64) {
        let held = best.unwrap_or(value);
        *best = Some(if self.greatest { held.max(value) } else { held.min(value) });
    }
}

/// Maps the bits of a float to an integer with the same order, and back.
pub(crate) fn ordered(bits: i64) -> i64 {
    bits ^ ((bits >> 63) & i64::MAX)
}

/// Values of a type that [`ExtremeNumber::takes`], as integers with the same order.
fn in_order(values: &ArrayRef) -> Result<Int64Array> {
    Ok(match values.data_type() {
        DataType::UInt64 => values.as_primitive::<UInt64Type>().unary(|value| value as i64 ^ i64::MIN),
        DataType::Boolean => {
            let (flags, mut all) = (values.as_boolean().values(), vec![0; values.len()]);
            for (numbers, word) in all.chunks_mut(64).zip(flags.bit_chunks().iter_padded()) {
                numbers.iter_mut().enumerate().for_each(|(bit, number)| *number = (word >> bit & 1) as i64);
            }
            all.into()
        }
        float if float.is_floating() => {
            let floats = canonical(&cast(values, &DataType::Float64).map_err(kernel)?);
            floats.as_primitive::<Float64Type>().unary(|value| ordered(value.to_bits() as i64))
        }
        _ => cast(values, &DataType::Int64).map_err(kernel)?.as_primitive::<Int64Type>().clone(),
    })
}

impl Function for ExtremeNumber {
    type State = Option<i64>;

    fn add(&self, states: &mut States<Self>, groups: &[u32], operands: &[ArrayRef]) -> Result<()> {
        let numbers = in_order(&operands[0])?;
        let mut numbers = &numbers.values()[..];
        let extreme;
        if states.len() == 1
            && let Some(first) = numbers.first()
        {
            extreme = vectorized(
                #[inline(always)]
                || match self.greatest {
                    true => numbers.iter().fold(*first, |best, number| best.max(*number)),
                    false => numbers.iter().fold(*first, |best, number| best.min(*number)),
                },
            );
            numbers = std::slice::from_ref(&extreme);
        }
        states.update(groups, numbers, |best, value| self.offer(best, *value));
        Ok(())
    }

    fn merge(&self, best: &mut Option<i64>, mut stored: &[u8]) -> Option<()> {
        codec::signed(&mut stored).map(|value| self.offer(best, value))
    }

    fn combine(&self, best: &mut Option<i64>, other: &Option<i64>) {
        other.iter().for_each(|value| self.offer(best, *value));
    }

    fn write(best: &Option<i64>, out: &mut Vec<u8>) {
        if let Some(best) = best {
            codec::put_signed(*best, out);
        }
    }

    fn finish(&self, states: &[Option<i64>], _: &mut Overflows) -> Result<ArrayRef> {
        let numbers: Int64Array = states.iter().collect();
        let values: ArrayRef = match &self.data_type {
            DataType::UInt64 => Arc::new(numbers.unary::<_, UInt64Type>(|number| (number ^ i64::MIN) as u64)),
            float if float.is_floating() => {
                Arc::new(numbers.unary::<_, Float64Type>(|number| f64::from_bits(ordered(number) as u64)))
            }
            _ => Arc::new(numbers),
        };
        cast(&values, &self.data_type).map_err(kernel)
    }
}

/// The argument of the least or greatest row of operands.
pub(super) struct ExtremeRow {
    pub(super) greatest: bool,
    pub(super) encoding: Encoding,
}

impl ExtremeRow {
    fn offer(&self, best: &mut <Self as Function>::State, row: &[u8]) {
        if best.is_empty() || if self.greatest { row > best.as_slice() } else { row < best.as_slice() } {
            best.clear();
            best.extend(row);
        }
    }
}

impl ExtremeRow {
    /// The rows that may be the best of their groups, judging by the first operand. `None` unless there are few groups.
    /// Comparing that operand as it is costs much less than encoding all rows.
    fn candidates(&self, count: usize, groups: &[u32], operands: &[ArrayRef]) -> Option<UInt32Array> {
        let first =
            Some(&operands[0]).filter(|first| first.null_count() == 0 && 8 * count <= groups.len())?;
        let search = Search {
            count,
            groups,
            better: if self.greatest == self.encoding.is_descending {
                Ordering::Less
            } else {
                Ordering::Greater
            },
            keeps_ties: operands.len() > 1,
        };
        Some(match first.data_type() {
            DataType::Decimal128(..) => search.best(first.as_primitive::<Decimal128Type>().values().iter()),
            DataType::Utf8View => search.best_text(first.as_string_view()),
            of if ExtremeNumber::takes(of) => search.best(in_order(first).ok()?.values().iter()),
            _ => return None,
        })
    }
}

struct Search<'a> {
    count: usize,
    groups: &'a [u32],
    better: Ordering,
    /// A later operand decides between equal values.
    keeps_ties: bool,
}

#[derive(Clone)]
struct BestText<'a> {
    /// Its first bytes as a number, which is greater for a better text.
    rank: u32,
    view: u128,
    text: Option<&'a str>,
}

impl Search<'_> {
    /// The rows with the best value of their group.
    fn best<T: Ord + Copy>(&self, values: impl Iterator<Item = T>) -> UInt32Array {
        let (mut best, mut rows) = (vec![None::<T>; self.count], Vec::new());
        for ((value, group), row) in values.zip(self.groups).zip(0..) {
            let held = &mut best[*group as usize];
            if self.wins(held.map(|held| value.cmp(&held))) {
                *held = Some(value);
                rows.push((row, value));
            }
        }
        let is_best = |(row, value): &(u32, T)| best[self.groups[*row as usize] as usize] == Some(*value);
        Vec::from_iter(rows.into_iter().filter(is_best).map(|(row, _)| row)).into()
    }

    /// As [`Self::best`]. The view of a text has its first four bytes, which rule out most rows.
    fn best_text(&self, texts: &StringViewArray) -> UInt32Array {
        let flip = if self.better == Ordering::Greater { 0 } else { u32::MAX };
        let (mut best, mut rows) =
            (vec![BestText { rank: 0, view: u128::MAX, text: None }; self.count], Vec::new());
        for (row, (view, group)) in texts.views().iter().zip(self.groups).enumerate() {
            let (held, rank) = (&mut best[*group as usize], ((view >> 32) as u32).swap_bytes() ^ flip);
            if (rank >= held.rank) & (self.keeps_ties | (*view != held.view)) {
                let text = texts.value(row);
                if self.wins(held.text.map(|held| text.cmp(held))) {
                    *held = BestText { rank, view: *view, text: Some(text) };
                    rows.push(row as u32);
                }
            }
        }
        rows.retain(|row| best[self.groups[*row as usize] as usize].text == Some(texts.value(*row as usize)));
        rows.into()
    }

    /// `order` is that of a value against the best one of its group, if there is one.
    fn wins(&self, order: Option<Ordering>) -> bool {
        order.is_none_or(|order| order == self.better || (self.keeps_ties && order == Ordering::Equal))
    }
}

impl Function for ExtremeRow {
    /// The encoded operands.
    type State = SmallVec<u8, 24>;

    fn add(&self, states: &mut States<Self>, groups: &[u32], operands: &[ArrayRef]) -> Result<()> {
        let (groups, encoded) = match self.candidates(states.len(), groups, operands) {
            Some(rows) => (
                rows.values().iter().map(|row| groups[*row as usize]).collect(),
                self.encoding.encode(&take_arrays(operands, &rows, None).map_err(kernel)?)?,
            ),
            None => (Cow::Borrowed(groups), self.encoding.encode(operands)?),
        };
        states.update(&groups, &encoded, |best, row| self.offer(best, row.data()));
        Ok(())
    }

    fn merge(&self, best: &mut Self::State, stored: &[u8]) -> Option<()> {
        self.offer(best, stored);
        Some(())
    }

    fn write(best: &Self::State, out: &mut Vec<u8>) {
        out.extend_from_slice(best);
    }

    fn finish(&self, states: &[Self::State], _: &mut Overflows) -> Result<ArrayRef> {
        self.encoding.or_nulls(states.iter().map(|best| (!best.is_empty()).then_some(best.as_slice())))
    }

    fn heap(best: &Self::State) -> usize {
        if best.spilled() { best.capacity() } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn views_give_the_rows_that_whole_texts_give(
            rows in vec((0..3_u32, "(a|aaaaaaaaaaaa)?[\\x00aé]{0,4}"), 0..60),
            better in prop_oneof![Just(Ordering::Less), Just(Ordering::Greater)],
            keeps_ties: bool,
        ) {
            let (groups, texts): (Vec<_>, Vec<_>) = rows.into_iter().unzip();
            let search = Search { count: 3, groups: &groups, better, keeps_ties };
            prop_assert_eq!(search.best_text(&StringViewArray::from_iter_values(&texts)), search.best(texts.iter()));
        }
    }
}
