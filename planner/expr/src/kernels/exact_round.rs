//! `exact_round(formula, function, digits, operands…)`: computes a formula in fractions, rounds it once, and gives the result as text.
//!
//! The formula is in postfix notation, with `#` for the next operand. So `round(a / b * 100, 2)` is
//! `exact_round('##/#*', 'round', 2, a, b, 100)`. A division by zero, or a fraction beyond 256 bits, gives what floats give.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, StringViewArray};
use arrow::compute::cast;
use arrow::datatypes::{Decimal128Type, Float64Type, Int64Type, i256};
use arrow_schema::DataType;
use datafusion_common::{Result, exec_err};

/// The denominator is positive.
#[derive(Clone, Copy)]
struct Fraction(i256, i256);

impl Fraction {
    /// `digits` times ten to the power of `exponent`.
    fn new(digits: i128, exponent: i32) -> Option<Self> {
        let (digits, power) =
            (i256::from_i128(digits), i256::from_i128(10).checked_pow(exponent.unsigned_abs())?);
        Some(if exponent < 0 { Self(digits, power) } else { Self(digits.checked_mul(power)?, i256::ONE) })
    }

    /// A float is a mean or a quotient of decimals. Its first 15 digits are free of the errors of its computation.
    /// Unless they end in zeros, it may be a repeating decimal such as 10 / 3.
    fn of(values: &ArrayRef, row: usize) -> Option<Self> {
        if let DataType::Decimal128(_, scale) = values.data_type() {
            return Self::new(values.as_primitive::<Decimal128Type>().value(row), -i32::from(*scale));
        }
        let float = values.as_primitive::<Float64Type>().value(row);
        let text = format!("{float:.14e}").replace('.', "");
        let (digits, exponent) = text.split_once('e')?;
        let simple = (!digits.ends_with("00")).then_some(float).and_then(Self::simplest);
        simple.or_else(|| Self::new(digits.parse().ok()?, exponent.parse::<i32>().ok()? - 14))
    }

    /// The first convergent of a float's continued fraction that equals it within its rounding errors.
    /// `None` if that has so many digits that it could be a coincidence.
    fn simplest(float: f64) -> Option<Self> {
        const SCALE: f64 = (1_u128 << 80) as f64;
        const MOST: i128 = 10_i128.pow(13);
        let magnitude = Some(float.abs()).filter(|magnitude| (1e-8..1e12).contains(magnitude))?;
        let mut rest = [(magnitude * SCALE) as i128, SCALE as i128];
        let (mut before, mut last) = ([0, 1], [1, 0]);
        while rest[1] > 0 {
            let term = (rest[0] / rest[1]).min(MOST);
            rest = [rest[1], rest[0] % rest[1]];
            let next = [0, 1].map(|part| term * last[part] + before[part]);
            if next[0].max(1).checked_mul(next[1])? >= MOST {
                break;
            }
            if (next[0] as f64 / next[1] as f64 - magnitude).abs() <= magnitude * 1e-15 {
                return Some(Self(
                    i256::from_i128(next[0] * float.signum() as i128),
                    i256::from_i128(next[1]),
                ));
            }
            before = std::mem::replace(&mut last, next);
        }
        None
    }

    fn apply(self, operator: char, other: Self) -> Option<Self> {
        let (Self(a, b), Self(c, d)) = (self, other);
        Some(match operator {
            '+' => Self(a.checked_mul(d)?.checked_add(c.checked_mul(b)?)?, b.checked_mul(d)?),
            '-' => self.apply('+', Self(c.checked_neg()?, d))?,
            '*' => Self(a.checked_mul(c)?, b.checked_mul(d)?),
            _ if c == i256::ZERO => return None,
            _ => self.apply('*', Self(d.checked_mul(c.signum())?, c.checked_abs()?))?,
        })
    }

    fn rounded(self, function: &str, digits: usize) -> Option<String> {
        let Self(scaled, by) = self.apply('*', Self::new(1, digits as i32)?)?;
        let (whole, rest) = (scaled.checked_abs()? / by, scaled.checked_abs()? % by);
        let away_from_zero = rest != i256::ZERO
            && match function {
                "round" => rest >= by - rest,
                "floor" => scaled.is_negative(),
                "ceil" => scaled.is_positive(),
                _ => false,
            };
        let whole = whole.to_i128()?.checked_add(away_from_zero.into())?;
        let mut text = format!(
            "{}{whole:0width$}",
            if scaled.is_negative() && whole > 0 { "-" } else { "" },
            width = digits + 1
        );
        if digits > 0 {
            text.insert(text.len() - digits, '.');
        }
        Some(text)
    }
}

fn evaluate<T>(
    formula: &str,
    mut operands: impl Iterator<Item = Option<T>>,
    apply: impl Fn(T, char, T) -> Option<T>,
) -> Option<T> {
    let mut stack = Vec::new();
    for symbol in formula.chars() {
        let value = match symbol {
            '#' => operands.next()?,
            operator => stack.pop().zip(stack.pop()).and_then(|(right, left)| apply(left, operator, right)),
        };
        stack.push(value?);
    }
    stack.pop()
}

fn in_floats(
    formula: &str,
    function: &str,
    digits: usize,
    operands: impl Iterator<Item = Option<f64>>,
) -> Option<String> {
    let value = evaluate(formula, operands, |a, operator, b| {
        Some(match operator {
            '+' => a + b,
            '-' => a - b,
            '*' => a * b,
            _ => a / b,
        })
    })?;
    let power = 10_f64.powi(digits as i32);
    let round = match function {
        "round" => f64::round,
        "floor" => f64::floor,
        "ceil" => f64::ceil,
        _ => f64::trunc,
    };
    Some((round(value * power) / power).to_string())
}

pub(super) fn run(all: &[ArrayRef]) -> Result<ArrayRef> {
    let (formulas, functions, digits) = (
        cast(&all[0], &DataType::Utf8View)?,
        cast(&all[1], &DataType::Utf8View)?,
        cast(&all[2], &DataType::Int64)?,
    );
    let exact = |values: &ArrayRef| match values.data_type() {
        DataType::Decimal128(..) => Ok(values.clone()),
        of if of.is_integer() => cast(values, &DataType::Decimal128(38, 0)),
        _ => cast(values, &DataType::Float64),
    };
    let operands = all[3..].iter().map(exact).collect::<Result<Vec<_>, _>>()?;
    let value = |row: usize| {
        if operands.iter().any(|values| values.is_null(row)) {
            return Ok(None);
        }
        let (formula, function) =
            (formulas.as_string_view().value(row), functions.as_string_view().value(row));
        let digits = digits.as_primitive::<Int64Type>().value(row).clamp(0, 38) as usize;
        let float = |values: &ArrayRef| {
            Some(cast(&values.slice(row, 1), &DataType::Float64).ok()?.as_primitive::<Float64Type>().value(0))
        };
        evaluate(formula, operands.iter().map(|values| Fraction::of(values, row)), Fraction::apply)
            .and_then(|value| value.rounded(function, digits))
            .or_else(|| in_floats(formula, function, digits, operands.iter().map(float)))
            .map_or_else(|| exec_err!("the formula does not fit its operands"), |text| Ok(Some(text)))
    };
    Ok(Arc::new((0..all[0].len()).map(value).collect::<Result<StringViewArray>>()?))
}
