//! Exact numeric literals, and their position among the values of an integer or decimal type.

use arrow::datatypes::i256;
use arrow_schema::DataType;
use datafusion_common::ScalarValue;
use datafusion_expr::{Expr as Logical, Operator, binary_expr, lit};

/// Maximum precision of any type.
const MAX_DIGITS: u8 = 76;

/// The value of a number's text: `0.digits * 10^point`.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Number {
    negative: bool,
    /// Without leading or trailing zeros; empty for zero.
    digits: String,
    point: i64,
    float: f64,
}

/// A number's position among the values of a type.
#[derive(Debug, PartialEq)]
enum Position {
    At(ScalarValue),
    /// Between this value and the next.
    Above(ScalarValue),
    AboveAll,
    BelowAll,
}

impl Number {
    /// Reads `12.5`, `.5` or `1e3`, without a sign; `None` if it is no number.
    pub(crate) fn parse(text: &str) -> Option<Number> {
        let text = text.replace('_', "");
        let float: f64 = text.parse().ok()?;
        let (mantissa, exponent) = match text.split_once(['e', 'E']) {
            // The exact exponent is irrelevant beyond the range of all types.
            Some((mantissa, exponent)) => (mantissa, exponent.parse::<f64>().ok()? as i32),
            None => (text.as_str(), 0),
        };
        let (whole, part) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let all = format!("{whole}{part}");
        if all.is_empty() || !all.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let digits = all.trim_start_matches('0');
        let leading = all.len() - digits.len();
        let point = whole.len() as i64 - leading as i64 + i64::from(exponent);
        let digits = digits.trim_end_matches('0').to_owned();
        let point = if digits.is_empty() { 0 } else { point };
        Some(Number { negative: false, digits, point, float })
    }

    pub(crate) fn negated(&self) -> Number {
        Number { negative: !self.negative, float: -self.float, ..self.clone() }
    }

    /// `self op other`; `None` if that is no arithmetic, or if no decimal holds the result.
    pub(crate) fn combined(&self, op: Operator, other: &Number) -> Option<Number> {
        let scale = i8::try_from(self.scale().max(other.scale())).ok()?;
        let ((left, _), (right, _)) = (self.below(scale)?, other.below(scale)?);
        let scale = i32::from(scale);
        let (value, scale) = match op {
            Operator::Plus => (left.checked_add(right)?, scale),
            Operator::Minus => (left.checked_sub(right)?, scale),
            Operator::Multiply => (left.checked_mul(right)?, 2 * scale),
            Operator::Modulo => (left.checked_rem(right)?, scale),
            Operator::Divide => {
                let shifted = std::iter::successors(Some(left), |left| left.checked_mul(i256::from_i128(10)));
                let (left, scale) = shifted
                    .zip(0..i32::from(MAX_DIGITS))
                    .find(|(left, _)| left.checked_rem(right) == Some(i256::ZERO))?;
                (left.checked_div(right)?, scale)
            }
            _ => return None,
        };
        let number = Number::parse(&format!("{}e-{scale}", value.checked_abs()?))?;
        Some(if value < i256::ZERO { number.negated() } else { number })
    }

    /// The number of digits after the point.
    fn scale(&self) -> i64 {
        (self.digits.len() as i64 - self.point).clamp(0, 1000)
    }

    /// The nearest float.
    pub(crate) fn float(&self) -> Logical {
        lit(self.float)
    }

    /// Whether every integer up to it is a float as well.
    pub(crate) fn fits_float(&self) -> bool {
        self.float.abs() <= 9_007_199_254_740_992.0
    }

    /// The nearest float of a type; of 64 bits if the type is none, or too small.
    pub(crate) fn float_of(&self, data_type: &DataType) -> Logical {
        let small = self.float as f32;
        if data_type == &DataType::Float32 && small.is_finite() { lit(small) } else { self.float() }
    }

    /// A decimal with as many digits as it has, or a float if no decimal has so many.
    pub(crate) fn decimal(&self) -> Logical {
        let scale = self.scale();
        let precision = (self.point.max(0) + scale).max(1);
        let (Ok(precision), Ok(scale)) = (u8::try_from(precision), i8::try_from(scale)) else {
            return self.float();
        };
        let data_type = match precision {
            0..=38 => DataType::Decimal128(precision, scale),
            _ => DataType::Decimal256(precision, scale),
        };
        self.of(&data_type).unwrap_or_else(|| self.float())
    }

    /// The same number as a constant of an exact type, if the type has it.
    pub(crate) fn of(&self, data_type: &DataType) -> Option<Logical> {
        match self.place(data_type)? {
            Position::At(value) => Some(lit(value)),
            _ => None,
        }
    }

    /// `value op number` without a conversion of the value, which is of an exact type; `None` if it is not, or for another operator.
    pub(crate) fn compared(&self, value: &Logical, op: Operator, data_type: &DataType) -> Option<Logical> {
        use Operator::{Eq, Gt, GtEq, Lt, LtEq, NotEq};
        if !matches!(op, Eq | NotEq | Lt | LtEq | Gt | GtEq) {
            return None;
        }
        let than = |op, bound| binary_expr(value.clone(), op, lit(bound));
        Some(match (self.place(data_type)?, op) {
            (Position::At(exactly), op) => than(op, exactly),
            (Position::Above(below), Lt | LtEq) => than(LtEq, below),
            (Position::Above(below), Gt | GtEq) => than(Gt, below),
            (_, NotEq) | (Position::AboveAll, Lt | LtEq) | (Position::BelowAll, Gt | GtEq) => {
                always(value.clone())
            }
            _ => never(value.clone()),
        })
    }

    /// `None` if the type is not exact.
    fn place(&self, data_type: &DataType) -> Option<Position> {
        let (least, greatest, scale) = range(data_type)?;
        let beyond = if self.negative { Position::BelowAll } else { Position::AboveAll };
        let Some((below, exact)) = self.below(scale) else { return Some(beyond) };
        if below > greatest || below < least {
            return Some(beyond);
        }
        let value = constant(below, data_type)?;
        Some(if exact { Position::At(value) } else { Position::Above(value) })
    }

    /// The greatest multiple of `10^-scale` that is not above the number, and whether it is the number; `None` if it has too many
    /// digits for any type.
    fn below(&self, scale: i8) -> Option<(i256, bool)> {
        let wanted = usize::try_from((self.point + i64::from(scale)).max(0)).ok()?;
        if self.digits.is_empty() {
            return Some((i256::ZERO, true));
        }
        if wanted > usize::from(MAX_DIGITS) {
            return None;
        }
        let kept = &self.digits[..wanted.min(self.digits.len())];
        let exact = kept.len() == self.digits.len();
        let mut value = i256::from_string(&format!("0{kept:0<wanted$}"))?;
        if self.negative {
            value = value.wrapping_neg();
            if !exact {
                value = value.wrapping_sub(i256::ONE);
            }
        }
        Some((value, exact))
    }
}

/// Least and greatest value of an exact type, as multiples of `10^-scale`.
fn range(data_type: &DataType) -> Option<(i256, i256, i8)> {
    let integers = |least: i128, greatest: i128| Some((i256::from_i128(least), i256::from_i128(greatest), 0));
    let decimals = |precision: u8, scale: i8| {
        let greatest = i256::from_string(&"9".repeat(usize::from(precision)))?;
        Some((greatest.wrapping_neg(), greatest, scale))
    };
    match data_type {
        DataType::Int8 => integers(i8::MIN.into(), i8::MAX.into()),
        DataType::Int16 => integers(i16::MIN.into(), i16::MAX.into()),
        DataType::Int32 => integers(i32::MIN.into(), i32::MAX.into()),
        DataType::Int64 => integers(i64::MIN.into(), i64::MAX.into()),
        DataType::UInt8 => integers(0, u8::MAX.into()),
        DataType::UInt16 => integers(0, u16::MAX.into()),
        DataType::UInt32 => integers(0, u32::MAX.into()),
        DataType::UInt64 => integers(0, u64::MAX.into()),
        DataType::Decimal32(precision, scale)
        | DataType::Decimal64(precision, scale)
        | DataType::Decimal128(precision, scale)
        | DataType::Decimal256(precision, scale) => decimals(*precision, *scale),
        _ => None,
    }
}

/// Whether a conversion between exact types can lose digits, or fail.
pub(crate) fn loses(from: &DataType, to: &DataType) -> bool {
    let (Some((least, greatest, scale)), Some((lowest, highest, finer))) = (range(from), range(to)) else {
        return false;
    };
    let scaled = |value: i256| {
        let by = u8::try_from(i16::from(finer) - i16::from(scale)).ok()?;
        value.checked_mul(i256::from_i128(10).checked_pow(by.into())?)
    };
    !matches!((scaled(least), scaled(greatest)), (Some(least), Some(greatest)) if least >= lowest && greatest <= highest)
}

/// A constant of an exact type; the value is within its range.
fn constant(value: i256, data_type: &DataType) -> Option<ScalarValue> {
    if let DataType::Decimal256(precision, scale) = data_type {
        return Some(ScalarValue::Decimal256(Some(value), *precision, *scale));
    }
    let value = value.to_i128()?;
    Some(match data_type {
        DataType::Int8 => ScalarValue::Int8(value.try_into().ok()),
        DataType::Int16 => ScalarValue::Int16(value.try_into().ok()),
        DataType::Int32 => ScalarValue::Int32(value.try_into().ok()),
        DataType::Int64 => ScalarValue::Int64(value.try_into().ok()),
        DataType::UInt8 => ScalarValue::UInt8(value.try_into().ok()),
        DataType::UInt16 => ScalarValue::UInt16(value.try_into().ok()),
        DataType::UInt32 => ScalarValue::UInt32(value.try_into().ok()),
        DataType::UInt64 => ScalarValue::UInt64(value.try_into().ok()),
        DataType::Decimal32(precision, scale) => {
            ScalarValue::Decimal32(value.try_into().ok(), *precision, *scale)
        }
        DataType::Decimal64(precision, scale) => {
            ScalarValue::Decimal64(value.try_into().ok(), *precision, *scale)
        }
        DataType::Decimal128(precision, scale) => ScalarValue::Decimal128(Some(value), *precision, *scale),
        _ => return None,
    })
}

/// True, and null where the value is.
pub(crate) fn always(value: Logical) -> Logical {
    value.is_not_null().or(lit(ScalarValue::Boolean(None)))
}

/// False, and null where the value is.
pub(crate) fn never(value: Logical) -> Logical {
    value.is_null().and(lit(ScalarValue::Boolean(None)))
}

#[cfg(test)]
mod tests {
    use datafusion_expr::col;

    use super::*;

    fn number(text: &str) -> Number {
        match text.strip_prefix('-') {
            Some(rest) => number(rest).negated(),
            None => Number::parse(text).expect("a number"),
        }
    }

    #[test]
    fn a_number_keeps_all_its_digits() {
        let decimal = |text: &str| match number(text).decimal() {
            Logical::Literal(value, _) => value.to_string() + " " + &value.data_type().to_string(),
            other => other.to_string(),
        };
        for (text, expected) in [
            ("17.69", "17.69 Decimal128(4, 2)"),
            ("-0.010", "-0.01 Decimal128(2, 2)"),
            ("1_000.5", "1000.5 Decimal128(5, 1)"),
            ("1.5e3", "1500 Decimal128(4, 0)"),
            ("5e-3", "0.005 Decimal128(3, 3)"),
            ("0.0", "0 Decimal128(1, 0)"),
            ("12345678901234567890.25", "12345678901234567890.25 Decimal128(22, 2)"),
        ] {
            assert_eq!(decimal(text), expected, "{text}");
        }
        assert!(decimal("1e300").ends_with(" Float64"));
        assert_eq!(Number::parse("abc"), None);
        assert_eq!(Number::parse("."), None);
    }

    #[test]
    fn comparisons_stay_in_the_type_of_the_value() {
        let money = DataType::Decimal128(4, 2);
        let told = |op, text: &str, data_type: &DataType| {
            number(text).compared(&col("d"), op, data_type).map(|made| made.to_string())
        };
        use Operator::{Eq, Gt, GtEq, Lt, NotEq};
        let always = "d IS NOT NULL OR Boolean(NULL)";
        let never = "d IS NULL AND Boolean(NULL)";
        for (op, text, expected) in [
            (Eq, "17.69", "d = Decimal128(17.69,4,2)"),
            (Eq, "17.691", never),
            (NotEq, "17.691", always),
            (Lt, "17.691", "d <= Decimal128(17.69,4,2)"),
            (GtEq, "17.691", "d > Decimal128(17.69,4,2)"),
            (GtEq, "-17.691", "d > Decimal128(-17.70,4,2)"),
            (Lt, "0.001", "d <= Decimal128(0.00,4,2)"),
            (Lt, "-0.001", "d <= Decimal128(-0.01,4,2)"),
            (Lt, "100", always),
            (Gt, "1e300", never),
            (Gt, "-1e300", always),
            (Lt, "1e-300", "d <= Decimal128(0.00,4,2)"),
        ] {
            assert_eq!(told(op, text, &money).as_deref(), Some(expected), "{op} {text}");
        }
        assert_eq!(told(Gt, "15.5", &DataType::Int32).as_deref(), Some("d > Int32(15)"));
        assert_eq!(told(Eq, "300", &DataType::Int8).as_deref(), Some(never));
        assert_eq!(told(Lt, "-0.5", &DataType::UInt8).as_deref(), Some(never));
        assert_eq!(told(Lt, "0.5", &DataType::Float64), None);
    }
}
