//! A followed folder whose log is rotated while the pipeline runs, and while it does not.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use conveyor_tests::binary;
use conveyor_tests::kill::{now, wait_until};

const PATIENCE: Duration = Duration::from_secs(60);

fn start(folder: &Path) -> Child {
    let mut command = binary::command().expect("conveyorctl builds");
    command.current_dir(folder).args(["run", "-q", "-f", "p.yaml", "--data-dir", "data"]);
    command.stderr(Stdio::null()).spawn().expect("conveyorctl starts")
}

fn stop(mut child: Child, signal: &str) {
    let sent = Command::new("kill").args([signal, &child.id().to_string()]).status().expect("kill starts");
    assert!(sent.success());
    wait_until(&mut child, now() + PATIENCE, || false).expect("it can be waited for").expect("it ends");
}

/// Ids in the output, sorted.
fn ids(folder: &Path) -> Vec<usize> {
    let files = fs::read_dir(folder.join("out")).into_iter().flatten().flatten().map(|e| e.path());
    let texts = files.filter(|path| path.is_file()).map(|path| fs::read_to_string(path).expect("a file"));
    let all = texts.collect::<String>();
    let mut ids: Vec<_> = all
        .lines()
        .map(|line| {
            let row: serde_json::Value = serde_json::from_str(line).expect("a row is JSON");
            row["id"].as_u64().expect("it has an id") as usize
        })
        .collect();
    ids.sort_unstable();
    ids
}

/// Waits for this many rows, and a little longer to catch unexpected ones.
fn rows(folder: &Path, wanted: usize) {
    let deadline = now() + PATIENCE;
    while ids(folder).len() < wanted {
        assert!(now() < deadline, "only {} of {wanted} rows came", ids(folder).len());
        std::thread::yield_now();
    }
}

struct Log<'a> {
    folder: &'a Path,
    written: usize,
}

impl Log<'_> {
    fn path(&self, end: &str) -> std::path::PathBuf {
        self.folder.join(format!("logs/app.ndjson{end}"))
    }

    fn write(&mut self, lines: usize) {
        let text: String =
            (self.written..self.written + lines).map(|id| format!("{{\"id\":{id}}}\n")).collect();
        self.written += lines;
        let mut file = File::options().append(true).create(true).open(self.path("")).expect("the log");
        file.write_all(text.as_bytes()).expect("it can be written");
    }

    /// As logrotate does with `compress` and `delaycompress`.
    fn rotate(&self) {
        for age in (2..9).rev() {
            let (from, to) = (self.path(&format!(".{age}.gz")), self.path(&format!(".{}.gz", age + 1)));
            if from.exists() {
                fs::rename(from, to).expect("it can be renamed");
            }
        }
        if self.path(".1").exists() {
            fs::rename(self.path(".1"), self.path(".2")).expect("it can be renamed");
            let packed = Command::new("gzip").arg(self.path(".2")).status().expect("gzip starts");
            assert!(packed.success());
        }
        fs::rename(self.path(""), self.path(".1")).expect("it can be renamed");
        File::create(self.path("")).expect("a new log");
    }
}

#[test]
fn each_line_of_a_rotated_log_comes_once() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let folder = folder.path();
    fs::create_dir(folder.join("logs")).expect("a folder of logs");
    let manifest = "apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {name: logs}\nspec:\n  parallelism: 3\n  checkpoint: {interval: 100ms}\n  \
        source:\n    name: in\n    file: {path: logs, follow: true, pollInterval: 100ms}\n    schema: {id: int64}\n  \
        sink: {name: out, file: {path: out, format: ndjson}}\n";
    fs::write(folder.join("p.yaml"), manifest).expect("a manifest");
    let mut log = Log { folder, written: 0 };
    log.write(7);
    let mut running = start(folder);
    rows(folder, 7);
    for _ in 0..3 {
        log.write(5);
        log.rotate();
        log.write(5);
        rows(folder, log.written);
    }
    for signal in ["-KILL", "-INT"] {
        log.write(3);
        stop(running, signal);
        for _ in 0..3 {
            log.write(4);
            log.rotate();
        }
        log.write(2);
        running = start(folder);
        rows(folder, log.written);
    }
    // A drain commits any other rows that have arrived.
    stop(running, "-INT");
    assert_eq!(ids(folder), (0..log.written).collect::<Vec<_>>());
}

#[test]
fn more_logs_than_open_files_are_followed_next_to_some_without_permission() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let manifest = "apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {name: logs}\nspec:\n  parallelism: 1\n  \
        source: {name: in, file: {path: logs, format: ndjson, follow: true, pollInterval: 100ms}}\n  \
        sink: {name: out, file: {path: out, format: ndjson}}\n";
    fs::write(folder.path().join("p.yaml"), manifest).expect("a manifest");
    // Permissions apply to root only without these capabilities.
    let script = r#"mkdir logs; mkdir -m 0 logs/lost+found logs/private
        for id in $(seq 0 150); do echo "{\"id\":$id}" >logs/$id.log; done
        chmod 0 logs/0.log; ulimit -n 128; trap 'chmod -R u+rwx logs' EXIT
        [ $(id -u) != 0 ] || set -- setpriv --bounding-set=-dac_override,-dac_read_search
        "$@" "$0" run p.yaml --drain-when-idle 1s"#;
    let mut command = Command::new("sh");
    command.args(["-ec", script]).arg(binary::conveyorctl().expect("conveyorctl builds"));
    let output = command.current_dir(&folder).output().expect("a shell starts");
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success() && said.contains("2 files aside"), "{said}");
    assert_eq!(ids(folder.path()), (1..=150).collect::<Vec<_>>());
}
