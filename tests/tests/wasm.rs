//! The `wasm` step under `run` and in a cluster: dead letters for traps, their replay, and a module that changes.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use conveyor_tests::binary;
use conveyor_tests::cluster::{Cluster, Options, PATIENCE};
use conveyor_tests::kill::{now, wait_until};

/// Returns its input with `ada@` replaced by `***@`, and traps if it holds the word `BAD_`.
const MODULE: &str = r#"(module
  (memory (export "memory") 16)
  (data (i32.const 0) "ada@***@BAD_")
  (func (export "conveyor_alloc") (param i32) (result i32) (i32.const 64))
  (func (export "mask") (param $from i32) (param $length i32) (result i64) (local $at i32)
    (local.set $at (i32.add (local.get $from) (local.get $length)))
    (loop $next
      (local.set $at (i32.sub (local.get $at) (i32.const 1)))
      (if (i32.eq (i32.load (local.get $at)) (i32.load (i32.const 8))) (then unreachable))
      (if (i32.eq (i32.load (local.get $at)) (i32.load (i32.const 0)))
        (then (i32.store (local.get $at) (i32.load (i32.const 4)))))
      (br_if $next (i32.gt_u (local.get $at) (local.get $from))))
    (i64.or (i64.shl (i64.extend_i32_u (local.get $from)) (i64.const 32)) (i64.extend_i32_u (local.get $length)))))"#;

const ROWS: usize = 300;
const BAD_ROWS: [usize; 2] = [100, 250];

fn write_module(at: &Path, traps_on: &str) {
    let module = wat::parse_str(MODULE.replace("BAD_", traps_on)).expect("a valid module");
    fs::write(at.join("mask.wasm"), module).expect("the module");
}

/// Writes the rows, the module and a manifest, and returns the manifest's path.
fn prepare(at: &Path) -> String {
    let name = |id: &usize| if BAD_ROWS.contains(id) { "eve" } else { "ada" };
    let rows: Vec<_> = (0..ROWS).map(|id| format!("{id},{}@example.org,ada@kept", name(&id))).collect();
    fs::write(at.join("in.csv"), format!("id,email,other\n{}\n", rows.join("\n"))).expect("the rows");
    write_module(at, "eve@");
    let folder = at.display();
    let manifest = format!(
        "apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {{name: masked}}\nspec:\n  mode: job\n  \
         source: {{name: in, file: {{path: {folder}/in.csv}}}}\n  \
         steps: [{{wasm: {{module: {folder}/mask.wasm, function: mask, reads: [email]}}}}]\n  \
         sink: {{name: out, file: {{path: {folder}/out/, format: csv}}}}\n"
    );
    fs::write(at.join("masked.yaml"), manifest).expect("the manifest");
    format!("{folder}/masked.yaml")
}

/// Runs a command within a time limit, and returns its exit code and all that it printed.
fn finish(at: &Path, command: &mut Command) -> (Option<i32>, String) {
    let log = File::create(at.join("printed")).expect("a file");
    let mut child =
        command.stderr(log.try_clone().expect("a handle")).stdout(log).spawn().expect("it starts");
    let status = wait_until(&mut child, now() + 3 * PATIENCE, || false);
    drop(child.kill().and_then(|()| child.wait()));
    let code = status.expect("it can be waited for").and_then(|status| status.code());
    (code, fs::read_to_string(at.join("printed")).expect("its output"))
}

fn assert_output(at: &Path, has_bad_rows: bool) {
    let files =
        fs::read_dir(at.join("out")).expect("the output").map(|entry| entry.expect("an entry").path());
    let mut found = Vec::new();
    for file in files.filter(|path| path.extension().is_some_and(|extension| extension == "csv")) {
        found.extend(fs::read_to_string(file).expect("rows").lines().skip(1).map(str::to_owned));
    }
    let row = |id: usize| match BAD_ROWS.contains(&id) {
        true => has_bad_rows.then(|| format!("{id},eve@example.org,ada@kept")),
        false => Some(format!("{id},***@example.org,ada@kept")),
    };
    let mut expected: Vec<_> = (0..ROWS).filter_map(row).collect();
    found.sort();
    expected.sort();
    assert_eq!(found, expected);
}

#[test]
fn only_rows_that_trap_are_dead_letters_and_a_fixed_module_replays_them() {
    let folder = tempfile::tempdir().expect("a folder");
    let at = folder.path();
    let manifest = prepare(at);
    let ctl =
        |arguments: &[&str]| finish(at, binary::command().expect("a binary").current_dir(at).args(arguments));
    let (code, printed) = ctl(&["run", &manifest]);
    assert_eq!(code, Some(0), "{printed}");
    assert_output(at, false);
    let (_, letters) = ctl(&["dlq", "show", "--pipeline", "masked", "-o", "ndjson"]);
    let traps = letters.lines().filter(|line| line.contains("wasm-trap") && line.contains("wasm backtrace"));
    assert_eq!(traps.count(), BAD_ROWS.len(), "{letters}");

    write_module(at, "none");
    let (code, printed) = ctl(&["dlq", "replay", "-f", &manifest]);
    assert_eq!(code, Some(0), "{printed}");
    assert_output(at, true);

    let text = fs::read_to_string(&manifest).expect("the manifest");
    let lookup = text.replace("{wasm: {", "{lookup: {on: id, wasm: {").replace("[email]}", "[email]}}");
    fs::write(&manifest, lookup).expect("the manifest");
    let (code, printed) = ctl(&["validate", &manifest]);
    assert!(code == Some(2) && printed.contains("there is no lookup connector `wasm`"), "{printed}");
}

#[test]
fn a_sidecar_plans_and_runs_the_step_and_a_changed_module_is_an_edit() {
    let folder = tempfile::tempdir().expect("a folder");
    let at = folder.path();
    let manifest = prepare(at);
    let options = Options { routers: 1, sidecars: 1, ..Options::default() };
    let cluster = Cluster::start(&options, at).expect("a cluster");
    let ctl = |arguments: &[&str]| finish(at, &mut cluster.ctl(arguments).expect("a binary"));
    let (code, printed) = ctl(&["apply", "-f", &manifest]);
    assert_eq!(code, Some(0), "{printed}");
    cluster.wait_phase("masked", "finished").expect("the job ends");
    assert_output(at, false);

    assert!(!ctl(&["apply", "--validate-only", "-f", &manifest]).1.contains("moduleSha256"));
    write_module(at, "none");
    let (_, printed) = ctl(&["apply", "--validate-only", "-f", &manifest]);
    assert!(printed.contains("moduleSha256"), "{printed}");
}
