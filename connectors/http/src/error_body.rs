//! Tells records from the errors that some servers send with status 200, and from a list that is left out because it is empty.

use arrow::datatypes::FieldRef;
use conveyor_model::{Error, Result};
use serde_json::Value;

use super::body::{Bodies, Format, Records};
use super::client::{Response, busy};
use super::json::{self, Members};
use crate::codes;

/// Members that are set only after a failure. All names and words here are compared as [`json::plain_name`].
const ERRORS: [&str; 11] = [
    "error",
    "errors",
    "err",
    "errno",
    "errorcode",
    "errcode",
    "errormessage",
    "errormsg",
    "errmsg",
    "fault",
    "exception",
];
/// Members that say how a request went.
const OUTCOMES: [&str; 9] =
    ["status", "statuscode", "stat", "result", "code", "message", "msg", "detail", "reason"];
/// Their values after a success.
const GOOD: [&str; 9] = ["", "ok", "success", "successful", "succeeded", "none", "noerror", "200", "204"];
/// Words of a failure that passes.
const TEMPORARY: [&str; 17] = [
    "ratelimit",
    "limitexceeded",
    "limitreached",
    "quota",
    "throttl",
    "toomany",
    "slowdown",
    "busy",
    "overload",
    "timeout",
    "timedout",
    "unavailable",
    "temporar",
    "tryagain",
    "retryafter",
    "internalerror",
    "internalserver",
];
/// Words of a failure that only means an empty list.
const EMPTY: [&str; 7] =
    ["noresult", "zeroresults", "norecord", "nodata", "noitem", "nomore", "pageoutofrange"];
const DENIED: [&str; 11] = [
    "unauth",
    "notauth",
    "invalidauth",
    "denied",
    "permission",
    "forbidden",
    "apikey",
    "invalidtoken",
    "tokenexpired",
    "tokeninvalid",
    "expiredtoken",
];
/// Words of a failure that is about the key of a lookup.
const NO_ROW: [&str; 7] = ["found", "nosuch", "notexist", "nomatch", "invalid", "incorrect", "unknown"];
/// Members that Google's lists share with their records.
const SHARED: [&str; 3] = ["kind", "etag", "selfLink"];
/// Bytes of a body that are searched for words.
const SEARCHED: usize = 2000;
/// How deep to search for records that are not at `records`.
const DEPTH: usize = 4;

/// What a response should have.
#[derive(Clone, Copy)]
pub(super) struct Expected<'a> {
    pub(super) columns: &'a [FieldRef],
    /// Each record has at least one of the columns. Not so while others are still to be inferred.
    pub(super) is_complete: bool,
    /// The settings say that it is part of a list.
    pub(super) is_list: bool,
}

/// The records of a successful response.
/// Fails with `Unavailable` if the body reports a failure that passes; `BadInput` for another failure, or if the records cannot be found.
pub(super) fn records(answer: &Response, bodies: &Bodies, expected: Expected<'_>) -> Result<Records> {
    let records = answer.records(bodies).or_else(|error| left_out(answer, bodies, expected, error))?;
    if records.format != Format::Ndjson {
        return Ok(records);
    }
    let first: Vec<_> = json::records(&records.bytes).take(2).collect();
    let is_error = match first[..] {
        [] => json::members(&answer.body).is_some_and(|body| reports_failure(&body)),
        [only] => is_no_record(answer, &records, only, expected)?,
        _ => false,
    };
    if !is_error {
        return Ok(records);
    }
    let is_empty = json::members(&answer.body).is_some_and(|body| body.is_empty());
    if is_empty || says_empty(answer) { Ok(Records::none()) } else { Err(failure(answer)) }
}

/// Whether an error from [`records`] only means that a key has no row.
pub(super) fn is_miss(error: &Error, answer: &Response, bodies: &Bodies) -> bool {
    error.code() == codes::HTTP_ERROR_BODY
        && (says(answer, &["notfound"]) || !says(answer, &DENIED) && !lacks_records(answer, bodies))
}

/// Whether a [miss](is_miss) may as well be a failure of the server.
pub(super) fn is_doubtful_miss(answer: &Response) -> bool {
    json::members(&answer.body).is_some_and(|body| reports_failure(&body))
        && (!says(answer, &NO_ROW) && !says(answer, &["404"]) || says(answer, &["unknownerror"]))
}

/// Refuses records that come with GraphQL's `errors`, or with a search engine's sign of an incomplete result.
/// Fails with `Unavailable` if the cause passes, and otherwise `BadInput`.
pub(super) fn refuse_partial(answer: &Response, bodies: &Bodies, records: &Records) -> Result<()> {
    let place = bodies.records_place().filter(|_| json::records(&records.bytes).next().is_some());
    let Some(place) = place.map(|place| place.trim_start_matches('/')) else { return Ok(()) };
    for (name, value) in json::members(&answer.body).unwrap_or_default() {
        let text = value.get().as_bytes();
        let passes = match name.as_str() {
            "errors" if place.starts_with("data") && is_failure(&name, value.get()) => says_temporary(text),
            "timed_out" | "incomplete_results" if text == b"true" => true,
            "_shards" if json::scalar(text, "failed").is_some_and(|count| count != "0") => false,
            _ => continue,
        };
        let reason = format!("with incomplete records: `{name}` is {}", answer.quote(text));
        let error = match passes {
            true => busy(&answer.shown(), &reason),
            false => Error::bad_input(codes::HTTP_ERROR_BODY, format!("{} answers {reason}", answer.shown())),
        };
        return Err(error.help("remove the cause that the server names, or set `allowPartial: true`"));
    }
    Ok(())
}

/// Whether the text of a failure says that it passes.
pub(super) fn says_temporary(text: &[u8]) -> bool {
    has_word(text, &TEMPORARY)
}

/// Whether the text of a failure is about credentials.
pub(super) fn says_denied(text: &[u8]) -> bool {
    has_word(text, &DENIED)
}

/// A warning about a first page that [`records`] has accepted.
pub(super) fn warning(answer: &Response, bodies: &Bodies) -> Option<String> {
    let body = json::members(&answer.body)?;
    match bodies.records_place() {
        Some(place) => lacks_records(answer, bodies).then(|| {
            format!(
                "the first page has nothing at `{place}` and counts as empty; if it is not, check `records`"
            )
        }),
        None => reports_failure(&body).then(|| {
            format!(
                "the response seems to be an error, and is read as a record: {}",
                answer.quote(&answer.body)
            )
        }),
    }
}

fn lacks_records(answer: &Response, bodies: &Bodies) -> bool {
    bodies.records_place().is_some_and(|place| json::find(&answer.body, place).is_none())
}

/// An object with nothing at `records` is an empty page, unless it has a message, or records in another place.
fn left_out(answer: &Response, bodies: &Bodies, expected: Expected<'_>, error: Error) -> Result<Records> {
    let Some(body) = json::members(&answer.body).filter(|_| lacks_records(answer, bodies)) else {
        return Err(error);
    };
    if let Some(place) = place_of_columns(&body, "", expected.columns, DEPTH) {
        return Err(error.help(format!("the records seem to be elsewhere; set `records: '{place}'`")));
    }
    if is_complaint(&body) {
        return if says_empty(answer) { Ok(Records::none()) } else { Err(failure(answer)) };
    }
    if expected.columns.is_empty() {
        return Err(error);
    }
    if !expected.is_list && count_columns(&body, expected.columns) > 0 {
        return Err(error.help("the body itself seems to be the record; leave `records` out"));
    }
    Ok(Records::none())
}

/// Whether the only record of a page is something else.
fn is_no_record(answer: &Response, records: &Records, only: &[u8], expected: Expected<'_>) -> Result<bool> {
    let Some(members) = json::members(only) else { return Ok(false) };
    let Expected { columns, is_complete, is_list } = expected;
    let has_failed = reports_failure(&members);
    if !has_failed {
        records.refuse_envelope(columns)?;
    }
    let is_body = records.may_be_envelope && !answer.body.trim_ascii().ends_with(b"]");
    Ok(match columns.iter().filter(|column| members.contains_key(column.name())).count() {
        0 if is_complete => is_body || has_failed,
        0 => is_body && has_failed && (is_list || !columns.is_empty() || says(answer, &TEMPORARY)),
        // An error may share a name such as `status` with the records.
        known => is_body && has_failed && is_list && 2 * known <= columns.len() && known < members.len(),
    })
}

fn failure(answer: &Response) -> Error {
    let is_told = json::members(&answer.body).is_none_or(|body| is_complaint(&body));
    if is_told && says(answer, &TEMPORARY) {
        return busy(&answer.shown(), &answer.reason());
    }
    let what = format!("{} sends no records, but answers {}", answer.shown(), answer.reason());
    Error::bad_input(codes::HTTP_ERROR_BODY, what)
        .help("remove the cause that the server names, or check `records` and `schema`; the next start requests it again")
}

fn says_empty(answer: &Response) -> bool {
    says(answer, &EMPTY) && !says(answer, &TEMPORARY) && !says(answer, &DENIED)
}

fn says(answer: &Response, words: &[&str]) -> bool {
    has_word(&answer.body, words)
}

fn has_word(text: &[u8], words: &[&str]) -> bool {
    let text = json::plain_name(&String::from_utf8_lossy(&text[..text.len().min(SEARCHED)]));
    words.iter().any(|word| text.contains(word))
}

/// Whether an object clearly says that the request failed.
fn reports_failure(members: &Members<'_>) -> bool {
    members.iter().any(|(name, value)| is_failure(name, value.get()))
}

/// Whether a member with this JSON value clearly reports a failure.
pub(super) fn is_failure(name: &str, value: &str) -> bool {
    match json::plain_name(name).as_str() {
        "ok" | "success" => value == "false",
        "status" | "statuscode" | "stat" | "result" => json::text(value.as_bytes()).is_some_and(|text| {
            let text = json::plain_name(&text);
            text.starts_with("error")
                || text.starts_with("fail")
                || matches!(text.parse::<u16>(), Ok(400..600))
        }),
        name => {
            ERRORS.contains(&name) && serde_json::from_str(value).is_ok_and(|value: Value| is_set(&value))
        }
    }
}

/// Whether an object without records may say so: it has a sentence, or an outcome that is not known to be good.
fn is_complaint(members: &Members<'_>) -> bool {
    let has_message = members.iter().any(|(name, value)| {
        let Some(text) = json::text(value.get().as_bytes()) else {
            return json::members(value.get().as_bytes()).is_some_and(|inner| reports_failure(&inner));
        };
        let is_sentence = text.split(' ').count() > 2 && !members.contains_key("kind");
        is_sentence || OUTCOMES.contains(&json::plain_name(name).as_str()) && !is_good(&text)
    });
    has_message || reports_failure(members)
}

fn is_set(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(is_set) => *is_set,
        Value::Number(number) => !is_good(&number.to_string()),
        Value::String(text) => !is_good(text),
        Value::Array(items) => !items.is_empty(),
        Value::Object(members) => members.values().any(is_set),
    }
}

fn is_good(text: &str) -> bool {
    GOOD.contains(&json::plain_name(text).trim_start_matches('0'))
}

fn count_columns(members: &Members<'_>, columns: &[FieldRef]) -> usize {
    let names = columns.iter().map(|column| column.name().as_str());
    names.filter(|name| !SHARED.contains(name) && members.contains_key(*name)).count()
}

/// The path to an object, or a list of them, that has one of the columns.
fn place_of_columns(members: &Members<'_>, path: &str, columns: &[FieldRef], depth: usize) -> Option<String> {
    let mut others = members.iter().filter(|(name, _)| !ERRORS.contains(&json::plain_name(name).as_str()));
    others.find_map(|(name, value)| {
        let (path, value) = (json::below(path, name), value.get().as_bytes());
        let first = json::items(value).first().copied();
        let inner = json::members(first.unwrap_or(value))?;
        // Without columns, any list of objects may be the records.
        if count_columns(&inner, columns) > 0 || columns.is_empty() && first.is_some() {
            return Some(path);
        }
        place_of_columns(
            &inner,
            &if first.is_some() { json::below(&path, "0") } else { path },
            columns,
            depth.checked_sub(1)?,
        )
    })
}

#[cfg(test)]
mod tests {
    use arrow::datatypes::{DataType, Field};
    use conveyor_connector_sdk::settings::Setting as _;
    use serde_json::json;

    use super::*;

    /// The number of records or the error's code, and whether a lookup by key takes that error for a miss.
    fn read(place: Option<&str>, body: &str) -> (Result<usize, &'static str>, bool) {
        let columns =
            ["id", "name", "status"].map(|name| FieldRef::new(Field::new(name, DataType::Utf8, true)));
        let (answer, bodies) = (Response::of(body), Bodies::parse(&json!({"records": place})).unwrap());
        let found =
            records(&answer, &bodies, Expected { columns: &columns, is_complete: true, is_list: true });
        let is_miss = found.as_ref().err().is_some_and(|error| is_miss(error, &answer, &bodies));
        (found.map(|records| json::records(&records.bytes).count()).map_err(|e| e.code()), is_miss)
    }

    #[test]
    fn an_error_with_status_200_is_no_record() {
        for (body, expected) in [
            (r#"{"success": false, "why": "Too many requests"}"#, (Err("http-busy"), false)),
            (r#"{"status": "error", "message": "bad filter"}"#, (Err("http-error-body"), true)),
            (r#"[{"errorCode": "INVALID_AUTH"}]"#, (Err("http-error-body"), false)),
            (r#"{"wait": 3}"#, (Err("http-error-body"), true)),
            (r#"{"error": "no more results"}"#, (Ok(0), false)),
            ("{}", (Ok(0), false)),
            (r#"[{"id": "7", "status": "failed", "error": "timeout"}]"#, (Ok(1), false)),
            (r#"{"id": "7", "status": "failed"}"#, (Ok(1), false)),
            (r#"{"data": [{"id": "7", "name": "a"}]}"#, (Err("http-body"), false)),
        ] {
            assert_eq!(read(None, body), expected, "{body}");
        }
    }

    #[test]
    fn a_list_that_is_left_out_is_empty_unless_the_body_says_otherwise() {
        for (body, expected) in [
            ("{}", Ok(0)),
            (r#"{"kind": "list", "title": "all of the things", "page": {"total": 0}}"#, Ok(0)),
            (r#"{"status": "OK", "code": 0, "errors": [], "requestId": "a1"}"#, Ok(0)),
            (r#"{"items": [], "errmsg": "ok", "errorCount": 3}"#, Ok(0)),
            (r#"{"items": null, "errors": [{"message": "broken"}]}"#, Err("http-error-body")),
            (r#"{"message": "Forbidden"}"#, Err("http-error-body")),
            (r#"{"code": 17}"#, Err("http-error-body")),
            (r#"{"Note": "your quota is used up"}"#, Err("http-busy")),
            (r#"{"data": {"things": [{"id": "7"}]}}"#, Err("http-body")),
            ("[]", Err("http-body")),
        ] {
            assert_eq!(read(Some("items"), body).0, expected, "{body}");
        }
    }
}
