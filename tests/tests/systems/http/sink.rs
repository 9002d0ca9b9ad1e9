//! The sink, against servers that are down, slow, overloaded, or reject rows.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::{Int64Array, RecordBatch};
use conveyor_connectors::conformance::{SinkCase, check_sink};
use conveyor_connectors::http::HttpSink;
use conveyor_model::plan::Mode;
use serde_json::{Value, json};

use super::peer::{Api, Message};
use super::{QUICK, assert_in_order, block_on, id, lines, put};
use crate::rig::{Form, MANIFEST, Rig, assert_each_once};

/// A server that honours idempotency keys.
#[derive(Default)]
pub(super) struct Target {
    pub(super) rows: Vec<Value>,
    keys: HashSet<String>,
    requests: u64,
    /// The status to return instead of processing a request.
    trouble: Option<u16>,
    /// Some requests get 429 or 503, and the answer to some that were carried out is lost.
    flaky: bool,
    token: Option<&'static str>,
    /// It refuses requests with a row whose id is a multiple of this.
    poison: Option<u64>,
}

impl Target {
    pub(super) fn start(self) -> Api<Self> {
        Api::start(self, Self::answer)
    }

    fn answer(&mut self, request: &Message) -> Option<Message> {
        self.requests += 1;
        let (luck, given) =
            (if self.flaky { self.requests % 11 } else { 0 }, request.header("authorization"));
        if let Some(status) =
            self.trouble.or([None, Some(429), None, Some(503)].get(luck as usize).copied().flatten())
        {
            return Some(Message::answer(status, "not now").with("retry-after", 0));
        }
        if self.token.is_some_and(|token| given != format!("Bearer {token}")) {
            return Some(Message::answer(401, format!("{given} has expired")));
        }
        let rows = match request.json() {
            Value::Array(rows) => rows,
            row => vec![row],
        };
        if let Some(bad) = rows.iter().map(id).find(|id| self.poison.is_some_and(|every| id % every == 0)) {
            return Some(Message::answer(422, format!("order {bad} is unknown")));
        }
        let key = request.header("idempotency-key");
        if self.keys.insert(key.to_owned()) {
            self.rows.extend(rows);
        } else if self.flaky && self.keys.insert(format!("{key} again")) {
            return Some(Message::answer(409, "in progress"));
        }
        (luck != 7).then(|| Message::answer(200, ""))
    }

    fn ids(&self) -> Vec<u64> {
        self.rows.iter().map(id).collect()
    }
}

pub(super) fn job<S>(api: &Api<S>, rows: &str, settings: &str) -> Rig {
    let rig = Rig::new(Form::Run, &[]);
    put(&rig, "in.ndjson", rows);
    let sink =
        format!("sink: {{name: out, http: {{url: 'http://{}/?key=url-secret', {settings}}}}}", api.address);
    rig.manifest(&format!("mode: job\n{QUICK}\nsource: {{name: in, file: {{path: in.ndjson}}}}\n{sink}"));
    rig
}

fn waits_for(rig: &Rig, why: &str) {
    rig.wait(why, || rig.waits().filter(|reason| reason.contains(why)));
}

#[test]
fn the_sink_conforms() {
    let api = Arc::new(Target::default().start());
    let config = json!({"url": format!("http://{}/", api.address), "batchRows": 3, "concurrency": 2});
    let batch = |n: i64| {
        RecordBatch::try_from_iter([("id", Arc::new(Int64Array::from_iter_values(10 * n..10 * n + 10)) as _)])
            .expect("rows")
    };
    let read_back = Arc::new(move || {
        let rows: Vec<_> = api.state().ids().iter().map(|id| format!("id={id}")).collect();
        futures::FutureExt::boxed(async { rows })
    });
    block_on(check_sink(&SinkCase::new(
        Arc::new(HttpSink),
        config,
        Mode::Streaming,
        (0..6).map(batch).collect(),
        read_back,
    )));
}

/// `SYSTEMS_OUTAGE` keeps the server down for this many more seconds.
#[test]
fn it_catches_up_in_order_after_a_server_that_is_slow_down_and_overloaded() {
    let mut api = Target { trouble: Some(429), flaky: true, ..Target::default() }.start();
    let mut rig = job(&api, &lines(0..10_000), "key: [key], concurrency: 3, batchRows: 100");
    let held = api.state();
    rig.start();
    waits_for(&rig, "is slow to answer");
    drop(held);
    waits_for(&rig, "429 Too Many Requests: not now");
    api.state().trouble = Some(503);
    waits_for(&rig, "503 Service Unavailable");
    api.stop();
    waits_for(&rig, "Connection refused");
    let outage = crate::rig::number("SYSTEMS_OUTAGE", 0);
    std::thread::sleep(Duration::from_secs(outage));
    rig.wait("the age of the wait", || {
        rig.metric("conveyor_waits_seconds").filter(|age| *age > outage as f64)
    });
    api.state().trouble = None;
    api.resume();
    rig.finish();
    assert_each_once(api.state().ids(), 10_000);
    assert_in_order(api.state().ids());
}

#[test]
fn a_wrong_token_fails_at_once_and_an_expired_one_is_waited_for() {
    let api = Target { token: Some("old-secret"), ..Target::default() }.start();
    let mut rig = Rig::new(Form::Run, &[]);
    let sink = format!("url: 'http://{}/?key=url-secret', token: {{secret: {{file: token}}}}", api.address);
    let source = "source: {name: in, file: {path: 'in/*.ndjson', pollInterval: 100ms}}";
    rig.manifest(&format!("{QUICK}\n{source}\nsink: {{name: out, parallelism: 1, http: {{{sink}}}}}"));
    put(&rig, "in/1.ndjson", &lines(0..10));
    put(&rig, "token", "wrong-secret");
    let said = rig.refused(&["run", MANIFEST]);
    assert!(said.contains("http-denied") && !said.contains("-secret"), "{said}");
    put(&rig, "token", "old-secret");
    rig.start();
    rig.wait("the first rows", || (api.state().rows.len() == 10).then_some(()));
    api.state().token = Some("new-secret");
    put(&rig, "in/2.ndjson", &lines(10..20));
    waits_for(&rig, "Bearer *** has expired");
    put(&rig, "token", "new-secret");
    rig.wait("the end of the wait", || (api.state().rows.len() == 20 && rig.waits().is_none()).then_some(()));
    rig.drain();
    assert_each_once(api.state().ids(), 20);
    assert!(!rig.said().contains("-secret"), "{}", rig.said());
}

#[test]
fn a_wrong_url_or_an_endless_outage_ends_the_run_and_loses_no_row() {
    let api = Target::default().start();
    let rig = job(&api, &lines(0..10), "retryTimeout: 300ms, format: object, idempotency: row");
    for (status, code) in [(404, "http-status"), (503, "http-gave-up")] {
        api.state().trouble = Some(status);
        let said = rig.refused(&["run", MANIFEST]);
        assert!(said.contains(code) && said.contains("not now") && !said.contains("-secret"), "{said}");
    }
    api.state().trouble = None;
    rig.ok(&["run", MANIFEST]);
    let requests = api.state().requests;
    rig.ok(&["run", MANIFEST, "--reset"]);
    assert_eq!(api.state().requests, requests + 10, "all rows come again, each with the key that it had");
    assert_each_once(api.state().ids(), 10);
}

#[test]
fn poison_rows_are_found_and_replayed() {
    for (rows, every) in [(1_000, 100), (20_000, 10_000)] {
        let api = Target { poison: Some(every), ..Target::default() }.start();
        let rig = job(&api, &lines(0..rows), "key: [key]");
        rig.ok(&["run", MANIFEST]);
        assert_in_order(api.state().ids());
        let letters = rig.letters();
        assert_eq!(letters.len() as u64, rows / every);
        for letter in letters {
            let row = serde_json::from_str(letter["row_json"].as_str().expect("a row")).expect("JSON");
            assert!(
                letter["message"].to_string().contains(&format!("order {} is unknown", id(&row))),
                "{letter}"
            );
        }
        api.state().poison = None;
        rig.replay();
        assert_each_once(api.state().ids(), rows);
    }
}

#[test]
fn results_by_row_take_put_off_and_refuse_single_rows() {
    let api = Api::start((Vec::new(), HashSet::new()), |(taken, put_off), request| {
        let result = |id: u64| match id {
            7 => json!({"result": {"code": 400, "why": "out of stock"}}),
            _ if id % 40 == 5 && put_off.insert(id) => json!({"result": {"code": 429}}),
            _ => {
                taken.push(id);
                json!({"result": {"code": 201}})
            }
        };
        let results: Value = request.json().as_array()?.iter().map(id).map(result).collect();
        Some(Message::answer(207, json!({"items": results})))
    });
    // JSON cannot represent the second row, which must not shift the results of later rows.
    let rows =
        format!("{{\"id\":0,\"key\":0,\"x\":0.5}}\n{{\"id\":1,\"key\":7,\"x\":NaN}}\n{}", lines(2..200));
    let rig = job(&api, &rows, "key: [key], results: {list: items, status: /result/code}");
    rig.ok(&["run", MANIFEST]);
    let taken = api.state().0.clone();
    assert_in_order(taken.clone());
    assert_each_once(taken.into_iter().chain([1, 7]), 200);
    let letters = rig.letters();
    let refused = letters.iter().find(|letter| letter["message"].to_string().contains("out of stock"));
    assert!(
        letters.len() == 2
            && refused.is_some_and(|letter| letter["row_json"]
                .as_str()
                .is_some_and(|row| row.contains("\"id\":7"))),
        "{letters:?}"
    );
    assert!(job(&api, &rows, "results: {list: items}").refused(&["run", MANIFEST]).contains("http-results"));
}

#[test]
fn requests_stay_large_although_each_answer_takes_long() {
    let api = Api::start(Target::default(), |target: &mut Target, request: &Message| {
        std::thread::sleep(Duration::from_millis(200));
        target.answer(request)
    });
    let rig = job(&api, &lines(0..15_000), "batchRows: 1000, concurrency: 1");
    conveyor_tests::failure::succeed(&mut rig.command(&["run", MANIFEST])).expect("the job ends");
    let target = api.state();
    assert_eq!(target.rows.len(), 15_000);
    assert!(target.requests < 500, "{} requests", target.requests);
}
