//! The pipelines that provide load, and checks that they keep running.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail, ensure};
use serde_json::Value;

use super::LOOK_EVERY;
use crate::cluster::{Cluster, PATIENCE, Rest, now};
use crate::traffic::{self, Mode, Shape};

/// Pipelines whose output is compared: one with colocated tasks, one spread over the sidecars.
pub const PIPELINES: &[&str] = &["together", "spread"];
/// One that always has rows, so that it commits all the time.
const STEADY: &str = "steady";
/// Rate limit per subtask, in rows per second.
const PACE: usize = 400;
/// Commits of each pipeline after a step before the next one.
const COMMITS: u64 = 3;

/// Applies all of them, and waits until each has committed something.
///
/// `edition: 2` gives the previous release the same defaults.
pub(super) fn apply(cluster: &Cluster, folder: &Path) -> Result<()> {
    for name in PIPELINES {
        let output = folder.join(name).display().to_string();
        let shape = Shape { parallelism: 2, interval: "200ms" };
        let text = traffic::manifest(Mode::Streaming, shape, &folder.join("live"), &output)
            .replacen("metadata: {name: killed}", &format!("metadata: {{name: {name}}}"), 1)
            // So that some file is always partly read.
            .replacen(
                "    - validate:",
                &format!("    - rate_limit: {{rowsPerSecond: {PACE}, burst: 100}}\n    - validate:"),
                1,
            )
            .replacen(
                "spec:\n",
                &format!("spec:\n  edition: 2\n  placement: {{spread: {}}}\n", *name == "spread"),
                1,
            );
        write_and_apply(cluster, folder, name, &text)?;
    }
    let steady = format!(
        "apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {{name: {STEADY}}}\nspec:\n  edition: 2\n  \
         checkpoint: {{interval: 100ms}}\n  \
         sources: [{{name: bids, generator: {{kind: nexmark-bid, rows: 100000000, rowsPerSecond: 200, seed: 1}}}}]\n  \
         sinks: [{{name: out, blackhole: {{}}}}]\n"
    );
    write_and_apply(cluster, folder, STEADY, &steady)?;
    for name in PIPELINES.iter().chain([&STEADY]) {
        cluster.wait(&format!("{name} commits"), |c| {
            c.status(name).ok()?["epoch"].as_u64().filter(|e| *e > 0)
        })?;
    }
    Ok(())
}

fn write_and_apply(cluster: &Cluster, folder: &Path, name: &str, text: &str) -> Result<()> {
    let manifest = folder.join(format!("{name}.yaml"));
    fs::write(&manifest, text)?;
    cluster.apply(&manifest)
}

/// Polls all pipelines from a separate thread.
pub(super) struct Watch {
    over: Arc<AtomicBool>,
    thread: JoinHandle<Result<Duration>>,
}

impl Watch {
    pub(super) fn start(cluster: &Cluster) -> Result<Self> {
        let (rest, over) = (cluster.client()?, Arc::new(AtomicBool::new(false)));
        let ended = over.clone();
        Ok(Self { over, thread: std::thread::spawn(move || watch(&rest, &ended)) })
    }

    /// Waits for more commits from every pipeline. Returns the steady pipeline's longest pause.
    pub(super) fn end(self, cluster: &Cluster) -> Result<Duration> {
        let epoch = |c: &Cluster, name: &str| c.status(name).ok()?["epoch"].as_u64();
        let before = cluster.wait("an epoch", |c| epoch(c, STEADY))?;
        cluster.wait("it goes on", |c| epoch(c, STEADY).filter(|e| *e >= before + COMMITS))?;
        self.over.store(true, Ordering::SeqCst);
        self.thread.join().map_err(|_| anyhow!("the watch has panicked"))?
    }
}

/// The longest pause between two commits of the steady pipeline; an error as soon as any pipeline stops.
fn watch(rest: &Rest, over: &AtomicBool) -> Result<Duration> {
    let mut last: BTreeMap<String, (u64, Instant)> = BTreeMap::new();
    let mut longest = Duration::ZERO;
    while !over.load(Ordering::SeqCst) {
        // While no router leads there is no answer, which shows as a pause.
        let seen = rest.get("/v1/pipelines").unwrap_or_default();
        for pipeline in seen["items"].as_array().into_iter().flatten() {
            let name = pipeline["name"].as_str().unwrap_or_default();
            stands(pipeline, name)?;
            let epoch = pipeline["epoch"].as_u64().unwrap_or_default();
            let known = last.entry(name.to_owned()).or_insert((epoch, now()));
            if name == STEADY {
                longest = longest.max(known.1.elapsed());
            }
            if known.0 != epoch {
                *known = (epoch, now());
            }
        }
        ensure!(longest < PATIENCE, "{STEADY} stands still");
        std::thread::sleep(LOOK_EVERY);
    }
    Ok(longest)
}

fn stands(pipeline: &Value, name: &str) -> Result<()> {
    match pipeline["phase"].as_str() {
        Some("pending" | "running") | None => Ok(()),
        Some(phase) => bail!("{name} is {phase}: {}", pipeline["reason"]),
    }
}
