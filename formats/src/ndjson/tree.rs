//! A JSON tree that keeps every digit of numbers and rejects duplicate keys.

use std::fmt::{self, Display, Write as _};

use crate::codes;
use crate::text::number::{NOT_FINITE, number_end};
use crate::text::scan::{MAX_DEPTH, string_end, unescape, value_end};
use crate::text::write::shown;

/// A value.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Json {
    Null,
    Bool(bool),
    /// The number's original text, or one of Python's words for non-finite floats.
    Number(Box<str>),
    Text(Box<str>),
    List(Vec<Json>),
    Object(Vec<(Box<str>, Json)>),
}

/// Why a text is not a valid value.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct ParseError {
    pub(crate) code: &'static str,
    pub(crate) why: String,
}

impl ParseError {
    fn syntax(why: impl Into<String>) -> Self {
        Self { code: codes::JSON_SYNTAX, why: why.into() }
    }
}

/// Error code for records with a duplicate key.
pub(crate) const TWICE: &str = codes::JSON_KEY_TWICE;

/// A member of a record.
pub(crate) struct JsonField<'a> {
    pub(crate) name: Box<str>,
    /// `None` if this member makes the record a dead letter whenever its column is projected.
    pub(crate) value: Option<Json>,
    /// Its original text.
    pub(crate) raw: &'a [u8],
}

impl Json {
    /// Parses a whole text as one value.
    pub(crate) fn parse(text: &[u8]) -> Result<Self, ParseError> {
        let (value, end) = read(text, gap(text, 0), 0)?;
        match gap(text, end) {
            end if end == text.len() => Ok(value),
            end => Err(ParseError::syntax(format!("{} follows the value", shown(&text[end..])))),
        }
    }

    /// A record's members, including those with invalid values; `None` if it is not an object.
    pub(crate) fn members(text: &[u8]) -> Option<Vec<JsonField<'_>>> {
        let mut at = gap(text, 0);
        let mut members: Vec<JsonField> = Vec::new();
        let mut names = std::collections::HashSet::new();
        if text.get(at) != Some(&b'{') {
            return None;
        }
        at = gap(text, at + 1);
        while text.get(at) != Some(&b'}') || !members.is_empty() {
            let (name, value) = key(text, at).ok()?;
            let end = value_end(text, value).ok()?;
            let raw = &text[value..end];
            let first = names.insert(name.clone());
            members.push(JsonField { name, value: Json::parse(raw).ok().filter(|_| first), raw });
            at = gap(text, end);
            match text.get(at)? {
                b',' => at = gap(text, at + 1),
                b'}' => break,
                _ => return None,
            }
        }
        (gap(text, at + 1) == text.len()).then_some(members)
    }
}

/// The first non-whitespace byte from `at`, or the end of the text.
fn gap(text: &[u8], at: usize) -> usize {
    let rest = text.get(at..).unwrap_or_default();
    rest.iter().position(|b| !matches!(b, b' ' | b'\t' | b'\r' | b'\n')).map_or(text.len(), |n| at + n)
}

fn read(text: &[u8], at: usize, depth: usize) -> Result<(Json, usize), ParseError> {
    if depth > MAX_DEPTH {
        return Err(ParseError { code: codes::JSON_DEPTH, why: format!("it nests deeper than {MAX_DEPTH}") });
    }
    match text.get(at) {
        Some(b'"') => string(text, at).map(|(text, end)| (Json::Text(text), end)),
        Some(b'[') => list(text, at, depth),
        Some(b'{') => object(text, at, depth),
        Some(_) => word(text, at),
        None => Err(ParseError::syntax("it ends too soon")),
    }
}

/// A number, `true`, `false` or `null`.
fn word(text: &[u8], at: usize) -> Result<(Json, usize), ParseError> {
    let end = value_end(text, at).map_err(|_| ParseError::syntax("a value is missing"))?;
    let token = &text[at..end];
    let value = match token {
        b"null" => Json::Null,
        b"true" => Json::Bool(true),
        b"false" => Json::Bool(false),
        _ if number_end(token, 0) == Some(token.len())
            || NOT_FINITE.iter().any(|(word, _)| *word == token) =>
        {
            Json::Number(String::from_utf8_lossy(token).into())
        }
        _ => return Err(ParseError::syntax(format!("{} is not JSON", shown(token)))),
    };
    Ok((value, end))
}

fn string(text: &[u8], at: usize) -> Result<(Box<str>, usize), ParseError> {
    let end = string_end(text, at + 1).map_err(|_| ParseError::syntax("a string is not terminated"))?;
    let raw = &text[at + 1..end.at];
    let bytes = if end.escaped {
        let mut plain = Vec::with_capacity(raw.len());
        unescape(raw, &mut plain)
            .map_err(|(_, bad)| ParseError { code: bad.code(), why: bad.text().to_owned() })?;
        plain
    } else {
        raw.to_vec()
    };
    let utf8 = String::from_utf8(bytes);
    let utf8 =
        utf8.map_err(|_| ParseError { code: codes::INVALID_UTF8, why: "a string is not UTF-8".to_owned() })?;
    Ok((utf8.into(), end.at + 1))
}

fn list(text: &[u8], at: usize, depth: usize) -> Result<(Json, usize), ParseError> {
    let mut items = Vec::new();
    let mut at = gap(text, at + 1);
    if text.get(at) == Some(&b']') {
        return Ok((Json::List(items), at + 1));
    }
    loop {
        let (item, end) = read(text, at, depth + 1)?;
        items.push(item);
        at = gap(text, end);
        match text.get(at) {
            Some(b',') => at = gap(text, at + 1),
            Some(b']') => return Ok((Json::List(items), at + 1)),
            _ => return Err(ParseError::syntax("expected `,` or `]`")),
        }
    }
}

/// A key and where its value begins.
fn key(text: &[u8], at: usize) -> Result<(Box<str>, usize), ParseError> {
    if text.get(at) != Some(&b'"') {
        return Err(ParseError::syntax("expected a key"));
    }
    let (name, end) = string(text, at)?;
    let colon = gap(text, end);
    if text.get(colon) != Some(&b':') {
        return Err(ParseError::syntax("expected `:`"));
    }
    Ok((name, gap(text, colon + 1)))
}

fn object(text: &[u8], at: usize, depth: usize) -> Result<(Json, usize), ParseError> {
    let mut members = Vec::new();
    let mut at = gap(text, at + 1);
    if text.get(at) == Some(&b'}') {
        return Ok((Json::Object(members), at + 1));
    }
    loop {
        let (name, start) = key(text, at)?;
        let (value, end) = read(text, start, depth + 1)?;
        members.push((name, value));
        at = gap(text, end);
        match text.get(at) {
            Some(b',') => at = gap(text, at + 1),
            Some(b'}') => break,
            _ => return Err(ParseError::syntax("expected `,` or `}`")),
        }
    }
    let mut names: Vec<&str> = members.iter().map(|(name, _)| &**name).collect();
    names.sort_unstable();
    match names.windows(2).find(|pair| pair[0] == pair[1]) {
        Some(pair) => {
            let why = format!("the key {} appears twice in an object", shown(pair[0].as_bytes()));
            Err(ParseError { code: TWICE, why })
        }
        None => Ok((Json::Object(members), at + 1)),
    }
}

/// Formats as compact JSON.
impl Display for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let quoted = |text: &str| serde_json::Value::from(text).to_string();
        match self {
            Json::Null => f.write_str("null"),
            Json::Bool(value) => write!(f, "{value}"),
            Json::Number(number) => f.write_str(number),
            Json::Text(text) => f.write_str(&quoted(text)),
            Json::List(items) => {
                f.write_char('[')?;
                for (at, item) in items.iter().enumerate() {
                    write!(f, "{}{item}", if at == 0 { "" } else { "," })?;
                }
                f.write_char(']')
            }
            Json::Object(members) => {
                f.write_char('{')?;
                for (at, (name, value)) in members.iter().enumerate() {
                    write!(f, "{}{}:{value}", if at == 0 { "" } else { "," }, quoted(name))?;
                }
                f.write_char('}')
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_read_is_written_alike() {
        for text in [
            r#"{"a":[1,-0,1.50,1e400,12345678901234567890123],"b":{"":null},"c":{},"d":[],"e":"x\"\n𝄞"}"#,
            "NaN",
            "-Infinity",
            "true",
        ] {
            assert_eq!(Json::parse(text.as_bytes()).map(|v| v.to_string()), Ok(text.to_owned()));
        }
        let spaced = Json::parse(b" [ 1 ,\n{ \"a\\u0062\" : null } ] ").map(|v| v.to_string());
        assert_eq!(spaced, Ok(r#"[1,{"ab":null}]"#.to_owned()));
    }

    #[test]
    fn what_is_no_json_has_a_code() {
        for (text, code) in [
            ("01", "json-syntax"),
            ("True", "json-syntax"),
            ("[1,]", "json-syntax"),
            ("{\"a\":1,}", "json-syntax"),
            ("1 2", "json-syntax"),
            ("", "json-syntax"),
            ("\"\\ud800\"", "invalid-utf8"),
            ("[{\"a\":1,\"b\":2,\"\\u0061\":3}]", TWICE),
            (&"[".repeat(99), "json-depth"),
        ] {
            assert_eq!(Json::parse(text.as_bytes()).map_err(|e| e.code), Err(code), "{text}");
        }
    }

    #[test]
    fn members_are_seen_whatever_their_values_are() {
        let found = |text: &str| {
            let members = Json::members(text.as_bytes())?;
            let member = |m: JsonField| format!("{}={:?}", m.name, m.value.map(|v| v.to_string()));
            Some(members.into_iter().map(member).collect::<Vec<_>>().join(" "))
        };
        assert_eq!(
            found(r#"{"a":01067,"b" : True, "c":[1,2]}"#).as_deref(),
            Some(r#"a=None b=None c=Some("[1,2]")"#)
        );
        assert_eq!(found(r#"{"a":1,"a":2}"#).as_deref(), Some(r#"a=Some("1") a=None"#));
        assert_eq!(found("{ }").as_deref(), Some(""));
        for none in ["[1]", "{\"a\":1", "{\"a\":1} x", "{\"a\":1,}", "{a:1}", "", "{\"a\":1 2}"] {
            assert_eq!(found(none), None, "{none}");
        }
    }
}
