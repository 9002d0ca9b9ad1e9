//! Startup errors (unusable folders, a newer data directory, a corrupt log, a missing cluster) report what
//! failed, where, why, and what to do next.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use conveyor_tests::binary;
use conveyor_tests::bounded::{self, Outcome};
use conveyor_tests::kill::{now, wait_until};
use tempfile::TempDir;

const PATIENCE: Duration = Duration::from_secs(60);
/// Far less than the time that a drain may take.
const AT_ONCE: Duration = Duration::from_secs(20);

struct Case {
    folder: TempDir,
}

impl Case {
    fn new() -> Self {
        let case = Self { folder: tempfile::tempdir().expect("a temporary folder") };
        std::fs::write(case.path("in.csv"), "a\n1\n2\n").expect("the input can be written");
        case
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// A copy of `input` into the folder `output`.
    fn manifest(&self, input: &Path, output: &Path, dlq: &Path) -> PathBuf {
        let text = format!(
            "apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {{name: start}}\nspec:\n  mode: job\n  source:\n    \
             name: in\n    file: {{path: '{}', format: csv}}\n    schema: {{a: int64}}\n  sink:\n    name: out\n    \
             file: {{path: '{}', format: ndjson}}\n  dlq: {{path: '{}'}}\n",
            input.display(),
            output.display(),
            dlq.display()
        );
        let path = self.path("pipeline.yaml");
        std::fs::write(&path, text).expect("the manifest can be written");
        path
    }

    fn good(&self) -> PathBuf {
        self.manifest(&self.path("in.csv"), &self.path("out"), &self.path("dlq"))
    }

    fn ctl(&self, verb: &str, manifest: &Path, data: &Path) -> Outcome {
        let mut command = binary::command().expect("conveyorctl builds");
        command.arg(verb).arg("-f").arg(manifest);
        if verb != "validate" {
            command.arg("--data-dir").arg(data);
        }
        bounded::run(&mut command, PATIENCE).expect("conveyorctl ends by itself")
    }

    fn run(&self, manifest: &Path) -> Outcome {
        self.ctl("run", manifest, &self.path("data"))
    }
}

/// Asserts the exit code, and that all these texts are printed.
fn says(done: &Outcome, code: i32, all: &[&str]) {
    assert_eq!(done.code, Some(code), "{}", done.stderr);
    for told in all {
        assert!(done.stderr.contains(told), "`{told}` is not told: {}", done.stderr);
    }
    // The suggested fix follows a semicolon, or is in the lines of a diagnostic.
    assert!(done.stderr.contains("]; ") || done.stderr.contains("= help: "), "no next step: {}", done.stderr);
}

#[test]
fn inputs_that_are_not_there() {
    let case = Case::new();
    for verb in ["run", "validate", "plan"] {
        let absent = case.path("no/such.csv");
        let manifest = case.manifest(&absent, &case.path("out"), &case.path("dlq"));
        let done = case.ctl(verb, &manifest, &case.path("data"));
        says(&done, 2, &["file-not-found", absent.to_str().expect("text"), "pipeline.yaml:8"]);
        let through_a_file = case.path("in.csv/x.csv");
        let manifest = case.manifest(&through_a_file, &case.path("out"), &case.path("dlq"));
        says(&case.ctl(verb, &manifest, &case.path("data")), 2, &["in.csv/x.csv", "pipeline.yaml:8"]);
        let empty = case.path("empty");
        std::fs::create_dir_all(&empty).expect("a folder can be made");
        let manifest = case.manifest(&empty, &case.path("out"), &case.path("dlq"));
        says(&case.ctl(verb, &manifest, &case.path("data")), 2, &["no-files", "empty"]);
    }
    assert!(!case.path("data").join("log").exists(), "a run that cannot start leaves no log");
}

#[test]
fn manifests_that_are_not_there() {
    let case = Case::new();
    let absent = case.path("no.yaml");
    says(&case.ctl("validate", &absent, &case.path("data")), 2, &["unreadable-manifest", "no.yaml"]);
    let empty = case.path("empty");
    std::fs::create_dir(&empty).expect("a folder can be made");
    says(&case.ctl("run", &empty, &case.path("data")), 2, &["no-manifests", "empty"]);
}

#[test]
fn folders_that_cannot_be_written() {
    let case = Case::new();
    let file = case.path("a-file");
    std::fs::write(&file, "in the way").expect("a file can be written");
    let sink = case.manifest(&case.path("in.csv"), &file.join("out"), &case.path("dlq"));
    says(&case.run(&sink), 2, &["a-file/out", "at out"]);
    let dlq = case.manifest(&case.path("in.csv"), &case.path("out"), &file.join("dlq"));
    says(&case.ctl("run", &dlq, &case.path("data-2")), 2, &["store-unwritable", "a-file/dlq"]);
    let data = case.ctl("run", &case.good(), &file.join("data"));
    says(&data, 2, &["unwritable-data-dir", "a-file/data", "--data-dir"]);
    // Not even root can create folders in /proc, so it stands in for a read-only mount.
    let read_only = case.ctl("run", &case.good(), Path::new("/proc/conveyor-data"));
    says(&read_only, 2, &["unwritable-data-dir", "/proc/conveyor-data", "--data-dir"]);
    let sink = case.manifest(&case.path("in.csv"), Path::new("/proc/conveyor-out"), &case.path("dlq"));
    let done = case.ctl("run", &sink, &case.path("data-3"));
    says(&done, 2, &["/proc/conveyor-out", "at out"]);
}

fn log_files(data: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(data.join("log")).expect("a log");
    let files = entries.map(|e| e.expect("an entry").path());
    files.filter(|p| p.extension().is_some_and(|e| e == "log" || e == "snap")).collect()
}

#[test]
fn a_log_of_a_newer_version_or_damaged() {
    let case = Case::new();
    let manifest = case.good();
    assert_eq!(case.run(&manifest).code, Some(0));
    let data = case.path("data");
    for file in log_files(&data) {
        let whole = std::fs::read(&file).expect("a log file");
        let name = file.file_name().expect("a name").to_str().expect("text");
        let mut newer = whole.clone();
        newer[7] = 9;
        std::fs::write(&file, newer).expect("the log can be changed");
        for verb in ["run", "plan"] {
            let done = case.ctl(verb, &manifest, &data);
            says(&done, 1, &["log-version", name, "version 9", "run that version or a later one"]);
        }
        let mut damaged = whole.clone();
        damaged[40] ^= 0xff;
        std::fs::write(&file, damaged).expect("the log can be changed");
        for verb in ["run", "plan"] {
            says(&case.ctl(verb, &manifest, &data), 1, &["log-corrupt", name, "byte ", "from a backup"]);
        }
        std::fs::write(&file, whole).expect("the log can be changed");
    }
    assert_eq!(case.run(&manifest).code, Some(0), "nothing was repaired or cut off");
}

#[test]
fn a_sidecar_that_reaches_no_router_says_so_and_ends_when_it_is_told() {
    let case = Case::new();
    let log = case.path("sidecar.log");
    let mut command = binary::command().expect("conveyorctl builds");
    command.args(["sidecar", "--id", "alone", "--routers", "127.0.0.1:1,127.0.0.1:2", "--grpc-port", "0"]);
    command.args(["--discovery-ports", "none"]);
    command.arg("--store").arg(case.path("store")).stderr(std::fs::File::create(&log).expect("a log"));
    let mut child = command.spawn().expect("it starts");
    let said = || std::fs::read_to_string(&log).expect("a log");
    wait_until(&mut child, now() + PATIENCE, || said().contains("no-router")).expect("it can be waited for");
    let told = Command::new("kill").arg(child.id().to_string()).status().expect("kill starts");
    let ended = wait_until(&mut child, now() + AT_ONCE, || false).expect("it can be waited for");
    if ended.is_none() {
        child.kill().expect("it is killed");
    }
    for part in [
        "no-router",
        "(127.0.0.1:1: Connection refused",
        "; 127.0.0.1:2: Connection refused",
        "CLUSTER_ENDPOINT",
    ] {
        assert!(said().contains(part), "{part}: {}", said());
    }
    assert!(told.success() && ended.is_some_and(|status| status.success()), "{}", said());
}

/// Runs `conveyorctl` in a folder, and expects success.
fn ctl_in(folder: &Path, line: &[&str], variables: &[(&str, &str)]) -> Outcome {
    let mut command = binary::command().expect("conveyorctl builds");
    command.current_dir(folder).args(line).env("CONVEYOR_CONTEXTS", folder.join("none.json"));
    command.env_remove("CONVEYOR_LOG").envs(variables.iter().copied());
    let done = bounded::run(&mut command, PATIENCE).expect("conveyorctl ends by itself");
    assert_eq!(done.code, Some(0), "{line:?}: {}", done.stderr);
    done
}

#[test]
fn a_new_pipeline_runs_from_any_directory() {
    let case = Case::new();
    let parent = case.path("it's [new]");
    std::fs::create_dir(&parent).expect("a folder");
    for (name, from, path) in [("a", "", "a"), ("b", "b", "."), ("123", "..", "it's [new]/123")] {
        let created = ctl_in(&parent, &["new", name], &[]);
        assert!(created.stderr.contains(&format!("`conveyorctl run {name}`")), "{}", created.stderr);
        let ran = ctl_in(&parent.join(from), &["run", path], &[]);
        assert!(ran.stderr.contains("dead letters 2"), "{}", ran.stderr);
        assert!(parent.join(name).join("out").is_dir());
    }
    let printed = ctl_in(&parent, &["new", "c", "-o", "ndjson"], &[]).stdout;
    let expected = r#"{"name":"c","files":["c/pipeline.yaml","c/orders.csv"],"next":"conveyorctl run c"}"#;
    assert_eq!(printed.trim(), expected);
}

#[test]
fn rust_log_is_the_filter_unless_conveyor_log_is_set() {
    let logs = |variables: &[(&str, &str)]| {
        let case = Case::new();
        case.good();
        let line = ["run", "-q", "pipeline.yaml", "--metrics", "127.0.0.1:0"];
        ctl_in(case.folder.path(), &line, variables).stderr.contains("metrics at")
    };
    assert!(!logs(&[]));
    assert!(logs(&[("RUST_LOG", "info")]));
    assert!(!logs(&[("RUST_LOG", "info"), ("CONVEYOR_LOG", "error")]));
}
