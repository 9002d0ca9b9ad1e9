//! What the body of a response says about the rows of its request. Pure.
//!
//! Without `results`, failures are recognized by common conventions. Many servers return the rows that they have stored, so what a
//! row itself says is never a failure.

use serde_json::Value;

use super::rows::Row;
use super::{Config, Results};
use crate::error_body::{is_failure, says_temporary};
use crate::json::{self, Members};

/// Statuses of a row. All names and words here are compared as [`json::plain_name`].
const GOOD: [&str; 12] = [
    "ok",
    "success",
    "succeeded",
    "accepted",
    "created",
    "inserted",
    "updated",
    "upserted",
    "unchanged",
    "deleted",
    "queued",
    "sent",
];
const BAD: [&str; 3] = ["skipped", "rejected", "invalid"];
/// Beginnings of the names of lists and counts of failed rows.
const FAILED: [&str; 8] =
    ["failed", "failures", "failurecount", "rejected", "unprocessed", "errorcount", "numfailed", "numerrors"];
/// Members that may hold the outcome.
const WRAPPERS: [&str; 6] = ["data", "result", "results", "response", "meta", "partialsuccess"];
/// Levels of wrappers that are searched.
const DEPTH: usize = 3;
/// Where a result may have a code for its failure.
const CODES: [&str; 6] = ["code", "error", "errorCode", "ErrorCode", "/error/code", "/errors/0/reason"];

/// What has become of a row, with the part of the response that says so.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict<'a> {
    Accepted,
    /// It is sent again after a pause.
    Deferred(&'a [u8]),
    /// It is sent again without its `_id`.
    OmitId,
    Rejected(&'a [u8]),
}

/// The meaning of a 2xx response.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Receipt<'a> {
    Accepted,
    /// A verdict for each row.
    Rows(Vec<Verdict<'a>>),
    /// Some or all rows have failed, and it does not say which.
    Failed,
    /// It lacks the results that the settings name.
    Unreadable,
}

pub(super) fn read<'a>(config: &Config, body: &'a [u8], rows: &[Row<'_>]) -> Receipt<'a> {
    let body = body.strip_prefix(json::MARK).unwrap_or(body).trim_ascii();
    let Some(results) = &config.results else {
        return if config.ignore_response_body { Receipt::Accepted } else { recognized(config, body, rows) };
    };
    match declared(config, results, body, rows) {
        Some(verdicts) => Receipt::Rows(verdicts),
        None if config.bulk.is_none()
            && json::members(body)
                .is_some_and(|all| all.iter().any(|(name, value)| is_failure(name, value.get()))) =>
        {
            Receipt::Failed
        }
        None => Receipt::Unreadable,
    }
}

/// For a rejected request, how many rows Splunk's event collector has indexed before the invalid one.
pub(super) fn accepted_before(body: &[u8]) -> Option<usize> {
    let number: usize = json::scalar(body, "invalid-event-number")?.parse().ok()?;
    // For an incorrect index it may count from 1.
    Some(number.saturating_sub(usize::from(json::scalar(body, "code").as_deref() == Some("7"))))
}

pub(super) fn of_status<'a>(config: &Config, status: u16, result: &'a [u8]) -> Verdict<'a> {
    match status {
        200..300 => Verdict::Accepted,
        _ if config.endpoint.retries(status) => Verdict::Deferred(result),
        _ => Verdict::Rejected(result),
    }
}

fn declared<'a>(
    config: &Config,
    results: &Results,
    body: &'a [u8],
    rows: &[Row<'_>],
) -> Option<Vec<Verdict<'a>>> {
    let list = results.list.as_deref().map_or(Some(body), |place| json::find(body, place))?;
    let all = json::values(list);
    let verdict = |(row, result): (&Row<'_>, &'a [u8])| {
        if let Some(bulk) = &config.bulk {
            return bulk.verdict(config, row, result);
        }
        let value = str::from_utf8(json::find(result, &results.status)?).ok()?;
        match value.trim_matches('"').parse() {
            Ok(status) => Some(of_status(config, status, result)),
            _ if value == "true" || GOOD.contains(&json::plain_name(value).as_str()) => {
                Some(Verdict::Accepted)
            }
            _ => (value == "false" || is_sign("status", value)).then(|| of_failure(config, result)),
        }
    };
    (all.len() == rows.len()).then(|| rows.iter().zip(all).map(verdict).collect())?
}

fn recognized<'a>(config: &Config, body: &'a [u8], rows: &[Row<'_>]) -> Receipt<'a> {
    let Some(members) = json::members(body) else { return of_list(config, &json::values(body), rows) };
    // Conveyor's own server keeps the rows that it rejects, as dead letters.
    if ["rows", "rejected", "duplicate"].iter().all(|name| members.contains_key(*name)) {
        return Receipt::Accepted;
    }
    let only = rows.first().filter(|_| rows.len() == 1);
    let is_whole =
        ["ok", "success"].iter().any(|name| members.get(*name).is_some_and(|value| value.get() == "false"));
    for (name, &value) in
        members.iter().filter(|(name, _)| only.is_none_or(|row| json::find(row.object, name).is_none()))
    {
        let items = json::items(value.get().as_bytes());
        let found = match is_sign(name, value.get()) {
            true => by_index(config, &items, rows.len()).filter(|_| !is_whole).map(Receipt::Rows),
            false if items.len() == rows.len() || name.starts_with("result") => {
                Some(of_list(config, &items, rows))
            }
            false => None,
        };
        if let Some(found) = found.filter(|found| *found != Receipt::Accepted) {
            return found;
        }
    }
    if has_failed(body, only, DEPTH) { Receipt::Failed } else { Receipt::Accepted }
}

/// A list with a result for each row: by `id` if both have the same ones, and otherwise in order.
fn of_list<'a>(config: &Config, results: &[&'a [u8]], rows: &[Row<'_>]) -> Receipt<'a> {
    if !results.iter().any(|result| has_failed(result, None, DEPTH)) {
        return Receipt::Accepted;
    }
    if results.len() != rows.len() {
        let is_own = |result: &&[u8]| rows.iter().any(|row| !has_failed(result, Some(row), DEPTH));
        return if results.iter().all(is_own) { Receipt::Accepted } else { Receipt::Failed };
    }
    let by_id = |objects: Vec<&[u8]>| {
        let mut all: Vec<_> =
            objects.iter().map(|object| json::scalar(object, "id")).zip(0_usize..).collect();
        all.sort();
        all.into_iter().unzip::<_, _, Vec<_>, Vec<_>>()
    };
    let (sent, answered) = (by_id(rows.iter().map(|row| row.object).collect()), by_id(results.to_vec()));
    let mut ordered = results.to_vec();
    if sent.0 == answered.0 {
        sent.1.into_iter().zip(answered.1).for_each(|(row, result)| ordered[row] = results[result]);
    }
    let verdict = |(row, result)| {
        if has_failed(result, Some(row), DEPTH) { of_failure(config, result) } else { Verdict::Accepted }
    };
    Receipt::Rows(rows.iter().zip(ordered).map(verdict).collect())
}

/// A list of failures that each have the `index` of their row.
fn by_index<'a>(config: &Config, failures: &[&'a [u8]], rows: usize) -> Option<Vec<Verdict<'a>>> {
    let mut all = vec![Verdict::Accepted; rows];
    for failure in failures {
        *all.get_mut(json::scalar(failure, "index")?.parse::<usize>().ok()?)? = of_failure(config, failure);
    }
    (!failures.is_empty()).then_some(all)
}

/// Only a code defers a row, because a message may quote the row.
fn of_failure<'a>(config: &Config, result: &'a [u8]) -> Verdict<'a> {
    let passes = |code: String| match code.parse() {
        Ok(status) => config.endpoint.retries(status),
        // BigQuery has `stopped` for the valid rows of a request that has an invalid one.
        Err(_) => {
            matches!(code.as_str(), "stopped" | "backendError")
                || !code.contains(' ') && says_temporary(code.as_bytes())
        }
    };
    let mut codes = CODES.iter().chain(&["status"]).filter_map(|place| json::scalar(result, place));
    if codes.any(passes) { Verdict::Deferred(result) } else { Verdict::Rejected(result) }
}

/// Whether an object reports a failure that it does not merely repeat from `row`.
fn has_failed(object: &[u8], row: Option<&Row<'_>>, depth: usize) -> bool {
    let Some(members) = json::members(object) else { return false };
    members.iter().any(|(name, value)| {
        let is_wrapper =
            depth > 0 && (members.len() == 1 || WRAPPERS.contains(&json::plain_name(name).as_str()));
        (is_sign(name, value.get()) || is_wrapper && has_failed(value.get().as_bytes(), row, depth - 1))
            && !row.is_some_and(|row| repeats(&members, name, row))
    })
}

fn repeats(members: &Members<'_>, name: &str, row: &Row<'_>) -> bool {
    let parsed = |text: &[u8]| serde_json::from_slice::<Value>(&text.to_ascii_lowercase()).ok();
    let theirs = members[name].get().as_bytes();
    json::find(row.object, name).is_some_and(|ours| {
        parsed(ours) == parsed(theirs)
            || json::text(ours).is_some_and(|text| Some(text) == json::text(theirs))
    })
}

/// Whether a member with this JSON value says that rows have failed.
fn is_sign(name: &str, value: &str) -> bool {
    let plain = json::plain_name(name);
    // Not a time or an id, as in `failedAt` and `rejectedBy`.
    let counts = (plain.ends_with("errors") || FAILED.iter().any(|start| plain.starts_with(start)))
        && ["s", "ed", "count"].iter().any(|end| plain.ends_with(end));
    is_failure(name, value)
        || plain == "status" && BAD.contains(&json::plain_name(value).as_str())
        || counts && is_failure("errors", value)
        // As a count, 200 is no status.
        || counts && value.trim_matches('"').parse().is_ok_and(|count: u64| count > 0)
}

#[cfg(test)]
mod tests {
    use conveyor_connector_sdk::settings::ConnectorSettings as _;
    use serde_json::json;

    use super::*;

    /// A letter for each verdict, or the name of another receipt.
    fn letters(mut settings: Value, count: usize, body: &str) -> String {
        settings["url"] = "http://localhost/".into();
        let rows = [r#"{"id":1,"error":"timeout"}"#, r#"{"id":2}"#]
            .map(|row| Row { object: row.as_bytes(), ..Row::default() });
        match read(&Config::from_config(&settings).unwrap(), body.as_bytes(), &rows[..count]) {
            Receipt::Rows(all) => all.iter().map(|verdict| format!("{verdict:?}").remove(0)).collect(),
            other => format!("{other:?}"),
        }
    }

    #[test]
    fn failures_are_recognized_without_settings() {
        for (body, expected) in [
            ("", "Accepted"),
            ("ok", "Accepted"),
            (
                r#"{"errors": [], "failed": 0, "UnprocessedItems": {}, "failedAt": 17, "_shards": {"failed": 1}}"#,
                "Accepted",
            ),
            (r#"{"rows": 1, "rejected": 1, "errors": [{}], "duplicate": false}"#, "Accepted"),
            (r#"{"ok": false, "error": "no_channel"}"#, "Failed"),
            (r#"{"partialSuccess": {"rejectedLogRecords": "200"}}"#, "Failed"),
            (r#"{"data": {"add": {"userErrors": [{"field": "a"}]}}}"#, "Failed"),
            (r#"{"successes": [{"id": 1}], "errors": [{"id": 2, "status": 400}]}"#, "Failed"),
            (r#"{"errors": [{"index": 2}]}"#, "Failed"),
            (
                r#"{"insertErrors": [{"index": 1, "errors": [{"reason": "invalid"}]}, {"index": 0, "errors": [{"reason": "stopped"}]}]}"#,
                "DR",
            ),
            (r#"{"success": true, "result": [{"status": "created"}, {"status": "skipped"}]}"#, "AR"),
            (r#"{"FailedRecordCount": 1, "Records": [{"ErrorCode": "Throttled"}, {}]}"#, "DA"),
            (r#"[{"id": 2, "success": false}, {"id": 1, "success": true}]"#, "AR"),
            (r#"[{"id": 2}, {"id": 1, "error": "timeout"}]"#, "AA"),
        ] {
            assert_eq!(letters(json!({}), 2, body), expected, "{body}");
            assert_eq!(letters(json!({"ignoreResponseBody": true}), 2, body), "Accepted");
        }
        assert_eq!(letters(json!({}), 1, r#"{"data": {"id": 1, "error": "timeout"}}"#), "Accepted");
        assert_eq!(letters(json!({}), 1, r#"{"id": 1, "error": "too long"}"#), "Failed");
    }

    #[test]
    fn declared_results_may_be_words() {
        for (body, expected) in [
            (r#"[{"status": "Created"}, {"status": "failed"}]"#, "AR"),
            ("{\"status\": 201}\n{\"status\": \"429\"}", "AD"),
            (r#"[{"status": "created"}, {"status": "purple"}]"#, "Unreadable"),
            (r#"{"success": false}"#, "Failed"),
        ] {
            assert_eq!(letters(json!({"results": {"status": "status"}}), 2, body), expected, "{body}");
        }
    }
}
