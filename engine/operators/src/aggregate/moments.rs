//! Variance, covariance and correlation from exact sums of the values and of their products, rounded once.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray as _, Float64Array};
use arrow::datatypes::Float64Type;
use conveyor_expr::Extended;
use conveyor_model::Result;
use num_bigint::{BigInt, Sign};

use super::accumulator::{Function, Overflows, States};
use super::codec;
use super::float_sum::{ExactSum, FloatSum};

/// An exact sum counts multiples of 2 to the minus this.
const SCALE: u32 = 1074;

pub(super) struct Moments(pub(super) Extended);

/// A product is the sum of two floats: the rounded one and its error.
fn add_product(sum: &mut ExactSum, a: f64, b: f64) {
    sum.add(a * b);
    sum.add(a.mul_add(b, -(a * b)));
}

/// The float nearest to `above / below`, where `below` is positive.
fn ratio(above: &BigInt, below: &BigInt) -> f64 {
    let shift = 100 + below.bits() as i64 - above.bits() as i64;
    let (scaled, below) = (above.magnitude() << shift.max(0), below.magnitude() << (-shift).max(0));
    let quotient = &scaled / &below;
    let leading =
        u128::try_from(&quotient).expect("it has about 100 bits") | u128::from(quotient * below != scaled);
    let power = |exponent: i64| f64::from_bits(((exponent.clamp(-1022, 1023) + 1023) as u64) << 52);
    let magnitude = leading as f64 * power(-shift / 2) * power(shift / 2 - shift);
    if above.sign() == Sign::Minus { -magnitude } else { magnitude }
}

impl Moments {
    fn value(&self, sums: &[ExactSum; 5]) -> Option<f64> {
        let count = sums[0].count;
        let is_sample = !matches!(self.0, Extended::Covariance { is_sample: false, .. });
        let degrees = count.checked_sub(is_sample.into()).filter(|degrees| *degrees > 0)?;
        if !sums.iter().all(ExactSum::is_finite) {
            return Some(f64::NAN);
        }
        let [x, xx, y, yy, xy] =
            sums.each_ref().map(|sum| sum.terms().map(|(term, at)| BigInt::from(term) << at).sum::<BigInt>());
        let spread = |products: BigInt, a: &BigInt, b: &BigInt| ((products * count) << SCALE) - a * b;
        // Only squares that underflow can make these negative.
        let (of_x, of_y) = (spread(xx, &x, &x).max(BigInt::ZERO), spread(yy, &y, &y).max(BigInt::ZERO));
        let joint = if sums[2].count == 0 { of_x.clone() } else { spread(xy, &x, &y) };
        if let Extended::Covariance { is_root, .. } = self.0 {
            let value = ratio(&joint, &((BigInt::from(count) * degrees) << (2 * SCALE)));
            return Some(if is_root { value.sqrt() } else { value });
        }
        let both = Some(of_x * of_y).filter(|both| *both != BigInt::ZERO)?;
        let magnitude = ratio(&(&joint * &joint), &both).sqrt();
        Some(if joint.sign() == Sign::Minus { -magnitude } else { magnitude })
    }
}

impl Function for Moments {
    /// The sums of x, x², y, y² and xy.
    type State = [ExactSum; 5];

    fn add(&self, states: &mut States<Self>, groups: &[u32], operands: &[ArrayRef]) -> Result<()> {
        let values =
            Vec::from_iter(operands.iter().map(|operand| operand.as_primitive::<Float64Type>().values()));
        states.update(groups, 0.., |sums, row: usize| {
            for (at, of) in values.iter().enumerate() {
                sums[2 * at].add(of[row]);
                add_product(&mut sums[2 * at + 1], of[row], of[row]);
            }
            if let [x, y] = values[..] {
                add_product(&mut sums[4], x[row], y[row]);
            }
        });
        Ok(())
    }

    fn merge(&self, sums: &mut Self::State, mut stored: &[u8]) -> Option<()> {
        sums.iter_mut().try_for_each(|sum| FloatSum { average: false }.merge(sum, codec::bytes(&mut stored)?))
    }

    fn subtract(sums: &mut Self::State, other: Self::State) -> Option<()> {
        sums.iter_mut().zip(other).try_for_each(|(sum, other)| FloatSum::subtract(sum, other))
    }

    fn write(sums: &Self::State, out: &mut Vec<u8>) {
        let mut one = Vec::new();
        for sum in sums {
            one.clear();
            FloatSum::write(sum, &mut one);
            codec::put_bytes(&one, out);
        }
    }

    fn finish(&self, states: &[Self::State], _: &mut Overflows) -> Result<ArrayRef> {
        Ok(Arc::new(states.iter().map(|sums| self.value(sums)).collect::<Float64Array>()))
    }

    fn heap(sums: &Self::State) -> usize {
        sums.iter().map(FloatSum::heap).sum()
    }
}
