//! Text as values of another type, in the spelling of CSV or in that of SQL's `CAST`.

use std::borrow::Cow;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, Decimal256Array, StringViewArray, make_array};
use arrow::datatypes::{DECIMAL128_MAX_PRECISION, DataType, Decimal128Type, DecimalType, FieldRef, i256};
use arrow::error::ArrowError;
use conveyor_model::Result;

use crate::csv::{self, CsvOptions};
use crate::text::column::{Column, Kind};
use crate::text::number::{NumberError, scaled};

/// Parses texts as values of a type; invalid ones become null.
///
/// # Errors
/// If text cannot be converted to the type.
pub fn typed(texts: &StringViewArray, data_type: &DataType) -> Result<ArrayRef> {
    if let DataType::Decimal256(digits, scale) = data_type {
        let values =
            Decimal256Array::from_iter(texts.iter().map(|text| wide_decimal(text?.trim(), *digits, *scale)));
        return Ok(Arc::new(values.with_data_type(data_type.clone())));
    }
    let kind = Kind::of(data_type);
    let options = CsvOptions::default();
    let mut column = Column::new(data_type);
    for text in texts.iter() {
        let cell = text.and_then(|text| csv::cell(&options, kind, text.trim().as_bytes()));
        if !cell.is_some_and(|cell| column.push(&cell, &[])) {
            column.push_null();
        }
    }
    column.finish()
}

/// A number in plain digits, scaled.
fn wide_decimal(text: &str, digits: u8, scale: i8) -> Option<i256> {
    let ((whole, fraction), scale) =
        (text.split_once('.').unwrap_or((text, "")), usize::try_from(scale).ok()?);
    let scaled = format!("{whole}{:0<scale$}", fraction.trim_end_matches('0'));
    let fits = scaled.len() == whole.len() + scale
        && scaled.trim_start_matches(['-', '+', '0']).len() <= digits.into();
    (fits && is_number(text)).then(|| scaled.parse().ok())?
}

/// The type with text in the place of numbers.
pub fn numbers_as_text(of: &DataType) -> DataType {
    let field = |field: &FieldRef| {
        Arc::new(field.as_ref().clone().with_data_type(numbers_as_text(field.data_type())))
    };
    match of {
        DataType::List(item) => DataType::List(field(item)),
        DataType::Map(entries, sorted) => DataType::Map(field(entries), *sorted),
        DataType::Struct(members) => DataType::Struct(members.iter().map(field).collect()),
        number if number.is_numeric() => DataType::Utf8View,
        other => other.clone(),
    }
}

/// Rewrites texts so that a cast to `to` takes whole numbers in any form, and refuses what it would otherwise change.
///
/// # Errors
/// If the rewritten parts of a nested value make no array.
pub fn for_cast(values: &ArrayRef, to: &DataType) -> Result<ArrayRef, ArrowError> {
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

/// Another text for the cast, if this one needs it. A text with its loss appended is no value, and the cast's error shows both.
fn rewritten(text: &str, to: &DataType) -> Option<String> {
    let exact = |text: &str, scale: i8| {
        (is_number(text) && !text.starts_with('.')).then(|| scaled(text.as_bytes(), scale.into()).ok())?
    };
    if to.is_integer() {
        return text.contains(['.', 'e', 'E']).then(|| exact(text, 0))?.map(|value| value.to_string());
    }
    match (loss(text.trim(), to), to) {
        (Some(loss), _) => Some(format!("{text} ({loss})")),
        (None, DataType::Decimal128(_, scale)) if text.contains(['e', 'E']) => Some(
            Decimal128Type::format_decimal(exact(text.trim(), *scale)?, DECIMAL128_MAX_PRECISION, *scale),
        ),
        _ => None,
    }
}

/// Whether a text is a number in digits, in any spelling.
fn is_number(text: &str) -> bool {
    text.contains(|c: char| c.is_ascii_digit()) && text.parse::<f64>().is_ok()
}

fn loss(text: &str, to: &DataType) -> Option<&'static str> {
    let counts = |digits: &str| digits.contains(|c| ('1'..='9').contains(&c));
    let after_date = || text.get(10..).unwrap_or_default();
    let number = text.split(['e', 'E']).next().unwrap_or(text);
    match to {
        DataType::Decimal128(_, scale) => match scaled(text.as_bytes(), (*scale).into()).err()? {
            NumberError::Form => Some("too many digits after the point"),
            NumberError::Range => is_number(text).then_some("too many digits"),
        },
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

#[cfg(test)]
mod tests {
    use arrow::array::AsArray;
    use arrow::datatypes::Int64Type;

    use super::*;

    #[test]
    fn text_is_a_number_only_if_nothing_is_lost() {
        let texts =
            StringViewArray::from(vec![Some("7"), Some("3.0"), Some("007"), None, Some("2.5"), Some("")]);
        let found = typed(&texts, &DataType::Int64).expect("a column");
        let found: Vec<_> = found.as_primitive::<Int64Type>().iter().collect();
        assert_eq!(found, [Some(7), Some(3), None, None, None, None]);
    }

    #[test]
    fn a_cast_gets_whole_numbers_and_decimals_in_plain_digits() {
        let cents = DataType::Decimal128(5, 2);
        for (text, to, wanted) in [
            ("007", &DataType::Int64, None),
            ("+007.0", &DataType::Int64, Some("7")),
            ("-1.5e3", &DataType::Int64, Some("-1500")),
            ("3.5", &DataType::Int64, None),
            ("1.0x", &DataType::Int64, None),
            ("1.239e1", &cents, Some("12.39")),
            (".555", &cents, Some(".555 (too many digits after the point)")),
            ("hello", &cents, None),
        ] {
            assert_eq!(rewritten(text, to).as_deref(), wanted, "{text}");
        }
    }
}
