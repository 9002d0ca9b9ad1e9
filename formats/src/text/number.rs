//! Parses numbers eight digits at a time, with correct rounding.

mod short;

use std::borrow::Cow;

pub(crate) use self::short::{short_float, short_integer};
use super::scan::byte;

const POW10: [u64; 9] = [1, 10, 100, 1_000, 10_000, 100_000, 1_000_000, 10_000_000, 100_000_000];

/// Powers of ten that a double holds exactly.
const EXACT10: [f64; 23] = [
    1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14, 1e15, 1e16, 1e17, 1e18,
    1e19, 1e20, 1e21, 1e22,
];

/// The value and number of the digits that eight bytes begin with.
#[inline(always)]
fn leading_digits(chunk: [u8; 8]) -> (u64, usize) {
    // A digit is 0..=9 after the exclusive or; adding 0x76 sets the top bit of everything above.
    let word = u64::from_le_bytes(chunk) ^ 0x3030_3030_3030_3030;
    let others = (word.wrapping_add(0x7676_7676_7676_7676) | word) & 0x8080_8080_8080_8080;
    let count = others.trailing_zeros() / 8;
    // Shift out non-digits, leaving leading zeros, then combine neighbours pairwise three times.
    let word = word.unbounded_shl(64 - 8 * count);
    let word = word.wrapping_mul(2561) >> 8 & 0x00FF_00FF_00FF_00FF;
    let word = word.wrapping_mul(6_553_601) >> 16 & 0x0000_FFFF_0000_FFFF;
    (word.wrapping_mul(42_949_672_960_001) >> 32, count as usize)
}

/// Appends the digits at `at` to `value`. Returns the value (wrapping on overflow) and the offset of the
/// first non-digit.
#[inline(always)]
fn digits(text: &[u8], mut at: usize, mut value: u64) -> (u64, usize) {
    while let Some(chunk) = text.get(at..).and_then(|rest| rest.first_chunk::<8>()) {
        let (word, count) = leading_digits(*chunk);
        value = value.wrapping_mul(POW10[count]).wrapping_add(word);
        at += count;
        if count < 8 {
            return (value, at);
        }
    }
    while byte(text, at).is_ascii_digit() {
        value = value.wrapping_mul(10).wrapping_add(u64::from(text[at] - b'0'));
        at += 1;
    }
    (value, at)
}

/// Parses the JSON integer at `at` into its value and end. `None` if there is none, it has a fraction, or it
/// has more than 18 digits; the slow path then decides.
#[inline(always)]
pub(crate) fn integer(text: &[u8], at: usize) -> Option<(i64, usize)> {
    let negative = byte(text, at) == b'-';
    let first = at + usize::from(negative);
    let (value, end) = digits(text, first, 0);
    let count = end - first;
    let leading_zero = count > 1 && text[first] == b'0';
    if count == 0 || count > 18 || leading_zero || matches!(byte(text, end), b'.' | b'e' | b'E') {
        return None;
    }
    let value = value as i64;
    Some((if negative { -value } else { value }, end))
}

/// Reads the JSON number at `at` as a double: its value, correctly rounded, and its end. `None` if there is none, it is out of
/// range, or it would lose digits.
#[inline(always)]
pub(crate) fn float(text: &[u8], at: usize) -> Option<(f64, usize)> {
    let negative = byte(text, at) == b'-';
    let first = at + usize::from(negative);
    let (mut mantissa, mut end) = digits(text, first, 0);
    let mut count = end - first;
    if count == 0 || (count > 1 && text[first] == b'0') {
        return None;
    }
    let mut fraction = 0;
    if byte(text, end) == b'.' {
        let start = end + 1;
        (mantissa, end) = digits(text, start, mantissa);
        fraction = end - start;
        if fraction == 0 {
            return None;
        }
        count += fraction;
    }
    // A double keeps any fifteen digits.
    let most = if fraction > 0 { 1_000_000_000_000_000 } else { 1 << 53 };
    if count > 18 || fraction > 22 || matches!(byte(text, end), b'e' | b'E') || mantissa > most {
        return float_slow(text, at, end);
    }
    let value = mantissa as f64 / EXACT10[fraction];
    Some((if negative { -value } else { value }, end))
}

/// Whether a text is a number that a double cannot hold.
pub fn exceeds_float(text: &[u8]) -> bool {
    number_end(text, 0) == Some(text.len()) && float(text, 0).is_none()
}

/// Parses numbers with an exponent or too many digits for exact arithmetic. `end` is after the fraction.
fn float_slow(text: &[u8], at: usize, mut end: usize) -> Option<(f64, usize)> {
    if matches!(byte(text, end), b'e' | b'E') {
        end += 1 + usize::from(matches!(byte(text, end + 1), b'+' | b'-'));
        let start = end;
        while byte(text, end).is_ascii_digit() {
            end += 1;
        }
        if end == start {
            return None;
        }
    }
    let token = &text[at..end];
    let value: f64 = lexical_core::parse(token).ok()?;
    (value.is_finite() && keeps_digits(token, value)).then_some((value, end))
}

/// Whether a number round-trips through `value`, printed in shortest form or with as many digits. Ids and
/// sums of 17 or more digits often do not, and would silently change.
fn keeps_digits(token: &[u8], value: f64) -> bool {
    let digits = significant(token);
    if value == 0.0 {
        return digits.is_empty();
    }
    if digits.len() <= 15 || is_near(token, value) {
        return true;
    }
    let whole = !token.iter().any(|b| matches!(b, b'.' | b'e' | b'E'));
    if whole && format!("{value:.0}").as_bytes() == token {
        return true;
    }
    let shown = |text: String| significant(text.as_bytes()) == digits;
    shown(format!("{value:e}")) || !whole && shown(format!("{value:.*e}", digits.len() - 1))
}

/// A number's significant digits: without the exponent, or zeros at either end.
fn significant(number: &[u8]) -> Vec<u8> {
    let plain = number.split(|b| matches!(b, b'e' | b'E')).next().unwrap_or(number);
    let digits = plain.iter().copied().filter(u8::is_ascii_digit).skip_while(|b| *b == b'0');
    let mut digits: Vec<u8> = digits.collect();
    digits.truncate(digits.iter().rposition(|b| *b != b'0').map_or(0, |last| last + 1));
    digits
}

/// Whether a fractional number without exponent is the nearest of its length to `value`. Such numbers are
/// common, so this must be fast; `false` if 128-bit integers are not enough to decide.
fn is_near(token: &[u8], value: f64) -> bool {
    let Some(point) = token.iter().position(|b| *b == b'.') else { return false };
    let places = token.len() - point - 1;
    if places > 18 || token.len() > 20 {
        return false;
    }
    let mut number = 0u64;
    for b in token {
        match b {
            b'0'..=b'9' => number = number.wrapping_mul(10).wrapping_add(u64::from(b - b'0')),
            b'.' | b'-' => {}
            _ => return false,
        }
    }
    let bits = value.abs().to_bits();
    let (mantissa, exponent) = ((bits & ((1 << 52) - 1)) | 1 << 52, (bits >> 52) as i32 - 1075);
    if !(-63..0).contains(&exponent) {
        return false;
    }
    let exact = u128::from(mantissa) * 10u128.pow(places as u32);
    exact.abs_diff(u128::from(number) << -exponent) <= 1 << (-exponent - 1)
}

/// Narrows a number to single precision; `None` if it is out of range or an integer loses digits.
pub(crate) fn single(token: &[u8], value: f64) -> Option<f64> {
    let narrow = value as f32;
    let fits = (narrow.is_finite() || !value.is_finite()) && (narrow != 0.0 || value == 0.0);
    // Choosing single precision accepts that fractions are rounded.
    let rounds = token.iter().any(|b| matches!(b, b'.' | b'e' | b'E'));
    let exact =
        || f64::from(narrow) == value || significant(format!("{narrow:e}").as_bytes()) == significant(token);
    (fits && (rounds || exact())).then(|| f64::from(narrow))
}

/// Normalizes a loosely written number such as `.5`, `5.` or `+1.5` to JSON's grammar. An integer with a
/// leading plus or zero is a telephone number or post code, not a number.
pub(crate) fn spelled(token: &[u8]) -> Option<Cow<'_, [u8]>> {
    if number_end(token, 0) == Some(token.len()) {
        return Some(Cow::Borrowed(token));
    }
    let (sign, rest): (&[u8], _) = match token {
        [b'-', rest @ ..] => (b"-", rest),
        [b'+', rest @ ..] if !rest.starts_with(b"-") => (b"", rest),
        _ => (b"", token),
    };
    let point = rest.iter().position(|b| *b == b'.')?;
    let behind =
        rest[point + 1..].iter().position(|b| !b.is_ascii_digit()).map_or(rest.len(), |n| point + 1 + n);
    let (whole, fraction, exponent) = (&rest[..point], &rest[point + 1..behind], &rest[behind..]);
    if whole.is_empty() && fraction.is_empty() {
        return None;
    }
    let whole = if whole.is_empty() { b"0" } else { whole };
    let fraction = if fraction.is_empty() { b"0" } else { fraction };
    let token = [sign, whole, b".", fraction, exponent].concat();
    (number_end(&token, 0) == Some(token.len())).then_some(Cow::Owned(token))
}

/// The words that Python and others write in JSON for non-finite floats.
pub(crate) const NOT_FINITE: [(&[u8], f64); 3] =
    [(b"NaN", f64::NAN), (b"Infinity", f64::INFINITY), (b"-Infinity", f64::NEG_INFINITY)];

/// Parses `nan`, `inf` and `infinity`, in any letter case.
pub(crate) fn not_finite(token: &[u8]) -> Option<f64> {
    let (sign, word) = match token {
        [b'-', rest @ ..] => (-1.0, rest),
        [b'+', rest @ ..] => (1.0, rest),
        _ => (1.0, token),
    };
    match word {
        _ if word.eq_ignore_ascii_case(b"nan") => Some(f64::NAN),
        _ if word.eq_ignore_ascii_case(b"inf") || word.eq_ignore_ascii_case(b"infinity") => {
            Some(sign * f64::INFINITY)
        }
        _ => None,
    }
}

/// The end of the JSON number at `at`, if there is one.
pub(crate) fn number_end(text: &[u8], at: usize) -> Option<usize> {
    let run = |mut at: usize| {
        while byte(text, at).is_ascii_digit() {
            at += 1;
        }
        at
    };
    let first = at + usize::from(byte(text, at) == b'-');
    let mut end = run(first);
    if end == first || (end - first > 1 && text[first] == b'0') {
        return None;
    }
    if byte(text, end) == b'.' {
        let start = end + 1;
        end = run(start);
        if end == start {
            return None;
        }
    }
    if matches!(byte(text, end), b'e' | b'E') {
        let start = end + 1 + usize::from(matches!(byte(text, end + 1), b'+' | b'-'));
        end = run(start);
        if end == start {
            return None;
        }
    }
    Some(end)
}

/// Why a number does not fit its column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NumberError {
    /// It is not a number of this kind.
    Form,
    /// It is too large or too small.
    Range,
}

/// Parses an entire token of any length as an integer. `1.0` and `1e3` count as integers.
pub(crate) fn whole(token: &[u8]) -> Result<i128, NumberError> {
    if number_end(token, 0) != Some(token.len()) {
        return Err(NumberError::Form);
    }
    scaled(token, 0)
}

/// Parses an entire token (already checked against JSON's grammar), times 10^`scale`, as an integer.
pub(crate) fn scaled(token: &[u8], scale: i32) -> Result<i128, NumberError> {
    let (mantissa, exponent) = match token.iter().position(|b| matches!(b, b'e' | b'E')) {
        Some(e) => {
            let text = std::str::from_utf8(&token[e + 1..]).map_err(|_| NumberError::Form)?;
            (&token[..e], text.parse::<i32>().map_err(|_| NumberError::Range)?)
        }
        None => (token, 0),
    };
    let point = mantissa.iter().position(|b| *b == b'.');
    let places = point.map_or(0, |p| mantissa.len() - p - 1);
    let places = i32::try_from(places).map_err(|_| NumberError::Range)?;
    let mut shift = scale.saturating_add(exponent).saturating_sub(places);
    let mut value = 0i128;
    let negative = mantissa.first() == Some(&b'-');
    let digits: Vec<i128> =
        mantissa.iter().filter(|b| b.is_ascii_digit()).map(|b| i128::from(b - b'0')).collect();
    let zeros = digits.iter().rev().take_while(|d| **d == 0).count();
    let all_zero = zeros == digits.len();
    // Trailing zeros are folded into the shift.
    let kept = &digits[..digits.len() - zeros];
    shift = shift.saturating_add(i32::try_from(zeros).map_err(|_| NumberError::Range)?);
    for d in kept {
        value = value.checked_mul(10).and_then(|v| v.checked_add(*d)).ok_or(NumberError::Range)?;
    }
    if all_zero {
        return Ok(0);
    }
    if shift < 0 {
        return Err(NumberError::Form);
    }
    for _ in 0..shift.min(64) {
        value = value.checked_mul(10).ok_or(NumberError::Range)?;
    }
    Ok(if negative { -value } else { value })
}

/// Parses floats that are not in JSON's grammar.
#[cold]
pub(crate) fn rare_float(value: &[u8]) -> Option<f64> {
    match spelled(value) {
        Some(token) => float(&token, 0).map(|(number, _)| number),
        None => not_finite(value),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn integers() {
        assert_eq!(integer(b"0,", 0), Some((0, 1)));
        assert_eq!(integer(b"-12}", 0), Some((-12, 3)));
        assert_eq!(integer(b"123456789012345678", 0), Some((123_456_789_012_345_678, 18)));
        for bad in ["", "-", "01", "1.5", "1e3", "x", "1234567890123456789"] {
            assert_eq!(integer(bad.as_bytes(), 0), None, "{bad}");
        }
        assert_eq!(whole(b"9223372036854775808"), Ok(1 << 63));
        assert_eq!(whole(b"1.50e1"), Ok(15));
        assert_eq!(whole(b"-100e-2"), Ok(-1));
        assert_eq!(whole(b"1.5"), Err(NumberError::Form));
        assert_eq!(whole(b"1e99"), Err(NumberError::Range));
        assert_eq!(whole(b"1.e1"), Err(NumberError::Form));
        assert_eq!(scaled(b"12.345", 3), Ok(12_345));
    }

    #[test]
    fn floats_refuse_what_json_refuses() {
        for bad in ["", "-", ".5", "1.", "01.5", "1e", "1e+", "nan", "1e999"] {
            assert_eq!(float(bad.as_bytes(), 0), None, "{bad}");
        }
        for lossy in [
            "16806794462673941505",
            "9007199254740993",
            "-123456789012345678901234567890",
            "12345678901234567.89",
            "1234567890123456.78",
            "0.3333333333333333333333",
            "1.2345678901234567891e3",
        ] {
            assert_eq!(float(lossy.as_bytes(), 0), None, "{lossy}");
        }
        assert_eq!(float(b"123456789012345680000", 0).map(|f| f.0), Some(1.2345678901234568e20));
        assert_eq!(float(b"9007199254740994", 0).map(|f| f.0), Some(9007199254740994.0));
        for (whole, value) in [
            ("0.30000000000000004", 0.1 + 0.2),
            ("0.10000000000000000555", 0.1),
            ("52.520006599999995", 52.520006599999995),
            ("1.50000000000000000000", 1.5),
            ("123456789012345.67", 123456789012345.67),
            ("5.684341886080802e-14", 5.684341886080802e-14),
            ("0.00000012345678901234566", 1.2345678901234566e-7),
        ] {
            assert_eq!(float(whole.as_bytes(), 0), Some((value, whole.len())), "{whole}");
        }
        assert_eq!(float(b"-0", 0).map(|f| f.0.to_bits()), Some((-0f64).to_bits()));
    }

    #[test]
    fn numbers_as_people_spell_them() {
        let cases =
            [(".5", Some("0.5")), ("-.5e3", Some("-0.5e3")), ("5.", Some("5.0")), ("+1.5", Some("1.5"))];
        for (text, wanted) in cases.into_iter().chain([("7", Some("7")), ("1e3", Some("1e3"))]) {
            assert_eq!(spelled(text.as_bytes()).as_deref(), wanted.map(str::as_bytes), "{text}");
        }
        for none in ["+7", "007", "01.5", ".", "-", "", "1.5.2", "1,5", "+-1.5", "1.5x", ".e5"] {
            assert_eq!(spelled(none.as_bytes()), None, "{none}");
        }
        assert_eq!(not_finite(b"-Inf"), Some(f64::NEG_INFINITY));
        assert!(not_finite(b"NaN").is_some_and(f64::is_nan));
        assert_eq!(not_finite(b"info"), None);
    }

    #[test]
    fn single_precision_keeps_what_it_says() {
        assert_eq!(single(b"0.1", 0.1), Some(f64::from(0.1f32)));
        assert_eq!(single(b"1e300", 1e300), None);
        assert_eq!(single(b"1e-60", 1e-60), None);
        assert_eq!((float(b"1e-400", 0), float(b"0.0e-400", 0)), (None, Some((0.0, 8))));
        assert_eq!(single(b"16777217", 16_777_217.0), None);
        assert_eq!(single(b"16777216", 16_777_216.0), Some(16_777_216.0));
    }

    proptest! {
        #[test]
        fn integers_come_back(v in -999_999_999_999_999_999i64..=999_999_999_999_999_999, tail in "[,} ]{0,12}") {
            let text = format!("{v}{tail}");
            prop_assert_eq!(integer(text.as_bytes(), 0), Some((v, text.len() - tail.len())));
        }

        #[test]
        fn what_is_printed_of_a_float_comes_back(v in any::<f64>().prop_filter("finite", |v| v.is_finite()), digits in 16usize..22) {
            let plain = if (1e-9..1e17).contains(&v.abs()) { format!("{v}") } else { format!("{v:e}") };
            for text in [plain, format!("{v:e}"), format!("{v:.digits$e}")] {
                prop_assert_eq!(float(text.as_bytes(), 0), Some((v, text.len())), "{}", text);
            }
        }

        #[test]
        fn floats_are_rounded_as_the_standard_library_does(v in "-?(0|[1-9][0-9]{0,22})(\\.[0-9]{1,25})?([eE][+-]?[0-9]{1,2})?", tail in "[,} ]{0,12}") {
            let text = format!("{v}{tail}");
            let Some((ours, end)) = float(text.as_bytes(), 0) else {
                // A number that a double cannot hold.
                let near = v.parse::<f64>().expect("a number");
                let wanted = significant(v.as_bytes());
                // Trailing zeros of an integer count too.
                let whole = !v.contains(['.', 'e', 'E']);
                let found = if whole { format!("{near:.0}") } else { format!("{near:.*e}", wanted.len().max(1) - 1) };
                prop_assert!(wanted.len() > 15 && significant(found.as_bytes()) != wanted, "{v}");
                return Ok(());
            };
            prop_assert_eq!(end, v.len());
            prop_assert_eq!(ours.to_bits(), v.parse::<f64>().expect("a number").to_bits());
            prop_assert_eq!(number_end(text.as_bytes(), 0), Some(v.len()));
        }
    }
}
