//! Rerunning a finished job with new input, an edited manifest, or after a reset; and appending to files.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use conveyor_tests::binary;

struct Folder {
    root: tempfile::TempDir,
    /// Further lines of the `spec`.
    settings: &'static str,
}

impl Folder {
    fn new() -> Self {
        let root = tempfile::tempdir().expect("a temporary folder");
        fs::create_dir(root.path().join("in")).expect("an input folder");
        Self { root, settings: "" }
    }

    /// One whose job keeps its earlier output at a reset.
    fn keeping() -> Self {
        Self { settings: "  onReset: keep\n", ..Self::new() }
    }

    fn path(&self) -> &Path {
        self.root.path()
    }

    fn input(&self, name: &str, ids: std::ops::Range<u32>) {
        let text: String =
            ids.map(|id| format!("{{\"id\":{id},\"t\":\"2025-01-01T00:00:00Z\"}}\n")).collect();
        fs::write(self.path().join("in").join(name), text).expect("an input file");
    }

    /// An incremental job with these steps and sinks.
    fn command(&self, steps: &str, sinks: &str, flags: &[&str]) -> Command {
        let here = self.path().display();
        let settings = self.settings;
        let manifest = format!(
            "apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {{name: again}}\nspec:\n  mode: job\n  \
             laterRuns: incremental\n{settings}  sources:\n    \
             - name: events\n      file: {{path: '{here}/in/*.ndjson'}}\n      schema: {{id: int64, t: timestamp}}\n      \
             eventTime: {{column: t}}\n  steps: {steps}\n  sinks:\n{}",
            sinks.replace("OUT", &here.to_string()),
        );
        let file = self.path().join("p.yaml");
        fs::write(&file, manifest).expect("a manifest");
        let mut command = binary::command().expect("conveyorctl builds");
        command.arg("run").arg("-f").arg(file).arg("--data-dir").arg(self.path().join("data")).args(flags);
        command
    }

    fn run(&self, steps: &str, sinks: &str, flags: &[&str]) -> Output {
        self.command(steps, sinks, flags).output().expect("conveyorctl starts")
    }

    /// The output of a successful run.
    #[track_caller]
    fn said(&self, steps: &str, sinks: &str, flags: &[&str]) -> String {
        let output = self.run(steps, sinks, flags);
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "{said}");
        said
    }

    fn ok(&self, steps: &str, sinks: &str, flags: &[&str]) {
        let output = self.run(steps, sinks, flags);
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }

    fn refused(&self, steps: &str, sinks: &str, flags: &[&str], code: &str) {
        let output = self.run(steps, sinks, flags);
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && said.contains(code), "{code} is not in: {said}");
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path().join(name)).expect("an output file")
    }

    /// Ids in all files of an output folder, sorted.
    fn ids(&self, folder: &str) -> Vec<u32> {
        let mut ids = Vec::new();
        for entry in fs::read_dir(self.path().join(folder)).expect("an output folder").flatten() {
            if entry.path().is_file() {
                ids.extend(ids_of(&fs::read_to_string(entry.path()).expect("an output file")));
            }
        }
        ids.sort_unstable();
        ids
    }
}

fn ids_of(text: &str) -> Vec<u32> {
    let number = |line: &str| {
        let digits: String =
            line.chars().skip_while(|c| !c.is_ascii_digit()).take_while(char::is_ascii_digit).collect();
        digits.parse().expect("an id")
    };
    text.lines().filter(|l| l.chars().any(|c| c.is_ascii_digit())).map(number).collect()
}

const BOTH: &str = "    - {name: one, file: {path: OUT/one.ndjson}}\n    - {name: all, file: {path: OUT/all, format: ndjson}}\n";
const KEEP: &str = "[{select: [id]}]";

#[test]
fn a_finished_job_reads_what_is_new_and_keeps_what_it_wrote() {
    let folder = Folder::new();
    folder.input("a.ndjson", 0..3);
    folder.ok(KEEP, BOTH, &[]);
    folder.ok(KEEP, BOTH, &[]);
    assert_eq!((ids_of(&folder.read("one.ndjson")), folder.ids("all")), (vec![0, 1, 2], vec![0, 1, 2]));
    folder.input("b.ndjson", 3..5);
    folder.ok(KEEP, BOTH, &[]);
    assert_eq!(ids_of(&folder.read("one.ndjson")), [0, 1, 2, 3, 4]);
    assert_eq!(folder.ids("all"), [0, 1, 2, 3, 4]);
    // An edit changes what is written from now on.
    let edited = "[{select: [id]}, {compute: {id: id * 10}}]";
    folder.ok(edited, BOTH, &[]);
    assert_eq!(ids_of(&folder.read("one.ndjson")), [0, 1, 2, 3, 4]);
    folder.input("c.ndjson", 5..6);
    folder.ok(edited, BOTH, &[]);
    assert_eq!(ids_of(&folder.read("one.ndjson")), [0, 1, 2, 3, 4, 50]);
}

#[test]
fn a_refused_reset_changes_nothing_and_a_reset_touches_no_file_that_is_there() {
    let folder = Folder::keeping();
    folder.input("a.ndjson", 0..3);
    folder.ok(KEEP, BOTH, &[]);
    folder.refused(KEEP, BOTH, &["--reset"], "target-exists");
    assert_eq!(ids_of(&folder.read("one.ndjson")), [0, 1, 2]);
    let said = folder.said(KEEP, BOTH, &[]);
    assert!(said.contains("had finished before"), "the next run is what it would have been: {said}");
    assert_eq!(folder.ids("all"), [0, 1, 2]);
    fs::remove_file(folder.path().join("one.ndjson")).expect("the file is moved away");
    let said = folder.said(KEEP, BOTH, &["--reset"]);
    assert!(said.contains("keeps 3 rows") && said.contains("existing: replace"), "{said}");
    assert_eq!(ids_of(&folder.read("one.ndjson")), [0, 1, 2]);
    assert_eq!(folder.ids("all"), [0, 0, 1, 1, 2, 2]);
    let replace = BOTH.replace("one.ndjson", "one.ndjson, existing: replace");
    folder.ok(KEEP, &replace, &["--reset"]);
    assert_eq!(ids_of(&folder.read("one.ndjson")), [0, 1, 2]);
    assert_eq!(folder.ids("all"), [0, 0, 0, 1, 1, 1, 2, 2, 2]);
}

#[test]
fn a_reset_is_refused_for_all_pipelines_or_for_none() {
    let folder = Folder::keeping();
    folder.input("a.ndjson", 0..3);
    let sink = |name: &str| format!("    - {{name: out, file: {{path: OUT/{name}, format: ndjson}}}}\n");
    folder.ok(KEEP, &sink("all"), &[]);
    let first = fs::read_to_string(folder.path().join("p.yaml")).expect("a manifest");
    // The second one writes a file that already exists.
    let second = first.replace("name: again}", "name: later}").replace("/all,", "/one.ndjson,");
    fs::write(folder.path().join("q.yaml"), &second).expect("a manifest");
    let run = |flags: &[&str]| {
        let mut command = binary::command().expect("conveyorctl builds");
        command
            .arg("run")
            .arg("-f")
            .arg(folder.path().join("p.yaml"))
            .arg("-f")
            .arg(folder.path().join("q.yaml"));
        command.arg("--data-dir").arg(folder.path().join("data")).args(flags);
        command.output().expect("conveyorctl starts")
    };
    assert!(run(&[]).status.success());
    let refused = run(&["--reset"]);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("target-exists"));
    assert!(run(&[]).status.success());
    assert_eq!(folder.ids("all"), [0, 1, 2], "the first one was not reset either");
}

/// A folder whose earlier files are replaced by those of a run after a reset.
const REPLACED: &str =
    "    - {name: all, file: {path: OUT/all, format: ndjson, existing: replace, partitionBy: [part]}}\n";
const PARTS: &str = "[{select: [id]}, {compute: {part: id % 2}}]";

/// Ids of all rows below a folder, as readers see them.
fn below(folder: &Path) -> Vec<u32> {
    let mut ids = Vec::new();
    for path in fs::read_dir(folder).expect("a folder").flatten().map(|e| e.path()) {
        if path.is_dir() && !path.ends_with("_conveyor") {
            ids.extend(below(&path));
        } else if path.is_file() {
            ids.extend(ids_of(&fs::read_to_string(path).expect("an output file")));
        }
    }
    ids.sort_unstable();
    ids
}

#[test]
fn a_folder_is_replaced_file_by_file_and_others_stay_also_when_the_run_is_killed() {
    let folder = Folder::keeping();
    folder.input("a.ndjson", 0..4);
    folder.ok(PARTS, REPLACED, &[]);
    let all = folder.path().join("all");
    fs::write(all.join("of-others.ndjson"), "{\"id\":99}\n").expect("a file");
    // New input is appended.
    folder.input("b.ndjson", 4..6);
    folder.ok(PARTS, REPLACED, &[]);
    assert_eq!(below(&all), [0, 1, 2, 3, 4, 5, 99]);
    folder.ok(PARTS, REPLACED, &["--reset"]);
    assert_eq!(below(&all), [0, 1, 2, 3, 4, 5, 99]);
    for point in [
        "file-publish-before-rename:2",
        "file-clean-before-delete:1",
        "file-clean-after-delete:2",
        "file-ledger-before-write:1",
    ] {
        let mut dying = folder.command(PARTS, REPLACED, &["--reset"]);
        let died = dying.env("CONVEYOR_CRASH_AT", point).output().expect("it starts");
        assert!(!died.status.success(), "{point} was not passed");
        let mut there = below(&all);
        there.dedup();
        assert_eq!(there, [0, 1, 2, 3, 4, 5, 99], "{point}: a reader finds each row at any time");
        folder.ok(PARTS, REPLACED, &[]);
        assert_eq!(below(&all), [0, 1, 2, 3, 4, 5, 99], "{point}");
    }
    // Without the setting the files stay, and this is reported.
    let said = folder.said(PARTS, &REPLACED.replace(", existing: replace", ""), &["--reset"]);
    assert!(said.contains("keeps 6 rows"), "{said}");
    assert_eq!(below(&all), [0, 0, 1, 1, 2, 2, 3, 3, 4, 4, 5, 5, 99]);
    // A sink of another name would not replace them.
    let renamed = REPLACED.replace("name: all", "name: other");
    let refused = folder.command(PARTS, &renamed, &["--reset"]).output().expect("it starts");
    assert!(String::from_utf8_lossy(&refused.stderr).contains("error[rows-again]"), "{refused:?}");
    assert_eq!(below(&all).len(), 13);
    let said = folder.said(PARTS, &renamed, &["--reset", "--accept-state-loss"]);
    assert!(said.contains("keeps 12 rows") && said.contains("was called `all`"), "{said}");
    assert!(said.contains(&format!("other writes to {}\n", all.display())), "{said}");
}

#[test]
fn a_new_file_with_another_order_of_keys_moves_no_column() {
    let folder = Folder::new();
    let sink = "    - {name: one, file: {path: OUT/one.csv, header: false}}\n";
    let steps = "[{drop: [t]}]";
    for (name, row) in
        [("b.ndjson", r#""k":1,"v":10,"s":{"x":3,"y":4}"#), ("a.ndjson", r#""s":{"y":6,"x":5},"v":20,"k":2"#)]
    {
        let record = format!("{{{row},\"id\":0,\"t\":\"2025-01-01T00:00:00Z\"}}\n");
        fs::write(folder.path().join("in").join(name), record).expect("an input file");
        folder.ok(steps, sink, &[]);
    }
    assert_eq!(folder.read("one.csv").replace('"', ""), "1,10,{x:3,y:4},0\n2,20,{x:5,y:6},0\n");
}

#[test]
fn an_edit_says_what_it_means_for_rows_that_were_read() {
    let folder = Folder::new();
    folder.input("a.ndjson", 0..3);
    let filter = |least: u32| format!("[{{filter: id >= {least}}}, {{select: [id]}}]");
    folder.ok(&filter(1), BOTH, &[]);
    let said = folder.said(&filter(2), BOTH, &[]);
    for part in ["has changed since it read 3 rows", "filter id >= 1", "filter id >= 2", "--reset"] {
        assert!(said.contains(part), "{part} is not in: {said}");
    }
    assert_eq!(folder.ids("all"), [1, 2]);
    let said = folder.said(&filter(2), BOTH, &[]);
    assert!(!said.contains("has changed"), "once is enough: {said}");
    // More subtasks change nothing about rows.
    let said = folder.said(&filter(2), &BOTH.replace("{name: all,", "{name: all, parallelism: 1,"), &[]);
    assert!(!said.contains("has changed"), "{said}");
}

#[test]
fn an_output_that_is_gone_is_named_and_never_left_empty() {
    let folder = Folder::new();
    folder.input("a.ndjson", 0..3);
    let one = "    - {name: one, file: {path: OUT/one.csv}}\n";
    folder.ok(KEEP, one, &[]);
    fs::remove_file(folder.path().join("one.csv")).expect("it is there");
    for _ in 0..2 {
        let output = folder.run(KEEP, one, &[]);
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(1), "{said}");
        assert!(
            said.contains("output-gone") && said.contains("3 rows") && said.contains("--reset"),
            "{said}"
        );
        assert!(!folder.path().join("one.csv").exists(), "no file without its rows");
    }
    // New input is written, and the missing rows are reported.
    folder.input("b.ndjson", 3..4);
    let said = folder.said(KEEP, one, &[]);
    assert!(said.contains("held 3 more rows"), "{said}");
    assert_eq!(ids_of(&folder.read("one.csv")), [3]);
    fs::remove_file(folder.path().join("one.csv")).expect("it is there");
    folder.ok(KEEP, one, &["--reset"]);
    let mut ids = ids_of(&folder.read("one.csv"));
    ids.sort_unstable();
    assert_eq!(ids, [0, 1, 2, 3], "of two files that are read beside each other");

    let all = "    - {name: all, file: {path: OUT/all, format: ndjson}}\n";
    folder.ok(KEEP, all, &["--accept-state-loss", "--reset"]);
    folder.input("c.ndjson", 4..5);
    folder.ok(KEEP, all, &[]);
    let files = fs::read_dir(folder.path().join("all")).expect("a folder").flatten().map(|e| e.path());
    let part = files.filter(|path| path.is_file()).min().expect("a file");
    fs::remove_file(part).expect("it is there");
    let said = folder.said(KEEP, all, &[]);
    assert!(said.contains("rows that this job had written") && said.contains("are gone"), "{said}");
    fs::remove_dir_all(folder.path().join("all")).expect("it is there");
    folder.refused(KEEP, all, &[], "output-gone");
    folder.ok(KEEP, all, &["--reset"]);
    assert_eq!(folder.ids("all"), [0, 1, 2, 3, 4]);
}

#[test]
fn a_new_target_without_rows_is_not_reported_as_gone() {
    let folder = Folder::new();
    folder.input("a.ndjson", 0..3);
    let sink = |place: &str| format!("    - {{name: all, file: {{path: OUT/{place}, format: ndjson}}}}\n");
    folder.ok(KEEP, &sink("old"), &[]);
    // An epoch is committed for the new target, but no row passes.
    folder.input("b.ndjson", 3..4);
    let none = "[{filter: id < 0}, {select: [id]}]";
    for _ in 0..2 {
        folder.ok(none, &sink("new"), &["--accept-state-loss"]);
    }
    assert_eq!(folder.ids("old"), [0, 1, 2]);
}

#[test]
fn rows_of_an_earlier_single_file_are_not_reported_as_gone() {
    let folder = Folder::new();
    folder.input("a.ndjson", 0..3);
    folder.ok(KEEP, "    - {name: all, file: {path: OUT/all/one.ndjson}}\n", &[]);
    for _ in 0..2 {
        let sink = "    - {name: all, file: {path: OUT/all, format: ndjson}}\n";
        let said = folder.said(KEEP, sink, &["--accept-state-loss"]);
        assert!(!said.contains("gone"), "{said}");
    }
    assert_eq!(folder.ids("all"), [0, 1, 2]);
}

#[test]
fn a_renamed_sink_without_the_data_directory_is_refused() {
    let folder = Folder::new();
    folder.input("a.ndjson", 0..3);
    let sink = |name: &str| format!("    - {{name: {name}, file: {{path: OUT/all, format: ndjson}}}}\n");
    assert!(!folder.said(KEEP, &sink("old"), &[]).contains("rows-again"));
    fs::remove_dir_all(folder.path().join("data")).expect("it is there");
    folder.refused(KEEP, &sink("new"), &[], "rows-again");
    assert_eq!(folder.ids("all"), [0, 1, 2]);
    let said = folder.said(KEEP, &sink("new"), &["--accept-state-loss"]);
    assert!(said.contains("warning[rows-again]") && said.contains("through the sink old"), "{said}");
}

#[test]
fn what_is_appended_to_keeps_its_rows() {
    let folder = Folder::new();
    folder.input("a.ndjson", 0..3);
    let csv = "    - {name: one, file: {path: OUT/one.csv, existing: append}}\n";
    fs::write(folder.path().join("one.csv"), "other,columns\n1,2").expect("a file");
    folder.refused(KEEP, csv, &[], "target-columns");
    fs::write(folder.path().join("one.csv"), "id\n7").expect("a file");
    folder.ok("[{filter: id > 1000}, {select: [id]}]", csv, &[]);
    assert_eq!(folder.read("one.csv"), "id\n7");
    folder.input("b.ndjson", 3..5);
    folder.ok(KEEP, csv, &[]);
    assert_eq!(folder.read("one.csv"), "id\n7\n3\n4\n");
}

#[test]
fn state_is_lost_only_when_told_and_then_really() {
    let folder = Folder::new();
    folder.input("a.ndjson", 0..3);
    let by_id = "[{name: once, dedupe: {key: [id], within: 1h}}, {select: [id]}]";
    let by_both = "[{name: once, dedupe: {key: [id, t], within: 1h}}, {select: [id]}]";
    folder.ok(by_id, BOTH, &[]);
    // The window outlives the end of a job.
    folder.input("b.ndjson", 2..4);
    folder.ok(by_id, BOTH, &[]);
    assert_eq!(folder.ids("all"), [0, 1, 2, 3]);
    folder.input("c.ndjson", 3..5);
    folder.refused(by_both, BOTH, &[], "state-would-be-lost");
    folder.ok(by_both, BOTH, &["--accept-state-loss"]);
    assert_eq!(folder.ids("all"), [0, 1, 2, 3, 3, 4]);
    folder.input("d.ndjson", 4..6);
    folder.ok(by_both, BOTH, &[]);
    assert_eq!(folder.ids("all"), [0, 1, 2, 3, 3, 4, 5]);
}
