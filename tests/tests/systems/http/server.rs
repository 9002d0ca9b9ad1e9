//! The source that clients post to.

use std::net::SocketAddr;
use std::sync::Arc;
use std::thread;

use arrow::array::{Int32Array, RecordBatch};
use arrow::datatypes::{DataType, Field};
use arrow::ipc::writer::StreamWriter;
use conveyor_connectors::conformance::{SourceCase, check_positions};
use conveyor_connectors::http::HttpSource;
use conveyor_tests::servers::free_address;
use serde_json::json;

use super::peer::{Api, Feeder, Message};
use super::{QUICK, TO_FILES, block_on, id, lines, put, written};
use crate::rig::{Form, MANIFEST, Rig, Sizes, Turn, assert_each_once};

const JSON: &str = "application/json";
const ARROW: &str = "application/vnd.apache.arrow.stream";

pub(super) fn spec(address: SocketAddr, settings: &str) -> String {
    let source = format!("http: {{listen: '{address}', {settings}}}, schema: {{id: int64, key: int64}}");
    format!("{QUICK}\nsource: {{name: in, {source}}}\n{TO_FILES}")
}

pub(super) fn rig() -> (Rig, SocketAddr) {
    (Rig::new(Form::Run, &[]), free_address().expect("a port"))
}

pub(super) fn serve(rig: &mut Rig, address: SocketAddr, spec: &str) {
    rig.manifest(spec);
    rig.start();
    rig.wait("the server", || std::net::TcpStream::connect(address).ok());
}

pub(super) fn ask(request: &Message, address: SocketAddr, status: u16) -> Message {
    let answer = request.send(address).expect("an answer");
    assert_eq!(answer.status(), status, "{}", answer.json());
    answer
}

fn arrow(names: [&str; 2], value: i32) -> Vec<u8> {
    let rows =
        RecordBatch::try_from_iter(names.map(|name| (name, Arc::new(Int32Array::from(vec![value])) as _)))
            .expect("rows");
    let mut writer = StreamWriter::try_new(Vec::new(), &rows.schema()).expect("a writer");
    writer.write(&rows).expect("they are written");
    writer.into_inner().expect("a stream")
}

#[test]
fn rows_of_every_format_are_published_when_they_are_answered_and_bad_ones_are_replayed() {
    let (mut rig, address) = rig();
    // A request does not wait for the interval.
    serve(&mut rig, address, &spec(address, "commitTimeout: 1m").replace("200ms", "1h"));
    let zstd = zstd::encode_all(lines([5]).as_bytes(), 1).expect("it is compressed");
    for (request, total, rejected) in [
        (Message::post(JSON, "[]"), 0, 0),
        (Message::post("Application/JSON; charset=utf-8", "{\n \"id\": 0\n}"), 1, 0),
        (Message::post(JSON, r#"[{"id": 1}, {"id": 9, "key": "x"}, {"id": 2}]"#), 3, 1),
        (Message::rows(3..5).gzip().with("transfer-encoding", "chunked"), 5, 0),
        (Message::post("application/jsonl", zstd).with("content-encoding", "zstd"), 6, 0),
        (Message::post("text/csv; charset=utf-16be", b"\0i\0d\0\n".to_vec()), 6, 0),
        (Message::post("text/csv", "id,key\n6,1\n10,x\n"), 7, 1),
        (Message::post("text/csv", "key,id\r\nx,11\r\n1,7"), 8, 1),
        (Message::post(ARROW, arrow(["key", "id"], 8)), 9, 0),
    ] {
        assert_eq!(ask(&request, address, 200).json()["rejected"], rejected);
        assert_each_once(written(&rig).iter().map(id), total);
    }
    rig.drain();
    assert_eq!(rig.letters().len(), 3);
    rig.manifest(&spec(address, "").replace("key: int64", "key: string"));
    rig.replay();
    assert_each_once(written(&rig).iter().map(id), 12);
}

#[test]
fn in_a_cluster_a_request_does_not_wait_for_the_interval() {
    let (mut rig, address) = (Rig::new(Form::Cluster, &[]), free_address().expect("a port"));
    serve(&mut rig, address, &spec(address, "commitTimeout: 1m").replace("200ms", "1h"));
    for n in 0..5 {
        ask(&Message::rows([n]), address, 200);
        assert_each_once(written(&rig).iter().map(id), n + 1);
    }
}

#[test]
fn what_is_refused_has_its_status_and_leaves_no_row() {
    let (mut rig, address) = rig();
    put(&rig, "token", "first-secret\n");
    let settings = "path: /, token: {secret: {file: token}}, \
        maxBodyBytes: 64KiB, maxDecompressedBytes: 1MiB, badRecords: refuse";
    serve(&mut rig, address, &spec(address, settings));
    ask(&Message::rows([1]), address, 401);
    for (request, status) in [
        (Message::rows([0]).with("idempotency-key", "a"), 200),
        (Message::rows([1]).with("idempotency-key", "a"), 422),
        (Message::post(JSON, r#"[{"id": 1}, {"id": 1.5}]"#), 422),
        (Message::post(JSON, r#"[{"id": 1}, {"id""#), 400),
        (Message::post("text/csv", "id,other\n1,2\n"), 400),
        (Message::post(ARROW, arrow(["id", "other"], 1)), 400),
        (Message::post(ARROW, "no arrow at all"), 400),
        (Message::post(ARROW, [1, 2].map(|id| arrow(["id", "key"], id)).concat()), 400),
        (Message::post(JSON, r#"{"data": [{"id": 1, "key": 1}]}"#), 400),
        (Message::rows([1]).with("content-encoding", "gzip"), 400),
        (Message::rows([1]).with("content-encoding", "br"), 415),
        (Message::post("text/plain", "{}"), 415),
        (Message::rows(0..50_000), 413),
        (Message::rows(0..5_000).with("transfer-encoding", "chunked"), 413),
        (Message::post(JSON, " ".repeat(2 << 20)).gzip(), 413),
        (Message::request("POST", "/other", ""), 404),
        (Message::request("GET", "/", ""), 405),
    ] {
        ask(&request.with("authorization", "Bearer first-secret"), address, status);
    }
    put(&rig, "token", "second-secret");
    ask(&Message::rows([2]).with("authorization", "Bearer first-secret"), address, 401);
    ask(&Message::rows([1]).with("authorization", "Bearer second-secret"), address, 200);
    ask(&Message::request("GET", "/healthz", ""), address, 200);
    let second = Rig::new(Form::Run, &[]);
    second.manifest(&spec(address, ""));
    assert!(second.refused(&["run", MANIFEST]).contains("http-listen"));
    rig.drain();
    assert_each_once(written(&rig).iter().map(id), 2);
    let said = rig.said();
    assert!(!said.contains("-secret"));
    assert!(said.contains("a request is refused") && said.contains("http-media-type (2)"), "{said}");
    rig.manifest(&spec(([0, 0, 0, 0], address.port()).into(), ""));
    assert!(rig.refused(&["plan", MANIFEST]).contains("insecure: true"));
}

#[test]
fn a_key_counts_from_its_commit_on_whatever_is_killed_drained_or_edited() {
    let (mut rig, address) = rig();
    serve(&mut rig, address, &spec(address, "commitDelay: 1h").replace("200ms", "1h"));
    let request = || Message::rows(0..5).with("idempotency-key", "a");
    let pending = |rig: &Rig| {
        rig.wait("the server", || Message::request("GET", "/healthz", "").send(address));
        let client = thread::spawn(move || request().send(address));
        rig.wait("rows that are read", || rig.metric("conveyor_rows_in_total").filter(|rows| *rows >= 5.0));
        client
    };
    let client = pending(&rig);
    rig.kill(0);
    assert!(client.join().expect("a client").is_none(), "there is no answer before the commit");
    let client = pending(&rig);
    rig.drain();
    assert_eq!(client.join().expect("a client").expect("a drain answers").json()["duplicate"], false);
    let moved = free_address().expect("a port");
    serve(&mut rig, moved, &spec(moved, "requestsPerSecond: 1"));
    assert_eq!(ask(&request().gzip(), moved, 200).json()["duplicate"], true);
    rig.wait("the limit on the rate", || {
        request().send(moved).filter(|answer| answer.json()["code"] == "http-rate")
    });
    rig.drain();
    assert_each_once(written(&rig).iter().map(id), 5);
}

#[test]
fn clients_get_429_while_the_sink_is_away() {
    let (mut rig, address) = rig();
    let mut target = Api::start(Vec::new(), |ids, request| {
        ids.extend(request.json().as_array()?.iter().map(id));
        Some(Message::answer(200, ""))
    });
    target.stop();
    let sink = format!("sink: {{name: out, parallelism: 1, http: {{url: 'http://{}/'}}}}", target.address);
    let spec = spec(address, "bufferBytes: 1MiB, commitTimeout: 10ms").replace(TO_FILES, &sink);
    serve(&mut rig, address, &spec.replace("key: int64", "pad: string"));
    let pad = "x".repeat(512 << 10);
    let request = |id: u64| {
        Message::post(JSON, format!(r#"{{"id": {id}, "pad": "{pad}"}}"#)).with("idempotency-key", id)
    };
    let mut taken = 0;
    let refusal = rig.wait("back-pressure", || {
        let answer = request(taken).send(address).expect("an answer");
        taken += u64::from(answer.status() == 503);
        (answer.status() != 503).then_some(answer)
    });
    assert_eq!((refusal.status(), refusal.header("retry-after")), (429, "1"));
    assert!(rig.peak_mib() < 300, "{} MiB", rig.peak_mib());
    target.resume();
    for id in 0..=taken {
        rig.wait("200", || request(id).send(address).filter(|answer| answer.status() == 200));
    }
    assert_each_once(target.state().clone(), taken + 1);
}

#[test]
fn one_pipeline_sends_to_another_with_tls_on_both_sides() {
    let (mut rig, address) = rig();
    rig.ok(&["certs", "--out", "certs"]);
    let file = |name: &str| rig.path("certs").join(name).display().to_string();
    let trust = format!("caCert: '{}'", file("ca.crt"));
    let [own, client] = ["router-1", "sidecar-1"]
        .map(file)
        .map(|name| format!("{trust}, cert: '{name}.crt', key: {{secret: {{file: '{name}.key'}}}}"));
    let [right, wrong] = ["admin.token", "viewer.token"]
        .map(file)
        .map(|name| format!("token: {{secret: {{file: '{name}'}}}}"));
    serve(&mut rig, address, &spec(address, &format!("tls: {{{own}}}, {right}")));
    let sender = Rig::new(Form::Run, &[]);
    put(&sender, "in.ndjson", &lines(0..100));
    let with = |tls: &str, token: &str| {
        let sink = format!(
            "url: 'https://localhost:{}/', format: ndjson, compression: gzip, tls: {{{tls}}}, {token}",
            address.port()
        );
        let source = "source: {name: in, file: {path: in.ndjson}}";
        sender.manifest(&format!("mode: job\n{source}\nsink: {{name: out, http: {{{sink}}}}}"));
    };
    // A client without a certificate sees the alert or only a closed connection, whichever comes first.
    for (tls, token, code) in
        [("", &right, "http-tls"), (&trust, &right, "fails sink"), (&client, &wrong, "http-denied")]
    {
        with(tls, token);
        let said = sender.refused(&["doctor", MANIFEST]);
        assert!(said.contains(code), "{said}");
    }
    with(&client, &right);
    sender.ok(&["doctor", MANIFEST]);
    sender.ok(&["run", MANIFEST]);
    assert_each_once(written(&rig).iter().map(id), 100);
}

#[test]
fn positions_conform() {
    let config = json!({"listen": free_address().expect("a port").to_string()});
    let case = SourceCase::new(Arc::new(HttpSource), config)
        .declare(vec![Field::new("id", DataType::Int64, true).into()]);
    let position = json!({"version": 1, "offset": 20, "requests": 2, "keys": "AQEBAQEBAQEBAQEBAAAAAA=="});
    let positions = serde_json::from_value(json!({"requests": {"position": position}})).expect("positions");
    block_on(check_positions(&case, &positions));
}

#[test]
fn posted_rows_arrive_once_under_kills() {
    let ((mut rig, address), sizes) = (rig(), Sizes { restarts: 0, ..Sizes::from_env() });
    serve(&mut rig, address, &spec(address, ""));
    let feeder = Feeder::new(address);
    rig.storm(sizes, |turn| {
        if let Turn::Feed(ids) = turn {
            feeder.feed(ids);
        }
    });
    feeder.settle(&rig);
    rig.drain();
    assert_each_once(written(&rig).iter().map(id), sizes.rows);
}
