//! Services of the plain gRPC contract, written with stock grpcio alone, in `run` and in a cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};

use conveyor_tests::cluster::{Cluster, Options};
use conveyor_tests::servers::free_address;
use conveyor_tests::{bounded, python, workspace};
use serde_json::{Value, json};

use super::rig::{Form, MANIFEST, PATIENCE, Rig};

/// The packages of the Kafka tests, which include grpcio and its tools.
const PACKAGES: &str = "confluent-kafka==2.16.2 fastavro==1.16.0 grpcio-tools==1.86.1";

/// Named objects under each `apiVersion`, with nothing but their endpoints.
const USER_ANALYTICS: &str = "
apiVersion: etl.router/v1
kind: Source
metadata: {name: kafka-users, namespace: default}
spec: {grpc: {endpoint: '<users>'}}
---
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: user-analytics}
spec:
  source: kafka-users
  steps: [filter-active, enrich-geo]
  sink: clickhouse-analytics
  dlq: {enabled: true, maxRetries: 3}
---
apiVersion: conveyor.router/v1
kind: Transform
metadata: {name: filter-active, namespace: default}
spec: {grpc: {endpoint: '<filter>'}}
---
apiVersion: conveyor.etl/v1
kind: Lookup
metadata: {name: enrich-geo, namespace: default}
spec: {grpc: {endpoint: '<geo>'}}
---
apiVersion: etl.router/v1
kind: Sink
metadata: {name: clickhouse-analytics, namespace: default}
spec: {grpc: {endpoint: '<analytics>'}}
";

const WITH_SCHEMAS: &str = "
source:
  name: users
  grpc: {endpoint: '<users>', proto: etl.source.SourceService}
steps:
  - filter: metadata['region'] = 'eu'
  - grpc: {endpoint: '<copies>'}
    config: {copies: 2}
    schema: {id: int64, age: int64}
  - lookup: {grpc: {endpoint: '<geo>'}, schema: {id: int64, city: string}, on: id}
sink:
  name: analytics
  grpc: {endpoint: '<analytics>'}
  config: {table: users}
";

fn script() -> Command {
    let mut command = Command::new(python::with(PACKAGES).expect("grpcio is installed"));
    command.arg(workspace::root().join("tests/servers/plain_services.py"));
    command
}

/// The process of the services, which is killed on drop.
struct Services {
    process: Child,
    addresses: BTreeMap<String, String>,
}

impl Services {
    fn start(rig: &Rig) -> Self {
        Self::start_with(rig, &[])
    }

    fn start_with(rig: &Rig, environment: &[(&str, &str)]) -> Self {
        let mut command = script();
        command.envs(environment.iter().copied());
        command.arg("serve").arg(rig.path("")).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut services =
            Self { process: command.spawn().expect("Python starts"), addresses: BTreeMap::new() };
        let mut line = String::new();
        BufReader::new(services.process.stdout.take().expect("it is piped"))
            .read_line(&mut line)
            .expect("a line");
        services.addresses = serde_json::from_str(&line).expect("the addresses");
        services
    }

    /// Replaces `<name>` by that service's address.
    fn fill(&self, text: &str) -> String {
        self.addresses.iter().fold(text.to_owned(), |text, (name, at)| text.replace(&format!("<{name}>"), at))
    }
}

impl Drop for Services {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

fn written(rig: &Rig) -> Vec<Value> {
    let text = std::fs::read_to_string(rig.path("written.ndjson")).expect("the sink has written");
    let mut rows: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    rows.sort_by_key(|row| row["id"].as_u64());
    rows
}

fn ids(rows: &[Value]) -> Vec<u64> {
    rows.iter().map(|row| row["id"].as_u64().expect("an id")).collect()
}

/// Each dead letter as `code: message`, sorted.
fn letters(rig: &Rig) -> Vec<String> {
    let text = |letter: &Value| {
        format!("{}: {}", letter["code"].as_str().expect("text"), letter["message"].as_str().expect("text"))
    };
    let mut letters: Vec<_> = rig.letters().iter().map(text).collect();
    letters.sort();
    letters
}

#[test]
fn four_services_without_schemas_form_a_pipeline() {
    let mut rig = Rig::new(Form::Run, &[]);
    let services = Services::start(&rig);
    std::fs::write(rig.path(MANIFEST), services.fill(USER_ANALYTICS)).unwrap();
    rig.start();
    rig.finish();

    let rows = written(&rig);
    assert_eq!(
        ids(&rows),
        (0..100).filter(|id| id % 4 != 0 && ![1, 2, 6].contains(id)).collect::<Vec<u64>>()
    );
    assert_eq!(rows[0]["city"], Value::Null, "user 3 is not found");
    let expected = json!({
        "id": 5, "active": true, "age": "old", "city": "city 5",
        "type": "user", "key": "ff05", "time": 1_700_000_005, "region": "eu", "identity": "kafka-users/records/5/0",
    });
    assert_eq!(rows[1], expected);
    let letters = letters(&rig);
    assert!(
        letters[0].starts_with("service-exception") && letters[0].contains("user 2 is malformed"),
        "{letters:?}"
    );
    assert_eq!(
        letters[1..],
        ["service-row-failed: user 1 is unknown", "service-row-failed: user 6 is too large"]
    );
    assert_eq!(std::fs::read_to_string(rig.path("acknowledged")).unwrap(), "100");

    rig.manifest(
        &services.fill("source: {name: in, grpc: {endpoint: '<geo>'}}\nsink: {name: out, blackhole: {}}"),
    );
    assert!(rig.refused(&["plan", MANIFEST]).contains("conveyor_etl.source.SourceService"));

    for (right, wrong, lacks) in
        [("<filter>", "<geo>", "transform.TransformService"), ("<geo>", "<filter>", "lookup.LookupService")]
    {
        std::fs::write(rig.path(MANIFEST), services.fill(&USER_ANALYTICS.replace(right, wrong))).unwrap();
        let said = rig.refused(&["plan", MANIFEST]);
        assert!(said.contains("service-kind") && said.contains(lacks), "{said}");
    }
    let named = USER_ANALYTICS.replace("'<filter>'", "'<geo>', proto: LookupService");
    std::fs::write(rig.path(MANIFEST), services.fill(&named)).unwrap();
    rig.ok(&["plan", MANIFEST]);
}

#[test]
fn objects_are_applied_one_by_one_edited_and_restored() {
    let rig = Rig::new(Form::Run, &[]);
    let services = Services::start(&rig);
    let options = Options { routers: 1, sidecars: 1, ..Options::default() };
    let mut cluster = Cluster::start(&options, &rig.path("")).unwrap();
    let late = free_address().unwrap().to_string();
    let text = services.fill(&USER_ANALYTICS.replace("<users>", &late));
    let documents: Vec<&str> = text.split("---\n").collect();
    let file = rig.path("object.yaml").display().to_string();
    let ctl = |cluster: &Cluster, words: &[&str]| {
        let outcome = bounded::run(&mut cluster.ctl(words).unwrap(), PATIENCE).unwrap();
        outcome.stdout + &outcome.stderr
    };
    let says = |cluster: &Cluster, words: &[&str], expected: &str| {
        let said = ctl(cluster, words);
        assert!(said.contains(expected), "{words:?}: {said}");
    };

    std::fs::write(&file, documents[1]).unwrap();
    says(&cluster, &["apply", "-f", &file], "default/user-analytics: accepted");
    says(&cluster, &["get", "pipelines"], "the Source `kafka-users`");
    for at in [4, 2, 0, 3] {
        std::fs::write(&file, documents[at]).unwrap();
        says(&cluster, &["apply", "-f", &file], ": version 1");
    }
    says(&cluster, &["describe", "user-analytics"], "it waits for a service");
    says(&cluster, &["get", "sources"], "default/kafka-users");
    let _source = Services::start_with(&rig, &[("ADDRESS_OF_USERS", &late)]);
    cluster.wait_phase("user-analytics", "finished").unwrap();
    let expected: Vec<u64> = (0..100).filter(|id| id % 4 != 0 && ![1, 2, 6].contains(id)).collect();
    assert_eq!(ids(&written(&rig)), expected);

    let edit = |parallelism: u32| {
        let text = documents[2].replace("spec: {", &format!("spec: {{parallelism: {parallelism}, "));
        std::fs::write(&file, text).unwrap();
    };
    edit(3);
    says(&cluster, &["plan", "-f", &file], "filter-active: would get version 2");
    says(&cluster, &["apply", "-f", &file, "--wait", "200s"], "default/user-analytics: version 2");
    says(&cluster, &["delete", "-f", &file], "object-in-use");
    let at = rig.path("kept").display().to_string();
    says(&cluster, &["backup", "create", "--at", &at, "--name", "one"], "1 pipelines");

    cluster.lose_all_routers(&[]).unwrap();
    cluster.upgraded().unwrap();
    says(&cluster, &["backup", "restore", "one", "--at", &at], "restored: 1 pipelines");
    says(&cluster, &["history", "transform", "filter-active"], "parallelism: 3");
    edit(5);
    says(&cluster, &["apply", "-f", &file, "--wait", "200s"], "default/user-analytics: version 3");
    cluster.wait_phase("user-analytics", "finished").unwrap();
    assert_eq!(ids(&written(&rig)), expected);

    let own = "{apiVersion: etl.router/v1, kind: Pipeline, metadata: {name: own}, spec: {enabled: false, source: a, sink: b}}";
    let sink = "{apiVersion: etl.router/v1, kind: Sink, metadata: {name: b}, spec: {blackhole: {}}}";
    std::fs::write(&file, format!("{own}\n---\n{sink}")).unwrap();
    says(&cluster, &["apply", "-f", &file], "`enabled: false`");
    std::fs::write(&file, sink).unwrap();
    says(&cluster, &["apply", "-f", &file], "keep a Sink `b` of their own: default/own");
    says(&cluster, &["delete", "sink", "b"], "Sink/default/b: deleted");
    assert_eq!(cluster.json(&["get", "objects"]).unwrap().as_array().unwrap().len(), 4);
}

#[test]
fn test_service_recognises_each_kind() {
    let rig = Rig::new(Form::Run, &[]);
    let services = Services::start(&rig);
    std::fs::write(rig.path("rows.csv"), "id,active\n5,true\n7,true\n").unwrap();
    for (name, kind, last) in [
        ("users", "source", "read"),
        ("filter", "transform", "concurrent-calls"),
        ("geo", "lookup", "concurrent-calls"),
        ("analytics", "sink", "write"),
    ] {
        let said =
            rig.ok(&["test-service", &services.addresses[name], "--write", "--input", "rows.csv"]).stdout;
        assert!(said.contains(&format!("a plain gRPC {kind}")), "{said}");
        assert!(said.contains(&format!("ok      {last}: ")), "{said}");
    }
}

#[test]
fn conditions_test_metadata_and_a_schema_reads_payloads() {
    let mut rig = Rig::new(Form::Run, &[]);
    let services = Services::start(&rig);
    rig.manifest(&services.fill(WITH_SCHEMAS));
    rig.start();
    rig.finish();

    let rows = written(&rig);
    assert_eq!(
        ids(&rows),
        (0..30).filter(|id| ![5, 6].contains(id)).flat_map(|id| [id, id]).collect::<Vec<u64>>()
    );
    let identities: BTreeSet<_> = rows.iter().map(|row| row["identity"].as_str()).collect();
    assert_eq!(identities.len(), rows.len());
    let row = |at: usize| json!([rows[at]["age"], rows[at]["city"], rows[at]["type"], rows[at]["table"]]);
    assert_eq!(
        [row(2), row(6)],
        [json!([21, "city 1", "json", "users"]), json!([23, null, "json", "users"])]
    );
    let letters = letters(&rig);
    assert!(letters.len() == 3 && letters[0].starts_with("service-answer-type"), "{letters:?}");
}

#[test]
fn failures_of_a_source_a_keyed_lookup_and_a_sink_cost_only_their_rows() {
    let mut rig = Rig::new(Form::Run, &[]);
    let services = Services::start(&rig);
    rig.manifest(&services.fill(
        "mode: job
dlq: {maxRatio: 1.0, maxRetries: 6, retryBackoffMs: 1}
source: {name: users, grpc: {endpoint: '<users>', config: {flaky: true}}, schema: {id: int64}}
steps: [{lookup: {grpc: {endpoint: '<geo>', config: {picky: true}}, schema: {id: int64, city: string}, on: id}}]
sink: {name: analytics, grpc: {endpoint: '<analytics>', config: {busy: 100}}}",
    ));
    rig.start();
    rig.finish();
    assert_eq!(ids(&written(&rig)), (0..100).filter(|id| ![6, 7, 8].contains(id)).collect::<Vec<u64>>());
    let letters = letters(&rig);
    assert_eq!(letters.len(), 3, "{letters:?}");
    assert_eq!(letters[0], "service-row-failed: busy 7 times");
    assert!(letters[1].ends_with("for the key `8`: user 8 is secret"), "{letters:?}");
}

#[test]
fn a_source_registers_and_pushes_and_its_dead_letters_are_replayed() {
    let address = free_address().unwrap().to_string();
    let mut rig = Rig::new(Form::Run, &[("FLIGHT_ADDRESS", &address)]);
    let manifest = |age: &str| {
        format!(
            "mode: streaming
source: {{name: users, grpc: {{service: pusher, proto: SourceRouter}}, schema: {{id: int64, age: {age}}}}}
sink: {{name: out, file: {{path: out, format: ndjson}}}}"
        )
    };
    rig.manifest(&manifest("int64"));
    rig.start();
    rig.wait("a running pipeline", || rig.metric("conveyor_rows_in_total"));
    let pushed = bounded::run(script().args(["push", &address]), PATIENCE).unwrap();
    let answers: Value = serde_json::from_str(&pushed.stdout).expect(&pushed.stderr);
    assert_eq!(answers, json!({"listed": ["pusher"], "credits": 10, "acks": [["first", 6], ["second", 4]]}));
    rig.drain();

    let published = || {
        let files = std::fs::read_dir(rig.path("out")).unwrap().map(|entry| entry.unwrap().path());
        let files = files.filter(|path| path.extension().is_some_and(|extension| extension == "ndjson"));
        files.map(|path| std::fs::read_to_string(path).unwrap().lines().count()).sum::<usize>()
    };
    assert_eq!((published(), rig.letters().len()), (9, 1));
    rig.manifest(&manifest("string"));
    rig.replay();
    assert_eq!(published(), 10);
}
