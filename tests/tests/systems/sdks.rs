//! The Python and Go SDKs: on their own, in the projects of `new service`, and in `examples/services` under kills.

use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};

use conveyor_tests::failure::succeed;
use conveyor_tests::workspace::root;
use conveyor_tests::{examples, python};

use crate::rig::{Form, MANIFEST, PIPELINE, Rig, number};

fn interpreter() -> PathBuf {
    python::with("pyarrow==27.0.0").expect("Python")
}

fn script(name: &str) -> Command {
    script_on(&interpreter(), name)
}

fn script_on(interpreter: &Path, name: &str) -> Command {
    let mut command = Command::new(interpreter);
    command.arg("-B").arg(root().join(name)).env("PYTHONPATH", root().join("sdk/python"));
    command
}

pub(super) fn build_go(package: &str, binary: &Path) {
    succeed(Command::new("go").args(["build", "-o"]).arg(binary).current_dir(root().join(package)))
        .expect("the tests need `go`, and its module proxy the first time");
}

fn replaced(text: &str, from: &str, to: &str) -> String {
    assert!(text.contains(from), "`{from}` is not in\n{text}");
    text.replacen(from, to, 1)
}

#[test]
fn both_sdks_serve_a_stock_flight_client() {
    succeed(&mut script("sdk/tests/test_sdk.py")).expect("the Python SDK");
    let folder = tempfile::tempdir().expect("a folder");
    let fixture = folder.path().join("fixture");
    build_go("sdk/go/internal/fixture", &fixture);
    succeed(script("sdk/tests/test_sdk.py").env("GO_FIXTURE", fixture)).expect("the Go SDK");
}

#[test]
fn the_python_sdk_takes_ordinary_functions_and_pandas() {
    let python = python::with("pyarrow==27.0.0 pandas==3.1.2").expect("Python");
    succeed(&mut script_on(&python, "sdk/tests/test_functions.py")).expect("the tests pass");
}

#[test]
fn the_python_sdk_passes_on_the_newest_python() {
    let python = python::newest().expect("Python");
    for name in ["sdk/tests/test_sdk.py", "sdk/tests/test_functions.py"] {
        succeed(&mut script_on(&python, name)).expect(name);
    }
}

#[test]
fn a_python_job_continues_in_its_next_run_and_shows_no_secret() {
    let python = interpreter();
    let variables = [("CONVEYOR_PYTHON", &*python.to_string_lossy()), ("DSN", "db://ann:op3n-sesame@h/d")];
    let rig = Rig::new(Form::Run, &variables);
    std::fs::copy(root().join("tests/tests/systems/sdks/growing.py"), rig.path("f.py")).expect("a copy");
    rig.manifest(
        "mode: job
source: {name: in, python: {file: f.py, function: numbers}}
sink: {name: out, python: {file: f.py, function: save, config: {dsn: {secret: {env: DSN}}}}}
dlq: {maxRatio: 1.0}",
    );
    let mut log = String::new();
    for count in ["3", "5"] {
        std::fs::write(rig.path("count"), count).expect("it is written");
        log += &rig.ok(&["run", MANIFEST]).stderr;
    }
    assert_eq!(std::fs::read_to_string(rig.path("saved")).expect("the output"), "0234");
    for text in [log, format!("{:?}", rig.letters())] {
        assert!(text.contains("login with ***") && !text.contains("sesame"), "{text}");
    }
}

#[test]
fn new_service_writes_projects_that_run() {
    let rig = Rig::new(Form::Run, &[("CONVEYOR_PYTHON", &interpreter().to_string_lossy())]);
    rig.ok(&["new", "service"]);
    rig.ok(&["new", "service", "in-go", "--language", "go"]);
    succeed(Command::new("go").args(["-C", "in-go", "build"]).current_dir(rig.path("")))
        .expect("it compiles");
    for project in ["service", "in-go"] {
        let ran = rig.ok(&["run", project]);
        assert!(ran.stdout.contains("299.99"), "{}{}", ran.stdout, ran.stderr);
    }
    assert!(rig.refused(&["new", "demo", "--language", "go"]).contains("only `new service`"));
}

/// A service behind `killer.py`. Both end when this is dropped.
struct Killed {
    proxy: Child,
    printed: BufReader<ChildStdout>,
    /// The connector that reaches it, for a manifest.
    connector: String,
}

impl Killed {
    /// `bytes` is safely less than what the pipeline and the service exchange.
    fn start(rig: &Rig, kills: u64, bytes: u64, service: &[&Path]) -> Self {
        let mut command = script("tests/tests/systems/sdks/killer.py");
        command.args([kills, bytes, number("SYSTEMS_SEED", 1)].map(|n| n.to_string())).args(service);
        command.current_dir(rig.path("")).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut proxy = command.spawn().expect("it starts");
        let mut printed = BufReader::new(proxy.stdout.take().expect("a pipe"));
        let mut port = String::new();
        printed.read_line(&mut port).expect("a line");
        let port: u16 = port.trim().parse().expect("a port");
        Self {
            proxy,
            printed,
            connector: format!("grpc: {{endpoint: '127.0.0.1:{port}', maxBatchRows: 64}}"),
        }
    }

    /// Ends it, and returns how often it was killed before.
    fn kills(mut self) -> u64 {
        drop(self.proxy.stdin.take());
        (&mut self.printed).lines().map_while(Result::ok).count() as u64
    }
}

impl Drop for Killed {
    fn drop(&mut self) {
        // Waiting closes its standard input.
        drop(self.proxy.wait());
    }
}

/// Runs `examples/flights` with one more sink, which gets the whole report.
fn run_built_in(out: &Path) {
    std::fs::create_dir(out).expect("a folder");
    let manifest = examples::moved("flights", out).expect("the manifest is moved");
    let text = std::fs::read_to_string(&manifest).expect("the manifest is read");
    let file = format!("{{path: '{}/report', format: parquet}}", out.display());
    let sinks = format!("  sinks:\n    - {{name: all, from: report, file: {file}}}\n");
    std::fs::write(&manifest, replaced(&text, "  sinks:\n", &sinks)).expect("the manifest is written");
    examples::run(&manifest).expect("the example runs");
}

fn flights_under_kills(form: Form) {
    let mut rig = Rig::new(form, &[]);
    let (example, speed, python) = (root().join("examples/services"), rig.path("speed"), interpreter());
    std::os::unix::fs::symlink(root().join("examples"), rig.path("examples")).expect("a link");
    build_go("examples/services/speed", &speed);
    let kills = number("SYSTEMS_KILLS", 2);
    let services = [
        (
            "python: {file: examples/services/planes.py, function: planes}",
            Killed::start(&rig, kills, 60_000, &[&python, &example.join("planes.py")]),
        ),
        (
            "command: {run: [go, run, .], dir: examples/services/speed}",
            Killed::start(&rig, kills, 1_200_000, &[&speed]),
        ),
        (
            "python: {file: examples/services/sqlite_sink.py, function: Sqlite}",
            Killed::start(&rig, kills, 1_000_000, &[&python, &example.join("sqlite_sink.py")]),
        ),
    ];
    let mut text = std::fs::read_to_string(example.join("pipeline.yaml")).expect("the example");
    for (connector, service) in &services {
        text = replaced(&text, connector, &service.connector);
    }
    let text = replaced(&replaced(&text, "service-flights", PIPELINE), "interval: 10s", "interval: 200ms");
    // Several epochs, so that kills also hit the commits after the first.
    let text = replaced(
        &text,
        "    - name: speed\n",
        "    - rate_limit: {rowsPerSecond: 2000, burst: 100}\n    - name: speed\n",
    );
    std::fs::write(rig.path(MANIFEST), text).expect("the manifest is written");
    rig.start();
    rig.finish();

    run_built_in(&rig.path("built-in"));
    let folders = [rig.path("built-in"), rig.path("out/services")];
    succeed(script("tests/tests/systems/sdks/same_flights.py").args(folders)).expect("the same rows");
    assert_eq!(services.map(|(_, service)| service.kills()), [kills; 3]);
}

#[test]
fn flights_with_killed_services_equal_the_built_in_steps_in_run() {
    flights_under_kills(Form::Run);
}

#[test]
fn flights_with_killed_services_equal_the_built_in_steps_in_a_cluster() {
    flights_under_kills(Form::Cluster);
}
