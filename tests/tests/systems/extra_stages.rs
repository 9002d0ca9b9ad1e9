//! Stages outside the flow of rows: the sink of `dlq.sink`, and side effects.

use std::fs;

use conveyor_tests::python;
use serde_json::{Value, json};

use crate::rig::{Form, MANIFEST, Rig, Sizes, assert_each_once};

/// A Sink `rejects`, to be appended to a manifest.
const REJECTS: &str = "\n---\napiVersion: etl.router/v1\nkind: Sink\nmetadata: {name: rejects}\n\
                       spec: {file: {path: rejects, format: ndjson}}\n";

const FUNCTIONS: &str = r#"
from pathlib import Path

import conveyor_service
import pyarrow as pa


def check(batch: pa.RecordBatch) -> pa.RecordBatch:
    if 3 in batch["id"].to_pylist() and not Path("repaired").exists():
        raise ValueError("three is unlucky")
    return batch


@conveyor_service.effect
def clean(stage: conveyor_service.Stage) -> None:
    Path("cleaned").write_text(stage.config["note"])
"#;

/// A job from `in.ndjson` to the folder `out`, with these further keys.
fn manifest(rig: &Rig, keys: &str) {
    rig.manifest(&format!(
        "mode: job\nparallelism: 2\ndlq: {{sink: rejects, maxRatio: 1.0}}\n\
         source: {{name: in, file: {{path: in.ndjson}}, schema: {{id: int64}}}}\n\
         sink: {{name: out, file: {{path: out, format: ndjson}}}}\n{keys}"
    ));
    edit(rig, |text| text + REJECTS);
}

fn edit(rig: &Rig, change: impl FnOnce(String) -> String) {
    let text = fs::read_to_string(rig.path(MANIFEST)).expect("the manifest");
    fs::write(rig.path(MANIFEST), change(text)).expect("the manifest is written");
}

/// These columns of the rows in a folder, sorted.
fn rows(rig: &Rig, folder: &str, columns: &[&str]) -> Value {
    let files = fs::read_dir(rig.path(folder)).expect("the folder").flatten().map(|entry| entry.path());
    let files = files.filter(|path| path.extension().is_some_and(|extension| extension == "ndjson"));
    let text: String = files.map(|path| fs::read_to_string(path).expect("a file")).collect();
    let pick = |line: &str| -> Value {
        let row: Value = serde_json::from_str(line).expect("JSON");
        columns.iter().map(|column| row[column].clone()).collect()
    };
    let mut all: Vec<Value> = text.lines().map(pick).collect();
    all.sort_by_key(Value::to_string);
    all.into()
}

#[test]
fn a_sink_gets_each_dead_letter_once() {
    for form in [Form::Run, Form::Cluster] {
        let mut rig = Rig::new(form, &[]);
        fs::write(rig.path("in.ndjson"), "{\"id\":1}\nnot JSON\n{\"id\":7}\n").expect("the input");
        let steps = "placement: {spread: true}\nsteps: [{name: small, validate: {rules: {small: id < 5}, onFail: dlq}}]";
        manifest(&rig, steps);
        rig.start();
        rig.finish();
        let columns = ["operator_id", "position", "record", "pipeline_id"];
        let (raw, typed) = (
            json!(["in", 9, "not JSON", "default/test"]),
            json!(["small", 18, "{\"id\":7}", "default/test"]),
        );
        assert_eq!(rows(&rig, "rejects", &columns), json!([raw, typed]));
        assert_eq!(rows(&rig, "out", &["id"]), json!([[1]]));
        assert_eq!(rig.letters().len(), 2, "the queue has them too");
        if form == Form::Cluster {
            continue;
        }
        rig.replay();
        assert_eq!(
            rows(&rig, "rejects", &columns),
            json!([raw, raw, typed, typed]),
            "both have failed again"
        );
        let plan = rig.ok(&["plan", MANIFEST]).stdout;
        assert!(plan.contains("and to the sink rejects"), "{plan}");
        for (from, to, said) in [
            ("sink: rejects", "sink: reject", "did you mean `rejects`?"),
            ("name: out", "name: rejects", "already gets the pipeline's rows"),
            ("spec: {file", "spec: {when: 'true', file", "has a condition"),
            ("mode: job", "mode: job\n  effects: [{name: e, file: {path: in.ndjson}}]", "effect-misplaced"),
            ("mode: job", "mode: job\n  effects: [{name: small, file: {path: in.ndjson}}]", "is taken"),
        ] {
            manifest(&rig, steps);
            edit(&rig, |text| text.replacen(from, to, 1));
            let refused = rig.refused(&["plan", MANIFEST]);
            assert!(refused.contains(said), "{refused}");
        }
    }
}

#[test]
fn kills_neither_lose_nor_repeat_a_row_of_the_dead_letter_sink() {
    for form in [Form::Run, Form::Cluster] {
        let sizes = Sizes::from_env();
        let mut rig = Rig::new(form, &[]);
        rig.manifest(&format!(
            "mode: job\nparallelism: 2\nplacement: {{spread: true}}\ncheckpoint: {{interval: 200ms}}\n\
             dlq: {{sink: rejects, maxRatio: 1.0}}\nsource: {{name: in, generator: {{rows: {}, rowsPerSecond: 2000}}}}\n\
             steps: [{{select: [id]}}, {{validate: {{rules: {{most: id % 10 > 0}}, onFail: dlq}}}}]\n\
             sink: {{name: out, file: {{path: out, format: ndjson}}}}",
            sizes.rows
        ));
        edit(&rig, |text| text + REJECTS);
        rig.start();
        rig.storm(sizes, drop);
        rig.finish();
        let (good, bad) = (rows(&rig, "out", &["id"]), rows(&rig, "rejects", &["record"]));
        let good = good.as_array().expect("rows").iter().map(|row| row[0].as_u64().expect("an id"));
        let bad = bad.as_array().expect("rows").iter().map(|row| {
            let record: Value = serde_json::from_str(row[0].as_str().expect("a record")).expect("JSON");
            record["id"].as_u64().filter(|id| id % 10 == 0).expect("an id that fails")
        });
        assert_each_once(good.chain(bad), sizes.rows);
    }
}

#[test]
fn an_effect_runs_next_to_a_remote_step_whose_dead_letters_are_replayed() {
    let interpreter = python::with("pyarrow==27.0.0").expect("Python");
    let mut rig = Rig::new(Form::Run, &[("CONVEYOR_PYTHON", &interpreter.to_string_lossy())]);
    fs::write(rig.path("functions.py"), FUNCTIONS).expect("the functions");
    fs::write(rig.path("in.ndjson"), "{\"id\":1}\n{\"id\":2}\n{\"id\":3}\n{\"id\":4}\n").expect("the input");
    manifest(
        &rig,
        "steps: [{name: check, python: {file: functions.py, function: check}, parallelism: 1}]\n\
         effects: [{name: cleaner, python: {file: functions.py, function: clean}, config: {note: done}}]",
    );
    assert_eq!(crate::rig::dry_run_report(&rig, &[])["deadLetterCount"], 1);
    assert!(!rig.path("cleaned").exists() && !rig.path("rejects").exists(), "a dry run has no effects");
    rig.start();
    rig.finish();
    assert_eq!(fs::read_to_string(rig.path("cleaned")).expect("the effect has run"), "done");
    assert_eq!(rows(&rig, "out", &["id"]), json!([[1], [2], [4]]));
    let rejects = rows(&rig, "rejects", &["record", "message"]);
    assert_eq!(rejects[0][0], "{\"id\":3}");
    assert!(rejects[0][1].to_string().contains("three is unlucky"), "{rejects}");

    fs::remove_file(rig.path("cleaned")).expect("it is there");
    fs::write(rig.path("repaired"), "").expect("the repair");
    rig.replay();
    assert_eq!(rows(&rig, "out", &["id"]), json!([[1], [2], [3], [4]]));
    assert_eq!(rows(&rig, "rejects", &["record", "message"]), rejects);
    assert!(!rig.path("cleaned").exists(), "a replay runs no effect");
}
