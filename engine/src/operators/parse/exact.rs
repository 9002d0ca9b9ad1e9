//! Parsed values follow the rule of sources, numbers at any depth: `3.0` is an integer, and what would lose a part is a dead letter.

use std::borrow::Cow;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, StringViewArray, make_array};
use arrow::datatypes::{DECIMAL128_MAX_PRECISION, DataType, Decimal128Type, DecimalType, FieldRef};
use arrow::error::ArrowError;

/// The type with text in the place of numbers.
pub(super) fn as_text(of: &DataType) -> DataType {
    let field =
        |field: &FieldRef| Arc::new(field.as_ref().clone().with_data_type(as_text(field.data_type())));
    match of {
        DataType::List(item) => DataType::List(field(item)),
        DataType::Map(entries, sorted) => DataType::Map(field(entries), *sorted),
        DataType::Struct(members) => DataType::Struct(members.iter().map(field).collect()),
        number if number.is_numeric() => DataType::Utf8View,
        other => other.clone(),
    }
}

/// Rewrites texts so that a cast to `to` takes whole numbers in any form, and refuses what it would otherwise change.
pub(super) fn for_cast(values: &ArrayRef, to: &DataType) -> Result<ArrayRef, ArrowError> {
    if let Some(texts) = values.as_string_view_opt().filter(|_| !to.is_nested()) {
        if texts.iter().flatten().all(|text| rewritten(text, to).is_none()) {
            return Ok(values.clone());
        }
        let one = |text| rewritten(text, to).map_or(Cow::Borrowed(text), Cow::Owned);
        return Ok(Arc::new(texts.iter().map(|text| text.map(one)).collect::<StringViewArray>()));
    }
    let inside = match to {
        DataType::List(item) | DataType::Map(item, _) => std::slice::from_ref(item),
        DataType::Struct(members) => members,
        _ => return Ok(values.clone()),
    };
    let data = values.to_data();
    let mut children = Vec::new();
    for (child, field) in data.child_data().iter().zip(inside) {
        children.push(for_cast(&make_array(child.clone()), field.data_type())?.to_data());
    }
    data.into_builder().child_data(children).build().map(make_array)
}

/// Another text for the cast, if this one needs it. One with its loss written behind it is no value, and the cast's error shows both.
fn rewritten(text: &str, to: &DataType) -> Option<String> {
    if to.is_integer() {
        return text.contains(['.', 'e', 'E']).then(|| whole(text)).flatten();
    }
    match (loss(text.trim(), to), to) {
        (Some(loss), _) => Some(format!("{text} ({loss})")),
        (None, DataType::Decimal128(_, scale)) => without_exponent(text.trim(), *scale),
        _ => None,
    }
}

/// A number that has an exponent with `scale` digits after its point instead.
fn without_exponent(text: &str, scale: i8) -> Option<String> {
    let (number, exponent) = text.split_once(['e', 'E'])?;
    let exponent = exponent.parse::<i32>().ok()?.checked_add(scale.into())?;
    let digits = whole(&format!("{number}e{exponent}"))?.parse().ok()?;
    Some(Decimal128Type::format_decimal(digits, DECIMAL128_MAX_PRECISION, scale))
}

fn loss(text: &str, to: &DataType) -> Option<&'static str> {
    let counts = |digits: &str| digits.contains(|c| ('1'..='9').contains(&c));
    let after_date = || text.get(10..).unwrap_or_default();
    let (number, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    match to {
        DataType::Decimal128(_, scale) => {
            let (before, fraction) = number.split_once('.').unwrap_or((number, ""));
            let kept = (before.len() as i64 + i64::from(*scale)).saturating_add(exponent.parse().ok()?);
            let mut beyond = before.bytes().chain(fraction.bytes()).skip(usize::try_from(kept).unwrap_or(0));
            beyond.any(|digit| (b'1'..=b'9').contains(&digit)).then_some("too many digits after the point")
        }
        // Shorter numbers without an exponent fit into either.
        DataType::Float32 | DataType::Float64 if text.len() > 7 || number.len() < text.len() => {
            let wide: f64 = text.parse().ok()?;
            let value = if *to == DataType::Float32 { f64::from(wide as f32) } else { wide };
            if (value == 0.0 || value.is_infinite()) && counts(number) {
                return Some("out of range");
            }
            let whole: i128 = text.parse().ok()?;
            (value as i128 != whole && value.to_string() != text).then_some("too many digits")
        }
        DataType::Time64(_) => (!text.contains(':')).then_some("no `:` between hours and minutes"),
        DataType::Date32 => counts(after_date()).then_some("with a time of day"),
        DataType::Timestamp(_, None) => after_date().contains(['Z', 'z', '+', '-']).then_some("with a zone"),
        _ => None,
    }
}

/// The digits of a whole number such as `3.0` or `1.5e3`.
fn whole(text: &str) -> Option<String> {
    let (number, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (before, fraction) = number.split_once('.').unwrap_or((number, ""));
    let fraction = fraction.trim_end_matches('0');
    let digits: i128 = format!("{before}{fraction}").parse().ok().filter(|_| !before.is_empty())?;
    let shift = exponent.parse::<i32>().ok()?.checked_sub(fraction.len().try_into().ok()?)?;
    let factor = 10_i128.checked_pow(shift.unsigned_abs())?;
    let value =
        if shift < 0 { (digits % factor == 0).then(|| digits / factor) } else { digits.checked_mul(factor) };
    value.map(|value| value.to_string())
}

#[cfg(test)]
mod tests {
    use arrow::datatypes::TimeUnit;

    use super::*;

    #[test]
    fn what_a_cast_would_change_is_refused() {
        for (to, kept, changed) in [
            (DataType::Decimal128(5, 2), "-1.230", "-1.239"),
            (DataType::Decimal128(5, 2), "1.239e1", "1e-3"),
            (DataType::Float64, "9007199254740992", "9007199254740993"),
            (DataType::Float32, "0.1234567891", "1e-60"),
            (DataType::Time64(TimeUnit::Microsecond), "09:30", "0930"),
            (DataType::Date32, "2024-01-01 00:00:00", "2024-01-01T23:00:00-05:00"),
            (
                DataType::Timestamp(TimeUnit::Microsecond, None),
                "2024-01-01T23:00:00",
                "2024-01-01T23:00:00-05:00",
            ),
        ] {
            let texts: ArrayRef = Arc::new(StringViewArray::from(vec![kept, changed]));
            let typed = conveyor_expr::cast(&for_cast(&texts, &to).expect("texts"), &to, "v");
            let failed: Vec<usize> = typed.failures.iter().map(|(row, _)| *row).collect();
            assert_eq!(failed, [1], "{kept} {changed}");
        }
    }
}
