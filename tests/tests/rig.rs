//! One pipeline that a test starts, kills and inspects, in `run` or on three routers and four sidecars.
//!
//! Any failure here panics, with the engine's logs.

use std::cell::{Cell, RefCell};
use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::ops::Range;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use conveyor_tests::binary;
use conveyor_tests::bounded::{self, Outcome};
use conveyor_tests::cluster::{Cluster, Options, Process};
use conveyor_tests::failure::succeed;
use conveyor_tests::kill::now;
use conveyor_tests::servers::free_address;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use serde_json::Value;
use tempfile::TempDir;

/// Name of the pipeline, in the namespace `default`.
pub(crate) const PIPELINE: &str = "test";
/// File of its manifest, in the rig's folder.
pub(crate) const MANIFEST: &str = "pipeline.yaml";
/// Timeout for any wait.
pub(crate) const PATIENCE: Duration = Duration::from_secs(240);
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// What runs the pipeline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    Run,
    Cluster,
}

/// A number from the environment.
pub(crate) fn number(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().unwrap_or_else(|e| panic!("{name}: {e}")))
}

/// How large a kill test is.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sizes {
    pub(crate) rows: u64,
    pub(crate) kills: u64,
    pub(crate) restarts: u64,
    pub(crate) seed: u64,
}

impl Sizes {
    /// Small, unless the environment says otherwise.
    pub(crate) fn from_env() -> Self {
        Self {
            rows: number("SYSTEMS_ROWS", 6_000),
            kills: number("SYSTEMS_KILLS", 3),
            restarts: number("SYSTEMS_RESTARTS", 1),
            seed: number("SYSTEMS_SEED", 1),
        }
    }
}

/// What [`Rig::storm`] asks of a test.
#[derive(Debug)]
pub(crate) enum Turn {
    /// Put the rows with these numbers into the source.
    Feed(Range<u64>),
    /// Stop a server and restart it.
    Restart,
}

/// A pipeline with its own folder, the working directory of all its processes. They are killed on drop.
pub(crate) struct Rig {
    cluster: Option<Cluster>,
    /// The process of `run`, and where it serves metrics.
    process: RefCell<Option<(Child, SocketAddr)>>,
    environment: Vec<(String, String)>,
    peak: Cell<u64>,
    folder: TempDir,
}

impl Rig {
    /// A rig without a manifest. All its processes get these variables; a cluster is started now.
    pub(crate) fn new(form: Form, environment: &[(&str, &str)]) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let environment: Vec<_> =
            environment.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
        let options = Options { settings: environment.clone(), ..Options::default() };
        let cluster =
            (form == Form::Cluster).then(|| Cluster::start(&options, folder.path()).expect("a cluster"));
        Self { cluster, process: RefCell::new(None), environment, peak: Cell::new(0), folder }
    }

    /// Writes or replaces the manifest. `spec` is the content of `spec:`, at any common indentation.
    pub(crate) fn manifest(&self, spec: &str) {
        let spec: String = spec.lines().map(|line| format!("  {line}\n")).collect();
        let head = format!("apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {{name: {PIPELINE}}}\n");
        std::fs::write(self.path(MANIFEST), format!("{head}spec:\n{spec}")).expect("the manifest is written");
    }

    /// A path in its folder. The data directory of `run` is `.conveyor`.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// `conveyorctl` in its folder, with its variables, as an admin of its cluster.
    pub(crate) fn command(&self, words: &[&str]) -> Command {
        let command = self.cluster.as_ref().map_or_else(binary::command, |cluster| cluster.ctl(&[]));
        let mut command = command.expect("conveyorctl is built");
        command.args(words).current_dir(self.folder.path()).envs(self.environment.iter().cloned());
        command.env("NO_COLOR", "1").env("CONVEYOR_CONTEXTS", self.path("contexts.json"));
        command
    }

    /// Runs `conveyorctl` to its end, and expects that it succeeds.
    pub(crate) fn ok(&self, words: &[&str]) -> Outcome {
        let outcome = bounded::run(&mut self.command(words), PATIENCE).expect("conveyorctl ends");
        assert_eq!(outcome.code, Some(0), "{words:?}:\n{}{}{}", outcome.stdout, outcome.stderr, self.tail());
        outcome
    }

    /// Runs `conveyorctl` to its end and expects failure. Returns its output.
    pub(crate) fn refused(&self, words: &[&str]) -> String {
        let outcome = bounded::run(&mut self.command(words), PATIENCE).expect("conveyorctl ends");
        let said = outcome.stdout + &outcome.stderr;
        assert!(matches!(outcome.code, Some(1..=3)), "{words:?} ended with {:?}:\n{said}", outcome.code);
        said
    }

    /// Starts the pipeline with the current manifest, also after it has ended, and does not wait for it.
    pub(crate) fn start(&mut self) {
        if self.cluster.is_some() {
            self.ok(&["apply", MANIFEST]);
            if self.phase().is_some_and(|phase| is_at_rest(&phase)) {
                self.ok(&["resume", PIPELINE]);
            }
            return;
        }
        assert!(self.process.get_mut().is_none(), "the pipeline runs already");
        let metrics = free_address().expect("a port");
        let log = File::options().create(true).append(true).open(self.path("log")).expect("a log");
        let mut command = self.command(&["-v", "run", MANIFEST, "--metrics", &metrics.to_string()]);
        let child = command.stdout(Stdio::null()).stderr(log).spawn().expect("conveyorctl starts");
        *self.process.get_mut() = Some((child, metrics));
    }

    /// Waits until a job has finished successfully.
    pub(crate) fn finish(&mut self) {
        self.wait("the end of the pipeline", || self.has_ended().then_some(()));
        *self.process.get_mut() = None;
    }

    /// Drains a pipeline that has begun to work, and waits for its end.
    pub(crate) fn drain(&mut self) {
        if self.cluster.is_some() {
            self.ok(&["drain", PIPELINE]);
        } else if !self.has_ended() {
            self.wait("a process that takes signals", || self.metrics());
            let id = self.process_ids()[0].to_string();
            succeed(Command::new("kill").args(["-TERM", &id])).expect("the signal is sent");
        }
        self.finish();
    }

    /// `kill -9` and restart. In a cluster `choice` picks a sidecar with tasks or, 1 time in 4, the leader.
    pub(crate) fn kill(&mut self, choice: u32) {
        if self.cluster.is_none() {
            self.assert_not_failed();
            self.end_process();
            return self.start();
        }
        let status = self.wait("a status", || self.status());
        let busy = status["sidecars"].as_array().cloned().unwrap_or_default();
        let cluster = self.cluster.as_mut().expect("a cluster");
        let victim = if choice % 4 == 3 || busy.is_empty() {
            let leader = cluster.leader().expect("a leader");
            &mut cluster.routers[leader]
        } else {
            let name = &busy[choice as usize / 4 % busy.len()];
            cluster.sidecars.iter_mut().find(|sidecar| name == sidecar.name()).expect("a known sidecar")
        };
        victim.kill().expect("it is killed");
        victim.start().expect("it starts again");
    }

    /// Kills the engine of a started pipeline at seeded moments. Before each kill and after the last one the test feeds a share of the
    /// rows, and between some it restarts a server. The pipeline still runs afterwards.
    pub(crate) fn storm(&mut self, sizes: Sizes, mut turn: impl FnMut(Turn)) {
        let mut random = ChaCha8Rng::seed_from_u64(sizes.seed);
        let rounds = sizes.kills + 1;
        for round in 0..rounds {
            // Most kills hit a working pipeline; the others one that is still recovering.
            if round == 0 || random.random_bool(0.8) {
                self.wait("a pipeline at work", || (self.is_at_work() || self.has_ended()).then_some(()));
            }
            turn(Turn::Feed(sizes.rows * round / rounds..sizes.rows * (round + 1) / rounds));
            let restarts_before = |round: u64| (sizes.restarts * round + rounds / 2) / rounds;
            for _ in restarts_before(round)..restarts_before(round + 1) {
                std::thread::sleep(Duration::from_millis(random.random_range(0..300)));
                turn(Turn::Restart);
            }
            if round < sizes.kills {
                // The moment of the kill is the input of this test.
                std::thread::sleep(Duration::from_millis(random.random_range(0..900)));
                self.kill(random.random());
            }
        }
    }

    /// Waits until a condition holds, and returns its value. Panics at once if the pipeline fails.
    pub(crate) fn wait<T>(&self, what: &str, mut holds: impl FnMut() -> Option<T>) -> T {
        let began = now();
        loop {
            self.peak_mib();
            if let Some(found) = holds() {
                return found;
            }
            self.assert_not_failed();
            assert!(began.elapsed() < PATIENCE, "{what}: not within {PATIENCE:?}\n{}", self.tail());
            std::thread::sleep(LOOK_EVERY);
        }
    }

    /// Why a source or sink is waiting, if one is: from a cluster's status, or from the log of `run`.
    pub(crate) fn waits(&self) -> Option<String> {
        if self.cluster.is_none() {
            return self.metric("conveyor_waits_seconds").map(|_| self.said());
        }
        let status = self.status()?;
        let nodes = status["nodes"].as_array()?.iter();
        let reasons: Vec<_> = nodes.filter_map(|node| node["waits"]["reason"].as_str()).collect();
        (!reasons.is_empty()).then(|| reasons.join("\n"))
    }

    /// Dead letters awaiting replay, as `dlq show` prints them: `code`, `message`, `raw`, `row_json` etc.
    pub(crate) fn letters(&self) -> Vec<Value> {
        serde_json::from_str(&self.ok(&["dlq", "show", "-o", "json"]).stdout).expect("a list of letters")
    }

    /// Replays the dead letters with the current manifest. A `run` must have ended.
    pub(crate) fn replay(&self) {
        self.ok(&["dlq", "replay", "-f", MANIFEST]);
    }

    /// The peak memory, excluding code, seen for `run` or any one sidecar during waits.
    pub(crate) fn peak_mib(&self) -> u64 {
        let kib = self.process_ids().into_iter().filter_map(|id| {
            let status = std::fs::read_to_string(format!("/proc/{id}/status")).ok()?;
            status.split_once("RssAnon:")?.1.split_whitespace().next()?.parse::<u64>().ok()
        });
        self.peak.set(self.peak.get().max(kib.max().unwrap_or(0) >> 10));
        self.peak.get()
    }

    /// All that the started processes have logged.
    pub(crate) fn said(&self) -> String {
        match &self.cluster {
            Some(cluster) => cluster.routers.iter().chain(&cluster.sidecars).map(Process::log).collect(),
            None => std::fs::read_to_string(self.path("log")).unwrap_or_default(),
        }
    }

    /// What `describe` shows, if there is a cluster and it answers.
    pub(crate) fn status(&self) -> Option<Value> {
        self.cluster.as_ref()?.status(PIPELINE).ok()
    }

    /// The sum of the `run` metric series with this prefix, if there are any.
    pub(crate) fn metric(&self, name: &str) -> Option<f64> {
        let text = self.metrics()?;
        let lines = text.lines().filter(|line| line.starts_with(name));
        lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).reduce(|a, b| a + b)
    }

    fn metrics(&self) -> Option<String> {
        let mut stream = TcpStream::connect(self.process.borrow().as_ref()?.1).ok()?;
        stream.set_read_timeout(Some(Duration::from_secs(10))).ok()?;
        stream.write_all(b"GET /metrics HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n").ok()?;
        let mut text = String::new();
        stream.read_to_string(&mut text).ok().map(|_| text)
    }

    fn is_at_work(&self) -> bool {
        match &self.cluster {
            Some(cluster) => cluster.ready().is_ok() && self.phase().is_some_and(|phase| phase == "running"),
            None => self.metric("conveyor_rows_in_total").is_some(),
        }
    }

    fn phase(&self) -> Option<String> {
        self.status()?["phase"].as_str().map(str::to_owned)
    }

    fn exit(&self) -> Option<ExitStatus> {
        self.process.borrow_mut().as_mut()?.0.try_wait().expect("the process can be waited for")
    }

    fn has_ended(&self) -> bool {
        self.exit().is_some_and(|exit| exit.success()) || self.phase().is_some_and(|phase| is_at_rest(&phase))
    }

    fn assert_not_failed(&self) {
        let failed = self.exit().is_some_and(|exit| !exit.success())
            || self.phase().is_some_and(|phase| phase == "failed");
        assert!(!failed, "the pipeline has failed\n{}", self.tail());
    }

    fn process_ids(&self) -> Vec<u32> {
        match &self.cluster {
            Some(cluster) => cluster.sidecars.iter().filter_map(Process::id).collect(),
            None => self.process.borrow().iter().map(|(child, _)| child.id()).collect(),
        }
    }

    fn tail(&self) -> String {
        if let Some(cluster) = &self.cluster {
            return format!("{}\n{}", self.status().unwrap_or_default(), cluster.logs());
        }
        let said = self.said();
        let lines: Vec<_> = said.lines().collect();
        lines[lines.len().saturating_sub(40)..].join("\n")
    }

    fn end_process(&mut self) {
        if let Some((mut child, _)) = self.process.get_mut().take() {
            // It may have ended by itself.
            drop(child.kill());
            drop(child.wait());
        }
    }
}

impl Drop for Rig {
    fn drop(&mut self) {
        self.end_process();
    }
}

fn is_at_rest(phase: &str) -> bool {
    matches!(phase, "finished" | "paused")
}

/// Panics unless each number below `rows` is there exactly once, and no other.
pub(crate) fn assert_each_once(numbers: impl IntoIterator<Item = u64>, rows: u64) {
    let mut counts = vec![0_u32; rows as usize];
    for number in numbers {
        *counts.get_mut(number as usize).unwrap_or_else(|| panic!("row {number} was never sent")) += 1;
    }
    let wrong: Vec<_> = counts.iter().enumerate().filter(|(_, count)| **count != 1).collect();
    let first = &wrong[..wrong.len().min(20)];
    assert!(wrong.is_empty(), "{} rows are not there once; (row, times): {first:?}", wrong.len());
}

/// The report of a dry run with these further options.
pub(crate) fn dry_run_report(rig: &Rig, options: &[&str]) -> Value {
    let words = [&["run", MANIFEST, "--dry-run", "-o", "json"], options].concat();
    serde_json::from_str::<Value>(&rig.ok(&words).stdout).expect("JSON")[0].take()
}
