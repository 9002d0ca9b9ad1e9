//! Pipelines whose services misbehave, or have several instances.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::process::Command;

use conveyor_tests::python;
use conveyor_tests::servers::free_address;
use serde_json::{Value, json};

use super::{Services, interpreter, script, sunk};
use crate::rig::{Form, MANIFEST, Rig, assert_each_once};

/// The packages of the Kafka tests, which include grpcio.
const GRPCIO: &str = "confluent-kafka==2.16.2 fastavro==1.16.0 grpcio-tools==1.86.1";

/// A job that sends rows with these ids through a step.
fn job(ids: Range<u64>, step: &str) -> Rig {
    let rig = Rig::new(Form::Run, &[]);
    let rows: String = ids.map(|id| format!("{}\n", json!({"id": id, "key": id % 16}))).collect();
    std::fs::write(rig.path("in.ndjson"), rows).expect("the input");
    set_step(&rig, step);
    rig
}

fn set_step(rig: &Rig, step: &str) {
    rig.manifest(&format!(
        "mode: job\nparallelism: 1\ndlq: {{maxRatio: 1.0}}\nsource: {{name: in, file: {{path: in.ndjson}}}}\n\
         steps: [{{name: double, {step}}}]\nsink: {{name: out, file: {{path: out, format: ndjson}}}}"
    ));
}

fn written(rig: &Rig) -> Vec<Value> {
    let files =
        std::fs::read_dir(rig.path("out")).expect("the output").map(|entry| entry.expect("a file").path());
    let files = files.filter(|path| path.extension().is_some_and(|end| end == "ndjson"));
    let text: String = files.map(|path| std::fs::read_to_string(path).expect("a published file")).collect();
    text.lines().map(|line| serde_json::from_str(line).expect("a row")).collect()
}

fn id(row: &Value) -> u64 {
    row["id"].as_u64().expect("an id")
}

fn ids(rig: &Rig) -> Vec<u64> {
    let mut ids: Vec<u64> = written(rig).iter().map(id).collect();
    ids.sort_unstable();
    ids
}

/// Panics unless row 7 is the only dead letter. Returns its message.
fn only_letter(rig: &Rig, code: &str) -> String {
    let letters = rig.letters();
    let [letter] = &letters[..] else { panic!("{code}: {letters:?}") };
    let row: Value = serde_json::from_str(letter["row_json"].as_str().expect("a row")).expect("JSON");
    assert_eq!((id(&row), letter["code"].as_str()), (7, Some(code)), "{letter}");
    letter["message"].as_str().expect("a message").to_owned()
}

#[test]
fn a_wrong_answer_costs_only_its_row() {
    let cases = [
        ("late", "timeout: 2s", "service-timeout", "within 2s"),
        ("empty", "", "service-answer-incomplete", "done"),
        ("oversized", "maxAnswerBytes: 1MiB", "service-answer-too-large", "maxAnswerBytes"),
        ("endless", "maxAnswerBytes: 8MiB", "service-answer-too-large", "maxAnswerBytes"),
        ("mistyped", "", "service-answer-type", "`twice`"),
    ];
    let folder = Rig::new(Form::Run, &[]);
    let services = Services::start(&folder, cases.map(|(variant, ..)| format!("transform:{variant}")));
    for ((variant, settings, code, reason), address) in cases.into_iter().zip(&services.addresses) {
        let rig = job(7..9, &format!("grpc: {{endpoint: '{address}', {settings}}}"));
        let peak = rig.ok(&["run", MANIFEST]).peak_mib;
        assert!(peak < 400, "{variant}: {peak} MiB");
        assert_eq!(ids(&rig), [8], "{variant}");
        let message = only_letter(&rig, code);
        assert!(message.contains(reason), "{variant}: {message}");
    }
}

#[test]
fn an_exception_is_a_dead_letter_that_is_replayed_after_the_repair() {
    let rig = job(0..20, "");
    let services = Services::start(&rig, ["transform:raises", "transform:right"]);
    let step = |index: usize| format!("grpc: {{endpoint: '{}'}}", services.addresses[index]);
    set_step(&rig, &step(0));
    rig.ok(&["run", MANIFEST]);
    assert_eq!(ids(&rig), (0..20).filter(|id| *id != 7).collect::<Vec<_>>());
    let message = only_letter(&rig, "service-exception");
    assert!(
        message.contains("in misbehave") && message.contains("ValueError: seven is unlucky"),
        "{message}"
    );

    set_step(&rig, &step(1));
    rig.replay();
    assert_each_once(ids(&rig), 20);
    assert!(written(&rig).iter().all(|row| row["twice"] == 2 * id(row)));
    assert_eq!(rig.letters(), Vec::<Value>::new());
}

#[test]
fn an_exception_in_a_lookup_is_a_dead_letter_that_is_replayed_after_the_repair() {
    let rig = job(0..20, "");
    let services = Services::start(&rig, ["lookup:raises", "lookup:right"]);
    let step =
        |index: usize| format!("lookup: {{grpc: {{endpoint: '{}'}}, on: id}}", services.addresses[index]);
    set_step(&rig, &step(0));
    rig.ok(&["run", MANIFEST]);
    assert_eq!(ids(&rig), (0..20).filter(|id| *id != 7).collect::<Vec<_>>());
    assert!(only_letter(&rig, "service-exception").contains("ValueError: seven is unlucky"));

    set_step(&rig, &step(1));
    rig.replay();
    assert_each_once(ids(&rig), 20);
    assert!(written(&rig).iter().all(|row| id(row) % 2 != 1 || row["square"] == id(row).pow(2)));
}

#[test]
fn a_row_that_crashes_the_process_is_a_dead_letter() {
    let run = json!([interpreter(), script("services.py"), "transform:crashes"]);
    let rig = job(7..9, &format!("command: {{run: {run}}}"));
    rig.ok(&["run", MANIFEST]);
    assert_eq!(ids(&rig), [8]);
    let message = only_letter(&rig, "service-crashed");
    assert!(message.contains("out of luck"), "standard error is quoted: {message}");
}

#[test]
fn a_silent_service_shows_as_a_wait() {
    let mut rig = job(7..9, "");
    let services = Services::start(&rig, ["transform:late"]);
    set_step(&rig, &format!("grpc: {{endpoint: '{}', timeout: 1h}}", services.addresses[0]));
    rig.start();
    rig.wait("a wait with its duration", || {
        rig.metric("conveyor_waits_seconds").filter(|seconds| *seconds > 0.0)
    });
    rig.wait("its reason", || rig.waits().filter(|said| said.contains("has had no answer for")));
}

#[test]
fn calls_are_balanced_over_the_healthy_instances() {
    let folder = Rig::new(Form::Run, &[]);
    let services = Services::start(&folder, ["transform:right"; 2]);
    let mut unhealthy = Command::new(python::with(GRPCIO).expect("Python"));
    let unhealthy = Services::of(unhealthy.arg(script("unhealthy.py")).current_dir(folder.path("")));
    let endpoints = json!([unhealthy.addresses[0], services.addresses[0], services.addresses[1]]);
    for balance in ["round-robin", "least-loaded", "key, key: [key]"] {
        let rig =
            job(0..64, &format!("grpc: {{endpoints: {endpoints}, maxBatchRows: 8, balance: {balance}}}"));
        rig.ok(&["run", MANIFEST]);
        let rows = written(&rig);
        assert_each_once(rows.iter().map(id), 64);
        let mut by_key: BTreeMap<u64, BTreeSet<String>> = BTreeMap::new();
        for row in &rows {
            by_key.entry(id(row) % 16).or_default().insert(row["by"].to_string());
        }
        assert_eq!(by_key.values().flatten().collect::<BTreeSet<_>>().len(), 2, "{balance}: {by_key:?}");
        if balance.starts_with("key") {
            assert!(by_key.values().all(|instances| instances.len() == 1), "{by_key:?}");
        } else {
            assert!(rows.iter().map(id).is_sorted(), "{balance}: {rows:?}");
        }
    }
    assert!(!folder.path("called").exists(), "the unhealthy instance got a call");
}

#[test]
fn every_kind_of_service_works_without_an_sdk() {
    let rig = Rig::new(Form::Run, &[]);
    let services = Services::start(
        &rig,
        ["source:right", "transform:picky", "lookup:right", "sink:right", "effect:right"],
    );
    let [source, transform, lookup, sink, effect] =
        [0, 1, 2, 3, 4].map(|index| format!("grpc: {{endpoint: '{}'}}", services.addresses[index]));
    rig.manifest(&format!(
        "mode: job\ndlq: {{maxRatio: 1.0}}\nsource: {{name: in, {source}}}\nsteps:\n- {{{transform}}}\n\
         - lookup: {{{lookup}, on: {{id: id}}}}\n- filter: square > 0\nsink: {{name: out, {sink}}}\n\
         effects: [{{name: cleaner, {effect}}}]"
    ));
    // The second run finds nothing new.
    for _ in 0..2 {
        rig.ok(&["run", MANIFEST]);
        assert_eq!(sunk(&rig), [1, 5, 11, 13, 17, 19, 23, 25, 29].map(|id| [id; 2]).concat());
        assert!(only_letter(&rig, "service-row-failed").contains("seven is refused"));
    }
}

#[test]
fn a_cluster_runs_every_kind_of_stage_and_a_replay_has_to_reach_the_services() {
    let mut rig = Rig::new(Form::Cluster, &[]);
    let services = Services::start(
        &rig,
        ["source:right", "transform:raises", "sink:right", "effect:right", "transform:right"],
    );
    let [source, raises, sink, effect, repaired] =
        [0, 1, 2, 3, 4].map(|index| format!("grpc: {{endpoint: '{}'}}", services.addresses[index]));
    let with_step = |step: &str| {
        format!(
            "mode: job\ndlq: {{maxRatio: 1.0}}\nplacement: {{spread: true}}\nsource: {{name: in, {source}}}\n\
             steps: [{{name: double, {step}}}]\nsink: {{name: out, {sink}}}\neffects: [{{name: cleaner, {effect}}}]"
        )
    };
    rig.manifest(&with_step(&raises));
    rig.start();
    rig.finish();
    assert_eq!(sunk(&rig), (0..30).filter(|id| *id != 7).collect::<Vec<_>>());
    assert!(rig.path("effect-ran").exists());

    let unused = free_address().expect("a port");
    rig.manifest(&with_step(&format!("grpc: {{endpoint: '{unused}'}}")));
    let said = rig.refused(&["dlq", "replay", "-f", MANIFEST]);
    assert!(said.contains("service-unavailable") && said.contains("not in the cluster"), "{said}");
    only_letter(&rig, "service-exception");

    rig.manifest(&with_step(&repaired));
    rig.replay();
    assert_each_once(sunk(&rig), 30);
}
