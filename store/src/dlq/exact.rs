//! Checks that a row which a user wrote as JSON was read exactly. Arrow's reader cuts off what does not fit a type.

use arrow::array::{RecordBatch, StringBuilder};
use arrow_schema::DataType;
use conveyor_model::{Error, Result, nested};
use serde_json::Value;

use super::{json, json_types};
use crate::codes;

/// The first column whose value in `text` is not that in `row`, which [`super::retype`] has read from it.
///
/// # Errors
/// If `text` is not JSON.
pub fn inexact_column(text: &str, row: &RecordBatch) -> Result<Option<String>> {
    let parse = |text: &str| {
        nested::from_json::<Value>(quote_long_numbers(text).as_bytes())
            .map_err(|e| Error::bad_input(codes::NOT_JSON, "a corrected row is not valid JSON").because(e))
    };
    let mut written = StringBuilder::new();
    json::append_rows(row, &mut written)?;
    let (given, read) = (parse(text)?, parse(written.finish().value(0))?);
    let found = row.schema_ref().fields().iter().find(|field| {
        !is_same(&given[field.name()], &read[field.name()], &json_types::plain(field.data_type()))
    });
    Ok(found.map(|field| field.name().clone()))
}

/// Turns the numbers of a JSON text that a parser might round into strings.
pub fn quote_long_numbers(mut text: &str) -> String {
    let (mut out, mut in_string, mut escaped) = (String::with_capacity(text.len()), false, false);
    while let Some(next) = text.chars().next() {
        let length = match next {
            '-' | '0'..='9' if !in_string => {
                text.find(|c: char| !c.is_ascii_digit() && !"+-.eE".contains(c)).unwrap_or(text.len())
            }
            _ => next.len_utf8(),
        };
        let token = &text[..length];
        let quote = if length > f64::DIGITS as usize && token.parse::<i64>().is_err() { "\"" } else { "" };
        out.extend([quote, token, quote]);
        in_string ^= next == '"' && !escaped;
        escaped = next == '\\' && !escaped;
        text = &text[length..];
    }
    out
}

fn is_same(given: &Value, read: &Value, kind: &DataType) -> bool {
    use DataType::{FixedSizeList, LargeList, LargeListView, List, ListView, Map, Struct};
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    match (given, kind) {
        _ if given == read => true,
        (_, Struct(fields)) => {
            fields.iter().all(|f| is_same(&given[f.name()], &read[f.name()], f.data_type()))
        }
        (
            Value::Array(items),
            List(of) | LargeList(of) | ListView(of) | LargeListView(of) | FixedSizeList(of, _),
        ) => items.iter().enumerate().all(|(at, item)| is_same(item, &read[at], of.data_type())),
        (Value::Object(entries), Map(of, _)) => matches!(of.data_type(), Struct(pair)
            if entries.iter().all(|(key, value)| is_same(value, &read[key], pair[1].data_type()))),
        // A float is the nearest one, as in a source, but must not overflow.
        _ if kind.is_floating() => digits(&text(given)).is_empty() || !text(read).contains("inf"),
        _ if kind.is_numeric() => digits(&text(given)) == digits(&text(read)),
        (Value::Number(units), _) => units.as_f64().is_some_and(|units| units.fract() == 0.0),
        (Value::String(given), _) if kind.is_temporal() => is_same_time(given, &text(read), kind),
        _ => true,
    }
}

/// The significant digits of a number.
fn digits(number: &str) -> String {
    let all: String =
        number.chars().take_while(|c| !"eE".contains(*c)).filter(char::is_ascii_digit).collect();
    all.trim_matches('0').to_owned()
}

/// Whether a time has kept its time of day, its fraction and its zone.
fn is_same_time(given: &str, read: &str, kind: &DataType) -> bool {
    let fraction = |time: &str| {
        let all: String =
            time.chars().skip_while(|c| *c != '.').skip(1).take_while(char::is_ascii_digit).collect();
        all.trim_end_matches('0').to_owned()
    };
    let clock = given.get("yyyy-mm-ddT".len()..).unwrap_or_default();
    match kind {
        DataType::Date32 => digits(clock).is_empty(),
        DataType::Timestamp(_, None)
            if clock.contains(|c: char| !c.is_ascii_digit() && !":.".contains(c)) =>
        {
            false
        }
        _ => fraction(given) == fraction(read),
    }
}

#[cfg(test)]
mod tests {
    use arrow_schema::{Field, Schema, TimeUnit};

    use super::*;
    use crate::dlq::schema::{ROW_JSON, ROW_SCHEMA};

    fn is_exact(kind: &DataType, value: &str) -> bool {
        let schema = serde_json::to_string(&Schema::new(vec![Field::new("v", kind.clone(), true)])).unwrap();
        let text = format!(r#"{{"v": {value}}}"#);
        let columns =
            [(ROW_SCHEMA, &schema), (ROW_JSON, &text)].map(|(name, v)| (name, json::repeated(Some(v), 1)));
        let row = json::retype(&RecordBatch::try_from_iter(columns).unwrap());
        row.is_ok_and(|row| inexact_column(&text, &row.unwrap()).unwrap().is_none())
    }

    #[test]
    fn a_value_that_its_type_would_change_is_found() {
        let time = |zone: Option<&str>| DataType::Timestamp(TimeUnit::Millisecond, zone.map(Into::into));
        for (kind, exact, inexact) in [
            (DataType::Int64, "30.0", "3.5"),
            (DataType::Int64, "1e3", "9007199254740993.0"),
            (DataType::UInt64, "18446744073709551615", "-0.5"),
            (DataType::Decimal128(38, 2), "123456789012345678901234.5", "1.000000000000000000001"),
            (DataType::Float32, "0.1234567891", "1e39"),
            (DataType::new_list(DataType::Int32, true), "[1.0, null]", "[1, 2.5]"),
            (DataType::Date32, r#""2024-02-29""#, r#""2024-02-29T10:00:00""#),
            (time(Some("+00:00")), r#""2024-02-29 10:00:00.5+02:00""#, r#""2024-02-29T10:00:00.5001Z""#),
            (time(None), r#""2024-02-29 10:00:00""#, r#""2024-02-29T10:00:00+02:00""#),
            (DataType::Utf8, r#""\\\" 1.000000000000000000001""#, "1"),
        ] {
            assert!(is_exact(&kind, exact) && !is_exact(&kind, inexact), "{kind}: {exact}, {inexact}");
        }
    }
}
