//! Servers that report failures in their bodies, store a part of a request, or ask for a retry.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::peer::{Api, Message};
use super::sink::job;
use super::{TO_FILES, id, lines, put};
use crate::rig::{Form, MANIFEST, Rig, assert_each_once};

const RUN: [&str; 2] = ["run", MANIFEST];

fn documents(request: &Message) -> Vec<Value> {
    String::from_utf8_lossy(&request.body)
        .lines()
        .map(|line| serde_json::from_str(line).expect("JSON"))
        .collect()
}

#[test]
fn a_failure_with_status_200_is_retried_or_stops_the_job() {
    let troubles = vec!["the list is archived", "too many calls", "token expired"];
    let api = Api::start((troubles, Vec::new()), |(troubles, stored), request| {
        if request.target() == "/token" {
            assert!(request.body.ends_with(b"refresh_token=hush"));
            return Some(Message::answer(200, json!({"access_token": "abcdefgh"})));
        }
        let trouble = troubles.pop();
        stored.extend(request.json().as_array()?.iter().filter(|_| trouble.is_none()).map(id));
        Some(Message::answer(200, json!({"ok": trouble.is_none(), "why": trouble})))
    });
    let secret = "{secret: {file: secret}}";
    let oauth = format!(
        "oauth: {{tokenUrl: 'http://{}/token', clientId: c, clientSecret: {secret}, secretForm: {{refresh_token: {secret}}}}}",
        api.address
    );
    let rig = job(&api, &lines(0..1), &oauth);
    put(&rig, "secret", "hush");
    let said = rig.refused(&RUN);
    assert!(said.contains("http-error-body") && said.contains("archived"), "{said}");
    rig.ok(&RUN);
    assert_eq!(api.state().1, [0]);
    let exposed = oauth.replace("clientId", "form: {password: p}, clientId");
    rig.manifest(&format!(
        "mode: job\nsource: {{file: {{path: in.ndjson}}}}\nsink: {{http: {{url: 'http://{}/', {exposed}}}}}",
        api.address
    ));
    assert!(rig.ok(&["plan", MANIFEST]).stderr.contains("`password` in `oauth.form`"));
}

#[test]
fn events_before_an_invalid_one_are_not_sent_again() {
    let api = Api::start(Vec::new(), |stored: &mut Vec<u64>, request| {
        for (number, id) in documents(request).iter().map(id).enumerate() {
            if [150, 151, 199].contains(&id) {
                return Some(Message::answer(400, json!({"code": 12, "invalid-event-number": number})));
            }
            stored.push(id);
        }
        Some(Message::answer(200, ""))
    });
    let rig = job(&api, &lines(0..200), "format: ndjson");
    rig.ok(&RUN);
    assert_each_once(api.state().iter().copied().chain([150, 151, 199]), 200);
    assert_eq!(rig.letters().len(), 3);
}

#[test]
fn a_blocked_time_series_index_with_little_memory_gets_all_rows() {
    let api = Api::start((0, Vec::new()), |(requests, stored), request| {
        *requests += 1;
        let all = documents(request);
        if all.len() > 40 {
            return Some(Message::answer(429, "rejected execution, max_coordinating_bytes=1"));
        }
        let item = |pair: &[Value]| {
            let (status, reason) = match pair[0]["create"].get("_id") {
                _ if *requests < 3 => (403, "blocked"),
                Some(_) => (400, "_id must be unset"),
                None => (201, ""),
            };
            stored.extend((status == 201).then(|| id(&pair[1])));
            json!({"create": {"status": status, "error": {"reason": reason}}})
        };
        Some(Message::answer(200, json!({"items": all.chunks(2).map(item).collect::<Value>()})))
    });
    job(&api, &lines(0..200), "bulk: {index: load, action: create}").ok(&RUN);
    assert_each_once(api.state().1.clone(), 200);
}

#[test]
fn rows_of_branches_that_meet_before_a_ranking_or_a_join_are_separate_documents() {
    for (step, expected) in [
        ("from: [a, b], top: {orderBy: [same], limit: 4}", [0, 0, 1, 1].as_slice()),
        ("from: [a, b], join: {with: in, on: [id], select: {id: other}}", &[0, 0, 1, 1, 2, 2]),
        (
            "from: [a, b], filter: id >= 0}, {from: in, join: {with: both, on: [id], select: [same]}",
            &[0, 0, 1, 1, 2, 2],
        ),
    ] {
        let api = Api::start(BTreeMap::new(), |stored, request| {
            let item = |pair: &[Value]| {
                stored.insert(pair[0]["index"]["_id"].to_string(), id(&pair[1]));
                json!({"index": {"status": 201}})
            };
            Some(Message::answer(
                200,
                json!({"items": documents(request).chunks(2).map(item).collect::<Value>()}),
            ))
        });
        let rig = Rig::new(Form::Run, &[]);
        put(&rig, "in.ndjson", &lines(0..3));
        rig.manifest(&format!(
            "mode: job\nsource: {{name: in, file: {{path: in.ndjson}}}}
steps: [{{name: a, from: in, compute: {{same: id * 0}}}}, {{name: b, from: in, compute: {{same: id - id}}}}, {{name: both, {step}}}]
sink: {{name: out, http: {{url: 'http://{}/', bulk: {{index: rows}}}}}}",
            api.address
        ));
        rig.ok(&RUN);
        let mut ids: Vec<u64> = api.state().values().copied().collect();
        ids.sort_unstable();
        assert_eq!(ids, expected, "{step}");
    }
}

#[test]
fn the_last_telemetry_is_sent_again_to_a_busy_collector() {
    let api = Api::start(BTreeMap::<String, u32>::new(), |requests, request| {
        let count = requests.entry(request.target().to_owned()).or_default();
        *count += 1;
        Some(Message::answer(if *count == 1 { 503 } else { 200 }, "").with("retry-after", 1))
    });
    let url = format!("http://{}", api.address);
    let variables = [
        ("OTEL_EXPORTER_OTLP_ENDPOINT", url.as_str()),
        ("OTEL_EXPORTER_OTLP_TIMEOUT", "0"),
        ("OTEL_TRACES_SAMPLER", "xray"),
    ];
    let rig = Rig::new(Form::Run, &variables);
    rig.manifest(&format!("mode: job\nsource: {{generator: {{rows: 3}}}}\n{TO_FILES}"));
    rig.ok(&RUN);
    assert!(["/v1/metrics", "/v1/traces"].iter().all(|path| api.state()[*path] >= 2));
}
