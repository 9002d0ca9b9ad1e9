//! Partition specs and their transforms.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::types::Type;
use super::value::Value;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Spec {
    pub(crate) spec_id: i32,
    pub(crate) fields: Vec<PartitionField>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct PartitionField {
    pub(crate) source_id: i32,
    pub(crate) field_id: i32,
    pub(crate) name: String,
    pub(crate) transform: Transform,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub(crate) enum Transform {
    Identity,
    Bucket(i32),
    Truncate(i32),
    Year,
    Month,
    Day,
    Hour,
    Void,
    Other(String),
}

const NAMES: [(&str, Transform); 6] = [
    ("identity", Transform::Identity),
    ("year", Transform::Year),
    ("month", Transform::Month),
    ("day", Transform::Day),
    ("hour", Transform::Hour),
    ("void", Transform::Void),
];

impl From<String> for Transform {
    fn from(text: String) -> Self {
        let number = |name: &str| {
            let digits = text.strip_prefix(name)?.strip_prefix('[')?.strip_suffix(']')?;
            digits.parse().ok().filter(|number| *number > 0)
        };
        let named = NAMES.into_iter().find(|(name, _)| *name == text).map(|(_, transform)| transform);
        let known = named.or(number("bucket").map(Self::Bucket)).or(number("truncate").map(Self::Truncate));
        known.unwrap_or(Self::Other(text))
    }
}

impl From<Transform> for String {
    fn from(transform: Transform) -> Self {
        transform.to_string()
    }
}

impl fmt::Display for Transform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bucket(count) => write!(f, "bucket[{count}]"),
            Self::Truncate(width) => write!(f, "truncate[{width}]"),
            Self::Other(text) => f.write_str(text),
            _ => f.write_str(NAMES.iter().find(|(_, known)| known == self).map_or("", |(name, _)| name)),
        }
    }
}

impl Transform {
    /// The type of its results; `None` if it does not take this one.
    pub(crate) fn result(&self, source: &Type) -> Option<Type> {
        use Type::{Binary, Boolean, Date, Decimal, Double, Float, Int, Long, Other, Timestamp, Unknown};
        Some(match (self, source) {
            (_, Other(_) | Unknown) => return None,
            _ if !source.members().is_empty() => return None,
            (Self::Identity | Self::Void, _) => source.clone(),
            (Self::Bucket(_), Boolean | Float | Double) => return None,
            (Self::Truncate(_), Int | Long | Decimal(..) | Type::String | Binary) => source.clone(),
            (Self::Bucket(_), _) | (Self::Year | Self::Month, Date | Timestamp { .. }) => Int,
            (Self::Hour, Timestamp { .. }) => Int,
            (Self::Day, Date | Timestamp { .. }) => Date,
            _ => return None,
        })
    }

    /// The source's type must have a [`Self::result`].
    pub(crate) fn apply(&self, value: Value, source: &Type) -> Value {
        let micros = |time: i64| match source {
            Type::Timestamp { nanos: true, .. } => time.div_euclid(1000),
            _ => time,
        };
        let days =
            |time: i64| if *source == Type::Date { time } else { micros(time).div_euclid(86_400_000_000) };
        let bucket =
            |bytes: &[u8], count: i32| Value::Int(((murmur3(bytes) as i32 & i32::MAX) % count).into());
        match (self, value) {
            (Self::Identity, value) => value,
            (Self::Void, _) | (_, Value::Null) => Value::Null,
            (Self::Bucket(count), Value::Int(number)) => bucket(&micros(number).to_le_bytes(), *count),
            (Self::Bucket(count), value) => bucket(&value.to_bytes(source), *count),
            // The least values wrap around, as in the reference implementation.
            (Self::Truncate(width), Value::Int(number)) => {
                let floor = number.wrapping_sub(number.rem_euclid((*width).into()));
                Value::Int(if *source == Type::Int { (floor as i32).into() } else { floor })
            }
            (Self::Truncate(width), Value::Decimal(number)) => {
                Value::Decimal(number - number.rem_euclid((*width).into()))
            }
            (Self::Truncate(width), Value::Bytes(mut bytes)) => {
                let mut starts =
                    (0..bytes.len()).filter(|at| *source == Type::Binary || bytes[*at] & 0xc0 != 0x80);
                let end = starts.nth(*width as usize).unwrap_or(bytes.len());
                bytes.truncate(end);
                Value::Bytes(bytes)
            }
            (Self::Year, Value::Int(time)) => Value::Int(months(days(time)).div_euclid(12)),
            (Self::Month, Value::Int(time)) => Value::Int(months(days(time))),
            (Self::Day, Value::Int(time)) => Value::Int(days(time)),
            (Self::Hour, Value::Int(time)) => Value::Int(micros(time).div_euclid(3_600_000_000)),
            (_, value) => unreachable!("{self} does not take {value:?}"),
        }
    }
}

/// Whole months since 1970. It counts in cycles of 400 years that begin on 1 March, so that a leap day ends its year.
fn months(days: i64) -> i64 {
    let since_year_0 = days + 719_468;
    let (cycles, day) = (since_year_0.div_euclid(146_097), since_year_0.rem_euclid(146_097));
    let year = (day - day / 1460 + day / 36_524 - day / 146_096) / 365;
    let day_of_year = day - (365 * year + year / 4 - year / 100);
    (400 * cycles + year - 1970) * 12 + (5 * day_of_year + 2) / 153 + 2
}

/// MurmurHash3 for x86 with 32 bits, and the seed 0.
fn murmur3(bytes: &[u8]) -> u32 {
    let scramble = |word: u32| word.wrapping_mul(0xcc9e_2d51).rotate_left(15).wrapping_mul(0x1b87_3593);
    let (words, tail) = bytes.as_chunks::<4>();
    let mut hash = words.iter().fold(0_u32, |hash, word| {
        (hash ^ scramble(u32::from_le_bytes(*word))).rotate_left(13).wrapping_mul(5).wrapping_add(0xe654_6b64)
    });
    hash ^=
        scramble(tail.iter().rev().fold(0, |word, byte| word << 8 | u32::from(*byte))) ^ bytes.len() as u32;
    hash = (hash ^ hash >> 16).wrapping_mul(0x85eb_ca6b);
    hash = (hash ^ hash >> 13).wrapping_mul(0xc2b2_ae35);
    hash ^ hash >> 16
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_are_those_of_the_specification() {
        assert_eq!(murmur3(&34_i64.to_le_bytes()), 2_017_239_379);
        assert_eq!(murmur3(b"iceberg"), 1_210_000_089);
        assert_eq!(murmur3(&Value::Decimal(1420).to_bytes(&Type::Decimal(4, 2))) as i32, -500_754_589);
    }

    #[test]
    fn times_and_numbers_are_floored() {
        assert_eq!([-32, -31, -1, 0, 30, 31, 789, 790].map(months), [-2, -1, -1, 0, 0, 1, 25, 26]);
        let time = Type::Timestamp { zoned: true, nanos: true };
        for transform in [Transform::Year, Transform::Month, Transform::Day, Transform::Hour] {
            assert_eq!(transform.apply(Value::Int(-1), &time), Value::Int(-1));
        }
        assert_eq!(Transform::Truncate(10).apply(Value::Int(-1), &Type::Int), Value::Int(-10));
        assert_eq!(
            Transform::Truncate(2).apply(Value::Bytes("é😀x".into()), &Type::String),
            Value::Bytes("é😀".into())
        );
    }
}
