//! The processes that `python:` starts: one for each subtask, restarted when they die, and never left behind.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use conveyor_tests::failure::succeed;
use conveyor_tests::{binary, python};

use crate::rig::{Form, Rig};

/// Records its own id and that of a child that ignores SIGTERM, once it gets rows. It filters out every row.
const FUNCTION: &str = r#"
import os, pathlib, subprocess, threading
import pyarrow as pa

first = threading.Lock()

def note(rows: pa.RecordBatch) -> pa.RecordBatch:
    if rows.num_rows and first.acquire(blocking=False):
        child = subprocess.Popen(["sh", "-c", "trap '' TERM; exec sleep 600"])
        pathlib.Path("pids", f"{os.getpid()} {child.pid}").touch()
        print("hello from the function")
    return rows.slice(0, 0)
"#;

fn is_running(id: &str) -> bool {
    std::fs::read_to_string(format!("/proc/{id}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
}

#[test]
fn a_python_step_is_restarted_and_does_not_outlive_conveyor() {
    let interpreter = python::with("pyarrow==27.0.0").expect("Python");
    let mut rig = Rig::new(Form::Run, &[("CONVEYOR_PYTHON", &interpreter.to_string_lossy())]);
    let folder = rig.path("pids");
    std::fs::create_dir(&folder).expect("a folder");
    std::fs::write(rig.path("note.py"), FUNCTION).expect("a file");
    rig.manifest(
        "source: {name: in, generator: {rows: 100000000, rowsPerSecond: 5000}}
steps: [{python: {file: note.py, function: note, per: indexed-batch}, parallelism: 2}]
sink: {name: out, blackhole: {}}",
    );
    let at_least = |count: usize| {
        let entries = std::fs::read_dir(&folder).expect("a folder");
        let names = entries.map(|entry| entry.expect("an entry").file_name().to_string_lossy().into_owned());
        Some(names.collect::<BTreeSet<_>>()).filter(|names| names.len() >= count)
    };
    let are_gone =
        |ids: &BTreeSet<String>| (!ids.iter().flat_map(|both| both.split(' ')).any(is_running)).then_some(());
    rig.start();
    let first = rig.wait("a process for each subtask", || at_least(2));
    let victim = first.first().and_then(|both| both.split(' ').next()).expect("an id");
    succeed(Command::new("kill").args(["-KILL", victim])).expect("the signal is sent");
    let before = rig.wait("a process in its place", || at_least(3));
    rig.kill(0);
    rig.wait("the end of the killed run's processes", || are_gone(&before));
    rig.wait("the processes of the next run", || at_least(5));
    rig.drain();
    assert!(rig.said().contains("hello from the function"), "{}", rig.said());
    assert_eq!(rig.letters(), Vec::<serde_json::Value>::new());
}

/// Planning calls a function on rows to find its columns. It must neither use up the input, nor leave anything in the function's memory.
#[test]
fn planning_a_function_takes_no_row_from_standard_input() {
    keeps_the_first_of_each_id(&python::with("pyarrow==27.0.0").expect("Python"));
}

/// A manifest of an earlier release can name this interpreter.
#[test]
fn a_function_runs_with_the_python_that_earlier_releases_required() {
    keeps_the_first_of_each_id(&python::old_with("pyarrow==26.0.1").expect("Python"));
}

fn keeps_the_first_of_each_id(interpreter: &Path) {
    let function = "seen = set()

def first(row):
    is_new = row['id'] not in seen
    seen.add(row['id'])
    return row if is_new else None
";
    let manifest = "apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: piped}
spec:
  mode: job
  source: {name: in, stdin: {format: csv}, schema: {id: int64}}
  steps: [{python: {file: first.py, function: first, per: row}}]
  sink: {name: out, file: {path: out.csv}}
";
    let folder = tempfile::tempdir().expect("a folder");
    let path = |name| folder.path().join(name);
    for (name, text) in
        [("first.py", function), ("piped.yaml", manifest), ("in.csv", "id\n1\n7\n1\n123\n2\n")]
    {
        std::fs::write(path(name), text).expect("a file");
    }
    let mut command = binary::command().expect("the program");
    command.env("CONVEYOR_PYTHON", interpreter);
    command.stdin(std::fs::File::open(path("in.csv")).expect("the input"));
    succeed(command.current_dir(folder.path()).args(["run", "piped.yaml"])).expect("it runs");
    assert_eq!(std::fs::read_to_string(path("out.csv")).expect("the output"), "id\n1\n7\n123\n2\n");
}
