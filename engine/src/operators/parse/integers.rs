//! Integers at any depth of a parsed value follow the rule of sources: `3.0` is one, and `3.5` is none.

use std::borrow::Cow;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, StringViewArray, make_array};
use arrow::datatypes::{DataType, FieldRef};
use arrow::error::ArrowError;

/// The type with text in the place of integers.
pub(super) fn as_text(of: &DataType) -> DataType {
    let field =
        |field: &FieldRef| Arc::new(field.as_ref().clone().with_data_type(as_text(field.data_type())));
    match of {
        DataType::List(item) => DataType::List(field(item)),
        DataType::Map(entries, sorted) => DataType::Map(field(entries), *sorted),
        DataType::Struct(members) => DataType::Struct(members.iter().map(field).collect()),
        integer if integer.is_integer() => DataType::Utf8View,
        other => other.clone(),
    }
}

/// Writes whole numbers without fraction and exponent where `to` has integers.
pub(super) fn without_zeros(values: &ArrayRef, to: &DataType) -> Result<ArrayRef, ArrowError> {
    if let Some(texts) = values.as_string_view_opt().filter(|_| to.is_integer()) {
        if !texts.iter().flatten().any(|text| text.contains(['.', 'e', 'E'])) {
            return Ok(values.clone());
        }
        return Ok(Arc::new(
            texts
                .iter()
                .map(|text| text.map(|text| whole(text).map_or(Cow::Borrowed(text), Cow::Owned)))
                .collect::<StringViewArray>(),
        ));
    }
    let inside = match to {
        DataType::List(item) | DataType::Map(item, _) => std::slice::from_ref(item),
        DataType::Struct(members) => members,
        _ => return Ok(values.clone()),
    };
    let data = values.to_data();
    let mut children = Vec::new();
    for (child, field) in data.child_data().iter().zip(inside) {
        children.push(without_zeros(&make_array(child.clone()), field.data_type())?.to_data());
    }
    data.into_builder().child_data(children).build().map(make_array)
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
