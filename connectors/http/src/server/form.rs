//! Converts a URL-encoded form to a JSON object.

use std::collections::BTreeMap;

use arrow::datatypes::{DataType, FieldRef};
use conveyor_model::{Error, Result};
use hyper::HeaderMap;
use hyper::header::CONTENT_TYPE;
use percent_encoding::percent_decode;
use serde_json::Value;

use crate::{charset, codes};

/// Bounds the memory for a form of tiny fields.
const MOST_FIELDS: usize = 10_000;

pub(super) fn is_form(headers: &HeaderMap) -> bool {
    let media = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()?.split(';').next());
    media.is_some_and(|media| media.trim().eq_ignore_ascii_case("application/x-www-form-urlencoded"))
}

/// The form as an object. A repeated field becomes a list, and an empty one null unless its column is text.
/// Fails with `BadInput` if it is not a form of text, or has too many fields.
pub(super) fn to_json(headers: &HeaderMap, body: &[u8], columns: &[FieldRef]) -> Result<Value> {
    // `curl -d` declares a form unless it is told otherwise.
    if matches!(body.trim_ascii_start().first(), Some(b'{' | b'[')) {
        return Err(Error::bad_input(
            codes::HTTP_MEDIA_TYPE,
            "the body is declared as a form, but looks like JSON",
        )
        .help("send `Content-Type: application/json`"));
    }
    let mut pairs = Vec::new();
    for (count, pair) in body.split(|byte| *byte == b'&').filter(|pair| !pair.is_empty()).enumerate() {
        if count == MOST_FIELDS {
            return Err(Error::bad_input(
                codes::HTTP_TOO_LARGE,
                format!("the form has over {MOST_FIELDS} fields"),
            )
            .help("send JSON instead"));
        }
        let mut parts = pair.splitn(2, |byte| *byte == b'=');
        let mut next = || decode(headers, parts.next().unwrap_or_default());
        pairs.push((next()?, next()?));
    }
    Ok(object(pairs, columns))
}

/// Unless they are columns themselves, `tags[]` and `tags[0]` are items of a list column, and `user[name]` is a member of a struct.
fn object(pairs: Vec<(String, String)>, columns: &[FieldRef]) -> Value {
    let kind =
        |name: &str| columns.iter().find(|column| column.name() == name).map(|column| column.data_type());
    let mut fields: BTreeMap<String, Vec<Value>> = BTreeMap::new();
    let mut structs = BTreeMap::new();
    for (name, value) in pairs {
        let parts = name.split_once('[').filter(|_| kind(&name).is_none());
        match parts.and_then(|(outer, rest)| Some((outer, kind(outer)?, rest.split_once(']')?))) {
            Some((outer, DataType::List(_), (index, "")))
                if index.bytes().all(|byte| byte.is_ascii_digit()) =>
            {
                fields.entry(outer.to_owned()).or_default().push(value.into());
            }
            Some((outer, DataType::Struct(members), (inner, rest))) => {
                let (pairs, _) = structs.entry(outer.to_owned()).or_insert((Vec::new(), members));
                pairs.push((format!("{inner}{rest}"), value));
            }
            _ => fields.entry(name).or_default().push(value.into()),
        }
    }
    let member = |(name, mut values): (String, Vec<Value>)| {
        let value = match (kind(&name), &mut values[..]) {
            (Some(kind), [one]) if !kind.is_string() && *one == "" => Value::Null,
            (kind, [one]) if !matches!(kind, Some(DataType::List(_))) => one.take(),
            _ => Value::Array(values),
        };
        (name, value)
    };
    let structs = structs.into_iter().map(|(name, (pairs, members))| (name, object(pairs, members)));
    Value::Object(fields.into_iter().map(member).chain(structs).collect())
}

fn decode(headers: &HeaderMap, text: &[u8]) -> Result<String> {
    let spaced: Vec<u8> = text.iter().map(|byte| if *byte == b'+' { b' ' } else { *byte }).collect();
    String::from_utf8(charset::to_utf8(headers, percent_decode(&spaced).collect())?.into()).map_err(|_| {
        Error::bad_input(codes::HTTP_BODY, "a field of the form is not valid UTF-8")
            .help("send UTF-8, or name the `charset` in `Content-Type`")
    })
}

#[cfg(test)]
mod tests {
    use arrow::datatypes::Field;
    use serde_json::json;

    use super::*;

    #[test]
    fn names_with_brackets_fill_lists_and_structs() {
        let text = |name: &str| Field::new(name, DataType::Utf8, true);
        let tags = Field::new_list("tags", text("item"), true);
        let user = Field::new_struct("user", vec![text("name"), tags.clone()], true);
        let columns = [tags, user, text("user[id]")].map(FieldRef::new);
        let body = b"tags[]=a&tags%5B%5D=b&user[name]=c&user[tags][0]=d&user[id]=e&other[]=f";
        assert_eq!(
            to_json(&HeaderMap::new(), body, &columns).unwrap(),
            json!({"tags": ["a", "b"], "user": {"name": "c", "tags": ["d"]}, "user[id]": "e", "other[]": "f"})
        );
    }
}
