//! Paths into JSON text. Values stay text, so that numbers keep every digit.

use std::fmt;

use serde::Deserializer as _;
use serde::de::{MapAccess, Visitor};
use serde_json::value::RawValue;

/// Most steps of a path; each reads the value that it enters.
const MAX_STEPS: usize = 128;

pub(super) enum Step {
    Key(String),
    /// From 0; a negative one counts from the end.
    Index(i64),
    /// A key in an object, an index in an array.
    Either(String),
}

/// Reads `$.a[0]."b.c"` or the pointer `/a/0`; any other text is one key. `None` if it is malformed.
pub(super) fn parse(path: &str) -> Option<Vec<Step>> {
    if let Some(pointer) = path.strip_prefix('/') {
        let steps = pointer.split('/').map(|part| Step::Either(part.replace("~1", "/").replace("~0", "~")));
        return (steps.clone().count() <= MAX_STEPS).then(|| steps.collect());
    }
    let Some(mut rest) =
        path.strip_prefix('$').filter(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
    else {
        return Some(vec![Step::Key(path.to_owned())]);
    };
    let mut steps = Vec::new();
    while !rest.is_empty() && steps.len() < MAX_STEPS {
        let part;
        if let Some(index) = rest.strip_prefix('[') {
            (part, rest) = index.split_once(']')?;
            steps.push(Step::Index(part.replacen("#-", "-", 1).parse().ok()?));
        } else if let Some(quoted) = rest.strip_prefix(".\"") {
            (part, rest) = quoted.split_once('"')?;
            steps.push(Step::Key(part.to_owned()));
        } else {
            let key = rest.strip_prefix('.')?;
            (part, rest) = key.split_at(key.find(['.', '[']).unwrap_or(key.len()));
            steps.push((!matches!(part, "" | "*" | "**")).then(|| Step::Key(part.to_owned()))?);
        }
    }
    rest.is_empty().then_some(steps)
}

/// The value at a path. The whole text must be valid. Of equal keys the first counts.
pub(super) fn find<'a>(json: &'a str, path: &[Step]) -> serde_json::Result<Option<&'a str>> {
    let mut value = serde_json::from_str::<&RawValue>(json)?.get();
    for step in path {
        let found = match step {
            Step::Index(index) => element(value, Some(*index))?,
            Step::Either(index) if value.starts_with('[') => element(value, index.parse().ok())?,
            Step::Key(key) | Step::Either(key) => {
                members(value)?.into_iter().find(|one| one.0 == *key).map(|one| one.1)
            }
        };
        let Some(found) = found else { return Ok(None) };
        value = found.get();
    }
    Ok(Some(value))
}

fn element(value: &str, index: Option<i64>) -> serde_json::Result<Option<&RawValue>> {
    let all = elements(value)?;
    let index = index.and_then(|at| usize::try_from(if at < 0 { at + all.len() as i64 } else { at }).ok());
    Ok(index.and_then(|at| all.get(at).copied()))
}

/// The elements of an array; other values have none.
pub(super) fn elements(value: &str) -> serde_json::Result<Vec<&RawValue>> {
    if value.starts_with('[') { serde_json::from_str(value) } else { Ok(Vec::new()) }
}

/// The members of an object, in order; other values have none.
pub(super) fn members(value: &str) -> serde_json::Result<Vec<(String, &RawValue)>> {
    if !value.starts_with('{') {
        return Ok(Vec::new());
    }
    serde_json::Deserializer::from_str(value).deserialize_map(Members)
}

struct Members;

impl<'a> Visitor<'a> for Members {
    type Value = Vec<(String, &'a RawValue)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        std::iter::from_fn(|| map.next_entry().transpose()).collect()
    }
}

/// Valid JSON without the white space between its tokens.
pub(super) fn compact(value: &str) -> String {
    let (mut in_string, mut escaped) = (false, false);
    let stays = |c: &char| {
        in_string ^= *c == '"' && !escaped;
        escaped = *c == '\\' && !escaped;
        in_string || !c.is_ascii_whitespace()
    };
    value.chars().filter(stays).collect()
}
