//! `kind: Test` and `conveyorctl test`.

use std::path::Path;
use std::process::Command;

use conveyor_tests::{binary, python};
use serde_json::{Value, json};

const HALVES: &str = "apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: halves}
spec:
  mode: job
  source: {name: numbers, generator: {rows: 1}}
  steps:
    - {name: check, validate: {rules: {small: id < 9}}}
    - {name: halve, compute: {half: id / 2.0}}
  sink: {name: out, blackhole: {}}
---
apiVersion: etl.router/v1
kind: Test
metadata: {name: two}
spec:
  pipeline: halves
  given: {numbers: [{id: 1, amount: 5}, {id: 1}, {id: 9}]}
  expect: {out: [{half: 0.5}, {half: 0.5}]}
  deadLetters: [{step: check, code: validate-failed}]
";

/// Runs a command on a manifest in a folder, and returns its exit code and JSON.
fn ask(command: &mut Command, folder: &Path, manifest: &str) -> (Option<i32>, Value) {
    std::fs::write(folder.join("m.yaml"), manifest).expect("a manifest");
    let done = command.current_dir(folder).args(["m.yaml", "-o", "json"]).output().expect("it runs");
    let printed = serde_json::from_slice(&done.stdout);
    (done.status.code(), printed.unwrap_or_else(|_| json!(String::from_utf8_lossy(&done.stderr))))
}

/// Like [`ask`], on [`HALVES`] after an edit.
fn edited(verb: &str, from: &str, to: &str) -> (Option<i32>, Value) {
    assert!(HALVES.contains(from), "{from}");
    let folder = tempfile::tempdir().expect("a folder");
    ask(binary::command().expect("a binary").arg(verb), folder.path(), &HALVES.replacen(from, to, 1))
}

#[test]
fn tests_need_no_connector_or_secret_and_write_nothing() {
    let (folder, mut command) =
        (tempfile::tempdir().expect("a folder"), binary::command().expect("a binary"));
    let (code, report) = ask(command.arg("test"), folder.path(), include_str!("pipeline_tests/passing.yaml"));
    assert_eq!((code, report["tests"].as_array().map(Vec::len)), (Some(0), Some(3)), "{report}");
    assert_eq!(std::fs::read_dir(folder.path()).expect("a folder").count(), 1);
}

#[test]
fn a_failure_lists_missing_and_surplus_rows() {
    let differences = |from, to| {
        let (code, report) = edited("test", from, to);
        assert_eq!(code, Some(1), "{report}");
        report["tests"][0]["differences"].clone()
    };
    let wrong = json!([{"output": "out", "missing": [{"half": 1.5}], "surplus": [{"half": 0.5}]}]);
    assert_eq!(differences("half: 0.5", "half: 1.5"), wrong);
    assert_eq!(differences("{half: 0.5}, ", "")[0]["surplus"], json!([{"half": 0.5}]));
    assert_eq!(differences("  deadLetters", "#")[0]["surplus"][0]["row"]["id"], 9);
    assert_eq!(differences("step: check", "step: halve")[0]["missing"][0]["step"], "halve");
}

#[test]
fn mistakes_are_located_by_test_and_validate_and_stop_no_run() {
    for (from, to, code, line) in [
        ("pipeline: halves", "pipeline: halfs", "unknown-pipeline", 16),
        ("{numbers:", "{number:", "unknown-source", 17),
        ("{numbers:", "{} #", "missing-key", 17),
        ("{numbers:", "{numbers: {generator: {}}} #", "unknown-connector", 17),
        ("{numbers:", "{numbers: {file: {path: none.csv}}} #", "file-not-found", 17),
        ("{out:", "{uot:", "unknown-step", 18),
        ("half: 0.5", "hlaf: 0.5", "unknown-column", 18),
        ("half: 0.5", "half: much", "test-value", 18),
        ("step: check", "step: chekc", "test-step", 19),
    ] {
        for verb in ["test", "validate"] {
            let (exit, report) = edited(verb, from, to);
            let found = &report["diagnostics"][0];
            assert_eq!(
                (exit, &found["code"], &found["line"]),
                (Some(2), &json!(code), &json!(line)),
                "{report}"
            );
        }
    }
    assert_eq!(edited("run", "  expect:", "  expcet:").0, Some(0));
}

#[test]
fn a_given_column_that_looks_misspelt_is_a_warning() {
    let text = HALVES
        .replace("{id: 9}", "{id: 9, amuont: 5}")
        .replace("  sink:", "    - select: [half, amount]\n  sink:");
    let (code, report) = edited("test", HALVES, &text);
    assert_eq!((code, &report["diagnostics"][0]["code"]), (Some(0), &json!("data-unclear")), "{report}");
}

#[test]
fn a_step_whose_state_is_not_saved_fails_row_by_row() {
    let folder = tempfile::tempdir().expect("a folder");
    let code = "import itertools, conveyor_service as conveyor, pyarrow as pa
halves = itertools.count(0.5)
@conveyor.transform(settings=[conveyor.Setting('key', 'A secret.')])
def count(batch, stage):
    assert stage.config['key'] == 'test'
    return batch.append_column('half', pa.array([next(halves) for _ in range(len(batch))], pa.float64()))
";
    std::fs::write(folder.path().join("count.py"), code).expect("a file");
    let step = "python: {file: count.py, function: count}, config: {key: {secret: {env: NOT_SET_IN_TESTS}}}";
    let text = HALVES.replace("compute: {half: id / 2.0}", step).replacen("0.5", "1.5", 1);
    let mut command = binary::command().expect("a binary");
    command.arg("test").env("CONVEYOR_PYTHON", python::with("pyarrow==27.0.0").expect("Python"));
    let (code, report) = ask(&mut command, folder.path(), &text);
    assert_eq!((code, &report["tests"][0]["variant"]), (Some(1), &json!("row-by-row")), "{report}");
}
