//! Extracts parts of JSON documents as raw text, so that numbers keep every digit.

use std::collections::BTreeMap;
use std::fmt;

use arrow::datatypes::FieldRef;
use conveyor_formats::ndjson::{JsonSplitter, is_list};
use conveyor_model::{Error, Result};
use serde::Deserializer as _;
use serde::de::{IgnoredAny, MapAccess, Visitor};
use serde_json::value::{RawValue, to_raw_value};

use crate::{codes, invalid};

/// The byte order mark.
pub(super) const MARK: &[u8] = b"\xEF\xBB\xBF";

/// How deep to search for records in a body that has none at the top level.
const ENVELOPE_DEPTH: usize = 2;
/// Common names for an API's list of records. An empty list can be recognized only by its name.
const USUAL_NAMES: [&str; 7] = ["data", "items", "records", "results", "rows", "value", "values"];

/// The members of an object, not parsed.
pub(super) type Members<'a> = BTreeMap<String, &'a RawValue>;

/// The value at `place`: a member name, or an RFC 6901 path of names and list indices.
pub(super) fn find<'a>(document: &'a [u8], place: &str) -> Option<&'a [u8]> {
    let document = document.strip_prefix(MARK).unwrap_or(document);
    let Some(path) = place.strip_prefix('/') else { return member(document, place) };
    path.split('/')
        .try_fold(document, |value, name| member(value, &name.replace("~1", "/").replace("~0", "~")))
}

/// A request's body with the JSON `value` at an RFC 6901 path. Missing objects are added.
/// Fails with `BadInput` if the path leads into a scalar, or beyond the end of a list.
pub(super) fn set(body: &str, path: &str, value: &str) -> Result<String> {
    let names: Vec<_> =
        path.split('/').skip(1).map(|name| name.replace("~1", "/").replace("~0", "~")).collect();
    replaced(body.trim(), &names, value).map(|body| body.get().to_owned()).ok_or_else(|| {
        invalid(format!("`body` has no place `{path}`"))
            .help("in `param`, name a member of an object, or an existing item of a list")
    })
}

fn replaced(old: &str, path: &[String], value: &str) -> Option<Box<RawValue>> {
    let Some((name, path)) = path.split_first() else { return serde_json::from_str(value).ok() };
    if let Ok(mut items) = serde_json::from_str::<Vec<Box<RawValue>>>(old) {
        let item = items.get_mut(name.parse::<usize>().ok()?)?;
        *item = replaced(item.get(), path, value)?;
        return to_raw_value(&items).ok();
    }
    let mut all = serde_json::from_str::<Option<Members>>(old).ok()?.unwrap_or_default();
    let new = replaced(all.get(name).map_or("null", |old| old.get()), path, value)?;
    all.insert(name.clone(), &new);
    to_raw_value(&all).ok()
}

/// The string or number at `place`, as text. An empty string gives `None`.
pub(super) fn scalar(document: &[u8], place: &str) -> Option<String> {
    text(find(document, place)?)
}

/// A string or number as text. An empty string gives `None`.
pub(super) fn text(value: &[u8]) -> Option<String> {
    match value.first()? {
        b'"' => serde_json::from_slice(value).ok().filter(|text: &String| !text.is_empty()),
        b'-' | b'0'..=b'9' => String::from_utf8(value.to_vec()).ok(),
        _ => None,
    }
}

/// The members of a value, if it is an object.
pub(super) fn members(value: &[u8]) -> Option<Members<'_>> {
    serde_json::from_slice(value.strip_prefix(MARK).unwrap_or(value)).ok()
}

/// The items of a value; none unless it is a list.
pub(super) fn items(value: &[u8]) -> Vec<&[u8]> {
    let items: Vec<&RawValue> = serde_json::from_slice(value).unwrap_or_default();
    items.into_iter().map(|item| item.get().as_bytes()).collect()
}

/// The items of a list, or else the documents that follow each other in a text; none unless it is JSON.
pub(super) fn values(text: &[u8]) -> Vec<&[u8]> {
    if text.starts_with(b"[") {
        return items(text);
    }
    let all = serde_json::Deserializer::from_slice(text).into_iter::<&RawValue>();
    all.map(|one| Some(one.ok()?.get().as_bytes())).collect::<Option<_>>().unwrap_or_default()
}

/// The path of a member of the value at `path`.
pub(super) fn below(path: &str, name: &str) -> String {
    format!("{path}/{}", name.replace('~', "~0").replace('/', "~1"))
}

/// Only the letters and digits, in lower case: `has_more`, `has-more` and `hasMore` become equal.
pub(super) fn plain_name(name: &str) -> String {
    name.chars().filter(char::is_ascii_alphanumeric).map(|c| c.to_ascii_lowercase()).collect()
}

/// A document's records, one per line.
/// Fails with `BadInput` if it is not JSON, or has nothing at `records`.
pub(super) fn lines(document: &[u8], records: Option<&str>) -> Result<Vec<u8>> {
    let document = document.strip_prefix(MARK).unwrap_or(document).trim_ascii();
    if document.is_empty() {
        return Ok(Vec::new());
    }
    let checked = if records.is_some() || is_list(document) == Some(true) {
        serde_json::from_slice::<IgnoredAny>(document).map(drop)
    } else {
        serde_json::Deserializer::from_slice(document)
            .into_iter::<IgnoredAny>()
            .try_for_each(|one| one.map(drop))
    };
    checked.map_err(|e| {
        Error::bad_input(codes::HTTP_BODY, "the body is not JSON")
            .because(e)
            .help("check `Content-Type`, or the setting `format`")
    })?;
    let found = match records {
        None => document,
        Some(place) => find(document, place).ok_or_else(|| {
            Error::bad_input(codes::HTTP_BODY, format!("the body has nothing at `{place}`"))
                .help("name a member of the body, or a path such as `/data/items`")
        })?,
    };
    let mut lines = if found == b"null" { Vec::new() } else { found.to_vec() };
    JsonSplitter::default().rewrite(&mut lines);
    Ok(lines)
}

/// The non-blank lines, trimmed.
pub(super) fn records(lines: &[u8]) -> impl Iterator<Item = &[u8]> {
    lines.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii).filter(|line| !line.is_empty())
}

/// Rejects an object that has none of the columns and seems to wrap records: it would give one row of nulls.
///
/// # Errors
/// `BadInput`, with the path to the records.
pub(super) fn refuse_envelope(object: &[u8], columns: &[FieldRef]) -> Result<()> {
    let Ok(members) = serde_json::from_slice::<Members>(object) else { return Ok(()) };
    if columns.is_empty() || columns.iter().any(|column| members.contains_key(column.name())) {
        return Ok(());
    }
    let Some(place) = place_of_records(&members, columns, ENVELOPE_DEPTH) else { return Ok(()) };
    Err(Error::bad_input(
        codes::HTTP_BODY,
        format!("the body has none of the columns; its records seem to be at `{place}`"),
    )
    .help(format!("set `records: {place}`")))
}

/// The path to the first record, list of records, or empty list of a usual name.
fn place_of_records(members: &Members, columns: &[FieldRef], depth: usize) -> Option<String> {
    // A single shared name, such as `id`, is weak evidence.
    let is_record = |record: &Members| {
        columns.iter().filter(|column| record.contains_key(column.name())).count() >= columns.len().min(2)
    };
    members.iter().find_map(|(name, value)| {
        let here = || below("", name);
        let Some(items) = value.get().strip_prefix('[') else {
            let inner: Members = serde_json::from_str(value.get()).ok()?;
            if is_record(&inner) {
                return Some(here());
            }
            return place_of_records(&inner, columns, depth.checked_sub(1)?).map(|rest| here() + &rest);
        };
        if items.trim_start() == "]" {
            return USUAL_NAMES.contains(&name.as_str()).then(here);
        }
        let first = serde_json::Deserializer::from_str(items).into_iter::<Members>().next()?.ok()?;
        is_record(&first).then(here)
    })
}

fn member<'a>(object: &'a [u8], name: &str) -> Option<&'a [u8]> {
    if object.trim_ascii_start().starts_with(b"[") {
        let index: usize = name.parse().ok()?;
        return items(object).get(index).copied();
    }
    serde_json::Deserializer::from_slice(object).deserialize_map(FieldPicker(name)).ok()?
}

/// Walks over an object and keeps one member.
struct FieldPicker<'n>(&'n str);

impl<'a> Visitor<'a> for FieldPicker<'_> {
    type Value = Option<&'a [u8]>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<M: MapAccess<'a>>(self, mut members: M) -> Result<Self::Value, M::Error> {
        let mut found = None;
        while let Some(name) = members.next_key::<&RawValue>()? {
            let quoted = name.get();
            let is_wanted = quoted.get(1..quoted.len() - 1) == Some(self.0)
                || quoted.contains('\\')
                    && serde_json::from_str::<String>(quoted).is_ok_and(|name| name == self.0);
            if is_wanted {
                found = Some(members.next_value::<&RawValue>()?.get().as_bytes());
            } else {
                members.next_value::<IgnoredAny>()?;
            }
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_found_by_name_or_path_and_keep_their_digits() {
        let document = br#"{"a.b": "x\u0079", "a": {"b\/c": 123456789012345678901234567890.10}, "n": null}"#;
        assert_eq!(scalar(document, "a.b").unwrap(), "xy");
        assert_eq!(scalar(document, "/a/b~1c").unwrap(), "123456789012345678901234567890.10");
        assert_eq!(
            [scalar(document, "n"), scalar(document, "/n/x"), scalar(document, "z")],
            [None, None, None]
        );
    }

    #[test]
    fn a_value_is_set_without_changing_others() {
        let body = r#"{"a":[{"n":1.10}],"v":null}"#;
        assert_eq!(set(body, "/v/x~1y", "[1]").unwrap(), r#"{"a":[{"n":1.10}],"v":{"x/y":[1]}}"#);
        assert_eq!(set(body, "/a/0/m", "2").unwrap(), r#"{"a":[{"m":2,"n":1.10}],"v":null}"#);
        assert!(set(body, "/a/1", "2").is_err() && set(body, "/a/0/n/x", "2").is_err());
    }

    #[test]
    fn a_path_may_have_list_indices() {
        let document = br#" [{"0": "head"}, [{"id": 1}, {"id": 2}]]"#;
        assert_eq!(scalar(document, "/1/1/id").unwrap(), "2");
        assert_eq!(scalar(document, "/0/0").unwrap(), "head");
        assert_eq!([find(document, "/2"), find(document, "/id")], [None, None]);
        assert_eq!(records(&lines(document, Some("/1")).unwrap()).count(), 2);
    }

    #[test]
    fn a_document_is_taken_whole_or_not_at_all() {
        let count =
            |text: &str, place| lines(text.as_bytes(), place).ok().map(|lines| records(&lines).count());
        assert_eq!(count("[{\"a\":\n1}, {}]", None), Some(2));
        assert_eq!(count("{}\n{}{}", None), Some(3));
        assert_eq!(count(r#"{"d": null}"#, Some("d")), Some(0));
        for (text, place) in
            [("[{}, {", None), ("[{}]{}", None), ("{}", Some("d")), (r#"{"d":[]}{"d":[{}]}"#, Some("d"))]
        {
            assert_eq!(count(text, place), None, "{text}");
        }
    }
}
