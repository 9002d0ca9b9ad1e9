//! A rolling upgrade of a cluster from the previous release, while pipelines read continuously arriving files.
//!
//! In any order, even with rollbacks, no pipeline may stop, and each row is output or a dead letter, once.

mod feed;
mod load;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use conveyor_model::level::{NEWEST, PREVIOUS};

use crate::cluster::{Cluster, Options, Process, now};
use crate::failure::succeed;
use crate::traffic::{self, Mode, Shape};
use crate::{binary, oracle};
use feed::Feed;
pub use load::PIPELINES;

/// Rows of the input.
const ROWS: usize = 12_000;
/// Enough sidecars that placement has a choice while one is being replaced.
const SIDECARS: u32 = 3;
/// Time without new rows after which no more will come.
const STILL: Duration = Duration::from_secs(20);
/// Time for a process to exit.
const ENDS_WITHIN: Duration = Duration::from_secs(90);
/// Polling interval.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// The previous release.
#[derive(Debug, Clone)]
pub enum Old {
    /// Its binary.
    Program(PathBuf),
    /// The binary under test, restricted to reading and writing its formats.
    Told,
}

/// One process gets another version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// A router gets the tested program; counted from 1.
    Router(usize),
    /// A router gets the older one back.
    RouterBack(usize),
    /// A sidecar gets the tested program.
    Sidecar(usize),
    /// A sidecar gets the older one back.
    SidecarBack(usize),
}

use Step::{Router, RouterBack, Sidecar, SidecarBack};

/// Named upgrade orders: as documented, reversed and mixed, including rollbacks.
pub const ORDERS: &[(&str, &[Step])] = &[
    (
        "routers-first",
        &[Router(1), RouterBack(1), Router(1), Router(2), Router(3), Sidecar(1), Sidecar(2), Sidecar(3)],
    ),
    (
        "sidecars-first",
        &[Sidecar(3), Sidecar(2), Sidecar(1), Router(3), RouterBack(3), Router(3), Router(2), Router(1)],
    ),
    (
        "mixed",
        &[
            Router(2),
            Sidecar(1),
            Router(3),
            Sidecar(2),
            SidecarBack(1),
            SidecarBack(2),
            Router(1),
            Sidecar(1),
            Sidecar(2),
            Sidecar(3),
        ],
    ),
];

/// Observations of a step that succeeded.
#[derive(Debug, Clone, Copy)]
pub struct Seen {
    /// The step.
    pub step: Step,
    /// Whether it was the leading router.
    pub led: bool,
    /// The longest time between two commits of a pipeline meanwhile.
    pub pause: Duration,
}

/// Upgrades a cluster in this order under load. `folder` gets input and output and, on failure, all logs.
///
/// # Errors
/// When a pipeline stops or fails, a process exits by itself, or rows are lost or duplicated.
pub fn upgrade(old: &Old, order: &[Step], folder: &Path) -> Result<Vec<Seen>> {
    let reference = reference(folder)?;
    let mut cluster = start(old, folder)?;
    let done = go_through(&mut cluster, old, order, folder).and_then(|seen| {
        compare(&reference, folder)?;
        cluster.wait("the cluster's next version", |c| {
            (c.get("/v1/cluster").ok()?["logVersion"] == NEWEST).then_some(())
        })?;
        Ok(seen)
    });
    if done.is_err() {
        cluster.keep_logs(&folder.join("logs"))?;
    }
    done.with_context(|| cluster.logs())
}

fn go_through(cluster: &mut Cluster, old: &Old, order: &[Step], folder: &Path) -> Result<Vec<Seen>> {
    cluster.wait("the version of the previous release", |cluster| {
        (cluster.get("/v1/cluster").ok()?["logVersion"] == PREVIOUS).then_some(())
    })?;
    let feed = Feed::start(folder)?;
    load::apply(cluster, folder)?;
    let mut seen = Vec::new();
    for step in order {
        let watch = load::Watch::start(cluster)?;
        let leader = cluster.leader()? + 1;
        let led = matches!(step, Router(n) | RouterBack(n) if *n == leader);
        take(cluster, old, *step, led).with_context(|| format!("{step:?}"))?;
        let pause = watch.end(cluster).with_context(|| format!("{step:?}"))?;
        seen.push(Seen { step: *step, led, pause });
        let all = (1..=cluster.routers.len()).map(Router).chain((1..=cluster.sidecars.len()).map(Sidecar));
        let old = all.into_iter().find(|process| !is_new(&seen, *process));
        let version = cluster.get("/v1/cluster")?["logVersion"].take();
        ensure!(old.is_none() || version == PREVIOUS, "{old:?} cannot read what is written");
    }
    feed.finish()?;
    Ok(seen)
}

/// Whether a process has the tested program after these steps.
fn is_new(seen: &[Seen], step: Step) -> bool {
    let back =
        |s: Step| matches!((s, step), (RouterBack(a), Router(b)) | (SidecarBack(a), Sidecar(b)) if a == b);
    seen.iter().rev().find(|s| s.step == step || back(s.step)).is_some_and(|s| s.step == step)
}

/// The output of one undisturbed run over the whole input.
fn reference(folder: &Path) -> Result<PathBuf> {
    traffic::write_input(folder, ROWS, 1)?;
    feed::cut(folder)?;
    let output = folder.join("reference");
    let manifest = folder.join("reference.yaml");
    let shape = Shape { parallelism: 1, interval: "1s" };
    fs::write(&manifest, traffic::manifest(Mode::Job, shape, folder, &output.display().to_string()))?;
    let mut run = binary::command()?;
    run.args(["run", "-f"]).arg(&manifest).arg("--data-dir").arg(folder.join("data"));
    succeed(&mut run).context("the undisturbed run failed")?;
    Ok(output)
}

fn start(old: &Old, folder: &Path) -> Result<Cluster> {
    let program = match old {
        Old::Program(program) => Some(program.clone()),
        Old::Told => None,
    };
    let mut options = Options { sidecars: SIDECARS, program, ..Options::default() };
    // The versions must also read each other's snapshots.
    options.settings.push(("CONVEYOR_SNAPSHOT_EVERY".to_owned(), "64".to_owned()));
    if let Old::Told = old {
        options.settings.push(("CONVEYOR_LOG_VERSION".to_owned(), PREVIOUS.to_string()));
    }
    Cluster::start(&options, folder)
}

/// Replaces a process by one of the other program.
fn take(cluster: &mut Cluster, old: &Old, step: Step, led: bool) -> Result<()> {
    end(cluster, step)?;
    if led {
        // A leader that returns at once stays the leader.
        cluster.wait("another leader", |c| c.get("/v1/cluster").ok()?["leader"].as_u64())?;
    }
    let (process, back) = process(cluster, step);
    match old {
        Old::Program(program) => {
            process.use_program(back.then_some(program.as_path()));
            process.start()?;
        }
        Old::Told if back => process.start()?,
        Old::Told => process.start_with(&[("CONVEYOR_LOG_VERSION", "")])?,
    }
    cluster.ready()
}

/// The process of a step, and whether it gets the older program.
fn process(cluster: &mut Cluster, step: Step) -> (&mut Process, bool) {
    match step {
        Router(n) => (&mut cluster.routers[n - 1], false),
        RouterBack(n) => (&mut cluster.routers[n - 1], true),
        Sidecar(n) => (&mut cluster.sidecars[n - 1], false),
        SidecarBack(n) => (&mut cluster.sidecars[n - 1], true),
    }
}

/// Ends a process as an operator does.
fn end(cluster: &mut Cluster, step: Step) -> Result<()> {
    let (process, _) = process(cluster, step);
    process.signal("TERM")?;
    let began = now();
    while !process.has_ended()? {
        ensure!(began.elapsed() < ENDS_WITHIN, "{} does not end", process.name());
        std::thread::sleep(LOOK_EVERY);
    }
    Ok(())
}

/// Waits until the pipelines have written what the reference has, and nothing else.
fn compare(reference: &Path, folder: &Path) -> Result<()> {
    let expected = feed::lines(&reference.join("big"))?;
    for name in PIPELINES {
        let output = folder.join(name);
        let (mut lines, mut since) = (0, now());
        while lines < expected {
            ensure!(
                since.elapsed() < STILL,
                "{name} has written {lines} lines of {expected}, and no more come"
            );
            std::thread::sleep(LOOK_EVERY);
            let before = std::mem::replace(&mut lines, feed::lines(&output.join("big"))?);
            if lines > before {
                since = now();
            }
        }
        let since = now();
        let same = || oracle::judge("same_outputs.py", &[reference, &output, Path::new("versions")]);
        // The last rows of the other sink and the last dead letters may come a moment later.
        while let Err(other) = same() {
            ensure!(since.elapsed() < STILL, "{name}: {other:#}");
            std::thread::sleep(LOOK_EVERY);
        }
    }
    Ok(())
}
