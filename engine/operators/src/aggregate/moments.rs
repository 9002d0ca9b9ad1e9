//! Variance, covariance and correlation from exact sums of the values and of their products, rounded once.

use std::ops::Range;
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

/// Where the sums of x, x², y, y² and xy are in a state. The errors of products are far smaller than those, so they have a sum of their own.
const SUMS: [Range<usize>; 5] = [0..1, 1..3, 3..4, 4..6, 6..8];

/// `N` is 3 for one operand, and 8 for two.
pub(super) struct Moments<const N: usize>(pub(super) Extended);

pub(super) struct Sums<const N: usize>([ExactSum; N]);

impl<const N: usize> Default for Sums<N> {
    fn default() -> Self {
        Self(std::array::from_fn(|_| ExactSum::default()))
    }
}

impl<const N: usize> Sums<N> {
    /// The parts of one of [`SUMS`]. The first has the count.
    fn parts(&self, sum: usize) -> &[ExactSum] {
        self.0.get(SUMS[sum].clone()).unwrap_or_default()
    }

    fn terms(&self, sum: usize) -> impl Iterator<Item = (i128, u32)> {
        self.parts(sum).iter().flat_map(ExactSum::terms)
    }
}

/// A product is the sum of two floats: the rounded one and its error.
#[inline(always)]
fn add_product(sums: &mut [ExactSum], a: f64, b: f64) {
    sums[0].add(a * b);
    sums[1].add(a.mul_add(b, -(a * b)));
    sums[0].count += std::mem::take(&mut sums[1].count);
}

/// The float nearest to `above / below * 2^exponent`, where `below` is positive.
fn ratio(above: &BigInt, below: &BigInt, exponent: i64) -> f64 {
    let shift = 100 + below.bits() as i64 - above.bits() as i64;
    let (scaled, below) = (above.magnitude() << shift.max(0), below.magnitude() << (-shift).max(0));
    let quotient = &scaled / &below;
    let leading =
        u128::try_from(&quotient).expect("it has about 100 bits") | u128::from(quotient * below != scaled);
    let shift = shift - exponent;
    let power = |exponent: i64| f64::from_bits(((exponent.clamp(-1022, 1023) + 1023) as u64) << 52);
    let magnitude = leading as f64 * power(-shift / 2) * power(shift / 2 - shift);
    if above.sign() == Sign::Minus { -magnitude } else { magnitude }
}

impl<const N: usize> Moments<N> {
    fn value(&self, sums: &Sums<N>) -> Option<f64> {
        let count = sums.0[0].count;
        let is_sample = !matches!(self.0, Extended::Covariance { is_sample: false, .. });
        let degrees = count.checked_sub(is_sample.into()).filter(|degrees| *degrees > 0)?;
        if !sums.0.iter().all(ExactSum::is_finite) {
            return Some(f64::NAN);
        }
        // Counting in units of `2^low` for values, and of its square for products, keeps the integers small.
        let is_product = |sum: usize| ![0, 2].contains(&sum);
        let places = (0..5).flat_map(|sum| {
            sums.terms(sum).map(move |(_, at)| if is_product(sum) { (at + SCALE) / 2 } else { at })
        });
        let low = places.min().unwrap_or(SCALE);
        let [x, xx, y, yy, xy] = std::array::from_fn(|sum| {
            let shift = |at| if is_product(sum) { at + SCALE - 2 * low } else { at - low };
            sums.terms(sum).map(|(term, at)| BigInt::from(term) << shift(at)).sum::<BigInt>()
        });
        let spread = |products: BigInt, a: &BigInt, b: &BigInt| products * count - a * b;
        // Only squares that underflow can make these negative.
        let (of_x, of_y) = (spread(xx, &x, &x).max(BigInt::ZERO), spread(yy, &y, &y).max(BigInt::ZERO));
        let joint = if sums.parts(2).is_empty() { of_x.clone() } else { spread(xy, &x, &y) };
        if let Extended::Covariance { is_root, .. } = self.0 {
            let value =
                ratio(&joint, &(BigInt::from(count) * degrees), 2 * (i64::from(low) - i64::from(SCALE)));
            return Some(if is_root { value.sqrt() } else { value });
        }
        let both = Some(of_x * of_y).filter(|both| *both != BigInt::ZERO)?;
        let magnitude = ratio(&(&joint * &joint), &both, 0).sqrt();
        Some(if joint.sign() == Sign::Minus { -magnitude } else { magnitude })
    }
}

impl<const N: usize> Function for Moments<N> {
    type State = Sums<N>;

    fn add(&self, states: &mut States<Self>, groups: &[u32], operands: &[ArrayRef]) -> Result<()> {
        let [x, y] =
            [0, operands.len() - 1].map(|at| operands[at].as_primitive::<Float64Type>().values().iter());
        states.update(groups, x.zip(y), |Sums(sums), (&x, &y)| {
            sums[0].add(x);
            add_product(&mut sums[1..], x, x);
            if let [_, _, _, of_y, products @ ..] = &mut sums[..] {
                of_y.add(y);
                add_product(products, y, y);
                add_product(&mut products[2..], x, y);
            }
        });
        Ok(())
    }

    fn merge(&self, sums: &mut Self::State, mut stored: &[u8]) -> Option<()> {
        SUMS.iter().filter(|at| at.start < N).try_for_each(|at| {
            FloatSum { average: false }.merge(&mut sums.0[at.start], codec::bytes(&mut stored)?)
        })
    }

    fn combine(&self, sums: &mut Self::State, other: &Self::State) {
        sums.0
            .iter_mut()
            .zip(&other.0)
            .for_each(|(sum, other)| FloatSum { average: false }.combine(sum, other));
    }

    fn subtract(sums: &mut Self::State, other: Self::State) -> Option<()> {
        sums.0.iter_mut().zip(other.0).try_for_each(|(sum, other)| FloatSum::subtract(sum, other))
    }

    fn write(sums: &Self::State, out: &mut Vec<u8>) {
        let mut one = Vec::with_capacity(64);
        for sum in 0..SUMS.len() {
            one.clear();
            ExactSum::write_total(sums.parts(sum), &mut one);
            codec::put_bytes(&one, out);
        }
    }

    fn finish(&self, states: &[Self::State], _: &mut Overflows) -> Result<ArrayRef> {
        Ok(Arc::new(states.iter().map(|sums| self.value(sums)).collect::<Float64Array>()))
    }

    fn heap(sums: &Self::State) -> usize {
        sums.0.iter().map(FloatSum::heap).sum()
    }
}
