//! The Kafka connector against real brokers, checked by librdkafka.
//!
//! A broker takes seconds to start, so cases share one. `SYSTEMS_CASE` runs only those whose name has that text.

#![allow(clippy::unwrap_used, reason = "the cases are tests, though they have no attribute that says so")]

mod failover;
mod formats;
mod jobs;
mod kills;
mod markers;
pub(crate) mod peer;
mod proxy;
mod security;
mod sink;
mod source;
mod steps;

use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};

use conveyor_tests::servers::service::{Kind, Service};
use serde_json::{Value, json};

use self::peer::Peer;
use crate::rig::{Form, MANIFEST, Rig};

/// Functions with their names.
macro_rules! cases {
    ($($case:ident),* $(,)?) => { &[$((stringify!($case), $case as fn(&_))),*] };
}
use cases;

type Case<T> = (&'static str, fn(&T));

/// Runs all cases, also after one has failed.
fn run_cases<T>(servers: &T, cases: &[Case<T>]) {
    let wanted = std::env::var("SYSTEMS_CASE").unwrap_or_default();
    let mut failed: Vec<&str> = Vec::new();
    for (name, case) in cases.iter().filter(|(name, _)| name.contains(&wanted)) {
        let began = conveyor_tests::kill::now();
        failed.extend(catch_unwind(AssertUnwindSafe(|| case(servers))).is_err().then_some(name));
        eprintln!("{name}: {:.1?}", began.elapsed());
    }
    assert!(failed.is_empty(), "failed: {failed:?}");
}

/// Records never expire, topics are not auto-created, and logs are compacted promptly.
const SETTINGS: [&str; 6] = [
    "log.retention.ms=-1",
    "auto.create.topics.enable=false",
    "log.index.size.max.bytes=65536",
    "log.cleaner.dedupe.buffer.size=4000000",
    "broker.heartbeat.interval.ms=500",
    "log.cleaner.backoff.ms=200",
];

pub(crate) fn broker() -> (Service, Peer) {
    let broker = Service::with(Kind::Kafka, |_, _| SETTINGS.map(String::from).to_vec()).unwrap();
    let peer = Peer::new(&broker.url());
    (broker, peer)
}

/// The manifest of a copy from `topic` to `topic`-out. The texts are further settings of source and sink, and keys of the source.
fn copy(peer: &Peer, mode: &str, topic: &str, [source, sink, keys]: [&str; 3]) -> String {
    let brokers = format!("brokers: ['{}']", peer.brokers.replace(',', "', '"));
    format!(
        "mode: {mode}
checkpoint: {{interval: 200ms}}
dlq: {{maxRatio: 1.0}}
source: {{name: in, kafka: {{{brokers}, topics: [{topic}], {source}}}, {keys}}}
sink: {{name: out, kafka: {{{brokers}, topic: {topic}-out, {sink}}}}}
"
    )
}

/// The columns of [`Peer::feed`].
const NUMBERS: &str = "schema: {n: int64, k: string}";

fn rig(spec: &str) -> Rig {
    let rig = Rig::new(Form::Run, &[]);
    rig.manifest(spec);
    rig
}

/// The `spec` of an example, with these texts replaced.
fn example(name: &str, replaced: &[(&str, &str)]) -> String {
    let path = conveyor_tests::workspace::root().join("examples").join(name).join("pipeline.yaml");
    let spec = std::fs::read_to_string(path).unwrap().split_once("spec:").unwrap().1.replace("\n  ", "\n");
    replaced.iter().fold(spec, |spec, (old, new)| spec.replace(old, new))
        + "checkpoint: {interval: 200ms}\ndlq: {maxRatio: 1.0}\n"
}

/// Runs a job to its end.
fn job(spec: &str) -> Rig {
    let rig = rig(spec);
    rig.ok(&["run", MANIFEST]);
    rig
}

/// Waits until a topic has as many rows as expected, which must be these.
fn await_numbers(rig: &Rig, peer: &Peer, topic: &str, expected: Range<u64>) {
    let expected: Vec<u64> = expected.collect();
    let found = rig.wait("all rows", || Some(peer.numbers(topic)).filter(|all| all.len() >= expected.len()));
    assert_eq!(found, expected);
}

fn codes(rig: &Rig) -> Vec<String> {
    let mut codes: Vec<_> =
        rig.letters().iter().map(|letter| letter["code"].as_str().unwrap().to_owned()).collect();
    codes.sort();
    codes
}

#[track_caller]
fn assert_says(said: &str, what: &str) {
    assert!(said.contains(what), "`{what}` is not in:\n{said}");
}

/// A record with a JSON value.
fn record(value: Value) -> Value {
    json!({"value": value.to_string()})
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap()
}
