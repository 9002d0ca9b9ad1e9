//! Replay under a fixed manifest: each dead letter reaches the same sinks once, even if a replay is killed.

use std::path::Path;

use conveyor_tests::{binary, examples, failure::succeed};

/// Runs a `dlq` subcommand on the data directory next to the manifest. Returns stdout and stderr.
fn dlq(manifest: &Path, args: &[&str], crash_at: Option<&str>) -> (bool, String, String) {
    let data = manifest.parent().expect("a folder").join("data");
    let mut command = binary::command().expect("conveyorctl builds");
    command.arg("dlq").args(args).arg("--data-dir").arg(data);
    if let Some(point) = crash_at {
        command.env("CONVEYOR_CRASH_AT", point);
    }
    let output = command.output().expect("conveyorctl starts");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (output.status.success(), text(&output.stdout), text(&output.stderr))
}

fn lines(path: &Path) -> usize {
    std::fs::read_to_string(path).expect("the single file is there").lines().count()
}

/// The flights example has run, and its manifest now keeps flights to unknown airports.
fn repaired(out: &Path) -> std::path::PathBuf {
    let manifest = examples::moved("flights", out).expect("the manifest is moved");
    examples::run(&manifest).expect("the example runs");
    let text = std::fs::read_to_string(&manifest).expect("the manifest can be read");
    let kept = text.replace("dest_zone}, onMiss: dlq", "dest_zone}, onMiss: keep");
    assert_ne!(text, kept, "the example looks airports up with `onMiss: dlq`");
    std::fs::write(&manifest, kept).expect("the manifest can be written");
    manifest
}

const MISSES: &str = "code = 'lookup-miss'";

#[test]
fn repaired_rows_end_in_the_same_sinks_once() {
    let out = tempfile::tempdir().expect("a temporary folder");
    let manifest = repaired(out.path());
    let file = manifest.to_str().expect("a text path");
    let single = out.path().join("very-late.ndjson");
    let before = lines(&single);

    let (ok, _, said) = dlq(&manifest, &["replay", "-f", file, "--where", MISSES, "--dry-run"], None);
    assert!(ok && said.contains("97 dead letters would re-enter"), "{said}");
    assert_eq!(lines(&single), before, "a dry run changes nothing");

    let (ok, _, said) = dlq(&manifest, &["replay", "-f", file, "--where", MISSES], None);
    assert!(ok, "{said}");
    assert_eq!(lines(&single), before + 10, "the very late ones are added to the one file");

    let (ok, _, said) = dlq(&manifest, &["replay", "-f", file, "--where", MISSES], None);
    assert!(ok && said.contains("no dead letter to replay"), "{said}");
    assert_eq!(lines(&single), before + 10, "a second replay finds nothing");
}

#[test]
fn a_killed_replay_goes_on_without_loss_or_double() {
    for point in ["file-join-after:1", "file-ledger-before-write:1", "file-publish-after-rename:1"] {
        let out = tempfile::tempdir().expect("a temporary folder");
        let manifest = repaired(out.path());
        let file = manifest.to_str().expect("a text path");
        let single = out.path().join("very-late.ndjson");
        let before = lines(&single);
        let (ok, _, said) = dlq(&manifest, &["replay", "-f", file, "--where", MISSES], Some(point));
        assert!(!ok, "{point} was passed without a crash: {said}");
        let (ok, _, said) = dlq(&manifest, &["replay", "-f", file, "--where", MISSES], None);
        assert!(ok && said.contains("interrupted"), "{point}: {said}");
        assert_eq!(lines(&single), before + 10, "{point}");
    }
}

#[test]
fn after_a_reset_the_letters_of_the_new_life_are_replayed_and_no_others() {
    let out = tempfile::tempdir().expect("a temporary folder");
    let folder = out.path().display();
    std::fs::write(out.path().join("numbers.csv"), "n\n1\n2\n3\n").expect("the input");
    let manifest = out.path().join("numbers.yaml");
    let write = |least: i64, sink: &str| {
        let text = format!(
            "apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {{name: numbers}}\nspec:\n  mode: job\n  source:\n    name: numbers\n    \
             file: {{path: '{folder}/numbers.csv', format: csv}}\n    schema: {{n: int64}}\n  steps:\n    - {{name: large, validate: {{rules: \
             {{large: n > {least}}}}}}}\n  sink:\n    name: out\n    file: {{path: '{folder}/{sink}.ndjson'}}\n  dlq: {{maxRatio: 1.0}}\n  \
             laterRuns: incremental\n"
        );
        std::fs::write(&manifest, text).expect("the manifest can be written");
    };
    let file = manifest.to_str().expect("a text path");
    let replayed = |sink: &str| {
        write(0, sink);
        let (ok, _, said) = dlq(&manifest, &["replay", "-f", file], None);
        assert!(ok, "{said}");
        lines(&out.path().join(format!("{sink}.ndjson")))
    };
    write(1, "first");
    examples::run(&manifest).expect("it runs");
    assert_eq!(replayed("first"), 3);
    let reset = |sink: &str| {
        write(1, sink);
        let data = out.path().join("data");
        let mut command = binary::command().expect("conveyorctl builds");
        succeed(command.args(["run", "--reset", "-f", file, "--data-dir"]).arg(data))
            .expect("it begins again");
    };
    reset("second");
    assert_eq!(replayed("second"), 3, "the row has failed again, and is replayed again");
    reset("third");
    reset("fourth");
    assert_eq!(replayed("fourth"), 3, "one letter of two lives re-enters once");

    // A replay is interrupted and the pipeline is reset: its dead letters belong to the earlier life.
    reset("fifth");
    write(0, "fifth");
    let (ok, _, said) = dlq(&manifest, &["replay", "-f", file], Some("file-ledger-before-write:1"));
    assert!(!ok, "it was to break off: {said}");
    reset("sixth");
    write(0, "sixth");
    let (ok, _, said) = dlq(&manifest, &["replay", "-f", file], None);
    assert!(ok && said.contains("dropped") && !said.contains("finishing an interrupted replay"), "{said}");
    assert_eq!(lines(&out.path().join("sixth.ndjson")), 3, "the row of the new life is replayed");
}

#[test]
fn purged_letters_are_gone_and_others_stay() {
    let out = tempfile::tempdir().expect("a temporary folder");
    let manifest = examples::moved("flights", out.path()).expect("the manifest is moved");
    examples::run(&manifest).expect("the example runs");
    let count = || {
        let sql = "SELECT code, count(*) AS n FROM dead_letters GROUP BY code ORDER BY code";
        let data = out.path().join("data");
        let mut command = binary::command().expect("conveyorctl builds");
        let output = succeed(command.args(["dlq", "query", sql, "-o", "json", "--data-dir"]).arg(data));
        String::from_utf8_lossy(&output.expect("the query runs").stdout).trim().to_owned()
    };
    assert_eq!(count(), r#"[{"code":"lookup-miss","n":97},{"code":"validate-failed","n":617}]"#);
    let (ok, _, said) = dlq(&manifest, &["purge", "--where", MISSES], None);
    assert!(!ok && said.contains("--yes"), "nobody can confirm: {said}");
    let (ok, _, said) = dlq(&manifest, &["purge", "--where", MISSES, "--yes"], None);
    assert!(ok && said.contains("97 dead letters purged"), "{said}");
    assert_eq!(count(), r#"[{"code":"validate-failed","n":617}]"#);
}

/// A job over all files in `in`: rows from `least` on fail, the others are written.
fn job(folder: &Path, least: i64, out: &str) -> std::path::PathBuf {
    let here = folder.display();
    let manifest = folder.join("job.yaml");
    let text = format!(
        "apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {{name: job}}\nspec:\n  mode: job\n  checkpoint: {{interval: 100ms}}\n  \
         source:\n    name: in\n    file: {{path: '{here}/in', format: ndjson}}\n    schema: {{id: int64}}\n  steps:\n    - {{name: small, \
         validate: {{rules: {{small: id < {least}}}}}}}\n  sink:\n    name: out\n    file: {{path: '{here}/{out}', format: ndjson}}\n  \
         dlq: {{maxRatio: 1.0}}\n"
    );
    std::fs::write(&manifest, text).expect("the manifest can be written");
    manifest
}

/// Runs with one dead letter each.
fn some_letters(folder: &Path) {
    std::fs::create_dir(folder.join("in")).expect("an input folder");
    let manifest = job(folder, 10, "out");
    for run in 0..4 {
        let (name, ids) = (run.to_string(), [run, 10 + run]);
        let rows = ids.map(|id| format!("{{\"id\":{id}}}\n")).concat();
        std::fs::write(folder.join("in").join(name), rows).expect("an input file");
        examples::run(&manifest).expect("it runs");
    }
}

fn rows_in(folder: &Path) -> Vec<String> {
    let files = std::fs::read_dir(folder).expect("an output folder").flatten().map(|e| e.path());
    let texts = files.filter(|p| p.is_file()).map(|p| std::fs::read_to_string(p).expect("an output file"));
    let mut rows: Vec<String> =
        texts.flat_map(|t| t.lines().map(str::to_owned).collect::<Vec<_>>()).collect();
    rows.sort();
    rows
}

/// Every row once, sorted as text.
fn all() -> Vec<String> {
    [0, 10, 11, 12, 13, 1, 2, 3].map(|id| format!("{{\"id\":{id}}}")).into()
}

#[test]
fn a_replay_that_cannot_run_holds_up_no_other() {
    let out = tempfile::tempdir().expect("a temporary folder");
    some_letters(out.path());
    std::fs::write(out.path().join("file"), "").expect("a file where a folder is needed");
    let manifest = job(out.path(), 99, "file/below");
    let file = manifest.to_str().expect("a text path");
    for _ in 0..2 {
        let (ok, _, said) = dlq(&manifest, &["replay", "-f", file], None);
        assert!(!ok && said.contains("path-invalid"), "{said}");
    }
    job(out.path(), 99, "out");
    let (ok, _, said) = dlq(&manifest, &["replay", "-f", file], None);
    assert!(ok, "{said}");
    assert_eq!(rows_in(&out.path().join("out")), all());
}

#[test]
fn an_interrupted_replay_ends_wherever_its_data_directory_is_and_whatever_the_manifest_says() {
    let out = tempfile::tempdir().expect("a temporary folder");
    some_letters(out.path());
    let manifest = job(out.path(), 99, "out");
    let file = manifest.to_str().expect("a text path");
    let (ok, _, said) = dlq(&manifest, &["replay", "-f", file], Some("epoch-committed-not-published:1"));
    assert!(!ok, "it was to break off: {said}");
    std::fs::create_dir(out.path().join("new")).expect("a folder");
    std::fs::rename(out.path().join("data"), out.path().join("new/data")).expect("it can be moved");
    let moved = out.path().join("new/job.yaml");
    std::fs::copy(job(out.path(), 99, "elsewhere"), &moved).expect("the manifest can be copied");
    let (ok, _, said) = dlq(&moved, &["replay", "-f", file], None);
    assert!(ok && said.contains("interrupted") && said.contains("no dead letter to replay"), "{said}");
    assert_eq!(rows_in(&out.path().join("out")), all());
}

#[test]
fn letters_are_not_replayed_into_the_target_of_another_data_directory() {
    let out = tempfile::tempdir().expect("a temporary folder");
    some_letters(out.path());
    let manifest = job(out.path(), 99, "second");
    let other = out.path().join("other/job.yaml");
    std::fs::create_dir(out.path().join("other")).expect("a folder");
    std::fs::copy(&manifest, &other).expect("the manifest can be copied");
    examples::run(&other).expect("it runs");
    let (ok, _, said) = dlq(&manifest, &["replay", "-f", manifest.to_str().expect("a text path")], None);
    assert!(!ok && said.contains("target-taken"), "{said}");
    assert_eq!(rows_in(&out.path().join("second")), all());
}
