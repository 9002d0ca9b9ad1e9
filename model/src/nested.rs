//! Nesting limits, and support for JSON nested deeper than the JSON library's recursion limit.
//!
//! JSON passed between components goes through [`to_json`] and [`from_json`], which share one limit. A type
//! nested [`MAX_LEVELS`] deep takes three times as many JSON levels, plus those of the enclosing document.

use std::collections::HashSet;

use arrow_schema::{DataType, Schema};
use serde::Serialize;
use serde::de::{DeserializeOwned, Error as _};
use serde_json::{Error as JsonError, Map, Value};

use crate::{Error, Result, codes};

/// Maximum nesting depth of lists, objects and maps in a column. A number has depth 0, a list of numbers 1.
pub const MAX_LEVELS: usize = 64;

/// Maximum bracket depth of a document that is written or read here.
pub const MAX_BRACKETS: usize = 1024;

/// Documents up to this depth are parsed directly by the library, which is recursive.
const LIBRARY: usize = 100;

/// Stack size for recursing through the deepest document.
const STACK: usize = 64 << 20;

/// The nesting depth of lists, objects and maps in a type.
pub fn levels(kind: &DataType) -> usize {
    match kind {
        DataType::List(item)
        | DataType::LargeList(item)
        | DataType::ListView(item)
        | DataType::LargeListView(item)
        | DataType::FixedSizeList(item, _) => 1 + levels(item.data_type()),
        // A map's entries do not count as a separate level.
        DataType::Map(pairs, _) => levels(pairs.data_type()),
        DataType::Struct(fields) => 1 + fields.iter().map(|f| levels(f.data_type())).max().unwrap_or(0),
        DataType::Union(fields, _) => {
            1 + fields.iter().map(|(_, f)| levels(f.data_type())).max().unwrap_or(0)
        }
        DataType::Dictionary(_, value) => levels(value),
        DataType::RunEndEncoded(_, values) => levels(values.data_type()),
        _ => 0,
    }
}

/// Describes the column that nests deeper than [`MAX_LEVELS`], if any.
pub fn too_deep(schema: &Schema) -> Option<String> {
    let deep = schema.fields().iter().map(|f| (f.name(), levels(f.data_type())));
    let (name, found) = deep.into_iter().find(|(_, levels)| *levels > MAX_LEVELS)?;
    Some(format!(
        "`{name}` nests lists and objects {found} levels deep; the limit for a column is {MAX_LEVELS}"
    ))
}

/// Serializes a value so that [`from_json`] can read it.
///
/// # Errors
/// `not-json` if the value has no JSON representation, `too-deep` if it nests deeper than [`MAX_BRACKETS`].
pub fn to_json(what: &str, value: &impl Serialize) -> Result<Vec<u8>> {
    let bytes = serde_json::to_vec(value).map_err(|e| {
        Error::runtime(codes::NOT_JSON, format!("a {what} cannot be written as JSON")).because(e)
    })?;
    match brackets(&bytes) {
        deep if deep > MAX_BRACKETS => {
            let why =
                format!("a {what} would nest {deep} levels of JSON; at most {MAX_BRACKETS} can be read back");
            Err(Error::bad_input(codes::TOO_DEEP, why).help("nest lists, objects and conditions less deeply"))
        }
        _ => Ok(bytes),
    }
}

/// Reads a JSON document that may nest as deep as [`MAX_BRACKETS`].
///
/// # Errors
/// If it is not valid JSON, nests deeper, or does not match `T`.
pub fn from_json<T: DeserializeOwned + Send>(bytes: &[u8]) -> Result<T, JsonError> {
    match brackets(bytes) {
        ..=LIBRARY => serde_json::from_slice(bytes),
        deep if deep > MAX_BRACKETS => {
            let why = format!("it nests {deep} levels deep; at most {MAX_BRACKETS} can be read");
            Err(JsonError::custom(why))
        }
        _ => std::thread::scope(|scope| {
            let read = || T::deserialize(tree(bytes)?);
            let reader = std::thread::Builder::new().name("deep-json".to_owned()).stack_size(STACK);
            let read = reader.spawn_scoped(scope, read).map_err(JsonError::io)?.join();
            read.unwrap_or_else(|_| Err(JsonError::custom("its reader has stopped")))
        }),
    }
}

/// The maximum bracket depth of a JSON text, ignoring strings.
pub fn brackets(bytes: &[u8]) -> usize {
    let (mut now, mut most) = (0usize, 0);
    let mut at = 0;
    while let Some(byte) = bytes.get(at) {
        match byte {
            b'"' => at = string_end(bytes, at),
            b'{' | b'[' => {
                now += 1;
                most = most.max(now);
            }
            b'}' | b']' => now = now.saturating_sub(1),
            _ => {}
        }
        at += 1;
    }
    most
}

/// The index of the quote that closes the string starting at `at`, or the end of the text.
fn string_end(bytes: &[u8], mut at: usize) -> usize {
    at += 1;
    while let Some(ahead) = bytes.get(at..).and_then(|rest| memchr::memchr2(b'"', b'\\', rest)) {
        if bytes[at + ahead] == b'"' {
            return at + ahead;
        }
        at += ahead + 2;
    }
    bytes.len()
}

/// Finds a duplicate object key in a JSON text, whose value would be ambiguous. Checks only the keys that
/// `wanted` accepts and those nested in their values.
pub fn repeated_key(text: &str, wanted: impl Fn(&str) -> bool) -> Option<String> {
    let bytes = text.as_bytes();
    // For each open bracket, the keys seen so far; `None` for an array.
    let mut open: Vec<Option<HashSet<String>>> = Vec::new();
    let (mut at, mut key_next, mut skips) = (0, false, false);
    while let Some(byte) = bytes.get(at) {
        match byte {
            b'{' => open.push(Some(HashSet::new())),
            b'[' => open.push(None),
            b'}' | b']' => drop(open.pop()),
            b'"' => {
                let end = string_end(bytes, at);
                let outermost = open.len() == 1;
                if let (true, Some(Some(keys)), Some(quoted)) =
                    (key_next, open.last_mut(), text.get(at..=end))
                {
                    let key: String = serde_json::from_str(quoted).ok()?;
                    skips = if outermost { !wanted(&key) } else { skips };
                    if !skips && !keys.insert(key.clone()) {
                        return Some(key);
                    }
                }
                at = end;
            }
            _ => {}
        }
        key_next = matches!(byte, b'{' | b',') || key_next && byte.is_ascii_whitespace();
        at += 1;
    }
    None
}

/// An array or object that is still being parsed.
enum Open {
    List(Vec<Value>),
    /// With the key whose value comes next.
    Object(Map<String, Value>, Option<String>),
}

impl Open {
    fn take(&mut self, value: Value) -> Result<(), JsonError> {
        match (self, value) {
            (Open::List(items), value) => items.push(value),
            (Open::Object(_, name @ None), Value::String(text)) => *name = Some(text),
            (Open::Object(members, name @ Some(_)), value) => {
                members.insert(name.take().unwrap_or_default(), value);
            }
            (Open::Object(_, None), _) => return Err(JsonError::custom("a member has no name")),
        }
        Ok(())
    }
}

/// Parses a document without recursion. Only for output of [`to_json`]: commas and colons are not validated.
fn tree(bytes: &[u8]) -> Result<Value, JsonError> {
    let mut open: Vec<Open> = Vec::new();
    let mut at = 0;
    while let Some(byte) = bytes.get(at) {
        let start = at;
        at += 1;
        let whole = match byte {
            b'{' => {
                open.push(Open::Object(Map::new(), None));
                continue;
            }
            b'[' => {
                open.push(Open::List(Vec::new()));
                continue;
            }
            b'}' | b']' => match (open.pop(), byte) {
                (Some(Open::List(items)), b']') => Value::Array(items),
                (Some(Open::Object(members, None)), b'}') => Value::Object(members),
                _ => return Err(JsonError::custom(format!("unmatched bracket at byte {start}"))),
            },
            b',' | b':' | b' ' | b'\t' | b'\r' | b'\n' => continue,
            b'"' => {
                at = (string_end(bytes, start) + 1).min(bytes.len());
                serde_json::from_slice(&bytes[start..at])?
            }
            _ => {
                let ends = |b: &u8| {
                    matches!(b, b',' | b':' | b'}' | b']' | b'{' | b'[' | b'"' | b' ' | b'\t' | b'\r' | b'\n')
                };
                at = bytes[start..].iter().position(ends).map_or(bytes.len(), |length| start + length);
                serde_json::from_slice(&bytes[start..at])?
            }
        };
        match open.last_mut() {
            Some(around) => around.take(whole)?,
            None if bytes[at..].trim_ascii().is_empty() => return Ok(whole),
            None => return Err(JsonError::custom(format!("trailing data at byte {at}"))),
        }
    }
    Err(JsonError::custom("it ends too soon"))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow_schema::Field;

    use super::*;

    fn nested(levels: usize) -> DataType {
        let around = |inner: DataType, level: usize| match level % 2 {
            0 => DataType::Struct(vec![Field::new("a \"}] b", inner, true)].into()),
            _ => DataType::List(Arc::new(Field::new("item", inner, true))),
        };
        (0..levels).fold(DataType::Float64, around)
    }

    #[test]
    fn a_key_that_stands_twice_is_found() {
        let found = |text: &str| repeated_key(text, |key| key != "free");
        assert_eq!(found(r#"{"a":1,"b":{"a":2},"free":1,"free":{"x":1,"x":2}}"#), None);
        assert_eq!(found(r#"{"a": "a", "b": ["a", "a"], "c": "\"a\":"}"#), None);
        assert_eq!(found(r#"{"a":1, "\u0061":2}"#).as_deref(), Some("a"));
        assert_eq!(found(r#"{"a":[{"x":1}, {"x":1, "x":2}]}"#).as_deref(), Some("x"));
        assert_eq!(found(r#"{"a":{"a" "#), None);
    }

    #[test]
    fn a_schema_of_any_allowed_depth_is_read_as_it_was_written() {
        // The last one is what released versions have written: 126 objects within a record.
        for deep in [0, 1, 33, 40, 41, MAX_LEVELS, MAX_LEVELS + 1, 126] {
            let schema = Schema::new(vec![
                Field::new("c", nested(deep), true),
                Field::new("d", DataType::Utf8, false),
            ]);
            let written = to_json("schema", &schema).unwrap();
            assert_eq!(from_json::<Schema>(&written).unwrap(), schema, "{deep} levels");
            assert_eq!(too_deep(&schema).is_some(), deep > MAX_LEVELS, "{deep} levels");
        }
    }

    #[test]
    fn what_is_written_is_read_at_the_limit_and_refused_behind_it() {
        let nest = |levels: usize| {
            // Dropping the tree is recursive too, but it is shallow enough for that.
            (0..levels).fold(
                serde_json::json!({"t": "a\\\"}", "n": -1.5e300, "u": u64::MAX, "e": [], "x": null}),
                |inner, level| match level % 2 {
                    0 => Value::Array(vec![Value::Bool(true), inner]),
                    _ => Value::Object(Map::from_iter([("k\n".to_owned(), inner)])),
                },
            )
        };
        for levels in [LIBRARY - 2, LIBRARY - 1, LIBRARY, 127, 128, 129, MAX_BRACKETS - 2] {
            let value = nest(levels);
            let written = to_json("value", &value).unwrap();
            assert!(from_json::<Value>(&written).unwrap() == value, "{levels} levels");
        }
        let error = to_json("value", &nest(MAX_BRACKETS - 1)).unwrap_err();
        assert_eq!(
            (error.code(), error.message()),
            ("too-deep", "a value would nest 1025 levels of JSON; at most 1024 can be read back")
        );
        let error = from_json::<Value>(&serde_json::to_vec(&nest(MAX_BRACKETS - 1)).unwrap()).unwrap_err();
        assert!(error.to_string().contains("1024 can be read"), "{error}");
    }

    #[test]
    fn damage_is_an_error_at_any_depth() {
        let whole = format!("{}1{}", "[".repeat(200), "]".repeat(200));
        for bad in [
            &whole[..300],
            &format!("{whole}]"),
            &format!("{whole} 2"),
            &whole.replace('1', "1x"),
            &whole.replace('1', "\""),
        ] {
            assert!(from_json::<Value>(bad.as_bytes()).is_err(), "{bad}");
        }
        let member = format!("{}{{1:2}}{}", "[".repeat(200), "]".repeat(200));
        assert!(from_json::<Value>(member.as_bytes()).is_err());
    }
}
