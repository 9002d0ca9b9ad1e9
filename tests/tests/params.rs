//! Parameters through `conveyorctl`: literals, errors, and a nightly job in `run` and in a cluster.

use std::fs;
use std::path::Path;

use conveyor_tests::binary;
use conveyor_tests::cluster::{Cluster, Options};
use serde_json::{Value, json};

const BY_PATH: &str = "source: {file: {path: 'in/${params.day}/*.csv'}}";
const BY_FILTER: &str = "source: {file: {path: 'in/*/*.csv'}}, steps: [{filter: 'day = ${params.day}'}]";
const OUT: &str = "{file: {path: out}}";

fn object(kind: &str, spec: &str) -> String {
    format!("apiVersion: etl.router/v1\nkind: {kind}\nmetadata: {{name: p}}\nspec: {spec}\n")
}

fn job(folder: &Path, params: &str, stages: &str, sink: &str) -> String {
    let text = object("Pipeline", &format!("{{mode: job, params: {{{params}}}, {stages}, sink: {sink}}}"));
    fs::write(folder.join("p.yaml"), &text).expect("a file");
    text
}

fn deliver(folder: &Path, day: u32, id: u32) {
    let inbox = folder.join(format!("in/2026-03-0{day}"));
    fs::create_dir_all(&inbox).expect("a folder");
    fs::write(inbox.join(format!("{id}.csv")), format!("id,day\n{id},2026-03-0{day}\n")).expect("a file");
}

fn column(folder: &Path, name: &str) -> Value {
    let files = fs::read_dir(folder.join("out")).expect("output").map(|entry| entry.expect("a name").path());
    let text: String =
        files.filter(|path| path.is_file()).map(|path| fs::read_to_string(path).expect("rows")).collect();
    let mut all: Vec<_> =
        text.lines().map(|line| line.parse::<Value>().expect("JSON")[name].take()).collect();
    all.sort_by_key(Value::to_string);
    all.into()
}

/// Runs the job, checks its exit code, and returns its messages.
fn run(folder: &Path, arguments: &[&str], code: i32) -> String {
    let mut command = binary::command().expect("the program");
    let done =
        command.args(["run", "p.yaml"]).args(arguments).current_dir(folder).output().expect("it starts");
    let said = String::from_utf8_lossy(&done.stderr).into_owned();
    assert_eq!(done.status.code(), Some(code), "{said}");
    said
}

#[test]
fn each_day_is_written_once_in_any_order_and_after_a_kill() {
    for stages in [BY_PATH, BY_FILTER] {
        let temporary = tempfile::tempdir().expect("a folder");
        let folder = temporary.path();
        job(folder, "day: {type: date}", stages, OUT);
        (1..=3).for_each(|day| deliver(folder, day, day));
        let mut killed = binary::command().expect("the program");
        killed
            .args(["run", "p.yaml", "--set=day=2026-03-01"])
            .env("CONVEYOR_CRASH_AT", "file-ledger-before-write:1");
        assert_eq!(killed.current_dir(folder).output().expect("it starts").status.code(), None);
        let said = run(folder, &["--set=day=2026-03-02"], 0);
        assert!(said.contains("not finished with other values: p--day-2026-03-01"), "{said}");
        run(folder, &["--set=day=2026-03-01"], 0);
        deliver(folder, 1, 4);
        for day in ["day=2026-03-03", "day=2026-03-01", "day=2026-3-2"] {
            let said = run(folder, &["--set", day], 0);
            assert!(!said.contains("warning"), "{said}");
        }
        assert_eq!(column(folder, "id"), json!([1, 2, 3, 4]));
    }
}

#[test]
fn an_instance_keeps_its_values_whatever_the_defaults_are() {
    let temporary = tempfile::tempdir().expect("a folder");
    let folder = temporary.path();
    (1..=3).for_each(|id| deliver(folder, 1, id));
    let stages = format!("{BY_PATH}, steps: [{{filter: 'id = ${{params.id}}'}}]");
    let with = |default: u32, id: &str, code: i32| {
        job(folder, &format!("day: {{type: date}}, id: {{type: int64, default: {default}}}"), &stages, OUT);
        run(folder, &["--set=day=2026-03-01", "--set", id], code)
    };
    with(1, "id=1", 0);
    // Earlier releases recorded no values.
    let record = folder.join(".conveyor/store/pipelines/default/p--day-2026-03-01/instance.json");
    let stored = fs::read_to_string(&record).expect("a record");
    assert_eq!(stored, r#"{"format":1,"values":{"day":"2026-03-01","id":"1"}}"#);
    fs::remove_file(record).expect("a record");
    assert!(with(2, "id=2", 2).contains("default-changed"));
    assert!(with(2, "id=1", 2).contains("rows-again"));
    for (default, id) in [(1, "id=1"), (1, "id=3"), (2, "id=1"), (2, "id=2"), (3, "id=3"), (1, "id=2")] {
        with(default, id, 0);
    }
    assert_eq!(column(folder, "id"), json!([1, 2, 3]));
}

#[test]
fn another_spelling_or_a_new_required_parameter_repeats_no_rows() {
    let temporary = tempfile::tempdir().expect("a folder");
    let folder = temporary.path();
    deliver(folder, 1, 1);
    job(folder, "day: {}", BY_PATH, OUT);
    run(folder, &["--set=day=2026-03-01"], 0);
    assert!(run(folder, &["--set=day=2026-03-01/"], 2).contains("rows-again"));
    let labelled = format!("{BY_PATH}, steps: [{{compute: {{label: '${{params.label}}'}}}}]");
    let values = ["--set=day=2026-03-01", "--set=label=x"];
    job(folder, "day: {}, label: {}", &labelled, OUT);
    assert!(run(folder, &values, 2).contains("rows-again"));
    job(folder, "day: {}, label: {default: x}", &labelled, OUT);
    run(folder, &values, 0);
    assert_eq!(column(folder, "id"), json!([1]));
}

#[test]
fn values_are_literals_and_tuning_keeps_the_progress() {
    let temporary = tempfile::tempdir().expect("a folder");
    let folder = temporary.path();
    let text = "a'' \\' OR\n--- ${params.n}: [\"";
    let stages = r#"parallelism: '${params.workers}', source: {file: {path: '${params.file}.csv'}}, steps: [
        {compute: {s: '${params.s}', n: '1-${params.n}', t: '${params.t}', e: "'$${params.s}'"}},
        {filter: 'id = 1 AND s = ${params.s}'}]"#;
    job(
        folder,
        "s: {}, file: {}, n: {type: int64}, t: {type: timestamp}, workers: {type: int64}",
        stages,
        OUT,
    );
    let values = json!({"s": text, "file": "a*", "n": 5, "t": "2026-03-01T07:00:00+01:00"}).to_string();
    for (name, text) in [("a*.csv", "id\n1\n"), ("ab.csv", "id\n1\n"), ("values.json", &values)] {
        fs::write(folder.join(name), text).expect("a file");
    }
    for workers in ["workers=1", "workers=2"] {
        run(folder, &["--values=values.json", "--set=n=-2", "--set", workers], 0);
    }
    let found = ["s", "n", "t", "e"].map(|name| column(folder, name));
    assert_eq!(json!(found), json!([[text], [3], ["2026-03-01T06:00:00Z"], ["${params.s}"]]));
}

#[test]
fn errors_name_the_parameter_and_its_place() {
    let folder = tempfile::tempdir().expect("a folder");
    for (filter, argument, message, place) in [
        ("true", "--quiet", "`day` has no value", "p.yaml:4:"),
        ("true", "--set=dya=1", "no parameter `dya`", "--set:1:"),
        ("true", "--set=day=2026-02-30", "`day` has the type date", "--set:1:"),
        ("a = ${params.b}", "--set=day=2026-03-01", "no parameter `b`", "p.yaml:4:"),
        ("a = '${params.day}'", "--set=day=2026-03-01", "`day` is inside an SQL string", "p.yaml:4:"),
    ] {
        job(
            folder.path(),
            "day: {type: date}",
            &format!("{BY_PATH}, steps: [{{filter: \"{filter}\"}}]"),
            OUT,
        );
        let said = run(folder.path(), &[argument], 2);
        assert!(said.contains(message) && said.contains(place) && said.contains("1 error"), "{said}");
    }
}

#[test]
fn the_names_of_instances_are_fixed() {
    let name = |value: &str| conveyor_model::instance::name("p", &[("a", value)].into());
    assert_eq!(["x-y", "X y"].map(name), ["p--a-x-y", "p--a-x-y--2b6fcfdd3ab5aebb"]);
    assert_eq!(name(&"x".repeat(99)).len(), 63);
}

#[test]
fn a_cluster_keeps_the_values_of_each_instance() {
    let temporary = tempfile::tempdir().expect("a folder");
    let folder = temporary.path();
    let manifest = job(folder, "day: {type: date}", BY_FILTER, "p");
    let cluster = Cluster::start(&Options { routers: 1, sidecars: 1, ..Options::default() }, folder)
        .expect("a cluster");
    let path = |name: &str| folder.join(name).display().to_string();
    let ctl = |arguments: &[&str]| drop(cluster.run(arguments).expect("it succeeds"));
    let store = |spec: &str| {
        fs::write(path("sink.yaml"), object("Sink", spec)).expect("a file");
        ctl(&["apply", &path("sink.yaml")]);
    };
    let finish = || {
        for name in ["p--day-2026-03-01", "p--day-2026-03-02"] {
            cluster.wait_phase(name, "finished").expect("it ends");
        }
        column(folder, "id")
    };
    store(OUT);
    (1..=2).for_each(|day| deliver(folder, day, day));
    ctl(&["plan", &path("p.yaml"), "--set=day=2026-03-01", "--out", &path("saved")]);
    ctl(&["apply", &path("saved")]);
    let body = json!({"manifest": manifest, "values": {"day": "2026-03-02"}});
    let applied = cluster.client().expect("a client").put("/v1/pipelines/default/p", &body);
    assert_eq!(applied.expect("it is applied")["name"], "p--day-2026-03-02");
    assert_eq!(finish(), json!([1, 2]));

    // Both are planned again from their stored manifests.
    (1..=3).for_each(|day| deliver(folder, day, day + 2));
    store("{file: {path: out}, when: id > 0}");
    assert_eq!(finish(), json!([1, 2, 3, 4]));
    ctl(&["rollback", "p--day-2026-03-01", "--to=1"]);
    ctl(&["apply", &path("p.yaml"), "--pipeline=p", "--set=day=2026-03-02"]);
    assert_eq!(finish(), json!([1, 2, 3, 4]));
}
