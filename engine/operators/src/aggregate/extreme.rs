//! Aggregates that choose one value: `min`, `max`, `bool_and`, `bool_or`, `first_value` and `last_value`.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray as _, Int64Array};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Float64Type, Int64Type, UInt64Type};
use conveyor_model::Result;
use conveyor_model::floats::canonical;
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

impl Function for ExtremeNumber {
    type State = Option<i64>;

    fn add(&self, states: &mut States<Self>, groups: &[u32], operands: &[ArrayRef]) -> Result<()> {
        let numbers: Int64Array = match &self.data_type {
            DataType::UInt64 => {
                operands[0].as_primitive::<UInt64Type>().unary(|value| value as i64 ^ i64::MIN)
            }
            float if float.is_floating() => {
                let floats = canonical(&cast(&operands[0], &DataType::Float64).map_err(kernel)?);
                floats.as_primitive::<Float64Type>().unary(|value| ordered(value.to_bits() as i64))
            }
            _ => cast(&operands[0], &DataType::Int64).map_err(kernel)?.as_primitive::<Int64Type>().clone(),
        };
        states.update(groups, numbers.values(), |best, value| self.offer(best, *value));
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
            best.extend_from_slice(row);
        }
    }
}

impl Function for ExtremeRow {
    /// The encoded operands.
    type State = SmallVec<[u8; 24]>;

    fn add(&self, states: &mut States<Self>, groups: &[u32], operands: &[ArrayRef]) -> Result<()> {
        states.update(groups, &self.encoding.encode(operands)?, |best, row| self.offer(best, row.data()));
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
