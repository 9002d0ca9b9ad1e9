//! Committed rows always reach their targets, whatever is done to the pipeline between commit and publishing.

use std::fs;
use std::path::{Path, PathBuf};

use conveyor_tests::binary::command;
use conveyor_tests::cluster::{Cluster, Options};
use conveyor_tests::failure::succeed;

const ROWS: usize = 3000;
/// Rows of a job that makes a file of each, so that publishing takes a while.
const FILES: usize = 400;

fn manifest(folder: &Path, spec: &str, sink: &str) -> PathBuf {
    let path = folder.join("manifest.yaml");
    let text = format!(
        "apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {{name: edited}}\nspec:\n  mode: job\n  parallelism: 1\n{spec}  sink: {sink}\n"
    );
    fs::write(&path, text).expect("the manifest is written");
    path
}

/// The ids of all published rows below a folder, sorted.
fn ids(folder: &Path) -> Vec<usize> {
    let mut all = Vec::new();
    for entry in fs::read_dir(folder).into_iter().flatten().map(|e| e.expect("an entry").path()) {
        if entry.is_dir() && !entry.ends_with("_conveyor") {
            all.extend(ids(&entry));
        } else if entry.extension().is_some_and(|e| e == "ndjson") {
            let text = fs::read_to_string(&entry).expect("a published file");
            all.extend(text.lines().map(|line| {
                let row: serde_json::Value = serde_json::from_str(line).expect("a row is JSON");
                row["id"].as_u64().expect("it has an id") as usize
            }));
        }
    }
    all.sort_unstable();
    all
}

#[test]
fn an_edit_between_commit_and_publication_loses_and_doubles_nothing() {
    let source = format!(
        "  checkpoint: {{interval: 100ms}}\n  source: {{name: rows, generator: {{rows: {ROWS}, rowsPerSecond: 6000}}}}\n"
    );
    let relaxed = format!("  delivery: at_least_once\n{source}");
    let edits = [
        ("another name", &source, "{name: new, file: {path: OUT/a, format: ndjson}}"),
        ("another path", &source, "{name: old, file: {path: OUT/b, format: ndjson}}"),
        ("another delivery", &relaxed, "{name: old, file: {path: OUT/a, format: ndjson}}"),
        ("another format", &source, "{name: old, file: {path: OUT/a, format: ndjson, compression: none}}"),
    ];
    for (what, spec, sink) in edits {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let out = folder.path().join("out");
        let run = |spec: &str, sink: &str| {
            let manifest = manifest(folder.path(), spec, &sink.replace("OUT", &out.display().to_string()));
            let mut run = command().expect("the binary is built");
            run.args(["run", "--accept-state-loss", "-f"]).arg(manifest);
            run.arg("--data-dir").arg(folder.path().join("data"));
            run
        };
        let mut first = run(&source, "{name: old, file: {path: OUT/a, format: ndjson}}");
        let died =
            first.env("CONVEYOR_CRASH_AT", "engine-publish-sink-before:3").output().expect("it starts");
        assert!(!died.status.success(), "{what}: it dies with a committed epoch in its hands");
        let before = ids(&out).len();
        succeed(&mut run(spec, sink)).expect("it goes on after the edit");
        assert!(
            before < ROWS && ids(&out) == (0..ROWS).collect::<Vec<_>>(),
            "{what}: {} rows",
            ids(&out).len()
        );
    }
}

#[test]
fn a_job_is_finished_and_deleted_only_when_its_targets_have_all_rows() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let options = Options { routers: 1, sidecars: 1, ..Options::default() };
    let cluster = Cluster::start(&options, folder.path()).expect("a cluster");
    let source =
        format!("  checkpoint: {{interval: 60s}}\n  source: {{name: rows, generator: {{rows: {FILES}}}}}\n");
    let sink = |out: &Path| {
        format!("{{name: out, file: {{path: {}, format: ndjson, partitionBy: [part]}}}}", out.display())
    };
    let source = format!("{source}  steps: [{{compute: {{part: id}}}}]\n");
    for verb in ["wait", "delete"] {
        let out = folder.path().join(verb);
        let manifest = manifest(folder.path(), &source, &sink(&out)).display().to_string();
        if verb == "wait" {
            cluster.run(&["apply", "-f", &manifest, "--wait", "2m"]).expect("it ends");
        } else {
            cluster.run(&["apply", "-f", &manifest]).expect("the manifest is taken");
            cluster
                .wait("the last commit", |c| c.status("edited").ok()?["epoch"].as_u64())
                .expect("it commits");
        }
        let there = ids(&out).len();
        assert!(verb == "delete" || there == FILES, "finished with {there} of {FILES} rows in the target");
        cluster.run(&["delete", "edited"]).expect("it is deleted");
        assert_eq!(ids(&out).len(), FILES, "{verb}: what was committed is in the target");
    }
}

#[test]
fn a_small_job_of_a_cluster_fails_by_its_dead_letters_and_ends_once_they_are_allowed() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let options = Options { routers: 1, sidecars: 1, ..Options::default() };
    let cluster = Cluster::start(&options, folder.path()).expect("a cluster");
    let spec = "  source: {generator: {rows: 10}}\n  steps: [{validate: {rules: {few: id < 3}}}]\n";
    let sink = format!("{{file: {{path: {}/out, format: ndjson}}}}", folder.path().display());
    cluster.apply(&manifest(folder.path(), spec, &sink)).expect("it is applied");
    let status = cluster.wait_phase("edited", "failed").expect("it fails");
    assert!(status["reason"].to_string().contains("7 of 10 rows failed"), "{status}");
    let allowed = format!("{spec}  dlq: {{maxRatio: 1.0}}\n");
    cluster.apply(&manifest(folder.path(), &allowed, &sink)).expect("it is applied");
    cluster
        .wait("its end", |c| c.status("edited").ok().filter(|s| s["phase"] == "finished"))
        .expect("it ends");
    assert_eq!(ids(&folder.path().join("out")), [0, 1, 2]);
}
