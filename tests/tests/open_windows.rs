//! Open windows as users meet them: in the status, at drains and deletions, and in replays.

use std::fs;
use std::net::TcpListener;
use std::path::Path;

use anyhow::Result;
use conveyor_tests::binary;
use conveyor_tests::cluster::{Cluster, Options};
use serde_json::{Value, json};
use tempfile::TempDir;

/// The hour from 10:00 is closed, and the last row is late for it. The hour from 11:00 is open.
const ROWS: &[(&str, &str)] = &[
    ("a", "10:05"),
    ("a", "10:10"),
    ("a", "11:00"),
    ("b", "11:01"),
    ("c", "11:02"),
    ("d", "11:03"),
    ("z", "10:30"),
];
const CLOSED: [&str; 1] = ["10 a 2"];
const ALL: [&str; 5] = ["10 a 2", "11 a 1", "11 b 1", "11 c 1", "11 d 1"];
const HOURLY: &str = "{name: hourly, aggregate: {key: [k], window: {size: 1h}, compute: {n: 'count(*)'}}}";
const IDLE: &str = "run p.yaml --drain-when-idle 200ms";

/// A folder with `p.yaml` and its input.
fn pipeline(mode: &str, steps: &str) -> Result<TempDir> {
    let folder = tempfile::tempdir()?;
    add(folder.path(), "1.csv", ROWS)?;
    manifest(folder.path(), mode, steps)?;
    Ok(folder)
}

fn manifest(folder: &Path, mode: &str, steps: &str) -> Result<()> {
    let follow = mode == "streaming";
    let text = format!(
        "apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {{name: p}}\n\
         spec: {{mode: {mode}, parallelism: 4, checkpoint: {{interval: 200ms}}, dlq: {{maxRatio: 1.0}}, steps: [{steps}], \
         source: {{name: in, file: {{path: '{0}/*.csv', follow: {follow}}}, eventTime: {{column: t}}}}, \
         sink: {{name: out, file: {{path: '{0}/out/', format: ndjson}}}}}}\n",
        folder.display()
    );
    Ok(fs::write(folder.join("p.yaml"), text)?)
}

fn add(folder: &Path, name: &str, rows: &[(&str, &str)]) -> Result<()> {
    let rows: String = rows.iter().map(|(key, time)| format!("{key},2024-01-01T{time}:00Z\n")).collect();
    Ok(fs::write(folder.join(name), format!("k,t\n{rows}"))?)
}

/// The hour, key and count of each published row, sorted.
fn results(folder: &Path) -> Result<Vec<String>> {
    let mut all = Vec::new();
    for file in fs::read_dir(folder.join("out"))? {
        let path = file?.path();
        if path.extension().is_none_or(|extension| extension != "ndjson") {
            continue;
        }
        for line in fs::read_to_string(path)?.lines() {
            let row: Value = serde_json::from_str(line)?;
            let text = |column: &str| row[column].as_str().expect("a text");
            all.push(format!("{} {} {}", &text("window_start")[11..13], text("k"), row["n"]));
        }
    }
    all.sort();
    Ok(all)
}

/// Runs a command that must end with `code`, and returns all that it printed.
#[track_caller]
fn ctl(folder: &Path, code: i32, line: &str) -> String {
    let mut command = binary::command().expect("a binary");
    command.current_dir(folder).env("CONVEYOR_CONTEXTS", folder.join("none.json"));
    let output = command.args(line.split(' ')).output().expect("it starts");
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(code), "{line}: {said}");
    said
}

#[track_caller]
fn has(said: &str, parts: &[&str]) {
    parts.iter().for_each(|part| assert!(said.contains(part), "no `{part}` in: {said}"));
}

#[test]
fn a_run_keeps_its_windows_unless_it_is_final() -> Result<()> {
    let folder = pipeline("streaming", HOURLY)?;
    let at = folder.path();
    let open = "hourly: 1 open window, ending at 2024-01-01T12:00:00.000Z";
    has(&ctl(at, 0, IDLE), &[open, "source `in`, split `", "1.csv", "--final", "folded 6  produced 1"]);
    let summary: Value = serde_json::from_str(&ctl(at, 0, &format!("{IDLE} -q -o json")))?;
    let step = &summary[0]["windows"][0];
    assert_eq!((&step["open"], &step["waitsFor"]["source"]), (&json!(1), &json!("in")), "{summary}");
    assert_eq!(results(at)?, CLOSED);
    assert!(!ctl(at, 0, &format!("{IDLE} --final")).contains("open window"));
    add(at, "2.csv", &[("e", "11:59")])?;
    has(&ctl(at, 0, &format!("{IDLE} --final")), &["(late 1)"]);
    assert_eq!(results(at)?, ALL);
    Ok(())
}

#[test]
fn edits_that_can_repeat_a_window_say_so() -> Result<()> {
    let folder = pipeline("streaming", HOURLY)?;
    let (at, close) = (folder.path(), format!("{IDLE} --final"));
    ctl(at, 0, &close);
    let renamed = HOURLY.replace("hourly", "other");
    manifest(at, "streaming", &renamed)?;
    add(at, "2.csv", &[("a", "11:59")])?;
    has(&ctl(at, 0, &close), &["step other: ", "the watermark of the step that it replaces", "(late 1)"]);
    assert_eq!(results(at)?, ALL, "a rename repeats none");
    manifest(at, "streaming", &renamed.replace("1h", "1d"))?;
    for command in ["plan p.yaml", &close] {
        has(&ctl(at, 0, command), &["step other: ", "are partial", "can be written again"]);
    }
    assert!(!ctl(at, 0, &close).contains("written again"));
    manifest(at, "job", &renamed.replace("1h", "1d"))?;
    has(&ctl(at, 0, "plan p.yaml"), &["close in another way"]);
    Ok(())
}

#[test]
fn a_source_is_not_idle_before_a_fresh_file_has_settled() -> Result<()> {
    let folder = pipeline("streaming", HOURLY)?;
    let (at, path) = (folder.path(), folder.path().join("p.yaml"));
    let text = fs::read_to_string(&path)?;
    fs::write(path, text.replace("follow: true}", "pollInterval: 1s}, schema: {k: string, t: timestamp}"))?;
    ctl(at, 0, "run p.yaml --drain-when-idle 1ms --final");
    assert_eq!(results(at)?, ALL);
    Ok(())
}

#[test]
fn a_later_run_of_a_job_says_that_it_counts_its_own_rows() -> Result<()> {
    let folder = pipeline("job", HOURLY)?;
    let (at, notice) = (folder.path(), "hourly: its results cover only the rows of this run");
    assert!(!ctl(at, 0, "run p.yaml").contains(notice));
    add(at, "2.csv", &[("a", "10:20")])?;
    has(&ctl(at, 0, "run p.yaml"), &[notice]);
    assert_eq!(results(at)?[..2], ["10 a 1", "10 a 2"]);
    Ok(())
}

#[test]
fn letters_of_a_closed_window_pass_only_apart_and_never_a_join() -> Result<()> {
    let steps = |most: u32| format!("{HOURLY}, {{name: small, validate: {{rules: {{few: n <= {most}}}}}}}");
    let folder = pipeline("streaming", &steps(1))?;
    let (at, replay) = (folder.path(), "dlq replay -f p.yaml");
    ctl(at, 0, IDLE);
    manifest(at, "streaming", &steps(2))?;
    has(&ctl(at, 2, replay), &["replay-into-state", "--apart", "1 dead letters re-enter at small"]);
    assert_eq!(results(at)?, CLOSED);

    let join = "{join: {with: in, on: [k], within: 1h, select: {t: seen}}}";
    manifest(at, "streaming", &format!("{HOURLY}, {join}"))?;
    has(&ctl(at, 2, &format!("{replay} --apart")), &["replay-into-state", "cannot pass a join"]);

    manifest(at, "streaming", &steps(2))?;
    let (text, server) = (fs::read_to_string(at.join("p.yaml"))?, TcpListener::bind("127.0.0.1:0")?);
    let (rest, address) = (text.split_once("sink:").expect("a sink").0, server.local_addr()?);
    fs::write(
        at.join("keys.yaml"),
        format!("{rest}sink: {{name: out, http: {{url: 'http://{address}', key: [k]}}}}}}"),
    )?;
    has(&ctl(at, 2, "dlq replay -f keys.yaml --apart --dry-run"), &["the sink `out`, which has keys"]);

    for _ in 0..2 {
        ctl(at, 0, &format!("{replay} --apart"));
        assert_eq!(results(at)?, ["10 a 2", "10 z 1"]);
    }
    Ok(())
}

#[test]
fn a_final_drain_over_two_sidecars_survives_kills_and_allows_the_deletion() -> Result<()> {
    let folder = pipeline("streaming", HOURLY)?;
    let at = folder.path();
    let mut cluster = Cluster::start(&Options { sidecars: 2, ..Options::default() }, at)?;
    let open = |c: &Cluster| c.status("p").ok().filter(|status| status["windows"][0]["open"] == 1);
    cluster.apply(&at.join("p.yaml"))?;
    let status = cluster.wait("an open window", open)?;
    let tasks = status["tasks"].as_array().expect("tasks");
    for sidecar in ["sidecar-1", "sidecar-2"] {
        assert!(tasks.iter().any(|task| task["name"] == "hourly" && task["sidecar"] == sidecar), "{status}");
    }
    has(&cluster.refused(&["delete", "p"])?.1, &["windows-open", "--final"]);
    assert_eq!(cluster.status("p")?["phase"], "running");
    cluster.run(&["drain", "p", "--wait", "2m"])?;
    assert_eq!(results(at)?, CLOSED);
    has(&String::from_utf8(cluster.run(&["describe", "p"])?.stdout)?, &["1 open window", "1.csv"]);
    has(&cluster.refused(&["delete", "p", "--validate-only"])?.1, &["windows-open"]);
    cluster.run(&["delete", "p", "--force", "--validate-only"])?;

    // The leader that takes the request cannot carry it out.
    cluster.sidecars.iter_mut().try_for_each(|sidecar| sidecar.kill())?;
    cluster.run(&["drain", "p", "--final"])?;
    let leader = cluster.leader()?;
    cluster.routers[leader].kill()?;
    cluster.sidecars.iter_mut().try_for_each(|sidecar| sidecar.start())?;
    cluster.wait_phase("p", "paused")?;
    assert_eq!(results(at)?, ALL);

    add(at, "2.csv", &[("e", "11:59"), ("e", "12:00")])?;
    cluster.run(&["resume", "p"])?;
    cluster.wait("another open window", open)?;
    cluster.run(&["drain", "p", "--final", "--wait", "2m"])?;
    assert_eq!(results(at)?, [&ALL[..], &["12 e 1"]].concat());
    cluster.run(&["delete", "p"]).map(drop)
}
