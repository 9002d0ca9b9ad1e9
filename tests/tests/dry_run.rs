//! `run --dry-run`. Kafka and PostgreSQL have their cases with their sources.

use std::fs;

use serde_json::json;

use crate::rig::{Form, MANIFEST, Rig, dry_run_report};

/// A pipeline from these lines to the folder `out`, with further keys of the source and of the pipeline.
pub(crate) fn from_lines(lines: &str, source: &str, keys: &str) -> Rig {
    let rig = Rig::new(Form::Run, &[]);
    fs::write(rig.path("in.ndjson"), lines).expect("the input");
    rig.manifest(&format!(
        "source: {{name: in, file: {{path: in*.ndjson}}, {source}}}\nsink: {{name: out, file: {{path: out, format: ndjson}}}}\n{keys}"
    ));
    rig
}

#[test]
fn it_shows_rows_and_dead_letters_and_leaves_nothing() {
    let keys = "mode: job\nparallelism: 3\ndlq: {maxRatio: 1.0, path: dead}\nsteps: [{compute: {n: 6 // n}}]";
    let rig = from_lines("{\"n\":1}\nbroken\n{\"n\":0}\n{\"n\":2}\n", "schema: {n: int64}", keys);
    let all = dry_run_report(&rig, &[]);
    assert_eq!(all["sinks"], json!([{"name": "out", "count": 2, "rows": [{"n": 6}, {"n": 3}]}]));
    assert_eq!(all["deadLetters"][0]["record"], "broken");
    assert_eq!(all["deadLetters"][1]["record"], json!({"n": 0}));
    for (limit, rows, letters, ended) in [("1", 1, 0, "limit"), ("2", 1, 1, "limit"), ("4", 2, 2, "end")] {
        let some = dry_run_report(&rig, &["--limit", limit]);
        let found = json!([some["sinks"][0]["count"], some["deadLetterCount"], some["sources"][0]["ended"]]);
        assert_eq!(found, json!([rows, letters, ended]));
    }
    assert!(["out", "dead", ".conveyor"].iter().all(|name| !rig.path(name).exists()));
    rig.ok(&["run", MANIFEST]);
    assert_eq!(dry_run_report(&rig, &[]), all, "the input was consumed");
}

#[test]
fn a_stream_ends_with_its_windows_closed_while_the_pipeline_runs() {
    let lines = "{\"at\":\"2026-03-01T09:00:00Z\"}\n".repeat(3);
    let keys =
        "mode: streaming\nsteps: [{name: hourly, aggregate: {window: {size: 1h}, compute: {n: count(*)}}}]";
    let mut rig = from_lines(&lines, "eventTime: {column: at}", keys);
    fs::write(rig.path("in2.ndjson"), b"\xd0a \xe9\xe9\n").expect("a file that a stream skips");
    rig.start();
    rig.wait("the data directory", || rig.path(".conveyor").exists().then_some(()));
    for (limit, count) in [("2", 2), ("9", 3)] {
        let found = dry_run_report(&rig, &["--limit", limit]);
        assert_eq!(found["sinks"][0]["rows"][0]["n"], count);
        assert_eq!(found["partialSteps"], json!(["hourly"]));
    }
}

#[test]
fn the_service_of_a_sink_is_not_started_and_pushed_rows_are_not_taken() {
    let rig = Rig::new(Form::Run, &[]);
    let sink = "mode: streaming\nsink: {name: out, command: {run: [touch, started]}}";
    rig.manifest(&format!("{sink}\nsource: {{name: in, generator: {{}}}}"));
    assert_eq!(dry_run_report(&rig, &[])["sinks"][0]["count"], 1000);
    assert!(!rig.path("started").exists());
    rig.manifest(&format!(
        "{sink}\nsource: {{name: in, http: {{listen: '127.0.0.1:18427'}}, schema: {{n: int64}}}}"
    ));
    assert!(rig.refused(&["run", MANIFEST, "--dry-run"]).contains("no-dry-run"));
}
