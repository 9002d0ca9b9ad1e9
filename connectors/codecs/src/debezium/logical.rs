//! The logical types of Debezium and Kafka Connect: their column types, and their values as ordinary JSON.

use std::borrow::Cow;

use arrow::datatypes::{DataType, Field, TimeUnit};
use arrow::temporal_conversions::{date32_to_datetime, timestamp_s_to_datetime};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conveyor_connector_sdk::settings::Settings;
use conveyor_model::types::MEANING;
use serde_json::Value;
use serde_json::value::RawValue;

use super::PRECISION;
use crate::avro::word;
use crate::decimal;

/// What an event without a schema does not say about a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Settings)]
pub enum Encoding {
    /// Milliseconds.
    Millis,
    /// Microseconds.
    Micros,
    /// Nanoseconds.
    Nanos,
    /// Bytes as Base64.
    Base64,
}

/// How a value is written. Times have the number of digits that their unit gives a second.
pub(super) enum Logical {
    Plain,
    Date,
    Time(u32),
    Timestamp(u32),
    Duration(u32),
    /// A time whose unit is not known.
    Unitless,
    /// With its scale, if it is written as bytes alone.
    Decimal(Option<i64>),
    List(Box<Logical>),
}

impl Logical {
    /// The column for a field of a Connect schema.
    pub(super) fn of(schema: &Value) -> (Field, Self) {
        use DataType as T;
        let name = schema["name"].as_str().unwrap_or_default();
        let packages = ["io.debezium.time.", "io.debezium.data.", "org.apache.kafka.connect.data."];
        let name = packages.iter().find_map(|package| name.strip_prefix(package)).unwrap_or_default();
        let (name, digits, unit) = match (name.strip_prefix("Micro"), name.strip_prefix("Nano")) {
            (Some(name), _) => (name, 6, TimeUnit::Microsecond),
            (_, Some(name)) => (name, 9, TimeUnit::Nanosecond),
            _ => (name, 3, TimeUnit::Microsecond),
        };
        let number = |name| schema["parameters"][name].as_str().and_then(|text| text.parse::<i64>().ok());
        let (kind, logical) = match (name, word(schema)) {
            ("Date" | "IsoDate", _) => (T::Date32, Self::Date),
            ("Time" | "IsoTime", _) => (T::Time64(unit), Self::Time(digits)),
            ("Timestamp" | "IsoTimestamp", _) => (T::Timestamp(unit, None), Self::Timestamp(digits)),
            ("ZonedTimestamp", _) => (T::Timestamp(unit, Some("UTC".into())), Self::Plain),
            ("Duration", _) => (T::Utf8View, Self::Duration(digits)),
            ("Decimal" | "VariableScaleDecimal", _) => match (number(PRECISION), number("scale")) {
                (Some(all @ 1..=38), Some(scale)) if (0..=all).contains(&scale) => {
                    (T::Decimal128(all as u8, scale as i8), Self::Decimal(Some(scale)))
                }
                (_, scale) => (T::Utf8View, Self::Decimal(scale)),
            },
            (_, "array") => {
                let (item, logical) = Self::of(&schema["items"]);
                (T::new_list(item.data_type().clone(), true), Self::List(Box::new(logical)))
            }
            (_, "boolean") => (T::Boolean, Self::Plain),
            (_, "int8" | "int16") => (T::Int16, Self::Plain),
            (_, "int32") => (T::Int32, Self::Plain),
            (_, "int64") => (T::Int64, Self::Plain),
            (_, "float") => (T::Float32, Self::Plain),
            (_, "double") => (T::Float64, Self::Plain),
            (_, "bytes") => (T::BinaryView, Self::Plain),
            _ => (T::Utf8View, Self::Plain),
        };
        let meaning = matches!(name, "Uuid" | "Json").then(|| (MEANING.to_owned(), name.to_lowercase()));
        let field = Field::new(schema["field"].as_str().unwrap_or_default(), kind, true);
        (field.with_metadata(meaning.into_iter().collect()), logical)
    }

    /// For events without a schema. `None` if a column of this type cannot have the encoding.
    pub(super) fn declared(kind: &DataType, encoding: Option<Encoding>) -> Option<Self> {
        let digits = || match encoding? {
            Encoding::Millis => Some(3),
            Encoding::Micros => Some(6),
            Encoding::Nanos => Some(9),
            Encoding::Base64 => None,
        };
        Some(match (kind, encoding) {
            (DataType::List(item), _) => Self::List(Box::new(Self::declared(item.data_type(), encoding)?)),
            (DataType::Date32, None) => Self::Date,
            (DataType::Time64(_) | DataType::Timestamp(..), None) => Self::Unitless,
            (DataType::Time64(_), _) => Self::Time(digits()?),
            (DataType::Timestamp(..), _) => Self::Timestamp(digits()?),
            (DataType::Decimal128(..), None) => Self::Decimal(None),
            (DataType::Decimal128(_, scale), Some(Encoding::Base64)) => Self::Decimal(Some((*scale).into())),
            (_, None) => Self::Plain,
            _ => return None,
        })
    }

    /// Rewrites a JSON value. What is not in the encoded form is left to the column's type.
    pub(super) fn plain<'a>(&self, json: &'a str) -> Result<Cow<'a, str>, String> {
        let quoted = |text: String| Cow::Owned(format!("\"{text}\""));
        let endless = |number: i64| if number < 0 { "-infinity" } else { "infinity" }.to_owned();
        Ok(match (self, json.parse::<i64>()) {
            (Self::Date, Ok(days)) => {
                let day = i32::try_from(days).ok().and_then(date32_to_datetime);
                quoted(day.map_or_else(|| endless(days), |day| day.date().to_string()))
            }
            (Self::Timestamp(digits), Ok(number)) => {
                let (second, width) = (10_i64.pow(*digits), *digits as usize);
                let time = timestamp_s_to_datetime(number.div_euclid(second));
                quoted(time.map_or_else(
                    || endless(number),
                    |time| format!("{time:?}.{:0width$}", number.rem_euclid(second)),
                ))
            }
            (Self::Time(digits), Ok(number)) => {
                let (second, width, sign) =
                    (10_u64.pow(*digits), *digits as usize, if number < 0 { "-" } else { "" });
                let (all, rest) = (number.unsigned_abs() / second, number.unsigned_abs() % second);
                quoted(format!("{sign}{:02}:{:02}:{:02}.{rest:0width$}", all / 3600, all / 60 % 60, all % 60))
            }
            (Self::Duration(digits), Ok(number)) => {
                quoted(format!("PT{}S", decimal::text(&number.to_be_bytes(), (*digits).into())?))
            }
            (Self::Date | Self::Time(_) | Self::Timestamp(_), _) => json.replace("Z\"", "\"").into(),
            (Self::Unitless, Ok(_)) => {
                return Err("the event has no schema that gives the number's unit; set it under `encodings`"
                    .to_owned());
            }
            (Self::Decimal(scale), _)
                if json.starts_with('{') || (scale.is_some() && json.starts_with('"')) =>
            {
                let value: Value = serde_json::from_str(json).map_err(|e| e.to_string())?;
                let bytes =
                    value.get("value").unwrap_or(&value).as_str().and_then(|text| STANDARD.decode(text).ok());
                let (bytes, scale) =
                    bytes.zip(value["scale"].as_i64().or(*scale)).ok_or("it is not a decimal in base64")?;
                decimal::text(&bytes, scale)?.into()
            }
            (Self::List(item), _) if json.starts_with('[') => {
                let all: Vec<&RawValue> = serde_json::from_str(json).map_err(|e| e.to_string())?;
                let all = all.iter().map(|one| item.plain(one.get())).collect::<Result<Vec<_>, _>>()?;
                format!("[{}]", all.join(",")).into()
            }
            _ => json.into(),
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn values_before_1970_and_below_zero_keep_their_meaning() {
        for (name, written, read) in [
            ("time.Date", "-1", "\"1969-12-31\""),
            ("time.Timestamp", "-1", "\"1969-12-31T23:59:59.999\""),
            ("time.NanoTimestamp", "1", "\"1970-01-01T00:00:00.000000001\""),
            ("time.MicroTimestamp", "9223372036825200000", "\"infinity\""),
            ("time.MicroTime", "-90061000001", "\"-25:01:01.000001\""),
            ("time.MicroDuration", "-1500000", "\"PT-1.500000S\""),
            ("time.IsoDate", "\"2026-03-01Z\"", "\"2026-03-01\""),
            ("data.VariableScaleDecimal", r#"{"scale":3,"value":"/w=="}"#, "-0.001"),
            ("data.VariableScaleDecimal", "null", "null"),
        ] {
            assert_eq!(
                Logical::of(&json!({"name": format!("io.debezium.{name}")})).1.plain(written).unwrap(),
                read
            );
        }
        for number in [0, 127, 128, -128, -129, i128::MIN, i128::MAX] {
            assert_eq!(decimal::text(&decimal::bytes(number), 0).unwrap(), number.to_string());
        }
    }
}
