//! A third-party Arrow Flight client (pyarrow) against a cluster and a single process: it lists and watches
//! edges, slowly or not, and feeds a source.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

use conveyor_tests::cluster::{Cluster, Options, PATIENCE};
use conveyor_tests::failure::succeed;
use conveyor_tests::kill::{now, wait_until};
use conveyor_tests::{binary, python, workspace};
use serde_json::{Value, json};
use tempfile::TempDir;

/// The client that is installed from the Python registry.
const PYARROW: &str = "pyarrow==27.0.0";

/// What the feeder puts in one batch.
const ROWS: u64 = 100;

/// An endless pipeline with two edges, as fast as it goes.
const TAPPED: &str = "
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: tapped}
spec:
  checkpoint: {interval: 500ms}
  parallelism: 1
  placement: {spread: true}
  source:
    name: events
    generator: {}
    eventTime: {column: ts}
  steps:
    - compute: {cents: amount * 100}
    - {name: once, dedupe: {key: [id], within: 1s}}
  sink: {name: out, blackhole: {}}
";

/// A pipeline that clients feed.
const FED: &str = "
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: fed}
spec:
  checkpoint: {interval: 100ms}
  parallelism: 1
  placement: {spread: true}
  source:
    name: in
    flight: {}
    schema: {id: int64, name: string}
  steps:
    - compute: {twice: id * 2}
  sinks:
    - {name: even, when: id % 2 = 0, file: {path: 'OUT/even', format: ndjson}}
    - {name: odd, when: id % 2 = 1, file: {path: 'OUT/odd', format: ndjson}}
";

fn cluster() -> (Cluster, TempDir) {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let options = Options { routers: 1, sidecars: 2, ..Options::default() };
    let cluster = Cluster::start(&options, folder.path()).expect("a cluster starts");
    (cluster, folder)
}

fn write(folder: &Path, name: &str, text: &str) -> PathBuf {
    let manifest = folder.join(format!("{name}.yaml"));
    let text = text.replace("OUT", &folder.display().to_string());
    std::fs::write(&manifest, text).expect("the manifest can be written");
    manifest
}

fn apply(cluster: &Cluster, folder: &Path, name: &str, text: &str) {
    let manifest = write(folder, name, text);
    cluster.apply(&manifest).expect("the manifest is taken");
    cluster.wait_phase(name, "running").expect("it runs");
}

/// A client that runs the given action.
fn client(cluster: &Cluster, what: &str) -> Command {
    let sidecars = cluster.get("/v1/sidecars").expect("the sidecars are known");
    let endpoints = sidecars["items"].as_array().expect("a list").iter().map(|s| s["endpoint"].as_str());
    let endpoints: Vec<&str> = endpoints.map(|e| e.expect("an endpoint")).collect();
    client_of(cluster.cert("ca.crt").parent().expect("a folder"), &endpoints.join(","), what)
}

/// A client of processes at these addresses, with the certificates and tokens of a folder.
fn client_of(certs: &Path, addresses: &str, what: &str) -> Command {
    let mut client = Command::new(python::with(PYARROW).expect("Python"));
    client.arg(workspace::root().join("tests").join("flight").join("clients.py")).arg(what);
    client.arg(certs).arg(addresses);
    client.env("PYTHONDONTWRITEBYTECODE", "1");
    client
}

fn run(cluster: &Cluster, what: &str) -> Vec<Value> {
    said(&mut client(cluster, what), || cluster.logs())
}

/// A client's complete output.
fn said(client: &mut Command, logs: impl Fn() -> String) -> Vec<Value> {
    let said = succeed(client).unwrap_or_else(|e| panic!("{e:#}\n{}", logs()));
    let said = String::from_utf8_lossy(&said.stdout).into_owned();
    said.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
}

/// A client that runs in the background.
struct Background {
    child: Child,
    tell: ChildStdin,
    said: BufReader<ChildStdout>,
}

impl Background {
    fn start(cluster: &Cluster, what: &str) -> Self {
        let mut command = client(cluster, what);
        let mut child =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("the client starts");
        let tell = child.stdin.take().expect("it is piped");
        let said = BufReader::new(child.stdout.take().expect("it is piped"));
        Self { child, tell, said }
    }

    /// Its next output; `None` at its end.
    fn next(&mut self) -> Option<Value> {
        let mut line = String::new();
        let read = self.said.read_line(&mut line).expect("it can be heard");
        (read > 0).then(|| serde_json::from_str(&line).expect("JSON"))
    }

    fn end(mut self) {
        drop(self.tell);
        assert!(self.child.wait().expect("it ends").success(), "the client says what is wrong");
    }
}

/// How often each id is in the output.
fn output(folder: &Path) -> BTreeMap<u64, u32> {
    let mut ids = BTreeMap::new();
    for part in ["even", "odd"] {
        let Ok(files) = std::fs::read_dir(folder.join(part)) else { continue };
        for file in files.map(|f| f.expect("an entry").path()).filter(|f| f.is_file()) {
            for line in std::fs::read_to_string(file).expect("text").lines() {
                let row: Value = serde_json::from_str(line).expect("JSON");
                let id = row["id"].as_u64().expect("an id");
                assert_eq!((&row["name"], &row["twice"]), (&json!(format!("name {id}")), &json!(2 * id)));
                *ids.entry(id).or_insert(0) += 1;
            }
        }
    }
    ids
}

/// The ids of these batches, each once.
fn once(batches: impl IntoIterator<Item = u64>) -> BTreeMap<u64, u32> {
    batches.into_iter().flat_map(|n| (n - 1) * ROWS..n * ROWS).map(|id| (id, 1)).collect()
}

fn edge_rows(cluster: &Cluster) -> u64 {
    let status = cluster.status("tapped").expect("a status");
    let edges = status["edges"].as_array().expect("edges");
    edges.iter().find(|e| e["name"] == "events->once").and_then(|e| e["rows"].as_u64()).unwrap_or(0)
}

#[test]
fn edges_are_named_and_watched_and_a_slow_viewer_slows_nothing() {
    let (cluster, folder) = cluster();
    apply(&cluster, folder.path(), "tapped", TAPPED);
    let said = run(&cluster, "watch");
    let names: Vec<_> = said[0]["flights"].as_array().expect("a list").iter().map(|f| &f[1]).collect();
    assert_eq!(names, ["events->once", "once->out"]);
    assert_eq!(said.last(), Some(&json!({"done": true})));

    let mut viewer = Background::start(&cluster, "stall");
    assert_eq!(viewer.next(), Some(json!({"watching": true})));
    // About 40 MB pass a viewer that reads nothing, far more than its connection and queue hold.
    let most = edge_rows(&cluster) + 250_000;
    cluster.wait("the pipeline goes on", |c| (edge_rows(c) > most).then_some(())).expect("it does");
    viewer.tell.write_all(b"\n").expect("it listens");
    let saw = viewer.next().expect("it says what it saw");
    assert!(saw["missed"].as_u64() > Some(0), "{saw}");
    viewer.end();

    let said = cluster.run(&[
        "tap",
        "tapped",
        "events->once",
        "--columns",
        "id,country",
        "--where",
        "country = 'DE' AND id % 2 = 1",
        "--limit",
        "25",
        "-o",
        "json",
    ]);
    let rows: Value = serde_json::from_slice(&said.expect("rows").stdout).expect("JSON");
    let rows = rows.as_array().expect("a list");
    assert!(
        rows.len() == 25
            && rows.iter().all(|r| r["country"] == "DE" && r["id"].as_i64().unwrap_or(0) % 2 == 1)
    );
    for (arguments, word) in [
        (&["tap", "tapped", "nothing", "--limit", "1"][..], "events->once, once->out"),
        (&["tap", "tapped", "events->once", "--where", "idd = 1"], "did you mean `id`?"),
        (&["tap", "untapped", "events->once"], "unknown-pipeline"),
    ] {
        let said = cluster.ctl(arguments).expect("a command").output().expect("it runs");
        let error = String::from_utf8_lossy(&said.stderr).into_owned();
        assert!(said.status.code() == Some(2) && error.contains(word), "{error}");
    }
}

#[test]
fn rows_that_are_put_are_acknowledged_when_they_are_in_the_sink_once() {
    let (mut cluster, folder) = cluster();
    apply(&cluster, folder.path(), "fed", FED);
    assert_eq!(run(&cluster, "feed"), [json!({"acknowledged": 7 * ROWS})]);
    assert_eq!(output(folder.path()), once(1..=7), "acknowledged is in the sink");
    run(&cluster, "refuse");
    assert_eq!(output(folder.path()), once(1..=8), "what is refused is nowhere");
    run(&cluster, "answered");
    assert_eq!(output(folder.path()), once(1..=13), "what came before a refusal is there, and nothing else");

    let mut feeder = Background::start(&cluster, "persist");
    // The sidecar with the source is killed while the feeder feeds, again and again.
    for left in [50, 30, 10] {
        while feeder.next().expect("it goes on")["left"].as_u64() > Some(left) {}
        let status = cluster.status("fed").expect("a status");
        let task = status["tasks"].as_array().expect("tasks").iter().find(|t| t["node"] == 0);
        let name =
            task.expect("a source").get("sidecar").and_then(Value::as_str).expect("a place").to_owned();
        let sidecar = cluster.sidecars.iter_mut().find(|s| s.name() == name).expect("a sidecar");
        sidecar.kill().expect("it is killed");
        sidecar.start().expect("it starts again");
    }
    while feeder.next().is_some_and(|said| said["done"] != true) {}
    feeder.end();
    assert_eq!(output(folder.path()), once((1..=13).chain(101..=160)), "each row once, whoever was killed");
}

#[test]
fn texts_inside_lists_cross_an_edge_between_processes() {
    let (cluster, folder) = cluster();
    let lists = FED.replace("name: fed", "name: listed").replace("name: string", "texts: list<string>");
    apply(&cluster, folder.path(), "listed", &lists);
    run(&cluster, "listed");
    let mut rows = 0;
    for part in ["even", "odd"] {
        for file in
            std::fs::read_dir(folder.path().join(part)).expect("a folder").map(|f| f.expect("a file").path())
        {
            for line in std::fs::read_to_string(file).unwrap_or_default().lines() {
                let row: Value = serde_json::from_str(line).expect("JSON");
                let id = row["id"].as_u64().expect("an id");
                let text = |n| json!(format!("a text that is longer than a view {id} {n}"));
                assert_eq!(row["texts"], (0..id % 20).map(text).collect::<Value>());
                rows += 1;
            }
        }
    }
    assert_eq!(rows, 2000);
}

#[test]
fn producers_are_spread_over_the_subtasks_of_a_source() {
    let (cluster, folder) = cluster();
    let wide = FED.replace("name: fed", "name: wide").replace("parallelism: 1", "parallelism: 2");
    apply(&cluster, folder.path(), "wide", &wide);
    assert_eq!(run(&cluster, "spread"), [json!({"batches": 10})]);
    assert_eq!(output(folder.path()), once(1..=10));
}

/// `conveyorctl run`, which serves Arrow Flight; killed when it is dropped.
struct Embedded {
    child: Child,
    log: PathBuf,
    /// `grpc://host:port` or `grpc+tls://host:port`.
    uri: String,
}

impl Embedded {
    fn start(folder: &Path, more: &[&str]) -> Self {
        let log = folder.join("run.log");
        let mut command = binary::command().expect("conveyorctl builds");
        command.args(["run", "--flight", "127.0.0.1:0", "-f"]).arg(folder).args(more);
        command.arg("--data-dir").arg(folder.join("data"));
        command.stderr(std::fs::File::create(&log).expect("a log"));
        let child = command.spawn().expect("it starts");
        let mut run = Self { child, log, uri: String::new() };
        let deadline = now() + PATIENCE;
        while run.uri.is_empty() {
            let ended = wait_until(&mut run.child, now(), || true).expect("it can be waited for");
            assert!(ended.is_none() && now() < deadline, "it does not serve Arrow Flight: {}", run.log());
            let log = run.log();
            let told = log.lines().find_map(|line| line.split_once("Arrow Flight at "));
            run.uri = told.map_or("", |(_, uri)| uri.trim()).to_owned();
        }
        run
    }

    fn log(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }

    fn address(&self) -> &str {
        self.uri.rsplit('/').next().expect("an address")
    }

    /// Rows of an edge that `conveyorctl tap` shows.
    fn tap(&self, arguments: &[&str]) -> Vec<Value> {
        let mut command = binary::command().expect("conveyorctl builds");
        command.arg("tap").args(arguments).args(["--endpoint", &self.uri, "-o", "ndjson"]);
        said(&mut command, || self.log())
    }

    /// Drains it.
    fn end(mut self) {
        let told = Command::new("kill").args(["-INT", &self.child.id().to_string()]).status();
        assert!(told.expect("kill starts").success());
        let ended = wait_until(&mut self.child, now() + PATIENCE, || false).expect("it can be waited for");
        assert!(ended.is_some_and(|status| status.success()), "{}", self.log());
    }
}

impl Drop for Embedded {
    fn drop(&mut self) {
        // It may have ended by itself; then there is nothing to kill.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

#[test]
fn one_process_offers_clients_what_a_cluster_does() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let certs = tempfile::tempdir().expect("a temporary folder");
    write(folder.path(), "tapped", &TAPPED.replace("generator: {}", "generator: {rowsPerSecond: 20000}"));
    write(folder.path(), "fed", FED);
    let file = |name: &str| certs.path().join(name).display().to_string();
    succeed(binary::command().expect("conveyorctl builds").args(["certs", "--force", "--out", &file("")]))
        .expect("certificates");
    let [ca, cert, key, tokens] = ["ca.crt", "sidecar-1.crt", "sidecar-1.key", "tokens"].map(file);
    let more = ["--tls-ca", &ca, "--tls-cert", &cert, "--tls-key", &key, "--tokens", &tokens];
    let run = Embedded::start(folder.path(), &more);
    let ask = |what: &str| said(&mut client_of(certs.path(), run.address(), what), || run.log());

    let seen = ask("watch");
    let flights = seen[0]["flights"].as_array().expect("a list").iter();
    let names: Vec<String> = flights.map(|f| format!("{} {}", f[0], f[1]).replace('"', "")).collect();
    let fed = ["default/fed in", "default/fed in->even", "default/fed in->odd"];
    assert_eq!(names, [&fed[..], &["default/tapped events->once", "default/tapped once->out"]].concat());
    assert_eq!(ask("feed"), [json!({"acknowledged": 7 * ROWS})]);
    assert_eq!(output(folder.path()), once(1..=7), "acknowledged is in the sink");
    ask("refuse");
    let viewer = file("viewer.token");
    let rows = run.tap(&["tapped", "events->once", "--limit", "5", "--ca", &ca, "--token-file", &viewer]);
    assert_eq!(rows.len(), 5);
    run.end();
    assert_eq!(output(folder.path()), once(1..=8), "what is refused is nowhere");
}

#[test]
fn one_process_on_loopback_needs_no_certificates_and_other_addresses_do() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    write(folder.path(), "tapped", &TAPPED.replace("generator: {}", "generator: {rowsPerSecond: 1000}"));
    let run = Embedded::start(folder.path(), &[]);
    assert!(run.uri.starts_with("grpc://127.0.0.1:"), "{}", run.uri);
    let rows =
        run.tap(&["tapped", "events->once", "--columns", "id", "--where", "id % 2 = 1", "--limit", "3"]);
    assert!(
        rows.len() == 3 && rows.iter().all(|r| r["id"].as_i64().is_some_and(|id| id % 2 == 1)),
        "{rows:?}"
    );
    let mut wrong = binary::command().expect("conveyorctl builds");
    let wrong = wrong.args(["tap", "tapped", "nothing", "--endpoint", &run.uri]).output().expect("it runs");
    let error = String::from_utf8_lossy(&wrong.stderr).into_owned();
    assert!(wrong.status.code() == Some(2) && error.contains("`events->once`, `once->out`"), "{error}");
    run.end();
    let mut open = binary::command().expect("conveyorctl builds");
    open.args(["run", "--flight", "0.0.0.0:0", "-f"]).arg(folder.path());
    let open = open.arg("--data-dir").arg(folder.path().join("open")).output().expect("it runs");
    let error = String::from_utf8_lossy(&open.stderr).into_owned();
    assert!(open.status.code() == Some(2) && error.contains("listen-exposed"), "{error}");
}

#[test]
fn frames_are_taken_as_they_are_and_a_restarted_producer_loses_nothing() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let out = folder.path().join("out");
    let manifest = format!(
        "apiVersion: etl.router/v1
kind: Schema
metadata: {{name: notes}}
spec: {{columns: {{id: int64, note: string}}, optional: [note]}}
---
apiVersion: etl.router/v1
kind: Pipeline
metadata: {{name: frames}}
spec:
  source: {{name: in, flight: {{}}, schemaRef: notes}}
  sink: {{name: out, file: {{path: '{}', format: csv}}}}",
        out.display()
    );
    std::fs::write(folder.path().join("frames.yaml"), manifest).expect("it is written");
    let run = Embedded::start(folder.path(), &[]);
    let mut client = Command::new(conveyor_tests::python::with("pyarrow==27.0.0").expect("Python"));
    let script = conveyor_tests::workspace::root().join("tests/flight/frames.py");
    succeed(client.arg(script).arg(&run.uri)).expect("the client succeeds");
    run.end();
    let files = std::fs::read_dir(out).expect("the output").flatten();
    let text: String = files.filter_map(|file| std::fs::read_to_string(file.path()).ok()).collect();
    let mut rows: Vec<_> = text.lines().filter(|line| *line != "id,note").collect();
    rows.sort_unstable();
    assert_eq!(rows, ["1,", format!("2,{:01000}", 5).as_str(), "3,"]);
}
