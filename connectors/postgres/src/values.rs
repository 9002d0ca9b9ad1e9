//! Converts Arrow values to the server's text input, detecting those that it would silently round.

use std::fmt::Write as _;

use arrow::array::{Array, ArrayRef, AsArray, StringViewArray, StringViewBuilder};
use arrow::compute::cast;
use arrow::datatypes::DataType;
use arrow::util::display::{ArrayFormatter, DurationFormat, FormatOptions};
use conveyor_formats::exceeds_float;
use conveyor_formats::ndjson;
use conveyor_model::Result;

use super::rows::broken;
use super::types::{Builtin, Type};

/// Formats values for a column of type `to`; null if the column would alter one, or it has no text form.
pub(super) fn texts(array: &ArrayRef, to: Type) -> Result<StringViewArray> {
    use DataType::*;
    let converted = |kind: &DataType| cast(array, kind).map_err(broken);
    let texts = match (array.data_type(), to.element()) {
        (Dictionary(_, values), _) => return texts(&converted(values)?, to),
        (List(item) | LargeList(item) | FixedSizeList(item, _), Some(element)) => {
            return arrays(&converted(&List(item.clone()))?, to, element);
        }
        (nested, _) if nested.is_nested() => return ndjson::texts(array),
        (Null | Utf8 | LargeUtf8 | Utf8View, _) => converted(&Utf8View)?.as_string_view().clone(),
        (Binary | LargeBinary | BinaryView | FixedSizeBinary(_), _) => formatted(array, "\\x", to)?,
        (Timestamp(unit, Some(_)), _) => {
            formatted(&converted(&Timestamp(*unit, Some("+00:00".into())))?, "", to)?
        }
        _ => formatted(array, "", to)?,
    };
    let kind = to.builtin();
    let is_kept = |text: &&str| !is_rounded(text, &kind, to);
    if texts.iter().flatten().all(|text| is_kept(&text)) {
        return Ok(texts);
    }
    Ok(texts.iter().map(|text| text.filter(is_kept)).collect())
}

/// Builds a column from the output of `write` for each non-null value.
fn build(array: &dyn Array, mut write: impl FnMut(usize, &mut String) -> Option<()>) -> StringViewArray {
    let (mut texts, mut text) = (StringViewBuilder::with_capacity(array.len()), String::new());
    for row in 0..array.len() {
        text.clear();
        let written = array.is_valid(row) && write(row, &mut text).is_some();
        texts.append_option(written.then_some(&text));
    }
    texts.finish()
}

fn formatted(array: &ArrayRef, prefix: &str, to: Type) -> Result<StringViewArray> {
    let options = FormatOptions::new().with_duration_format(DurationFormat::Pretty);
    let formatter = ArrayFormatter::try_new(array, &options).map_err(broken)?;
    let whole = matches!(to.builtin(), Builtin::INT2 | Builtin::INT4 | Builtin::INT8)
        && !array.data_type().is_integer();
    Ok(build(array, |row, text| {
        text.push_str(prefix);
        formatter.value(row).write(text).ok()?;
        // The server takes `3` for an integer, but not `3.0`.
        if whole && let Some(digits) = text.trim_end_matches('0').strip_suffix('.') {
            text.truncate(digits.len());
        }
        Some(())
    }))
}

fn arrays(array: &ArrayRef, to: Type, element: Type) -> Result<StringViewArray> {
    let lists = array.as_list::<i32>();
    let deeper = matches!(lists.value_type(), DataType::List(_));
    let items = texts(lists.values(), if deeper { to } else { element })?;
    let nulls = lists.values().logical_nulls();
    Ok(build(lists, |row, text| {
        text.push('{');
        for at in lists.offsets()[row] as usize..lists.offsets()[row + 1] as usize {
            match items.is_valid(at).then(|| items.value(at)) {
                None if nulls.as_ref().is_some_and(|nulls| nulls.is_null(at)) => text.push_str("NULL"),
                None => return None,
                Some(item) if deeper => text.push_str(item),
                Some(item) if item.contains(['\\', '"']) => {
                    write!(text, "\"{}\"", item.replace('\\', "\\\\").replace('"', "\\\"")).ok()?;
                }
                Some(item) => write!(text, "\"{item}\"").ok()?,
            }
            text.push(',');
        }
        text.truncate(text.trim_end_matches(',').len());
        text.push('}');
        Some(())
    }))
}

/// Whether the server would accept the text but drop digits, a time or a zone. It rejects bad text itself.
fn is_rounded(text: &str, kind: &Builtin, to: Type) -> bool {
    let after_date = || text.get(10..).filter(|_| text.as_bytes()[4] == b'-').unwrap_or_default();
    let counts = |text: &str| text.bytes().any(|byte| (b'1'..=b'9').contains(&byte));
    let too_fine = || {
        let fraction =
            text.split_once(':').and_then(|(_, rest)| rest.split_once('.')).map_or("", |(_, rest)| rest);
        let digits = fraction.split(|c: char| !c.is_ascii_digit()).next().unwrap_or_default();
        digits.trim_end_matches('0').len() > usize::try_from(to.modifier).unwrap_or(6)
    };
    match *kind {
        Builtin::NUMERIC => to.digits().zip(scale(text)).is_some_and(|((_, most), needed)| needed > most),
        Builtin::FLOAT4 => text.parse::<f64>().is_ok_and(|wide| {
            let narrow = wide as f32;
            narrow.is_finite()
                && f64::from(narrow) != wide
                && zmij::Buffer::new().format_finite(narrow).parse() != Ok(wide)
        }),
        Builtin::FLOAT8 => text.len() > 15 && exceeds_float(text.as_bytes()),
        Builtin::MONEY => scale(text).is_some_and(|needed| needed > 2),
        Builtin::DATE => {
            let hour =
                text.find(':').map(|at| text[..at].trim_end_matches(|c: char| c.is_ascii_digit()).len());
            counts(after_date()) || hour.is_some_and(|at| counts(&text[at..]))
        }
        Builtin::TIMESTAMP => {
            too_fine() || after_date().split_once(['+', '-']).is_some_and(|(_, zone)| counts(zone))
        }
        Builtin::TIME => too_fine() || !after_date().is_empty(),
        Builtin::TIMESTAMPTZ => too_fine(),
        _ => false,
    }
}

/// Fraction digits that a number needs: 2 for `1.250`, -2 for `300`. `None` for zero and non-numbers.
fn scale(text: &str) -> Option<i32> {
    let text = text.trim().trim_start_matches(['+', '-']);
    let (digits, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    digits.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.').then_some(())?;
    let point = digits.find('.').unwrap_or(digits.len()) as i32;
    let last = digits.rfind(|c| !matches!(c, '0' | '.'))? as i32;
    (last - point + i32::from(last < point)).checked_sub(exponent.parse().ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_server_would_round_is_found() {
        let cents = (10 << 16 | 2) + 4;
        for (kind, modifier, kept, rounded) in [
            (Builtin::NUMERIC, cents, "-1.250", "1.251"),
            (Builtin::NUMERIC, cents, "1.234e1", "1e-3"),
            (Builtin::FLOAT4, -1, "0.1", "0.123456789"),
            (Builtin::FLOAT8, -1, "9007199254740992", "9007199254740993"),
            (Builtin::FLOAT8, -1, "0.30000000000000004", "123456789012345678.91"),
            (Builtin::MONEY, -1, "1.010", "1.005"),
            (Builtin::DATE, -1, "2024-01-02T00:00:00Z", "2024-01-02T00:00:01Z"),
            (Builtin::DATE, -1, "3/4/24 00:00", "3/4/24 10:00"),
            (Builtin::TIMESTAMP, -1, "2024-01-02 03:04:05+00", "2024-01-02 03:04:05+02"),
            (Builtin::TIMESTAMPTZ, 0, "2024-01-02T03:04:05.000Z", "2024-01-02T03:04:05.5Z"),
            (Builtin::TIME, -1, "03:04:05.123456000", "03:04:05.1234567"),
        ] {
            let to = Type { oid: kind.oid(), modifier };
            assert!(!is_rounded(kept, &kind, to), "{kept}");
            assert!(is_rounded(rounded, &kind, to), "{rounded}");
        }
    }
}
