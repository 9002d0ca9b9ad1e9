//! `sum` and `avg` of floats. The sum is kept exactly and rounded once, so it has the same bits in any order.
//!
//! Every finite float is an integer multiple of 2^-1074. A sum is a 128-bit integer at some bit position of that scale,
//! which is enough for values within about 15 orders of magnitude. What does not fit goes to an integer that spans the
//! whole scale, allocated on first use.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray as _, Float64Array};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Float64Type};
use conveyor_model::Result;
use conveyor_model::floats::canonical;

use super::accumulator::{Function, Overflows, States};
use super::codec;
use crate::layout::kernel;

/// 2,098 bits for a float, 64 for the number of values, and a sign.
const LIMBS: usize = 34;
/// How far below its first value a sum is positioned, so that somewhat smaller values need no shift of the sum.
const SLACK: u16 = 16;
/// Flags for infinite values. NaN sets both, because that is also their sum.
const PLUS_INFINITY: u8 = 1;
const MINUS_INFINITY: u8 = 2;

pub(super) struct FloatSum {
    pub(super) average: bool,
}

/// An `i128` that needs no padding next to 64-bit fields.
#[derive(Default, Clone, Copy)]
#[repr(C, packed(8))]
struct Narrow(i128);

#[derive(Default)]
pub(super) struct ExactSum {
    narrow: Narrow,
    position: u16,
    infinities: u8,
    pub(super) count: u64,
    wide: Option<Box<Wide>>,
}

impl ExactSum {
    #[inline(always)]
    pub(super) fn add(&mut self, value: f64) {
        self.count += 1;
        if !value.is_finite() {
            self.infinities |= if value < 0.0 { 0 } else { PLUS_INFINITY };
            self.infinities |= if value > 0.0 { 0 } else { MINUS_INFINITY };
            return;
        }
        let bits = value.to_bits() as i64;
        let (sign, exponent) = (bits >> 63, (bits >> 52) as u16 & 0x7ff);
        let mantissa = (bits & ((1 << 52) - 1)) | (i64::from(exponent > 0) << 52);
        let (term, position) = (i128::from((mantissa ^ sign) - sign), exponent.saturating_sub(1));
        let shift = if term == 0 { 0 } else { position.wrapping_sub(self.position) };
        if shift < 64
            && let Some(sum) = self.narrow.0.checked_add(term << shift)
        {
            self.narrow.0 = sum;
        } else {
            self.add_term(term, position);
        }
    }

    pub(super) fn is_finite(&self) -> bool {
        self.infinities == 0
    }

    /// Odd integers with their positions, which add up to the finite part.
    pub(super) fn terms(&self) -> impl Iterator<Item = (i128, u32)> {
        let wide = self.wide.iter().flat_map(|wide| {
            let (sign, limbs) = wide.sign_and_magnitude();
            (0..).zip(limbs).map(move |(at, limb)| (i128::from(sign) * i128::from(limb), at * 64))
        });
        let all = std::iter::once((self.narrow.0, u32::from(self.position)))
            .chain(wide)
            .filter(|(term, _)| *term != 0);
        all.map(|(term, position)| (term >> term.trailing_zeros(), position + term.trailing_zeros()))
    }

    /// Writes the stored form of the total of these sums.
    #[inline]
    pub(super) fn write_total(sums: &[Self], out: &mut Vec<u8>) {
        codec::put_unsigned(sums.iter().map(|sum| sum.count).sum::<u64>(), out);
        codec::put_unsigned(sums.iter().fold(0, |all, sum| all | sum.infinities), out);
        sums.iter().flat_map(Self::terms).for_each(|(term, position)| {
            codec::put_signed(term, out);
            codec::put_unsigned(position, out);
        });
    }

    /// Adds `term * 2^position`.
    fn add_term(&mut self, term: i128, position: u16) {
        if term == 0 {
            return;
        }
        let held = self.narrow.0;
        if held == 0 {
            self.position = position.saturating_sub(SLACK);
        }
        let lowest = self.position.min(position);
        let aligned = shifted(held, self.position - lowest).zip(shifted(term, position - lowest));
        if let Some(sum) = aligned.and_then(|(held, term)| held.checked_add(term)) {
            (self.narrow, self.position) = (Narrow(sum), lowest);
            return;
        }
        if held != 0 {
            self.wide.get_or_insert_with(|| Box::new(Wide([0; LIMBS]))).add(held, self.position);
        }
        (self.narrow, self.position) = (Narrow(term), position);
    }

    /// The float nearest to the sum times `2^scale`.
    fn rounded(&self, scale: i32) -> f64 {
        match self.infinities {
            0 => {}
            PLUS_INFINITY => return f64::INFINITY,
            MINUS_INFINITY => return f64::NEG_INFINITY,
            _ => return f64::NAN,
        }
        let (mantissa, position) = match self.wide.as_deref().copied() {
            None => (self.narrow.0 as f64, i32::from(self.position)),
            Some(mut wide) => {
                wide.add(self.narrow.0, self.position);
                wide.rounded()
            }
        };
        // Scaling is exact, since a subnormal sum has under 53 bits. One factor alone could be out of range.
        let exponent = position + scale - 1074;
        let power = |exponent: i32| f64::from_bits(((exponent + 1023) as u64) << 52);
        mantissa * power(exponent / 2) * power(exponent - exponent / 2)
    }

    fn average(&self) -> f64 {
        let (sum, count) = (self.rounded(0), self.count as f64);
        if sum.is_finite() { sum / count } else { self.rounded(-64) / count * (1u128 << 64) as f64 }
    }
}

fn shifted(number: i128, bits: u16) -> Option<i128> {
    number.checked_shl(bits.into()).filter(|shifted| shifted >> bits == number)
}

/// An integer in two's complement, least significant limb first.
#[derive(Clone, Copy)]
struct Wide([u64; LIMBS]);

impl Wide {
    fn add(&mut self, term: i128, position: u16) {
        let (limb, shift) = (usize::from(position / 64), position % 64);
        self.add_at(i128::from(term as u64) << shift, limb);
        self.add_at((term >> 64) << shift, limb + 1);
    }

    fn add_at(&mut self, mut carry: i128, first: usize) {
        for limb in self.0.iter_mut().skip(first) {
            if carry == 0 {
                return;
            }
            let (sum, overflowed) = limb.overflowing_add(carry as u64);
            (*limb, carry) = (sum, (carry >> 64) + i128::from(overflowed));
        }
    }

    fn sign_and_magnitude(self) -> (i8, [u64; LIMBS]) {
        if self.0[LIMBS - 1] >> 63 == 0 {
            return (1, self.0);
        }
        let mut negated = Self(self.0.map(|limb| !limb));
        negated.add_at(1, 0);
        (-1, negated.0)
    }

    /// The leading bits, rounded to a float, and their position.
    fn rounded(self) -> (f64, i32) {
        let (sign, limbs) = self.sign_and_magnitude();
        let low = limbs.iter().rposition(|limb| *limb != 0).unwrap_or(0).saturating_sub(1);
        // Lower limbs only decide a tie.
        let sticky = limbs[..low].iter().any(|limb| *limb != 0);
        let leading = (u128::from(limbs[low + 1]) << 64) | u128::from(limbs[low]) | u128::from(sticky);
        (f64::from(sign) * leading as f64, low as i32 * 64)
    }
}

impl Function for FloatSum {
    type State = ExactSum;

    fn add(&self, states: &mut States<Self>, groups: &[u32], operands: &[ArrayRef]) -> Result<()> {
        let values = cast(&operands[0], &DataType::Float64).map_err(kernel)?;
        states.update(groups, values.as_primitive::<Float64Type>().values(), |sum, value| sum.add(*value));
        Ok(())
    }

    fn merge(&self, sum: &mut ExactSum, mut stored: &[u8]) -> Option<()> {
        sum.count += codec::unsigned::<u64>(&mut stored)?;
        sum.infinities |= codec::unsigned::<u8>(&mut stored)?;
        while !stored.is_empty() {
            sum.add_term(codec::signed(&mut stored)?, codec::unsigned(&mut stored)?);
        }
        Some(())
    }

    fn combine(&self, sum: &mut ExactSum, other: &ExactSum) {
        sum.count += other.count;
        sum.infinities |= other.infinities;
        match other.wide {
            Some(_) => other.terms().for_each(|(term, position)| sum.add_term(term, position as u16)),
            None if { sum.narrow.0 } == 0 => (sum.narrow, sum.position) = (other.narrow, other.position),
            None => sum.add_term(other.narrow.0, other.position),
        }
    }

    fn write(sum: &ExactSum, out: &mut Vec<u8>) {
        ExactSum::write_total(std::slice::from_ref(sum), out);
    }

    fn subtract(sum: &mut ExactSum, other: ExactSum) -> Option<()> {
        other.terms().for_each(|(term, position)| sum.add_term(-term, position as u16));
        sum.count.checked_sub(other.count).map(|rest| sum.count = rest)
    }

    fn finish(&self, sums: &[ExactSum], _: &mut Overflows) -> Result<ArrayRef> {
        let value = |sum: &ExactSum| if self.average { sum.average() } else { sum.rounded(0) };
        let values: Float64Array = sums.iter().map(|sum| (sum.count > 0).then(|| value(sum))).collect();
        Ok(canonical(&(Arc::new(values) as ArrayRef)))
    }

    fn heap(sum: &ExactSum) -> usize {
        usize::from(sum.wide.is_some()) * size_of::<Wide>()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Sums parts of `part` values, and merges their stored forms.
    fn total(values: &[f64], part: usize) -> ExactSum {
        let mut all = ExactSum::default();
        for values in values.chunks(part) {
            let (mut sum, mut stored) = (ExactSum::default(), Vec::new());
            values.iter().for_each(|value| sum.add(*value));
            FloatSum::write(&sum, &mut stored);
            FloatSum { average: false }.merge(&mut all, &stored).unwrap();
        }
        all
    }

    fn finite() -> impl Strategy<Value = f64> {
        prop_oneof![any::<f64>(), -1e3..1e3, -1e22..1e22].prop_filter("finite", |value| value.is_finite())
    }

    proptest! {
        /// The processor rounds the sum of two floats correctly.
        #[test]
        fn values_that_cancel_leave_no_error(
            (a, b) in (finite(), finite()),
            others in prop::collection::vec(finite(), 0..30),
            part in 1..70usize,
        ) {
            let negated: Vec<f64> = others.iter().map(|value| -value).collect();
            let values = [&[a], &others[..], &[b], &negated[..]].concat();
            prop_assert_eq!(total(&values, part).rounded(0), a + b);
        }
    }

    #[test]
    fn ties_and_infinities() {
        let sum = |values: &[f64]| total(values, 2).rounded(0);
        assert_eq!(sum(&[1.0, f64::EPSILON / 2.0]), 1.0);
        assert_eq!(sum(&[1.0, f64::EPSILON / 2.0, 5e-324]), 1.0 + f64::EPSILON);
        assert_eq!(sum(&[f64::MAX, f64::MAX]), f64::INFINITY);
        assert_eq!(total(&[f64::MAX, f64::MAX], 1).average(), f64::MAX);
        assert_eq!(sum(&[f64::MAX, f64::MAX, f64::NEG_INFINITY]), f64::NEG_INFINITY);
        assert!(sum(&[f64::INFINITY, 1.0, f64::NEG_INFINITY]).is_nan() && sum(&[1.0, f64::NAN]).is_nan());
    }

    #[test]
    fn prices_need_no_allocation() {
        let prices: Vec<f64> = (0..50_000).map(|n| f64::from(n * 7_919 % 10_000_019) / 100.0).collect();
        assert!(total(&prices, 10_000).wide.is_none());
    }
}
