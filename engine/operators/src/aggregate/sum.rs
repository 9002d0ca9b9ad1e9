//! `sum` and `avg` of integers and decimals, in accumulators so wide that only a result can overflow.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray as _, Decimal128Array, Float64Array, Int64Array};
use arrow::compute::cast;
use arrow::datatypes::DataType::{Decimal32, Decimal64, Decimal128};
use arrow::datatypes::{
    DECIMAL128_MAX_PRECISION, DECIMAL256_MAX_PRECISION, DataType, Decimal128Type, Decimal256Type,
    DecimalType as _, Int64Type, UInt64Type, i256,
};
use conveyor_expr::AggregateFunction;
use conveyor_model::Result;
use conveyor_model::simd::magnitude_bits;

use super::accumulator::{self, Accumulator, Function, Overflows, States, sums_of_few};
use super::codec;
use super::float_sum::FloatSum;
use crate::layout::kernel;

/// For `sum` or `avg`.
pub(super) fn sum_of(values: &DataType, function: AggregateFunction) -> Box<dyn Accumulator> {
    let average = function == AggregateFunction::Avg;
    match *values {
        Decimal32(_, scale) | Decimal64(_, scale) | Decimal128(_, scale) => {
            accumulator::of(DecimalSum { average, scale })
        }
        _ if values.is_integer() => accumulator::of(IntegerSum { average }),
        _ => accumulator::of(FloatSum { average }),
    }
}

/// A sum and the number of its values, without padding.
#[derive(Default, Clone, Copy)]
#[repr(C, packed(8))]
pub(super) struct Total<T: Copy> {
    sum: T,
    count: u64,
}

impl<T: Copy + std::ops::Add<Output = T>> Total<T> {
    #[inline]
    fn add(&mut self, count: u64, sum: T) {
        *self = Self { sum: self.sum + sum, count: self.count + count };
    }
}

fn averages<T: Copy>(totals: &[Total<T>], float: impl Fn(T) -> f64, unit: f64) -> ArrayRef {
    let average =
        |total: &Total<T>| (total.count > 0).then(|| float(total.sum) / (total.count as f64 * unit));
    Arc::new(totals.iter().map(average).collect::<Float64Array>())
}

/// The sums in their result type. `narrow` gives the text of one that does not fit.
fn sums<T: Copy, N>(
    totals: &[Total<T>],
    overflows: &mut Overflows,
    narrow: impl Fn(T) -> Result<N, String>,
) -> impl Iterator<Item = Option<N>> {
    totals.iter().enumerate().map(move |(row, total)| {
        narrow(total.sum).map_err(|exact| overflows.push((row, exact))).ok().filter(|_| total.count > 0)
    })
}

pub(super) struct IntegerSum {
    pub(super) average: bool,
}

impl Function for IntegerSum {
    type State = Total<i128>;

    fn add(&self, states: &mut States<Self>, groups: &[u32], operands: &[ArrayRef]) -> Result<()> {
        if let Some(values) = operands[0].as_primitive_opt::<UInt64Type>() {
            states.update(groups, values.values(), |total, value| total.add(1, i128::from(*value)));
        } else {
            let values = cast(&operands[0], &DataType::Int64).map_err(kernel)?;
            let values = values.as_primitive::<Int64Type>().values();
            states.update(groups, values, |total, value| total.add(1, i128::from(*value)));
        }
        Ok(())
    }

    fn merge(&self, total: &mut Self::State, mut stored: &[u8]) -> Option<()> {
        total.add(codec::unsigned(&mut stored)?, codec::signed(&mut stored)?);
        Some(())
    }

    fn combine(&self, total: &mut Self::State, other: &Self::State) {
        total.add(other.count, other.sum);
    }

    fn subtract(total: &mut Self::State, other: Self::State) -> Option<()> {
        *total = Total { sum: total.sum - other.sum, count: total.count.checked_sub(other.count)? };
        Some(())
    }

    fn write(total: &Self::State, out: &mut Vec<u8>) {
        codec::put_unsigned(total.count, out);
        codec::put_signed(total.sum, out);
    }

    fn finish(&self, totals: &[Self::State], overflows: &mut Overflows) -> Result<ArrayRef> {
        if self.average {
            return Ok(averages(totals, |sum| sum as f64, 1.0));
        }
        let narrow = |sum: i128| i64::try_from(sum).map_err(|_| sum.to_string());
        Ok(Arc::new(sums(totals, overflows, narrow).collect::<Int64Array>()))
    }
}

pub(super) struct DecimalSum {
    pub(super) average: bool,
    pub(super) scale: i8,
}

impl DecimalSum {
    fn data_type(&self) -> DataType {
        DataType::Decimal128(DECIMAL128_MAX_PRECISION, self.scale)
    }
}

/// `low + high * 2^128`. Both are signed, so `high` is 0 for all usual sums.
#[derive(Default, Clone, Copy)]
#[repr(C, packed(8))]
pub(super) struct Wide {
    low: i128,
    high: i64,
}

impl Total<Wide> {
    #[inline]
    fn add_decimal(&mut self, count: u64, value: i128) {
        let (low, has_wrapped) = self.sum.low.overflowing_add(value);
        (self.sum.low, self.count) = (low, self.count + count);
        if has_wrapped {
            std::hint::cold_path();
            self.sum.high += value.signum() as i64;
        }
    }
}

impl Function for DecimalSum {
    type State = Total<Wide>;

    fn add(&self, states: &mut States<Self>, groups: &[u32], operands: &[ArrayRef]) -> Result<()> {
        let values = match operands[0].data_type() {
            DataType::Decimal128(..) => operands[0].clone(),
            _ => cast(&operands[0], &self.data_type()).map_err(kernel)?,
        };
        let values = values.as_primitive::<Decimal128Type>().values();
        states.update(groups, values, |total, value| total.add_decimal(1, *value));
        Ok(())
    }

    fn add_to_few(totals: &mut [Self::State], counts: &[u64], groups: &[u32], operands: &[ArrayRef]) -> bool {
        let Some(values) = operands[0].as_primitive_opt::<Decimal128Type>().map(Decimal128Array::values)
        else {
            return false;
        };
        let fits = magnitude_bits(values).is_some_and(|bits| bits < (values.len() as u64).leading_zeros());
        if fits {
            let sums = sums_of_few(groups, values, |value| *value as i64);
            totals
                .iter_mut()
                .zip(counts)
                .zip(sums)
                .for_each(|((total, count), sum)| total.add_decimal(*count, sum.into()));
        }
        fits
    }

    fn merge(&self, total: &mut Self::State, mut stored: &[u8]) -> Option<()> {
        total.add_decimal(codec::unsigned(&mut stored)?, codec::signed(&mut stored)?);
        total.sum.high += codec::signed::<i64>(&mut stored)?;
        Some(())
    }

    fn combine(&self, total: &mut Self::State, other: &Self::State) {
        total.add_decimal(other.count, other.sum.low);
        total.sum.high += other.sum.high;
    }

    fn subtract(total: &mut Self::State, other: Self::State) -> Option<()> {
        // In two terms, because the least integer has no negation.
        [!other.sum.low, 1].into_iter().for_each(|term| total.add_decimal(0, term));
        (total.sum.high, total.count) =
            (total.sum.high - other.sum.high, total.count.checked_sub(other.count)?);
        Some(())
    }

    fn write(total: &Self::State, out: &mut Vec<u8>) {
        let Wide { low, high } = total.sum;
        codec::put_unsigned(total.count, out);
        codec::put_signed(low, out);
        codec::put_signed(high, out);
    }

    fn finish(&self, totals: &[Self::State], overflows: &mut Overflows) -> Result<ArrayRef> {
        if self.average {
            let float = |Wide { low, high }| low as f64 + high as f64 * u128::MAX as f64;
            // Unlike `powi`, parsing gives the same bits on every machine.
            let unit = format!("1e{}", self.scale).parse().expect("this is the text of a float");
            return Ok(averages(totals, float, unit));
        }
        let narrow = |Wide { low, high }| {
            let sum = i256::from_i128(low) + i256::from_parts(0, high.into());
            sum.to_i128()
                .filter(|sum| Decimal128Type::is_valid_decimal_precision(*sum, DECIMAL128_MAX_PRECISION))
                .ok_or_else(|| Decimal256Type::format_decimal(sum, DECIMAL256_MAX_PRECISION, self.scale))
        };
        Ok(Arc::new(
            sums(totals, overflows, narrow).collect::<Decimal128Array>().with_data_type(self.data_type()),
        ))
    }
}
