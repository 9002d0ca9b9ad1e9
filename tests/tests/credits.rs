//! Backpressure across processes: a slow sink throttles any source in bounded memory, even in a diamond.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use conveyor_tests::cluster::{Cluster, Options, now};
use serde_json::Value;
use tempfile::TempDir;

/// Memory that tasks of a sidecar may take together.
const BUDGET_MIB: u64 = 64;
/// What a process may use in addition to that.
const BESIDE_MIB: u64 = 64;
/// Pipelines that run side by side.
const PIPELINES: usize = 10;
/// Number of epochs measured across all of them.
const EPOCHS: u64 = 50;
/// The checkpoint interval.
const INTERVAL: &str = "2500ms";
/// Twice that: the label of the histogram bucket that must hold 99 % of the epochs.
const IN_TIME: &str = "5.0";

fn cluster(sidecars: u32) -> (Cluster, TempDir) {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let settings = vec![("MEMORY_MIB".to_owned(), BUDGET_MIB.to_string())];
    let options = Options { routers: 1, sidecars, settings, ..Options::default() };
    (Cluster::start(&options, folder.path()).expect("a cluster"), folder)
}

fn apply(cluster: &Cluster, folder: &Path, name: &str, spec: &str) {
    let text =
        format!("apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {{name: {name}}}\nspec:\n{spec}");
    let manifest = folder.join(format!("{name}.yaml"));
    fs::write(&manifest, text).expect("the manifest is written");
    cluster.apply(&manifest).expect("the manifest is taken");
}

/// Sidecars that run a task.
fn workers(status: &Value) -> BTreeSet<String> {
    let tasks = status["tasks"].as_array().cloned().unwrap_or_default();
    tasks.iter().filter_map(|t| t["sidecar"].as_str().map(str::to_owned)).collect()
}

/// The sum of a metric over all pipelines, of the bucket `bucket` if it is a histogram's.
fn sum(metrics: &str, name: &str, bucket: Option<&str>) -> u64 {
    let bucket = bucket.map(|le| format!("le=\"{le}\"")).unwrap_or_default();
    let lines = metrics.lines().filter(|l| l.starts_with(&format!("{name}{{")) && l.contains(&bucket));
    lines.map(|l| l.rsplit(' ').next().and_then(|n| n.parse::<f64>().ok()).expect("a number") as u64).sum()
}

#[test]
fn sinks_of_a_megabyte_a_second_hold_back_the_fastest_sources_within_everybodys_budget() {
    let (cluster, folder) = cluster(2);
    for n in 0..PIPELINES {
        apply(
            &cluster,
            folder.path(),
            &format!("slow-{n}"),
            &format!(
                "  mode: streaming\n  checkpoint: {{interval: {INTERVAL}}}\n  placement: {{spread: true}}\n  \
                 source:\n    name: fast\n    generator: {{rows: 1000000000}}\n  steps:\n    - compute: {{twice: amount * 2}}\n  \
                 sink:\n    name: slow\n    blackhole: {{bytesPerSecond: 1000000}}\n"
            ),
        );
    }
    let began = now();
    let mut most = BTreeMap::new();
    let duration = "conveyor_epoch_duration_seconds_bucket";
    let metrics = cluster
        .wait("epochs are committed", |c| {
            for sidecar in &c.sidecars {
                let peak = most.entry(sidecar.name().to_owned()).or_insert(0);
                *peak = sidecar.memory().expect("it runs").max(*peak);
            }
            let metrics = c.get("/metrics").ok()?.as_str()?.to_owned();
            (sum(&metrics, duration, Some("+Inf")) >= EPOCHS).then_some(metrics)
        })
        .expect("the pipelines go on");
    let all = sum(&metrics, duration, Some("+Inf"));
    let in_time = sum(&metrics, duration, Some(IN_TIME));
    eprintln!("after {:?}: {in_time} of {all} epochs in time, memory {most:?}", began.elapsed());
    let over: Vec<_> = most.iter().filter(|(_, m)| **m > (BUDGET_MIB + BESIDE_MIB) << 20).collect();
    assert!(over.is_empty(), "over their budget: {over:?}");
    let buckets: Vec<_> = metrics.lines().filter(|l| l.starts_with(duration)).collect();
    assert!(in_time * 100 >= all * 99, "barriers are slow: {buckets:#?}");
    assert_eq!(sum(&metrics, "conveyor_epochs_failed_total", None), 0, "no epoch is given up");
    for n in 0..PIPELINES {
        let status = cluster.status(&format!("slow-{n}")).expect("a status");
        assert_eq!(workers(&status).len(), 2, "the source and the sink are two processes: {status:#}");
        let edges = status["edges"].as_array().expect("edges");
        let starved = edges.iter().filter_map(|e| e["starvedSeconds"].as_f64()).fold(0.0, f64::max);
        assert!(starved > 1.0, "the source waited for credit: {edges:?}");
        let window = edges[0]["windowBytes"].as_u64().expect("a count");
        assert!(window < 2_500_000, "each of two channels holds what its sink takes in a second: {edges:?}");
    }
}

#[test]
fn a_diamond_over_processes_with_windows_of_two_batches_ends() {
    let (cluster, folder) = cluster(4);
    let out = folder.path().join("out");
    // Rows of a kilobyte make batches of half a window, and a slow sink lets all of them wait.
    apply(
        &cluster,
        folder.path(),
        "diamond",
        &format!(
            "  mode: job\n  checkpoint: {{interval: 300ms}}\n  placement: {{spread: true}}\n  source:\n    name: rows\n    \
             generator: {{rows: 10000}}\n  steps:\n    - {{name: one, from: rows, compute: {{pad: \"repeat('x', 1000)\"}}}}\n    \
             - {{name: other, from: rows, compute: {{pad: \"repeat('y', 1000)\"}}}}\n    \
             - {{name: both, from: [one, other], select: [id, pad]}}\n  sink:\n    name: out\n    \
             file: {{path: '{}', format: ndjson, bytesPerSecond: 6000000}}\n",
            out.display()
        ),
    );
    let mut seen = BTreeSet::new();
    cluster
        .wait("the diamond ends", |c| {
            let status = c.status("diamond").ok()?;
            seen.append(&mut workers(&status));
            (status["phase"] == "finished").then_some(())
        })
        .expect("no deadlock");
    cluster.wait_phase("diamond", "finished").expect("all is published");
    assert!(seen.len() >= 3, "its branches are on several sidecars: {seen:?}");
    let mut lines: Vec<usize> = vec![0, 0];
    for file in fs::read_dir(&out).expect("the output").map(|e| e.expect("an entry").path()) {
        if file.extension().is_some_and(|e| e == "ndjson") {
            let text = fs::read_to_string(&file).expect("a file of the output");
            lines[0] += text.lines().filter(|l| l.contains("xxxx")).count();
            lines[1] += text.lines().filter(|l| l.contains("yyyy")).count();
        }
    }
    assert_eq!(lines, [10_000, 10_000], "each row by both ways");
}

fn lines(folder: &Path) -> usize {
    let files = fs::read_dir(folder).into_iter().flatten().map(|e| e.expect("an entry").path());
    let files = files.filter(|path| path.extension().is_some_and(|e| e == "ndjson"));
    files.map(|file| fs::read_to_string(file).expect("a file of the output").lines().count()).sum()
}

/// Measured in rows: an epoch has about the 600 that the slow sink takes per interval, however fast the
/// source and the other sink are.
#[test]
fn a_slow_sink_beside_a_fast_one_makes_epochs_small_and_not_long() {
    const MOST_ROWS: u64 = 4000;
    let (cluster, folder) = cluster(2);
    let out = |name: &str| folder.path().join(name);
    apply(
        &cluster,
        folder.path(),
        "uneven",
        &format!(
            "  mode: streaming\n  parallelism: 1\n  checkpoint: {{interval: 1s}}\n  placement: {{spread: true}}\n  source:\n    name: rows\n    \
             generator: {{rows: 1000000000}}\n  sinks:\n    - {{name: fast, file: {{path: '{}', format: ndjson}}}}\n    \
             - {{name: slow, file: {{path: '{}', format: ndjson, bytesPerSecond: 100000}}}}\n",
            out("fast").display(),
            out("slow").display()
        ),
    );
    let epochs = cluster
        .wait("epochs are committed", |c| c.status("uneven").ok()?["epoch"].as_u64().filter(|e| *e >= 12));
    let epochs = epochs.expect("the slow sink does not hold them up");
    let published = lines(&out("fast")) as u64;
    assert!(published > 0 && published <= (epochs + 2) * MOST_ROWS, "{published} rows in {epochs} epochs");
    cluster.run(&["pause", "uneven", "--wait", "1m"]).expect("it pauses");
    let (fast, slow) = (lines(&out("fast")) as u64, lines(&out("slow")) as u64);
    assert_eq!(fast, slow, "both have all rows");
    let end = cluster.status("uneven").expect("a status")["epoch"].as_u64().expect("a number");
    assert!(
        fast <= published + (end - epochs + 2) * MOST_ROWS,
        "{} rows were left to the pause",
        fast - published
    );
}
