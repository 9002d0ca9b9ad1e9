//! Limits: anything that a plan may hold can be read back, and exceeding a limit gives an error naming it.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use conveyor_tests::binary;
use conveyor_tests::bounded::{self, Outcome};
use tempfile::TempDir;

const PATIENCE: Duration = Duration::from_secs(120);

/// A folder with an input, a data directory and pipelines.
struct Case(TempDir);

impl Case {
    fn new() -> Self {
        Self(tempfile::tempdir().expect("a temporary folder"))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.path(name), text).expect("a file can be written");
    }

    /// A job with this source, these steps and this sink; `$` stands for the folder.
    fn pipeline(&self, name: &str, source: &str, rest: &str) {
        let text = format!(
            "apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {{name: {name}}}\nspec:\n  mode: job\n  dlq: {{maxRatio: 1.0}}\n  \
             source: {{name: in, {source}}}\n  {rest}\n"
        );
        self.write(&format!("{name}.yaml"), &text.replace('$', &self.0.path().display().to_string()));
    }

    fn command(&self, args: &[&str], pipeline: Option<&str>) -> Command {
        let mut command = binary::command().expect("conveyorctl builds");
        command.args(args).arg("--data-dir").arg(self.path("data"));
        if let Some(name) = pipeline {
            command.arg("-f").arg(self.path(&format!("{name}.yaml")));
        }
        command
    }

    fn conveyorctl(&self, args: &[&str], pipeline: Option<&str>) -> Outcome {
        bounded::run(&mut self.command(args, pipeline), PATIENCE).expect("conveyorctl ends")
    }

    #[track_caller]
    fn succeeds(&self, args: &[&str], pipeline: Option<&str>) -> Outcome {
        let done = self.conveyorctl(args, pipeline);
        assert_eq!(done.code, Some(0), "{args:?}: {}", done.stderr);
        done
    }
}

/// A record whose column `a` nests so deep.
fn nested(levels: usize) -> String {
    format!("{{\"id\":1,\"a\":{}1{}}}\n", "{\"a\":".repeat(levels), "}".repeat(levels))
}

#[test]
fn what_was_planned_runs_again_whatever_its_depth() {
    for levels in [40, 41, 63, 64] {
        let case = Case::new();
        case.write("in.ndjson", &nested(levels));
        case.pipeline("deep", "file: {path: $/in.ndjson}", "sink: {file: {path: $/out/}}");
        case.pipeline(
            "other",
            "generator: {rows: 10}",
            "steps: [{validate: {rules: {r: id < 5}}}]\n  sink: {blackhole: {}}",
        );
        case.succeeds(&["run"], Some("deep"));
        case.succeeds(&["run"], Some("other"));
        for verb in [&["run"][..], &["plan"], &["run", "--reset"]] {
            case.succeeds(verb, Some("deep"));
        }
        let letters = case.succeeds(&["dlq", "ls", "-o", "json"], None);
        assert!(letters.stdout.contains("\"other\""), "{levels} levels: {}", letters.stdout);
    }
}

#[test]
fn a_deeper_record_is_refused_with_the_limit_or_is_one_dead_letter() {
    for levels in [65, 130, 1000] {
        let case = Case::new();
        case.write("in.ndjson", &nested(levels));
        case.pipeline("deep", "file: {path: $/in.ndjson}", "sink: {blackhole: {}}");
        let refused = case.conveyorctl(&["run"], Some("deep"));
        assert_eq!(refused.code, Some(2), "{}", refused.stderr);
        let said = format!("{levels} levels deep; the limit for a column is 64");
        assert!(refused.stderr.contains(&said), "{levels}: {}", refused.stderr);
        // Among other records, it does not affect the inferred columns.
        case.write(
            "in.ndjson",
            &format!("{{\"id\":1,\"a\":{{\"a\":2}}}}\n{}{{\"id\":2,\"a\":{{\"a\":3}}}}\n", nested(levels)),
        );
        let done = case.succeeds(&["run", "-o", "json"], Some("deep"));
        assert!(done.stdout.contains("\"json-depth\": 1"), "{}", done.stdout);
    }
}

#[test]
fn steps_nest_no_deeper_than_what_can_be_read_again() {
    let case = Case::new();
    case.write("in.ndjson", &nested(64));
    case.pipeline(
        "more",
        "file: {path: $/in.ndjson}",
        "steps: [{compute: {b: 'struct(a)'}}]\n  sink: {blackhole: {}}",
    );
    let refused = case.conveyorctl(&["run"], Some("more"));
    assert_eq!(refused.code, Some(2), "{}", refused.stderr);
    assert!(
        refused.stderr.contains("`b` nests lists and objects 65 levels deep; the limit for a column is 64"),
        "{}",
        refused.stderr
    );
}

#[test]
fn columnar_files_of_the_deepest_columns_come_back() {
    for format in ["ndjson", "parquet", "ipc"] {
        let case = Case::new();
        let record = nested(64);
        case.write("in.ndjson", &record);
        case.pipeline(
            "out",
            "file: {path: $/in.ndjson}",
            &format!("sink: {{file: {{path: $/out/, format: {format}}}}}"),
        );
        case.succeeds(&["run"], Some("out"));
        let source = format!("file: {{path: '$/out/part*', format: {format}}}");
        case.pipeline("back", &source, "sink: {file: {path: $/back.ndjson}}");
        case.succeeds(&["run"], Some("back"));
        let back = std::fs::read_to_string(case.path("back.ndjson")).expect("the rows are there");
        assert_eq!(back, record, "{format}");
    }
}

#[test]
fn a_damaged_plan_hides_no_other_and_is_reset() {
    let case = Case::new();
    for (name, rows) in [("one", 10), ("two", 20)] {
        let source = format!("generator: {{rows: {rows}}}");
        case.pipeline(name, &source, "steps: [{validate: {rules: {r: id < 0}}}]\n  sink: {blackhole: {}}");
        case.succeeds(&["run"], Some(name));
    }
    let plans = case.path("data/store/pipelines/default/one/plans");
    for plan in std::fs::read_dir(plans).expect("the plans") {
        std::fs::write(plan.expect("a plan").path(), "{").expect("damaged");
    }
    for args in [
        &["dlq", "ls"][..],
        &["get"],
        &["get", "sources"],
        &["dlq", "query", "SELECT count(*) AS n FROM dead_letters"],
    ] {
        case.succeeds(args, None);
    }
    let letters = case.succeeds(&["dlq", "ls"], None);
    assert!(letters.stderr.contains("default/one"), "the damaged one is named: {}", letters.stderr);
    assert!(letters.stdout.contains("20"), "{}", letters.stdout);
    // The same manifest rebuilds the plan; a different one needs a reset.
    case.pipeline(
        "one",
        "generator: {rows: 11}",
        "steps: [{validate: {rules: {r: id < 0}}}]\n  sink: {blackhole: {}}",
    );
    let refused = case.conveyorctl(&["run"], Some("one"));
    assert!(refused.code != Some(0) && refused.stderr.contains("reset"), "{}", refused.stderr);
    case.succeeds(&["run", "--reset"], Some("one"));
    case.succeeds(&["run"], Some("one"));
}

#[test]
fn a_damaged_file_of_dead_letters_is_named_and_the_others_are_read() {
    let case = Case::new();
    for name in ["one", "two"] {
        case.pipeline(
            name,
            "generator: {rows: 10}",
            "steps: [{validate: {rules: {r: id < 0}}}]\n  sink: {blackhole: {}}",
        );
        case.succeeds(&["run"], Some(name));
    }
    let mut files = Vec::new();
    let mut folders = vec![case.path("data/store/dlq/pipeline=default.one")];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(folder).expect("a folder") {
            let path = entry.expect("an entry").path();
            if path.is_dir() { folders.push(path) } else { files.push(path) }
        }
    }
    std::fs::write(&files[0], "no Parquet").expect("damaged");
    for args in [
        &["dlq", "ls"][..],
        &["dlq", "show"],
        &["dlq", "query", "SELECT pipeline_id, count(*) AS n FROM dead_letters GROUP BY pipeline_id"],
    ] {
        let done = case.conveyorctl(args, None);
        assert_eq!(done.code, Some(1), "{args:?}: {}", done.stderr);
        let name = files[0].file_name().expect("a name").to_string_lossy().into_owned();
        assert!(
            done.stderr.contains(&name) && done.stderr.contains("dead-letters-unread"),
            "{}",
            done.stderr
        );
        assert!(done.stdout.contains("default/two"), "{args:?}: {}", done.stdout);
    }
}

#[test]
fn the_first_record_tells_the_columns_however_long_it_is() {
    let case = Case::new();
    let record = |id: usize, length: usize| format!("{{\"id\":{id},\"t\":\"{}\"}}\n", "a".repeat(length));
    case.write("in.ndjson", &(record(1, 3_000_000) + &record(2, 1)));
    case.pipeline(
        "long",
        "file: {path: $/in.ndjson}",
        "steps: [{compute: {n: length(t)}}, {select: [id, n]}]\n  sink: {file: {path: $/out.ndjson}}",
    );
    case.succeeds(&["run"], Some("long"));
    let out = std::fs::read_to_string(case.path("out.ndjson")).expect("the rows are there");
    assert_eq!(out, "{\"id\":1,\"n\":3000000}\n{\"id\":2,\"n\":1}\n");
    case.write("in.ndjson", &(record(1, 9_000_000) + &record(2, 1)));
    let refused = case.conveyorctl(&["plan"], Some("long"));
    assert_eq!(refused.code, Some(2), "{}", refused.stderr);
    assert!(
        refused.stderr.contains("8388608 bytes") && refused.stderr.contains("maxRecordBytes"),
        "{}",
        refused.stderr
    );
    case.pipeline("long", "file: {path: $/in.ndjson, maxRecordBytes: 16MiB}", "sink: {blackhole: {}}");
    case.succeeds(&["run", "--reset"], Some("long"));
}

#[test]
fn records_longer_than_a_range_are_read_once_each() {
    let case = Case::new();
    let mut text = String::new();
    for id in 0..12 {
        let length = if id % 3 == 0 { 700_000 } else { id * 1000 };
        text.push_str(&format!("{{\"id\":{id},\"t\":\"{}\"}}\n", "a".repeat(length)));
    }
    case.write("in.ndjson", &text);
    for range in ["64KiB", "300KiB", "1MiB", "1GiB"] {
        let source = format!("file: {{path: $/in.ndjson, rangeBytes: {range}}}, parallelism: 3");
        case.pipeline("long", &source, &format!("sink: {{file: {{path: $/{range}.ndjson}}}}"));
        case.succeeds(&["run", "--reset"], Some("long"));
        let out = std::fs::read_to_string(case.path(&format!("{range}.ndjson"))).expect("the rows are there");
        let sorted = |text: &str| {
            let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
            lines.sort();
            lines
        };
        assert!(sorted(&out) == sorted(&text), "{range}: {} of {} bytes", out.len(), text.len());
    }
}

#[test]
fn dead_letters_are_queried_shown_and_replayed_in_bounded_memory() {
    const LETTERS: usize = 100_000;
    /// A tenth of what this many dead letters would take in memory, plus the program itself.
    const MOST_MIB: u64 = 260;
    /// The 256 MiB that a sort may take, and the program itself.
    const SORTING_MIB: u64 = 400;
    let case = Case::new();
    let sink = "sink: {blackhole: {}}";
    case.pipeline(
        "p",
        &format!("generator: {{rows: {LETTERS}}}"),
        &format!("steps: [{{validate: {{rules: {{r: id < 0}}}}}}]\n  {sink}"),
    );
    case.succeeds(&["run"], Some("p"));
    let all = "SELECT * FROM dead_letters";
    let sorted = "SELECT * FROM dead_letters ORDER BY row_json DESC";
    for args in [
        &["dlq", "query", all, "-o", "ndjson"][..],
        &["dlq", "query", sorted, "-o", "ndjson"],
        &["dlq", "show", "--limit", "1000000", "-o", "ndjson"],
    ] {
        let done = case.succeeds(args, None);
        assert_eq!(done.stdout.lines().count(), LETTERS, "{args:?}");
        let most = if args.contains(&sorted) { SORTING_MIB } else { MOST_MIB };
        assert!(done.peak_mib < most, "{args:?}: {} MiB", done.peak_mib);
    }
    let json = case.succeeds(&["dlq", "query", "SELECT position FROM dead_letters", "-o", "json"], None);
    let rows: Vec<serde_json::Value> = serde_json::from_str(&json.stdout).expect("one array");
    assert_eq!(rows.len(), LETTERS);
    case.pipeline(
        "p",
        &format!("generator: {{rows: {LETTERS}}}"),
        &format!("steps: [{{validate: {{rules: {{r: id >= 0}}}}}}]\n  {sink}"),
    );
    let done = case.succeeds(&["dlq", "replay"], Some("p"));
    assert!(done.peak_mib < MOST_MIB, "replay: {} MiB", done.peak_mib);
    let again = case.succeeds(&["dlq", "replay"], Some("p"));
    assert!(again.stderr.contains("no dead letter to replay"), "{}", again.stderr);
}

#[test]
fn large_letters_are_sorted_on_disk() {
    let case = Case::new();
    let steps =
        r#"steps: [{compute: {k: "concat(repeat('x', 200000), id)"}}, {validate: {rules: {r: k = ''}}}]"#;
    case.pipeline("p", "generator: {rows: 1500}", &format!("{steps}\n  sink: {{blackhole: {{}}}}"));
    case.succeeds(&["run"], Some("p"));
    let sorted = "SELECT position FROM dead_letters ORDER BY row_json";
    assert_eq!(case.succeeds(&["dlq", "query", sorted, "-o", "ndjson"], None).stdout.lines().count(), 1500);
}

#[test]
fn too_little_memory_is_said_in_a_sentence() {
    let case = Case::new();
    case.pipeline("p", "generator: {rows: 1000}", "sink: {blackhole: {}}");
    let command = case.command(&["run"], Some("p"));
    let limited = |bytes: u64| {
        let mut limited = Command::new("prlimit");
        limited.arg(format!("--data={bytes}")).arg(command.get_program()).args(command.get_args());
        bounded::run(&mut limited, PATIENCE).expect("it ends")
    };
    let refused = limited(48 << 20);
    assert_eq!(refused.code, Some(1), "{}", refused.stderr);
    let named = refused.stderr.contains("memory-short") || refused.stderr.contains("threads-short");
    assert!(named && refused.stderr.contains("ulimit -d"), "{}", refused.stderr);
    let lines = refused.stderr.lines().filter(|line| !line.starts_with("  = help: "));
    assert_eq!(lines.count(), 1, "{}", refused.stderr);
    let done = limited(400 << 20);
    assert_eq!(done.code, Some(0), "{}", done.stderr);
}

#[test]
fn a_run_takes_what_its_control_group_gives() {
    let case = Case::new();
    let machine = case.path("machine");
    for (path, text) in [
        ("proc/meminfo", "MemTotal:       16777216 kB\n"),
        ("proc/self/cgroup", "0::/\n"),
        ("sys/fs/cgroup/memory.max", "268435456\n"),
        ("sys/fs/cgroup/cpu.max", "100000 100000\n"),
    ] {
        let path = machine.join(path);
        std::fs::create_dir_all(path.parent().expect("a folder")).expect("made");
        std::fs::write(path, text).expect("written");
    }
    let plan = |name: &str, args: &[&str]| {
        let mut command = case.command(args, Some(name));
        bounded::run(command.env("CONVEYOR_MACHINE_ROOT", &machine), PATIENCE).expect("it ends")
    };
    case.pipeline("p", "generator: {rows: 10}", "sink: {blackhole: {}}");
    let planned: serde_json::Value =
        serde_json::from_str(&plan("p", &["plan", "-o", "json"]).stdout).expect("JSON");
    let nodes = planned[0]["plan"]["nodes"].as_array().expect("nodes");
    assert!(nodes.iter().all(|node| node["parallelism"] == 1), "{planned}");
    case.pipeline(
        "wide",
        "generator: {rows: 10}",
        "parallelism: 64\n  sink: {file: {path: $/out/, format: parquet}}",
    );
    for verb in ["plan", "run"] {
        let said = plan("wide", &[verb]).stderr;
        assert!(said.contains("allows 256 MiB") && said.contains("parallelism"), "{verb}: {said}");
    }
}

#[test]
fn a_name_that_first_appears_behind_the_sample_is_told_once() {
    let case = Case::new();
    let usual = |rows| format!("{{\"id\":1,\"at\":{{\"city\":\"{}\"}}}}\n", "x".repeat(1000)).repeat(rows);
    let late = "{\"id\":2,\"at\":{\"city\":\"x\",\"zip\":7},\"refund\":true}\n";
    case.write("in.ndjson", &[&usual(2300), late, late, &usual(4000)].concat());
    case.pipeline("json", "file: {path: $/in.ndjson, dropUnknown: true}", "sink: {file: {path: $/out/}}");
    // Of 600 files, the third is not sampled.
    for (name, text) in [("usual", usual(1).as_str()), ("late", late)] {
        case.write("one.ndjson", text);
        case.pipeline(
            name,
            "file: {path: $/one.ndjson}",
            &format!("sink: {{file: {{path: $/{name}.parquet}}}}"),
        );
        case.succeeds(&["run"], Some(name));
    }
    std::fs::create_dir(case.path("in")).expect("a folder");
    for number in 0..600 {
        let from = case.path(if number == 2 { "late.parquet" } else { "usual.parquet" });
        std::fs::copy(from, case.path(&format!("in/{number:03}.parquet"))).expect("a copy");
    }
    case.pipeline("parquet", "file: {path: $/in, dropUnknown: true}", "sink: {file: {path: $/other/}}");
    for pipeline in ["json", "parquet"] {
        let said = case.succeeds(&["run"], Some(pipeline)).stderr;
        for name in ["`refund` is in the data", "`at.zip` is in the data"] {
            assert_eq!(said.matches(name).count(), 1, "{pipeline}: {said}");
        }
    }
}

#[test]
fn names_that_cannot_be_written_or_read_are_told() {
    let case = Case::new();
    case.pipeline("sheet", "generator: {rows: 1}", "sink: {file: {path: $/rows.XLSX}}");
    let refused = case.conveyorctl(&["run"], Some("sheet"));
    assert!(refused.code == Some(2) && refused.stderr.contains("`.xlsx` files"), "{}", refused.stderr);
    std::fs::create_dir(case.path("in")).expect("a folder");
    case.write("in/rows", "id\n1\n");
    case.write("in/rows#2", "id\n2\n");
    case.pipeline("marked", "file: {path: $/in, format: csv}", "sink: {blackhole: {}}");
    let refused = case.conveyorctl(&["run"], Some("marked"));
    assert!(refused.code == Some(2) && refused.stderr.contains("rows#2"), "{}", refused.stderr);
}
