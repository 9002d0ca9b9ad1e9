//! JSON Schema counts `2.0` as an integer, and some clients write every number so. The parser of bodies takes only `2`.

use serde_json::Value;

use super::views::MAX_NUMBER;

/// The body with such numbers written as integers. `None` if it has none, or is not JSON.
pub(super) fn as_integers(body: &[u8]) -> Option<Vec<u8>> {
    let mut value = serde_json::from_slice(body).ok()?;
    (convert(&mut value) > 0).then(|| value.to_string().into_bytes())
}

/// Returns how many numbers it has changed.
fn convert(value: &mut Value) -> usize {
    match value {
        Value::Array(all) => all.iter_mut().map(convert).sum(),
        Value::Object(all) => all.values_mut().map(convert).sum(),
        Value::Number(number) if number.is_f64() => {
            // A larger float may already have lost digits.
            let is_whole = |float: &f64| float.fract() == 0.0 && float.abs() <= MAX_NUMBER as f64;
            let Some(whole) = number.as_f64().filter(is_whole) else { return 0 };
            *number = (whole as i64).into();
            1
        }
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_numbers_with_all_their_digits_become_integers() {
        let converted = as_integers(br#"{"a":[843.0,{"b":1e2}],"c":[1.5,"2.0",-3.0]}"#).unwrap();
        assert_eq!(converted, br#"{"a":[843,{"b":100}],"c":[1.5,"2.0",-3]}"#);
        for body in ["[1, 1.5]", "9007199254740993.0", "[2.0"] {
            assert_eq!(as_integers(body.as_bytes()), None);
        }
    }
}
