//! Every Arrow, Parquet and Avro type from each format into each: other programs read the same value, or the
//! column is rejected by name before anything runs.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::{Command, Output};

use conveyor_tests::failure::succeed;
use conveyor_tests::{binary, python, workspace};
use tempfile::TempDir;

/// The tools that generate the inputs and check the outputs.
const TOOLS: &str = "pyarrow==27.0.0 duckdb==2.0.1 fastavro==1.16.0 numpy==2.6.0";

const FORMATS: [&str; 5] = ["parquet", "arrow", "avro", "ndjson", "csv"];

/// Columns for which Avro can hold only most values; rows with others become dead letters.
const PARTLY_IN_AVRO: [&str; 2] = ["uint64", "time_ns"];

/// The rejected conversions: from, to, and the columns.
const REFUSED: [&str; 15] = [
    "file.arrow avro: dense_union map_of_integers union",
    "file.arrow csv: dense_union duration_ms duration_ns duration_s duration_us interval map_of_integers union",
    "file.arrow ndjson: dense_union duration_ms duration_ns duration_s duration_us interval map_of_integers union",
    "file.arrow parquet: dense_union union",
    "stream.arrows avro: dense_union map_of_integers union",
    "stream.arrows csv: dense_union duration_ms duration_ns duration_s duration_us interval map_of_integers union",
    "stream.arrows ndjson: dense_union duration_ms duration_ns duration_s duration_us interval map_of_integers union",
    "stream.arrows parquet: dense_union union",
    "arrow.parquet avro: map_of_integers",
    "arrow.parquet csv: duration_ms duration_ns duration_s duration_us map_of_integers",
    "arrow.parquet ndjson: duration_ms duration_ns duration_s duration_us map_of_integers",
    "duckdb.parquet csv: interval",
    "duckdb.parquet ndjson: interval",
    "records.avro csv: interval",
    "records.avro ndjson: interval",
];

fn tool(script: &str, arguments: &[&Path]) -> Command {
    let mut command = Command::new(python::with(TOOLS).expect("Python"));
    command.arg(workspace::root().join("tests/oracle/types").join(script)).args(arguments);
    command.env("PYTHONDONTWRITEBYTECODE", "1");
    command
}

/// A folder with a file of each format.
fn inputs() -> TempDir {
    let folder = tempfile::tempdir().expect("a temporary folder");
    succeed(&mut tool("inputs.py", &[folder.path()])).expect("the inputs are made");
    folder
}

/// A pipeline from a source into all formats, each without some of the columns.
fn conveyorctl(
    verb: &str,
    folder: &Path,
    source: &str,
    without: &BTreeMap<String, BTreeSet<String>>,
) -> Output {
    let out = folder.join(format!("out-{source}"));
    let (mut steps, mut sinks) = (Vec::new(), Vec::new());
    for format in FORMATS {
        let columns: Vec<&str> = without.get(format).into_iter().flatten().map(String::as_str).collect();
        let from = if columns.is_empty() { "rows".to_owned() } else { format!("for-{format}") };
        if !columns.is_empty() {
            steps.push(format!("{{name: {from}, from: rows, drop: [{}]}}", columns.join(", ")));
        }
        let path = out.join(format!("all.{format}"));
        sinks.push(format!(
            "{{name: {format}, from: {from}, file: {{path: '{}', compression: none}}}}",
            path.display()
        ));
    }
    let text = format!(
        "apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {{name: types}}\nspec:\n  mode: job\n  parallelism: 1\n  \
         source: {{name: rows, file: {{path: '{}'}}}}\n  steps: [{}]\n  sinks: [{}]\n",
        folder.join(source).display(),
        steps.join(", "),
        sinks.join(", ")
    );
    let manifest = folder.join(format!("{source}.yaml"));
    std::fs::write(&manifest, text).expect("a manifest");
    let mut command = binary::command().expect("conveyorctl builds");
    command.arg(verb).arg("-f").arg(manifest).arg("--data-dir").arg(out.join("data"));
    command.output().expect("conveyorctl starts")
}

/// Columns that a format refuses, by the messages of `plan`.
fn refused(said: &str) -> BTreeMap<String, BTreeSet<String>> {
    let mut refused = BTreeMap::<String, BTreeSet<String>>::new();
    for line in said.lines() {
        let Some((format, columns)) =
            line.split_once("type-unsupported]: ").and_then(|(_, m)| m.split_once(" cannot hold the column"))
        else {
            continue;
        };
        let names =
            columns.split("` (").filter_map(|part| part.rsplit_once('`')).map(|(_, name)| name.to_owned());
        refused.entry(format.to_lowercase()).or_default().extend(names);
    }
    refused
}

#[test]
fn every_type_goes_into_every_format_or_is_refused_by_name() {
    let folder = inputs();
    let mut table = Vec::new();
    for source in
        ["file.arrow", "stream.arrows", "arrow.parquet", "duckdb.parquet", "int96.parquet", "records.avro"]
    {
        let plan = conveyorctl("plan", folder.path(), source, &BTreeMap::new());
        let said =
            String::from_utf8_lossy(&plan.stderr).into_owned() + &String::from_utf8_lossy(&plan.stdout);
        let mut without = refused(&said);
        for (format, columns) in &without {
            table.push(format!(
                "{source} {format}: {}",
                columns.iter().cloned().collect::<Vec<_>>().join(" ")
            ));
        }
        if source.starts_with("file") || source.starts_with("stream") || source.starts_with("arrow") {
            without.entry("avro".to_owned()).or_default().extend(PARTLY_IN_AVRO.map(str::to_owned));
        }
        let run = conveyorctl("run", folder.path(), source, &without);
        let said = String::from_utf8_lossy(&run.stderr);
        assert!(run.status.success(), "{source}: {said}");
        let outputs = FORMATS.map(|format| folder.path().join(format!("out-{source}/all.{format}")));
        let input = folder.path().join(source);
        let arguments: Vec<&Path> = [&input].into_iter().chain(&outputs).map(|path| path.as_path()).collect();
        succeed(&mut tool("judge.py", &arguments)).unwrap_or_else(|e| panic!("{source}: {e:#}"));
    }
    assert_eq!(table, REFUSED);
}

/// Watches a folder until it is idle, and returns the run's messages.
fn watch(folder: &Path, schema: &str) -> String {
    let text = format!(
        "apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {{name: watched}}\nspec:\n  parallelism: 1\n  dlq: {{maxRatio: 1.0}}\n  \
         source: {{name: rows, file: {{path: '{0}/in', format: csv, pollInterval: 10ms}}{schema}}}\n  \
         sink: {{name: out, file: {{path: '{0}/out', format: ndjson}}}}\n",
        folder.display()
    );
    let manifest = folder.join("watched.yaml");
    std::fs::write(&manifest, text).expect("a manifest");
    let mut command = binary::command().expect("conveyorctl builds");
    command.arg("run").arg("-f").arg(manifest).arg("--data-dir").arg(folder.join("data"));
    let said = succeed(command.args(["--drain-when-idle", "300ms"])).expect("it runs");
    String::from_utf8_lossy(&said.stderr).into_owned()
}

#[test]
fn a_pipeline_keeps_the_types_that_it_began_with() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let input = folder.path().join("in");
    std::fs::create_dir(&input).expect("a folder");
    let add = |name: &str, text: &str| std::fs::write(input.join(name), text).expect("a file");
    add("a.csv", "id,price\n1,7\n2,8\n");
    assert!(!watch(folder.path(), "").contains("stays"));
    add("b.csv", "id,price,note\n3,9,x\n4,2.5,y\n");
    let said = watch(folder.path(), "");
    assert!(said.contains("`price` stays int64") && said.contains("dead letters 1"), "{said}");
    add("c.csv", "id,price\n5,1.5\n");
    let said = watch(folder.path(), ", schema: {price: float64}");
    assert!(!said.contains("`price` stays") && said.contains("dead letters 0"), "{said}");
    let files = std::fs::read_dir(folder.path().join("out")).expect("the output").flatten().map(|e| e.path());
    let texts = files.filter(|path| path.is_file()).map(|path| std::fs::read_to_string(path).expect("rows"));
    let mut rows: Vec<String> =
        texts.flat_map(|text| text.lines().map(str::to_owned).collect::<Vec<_>>()).collect();
    rows.sort_unstable();
    let wanted = [
        r#"{"id":1,"price":7}"#,
        r#"{"id":2,"price":8}"#,
        r#"{"id":3,"price":9,"note":"x"}"#,
        r#"{"id":5,"price":1.5,"note":null}"#,
    ];
    assert_eq!(rows, wanted);
}

#[test]
fn readers_of_today_and_of_2023_filter_sort_and_join_what_is_written() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let row = |(id, city)| {
        format!(
            r#"{{"id":{id},"city":"{city}","at":"2025-01-0{id}T10:00:00Z","tags":["a"],"in":{{"b":"c"}}}}"#
        ) + "\n"
    };
    let rows = [(1, "Zürich, a name of some length"), (2, "Oslo"), (3, "Bern")].map(row).concat();
    let manifest = "apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {name: readers}\nspec:\n  mode: job\n  \
        source: {file: {path: in.ndjson}}\n  sinks: [{name: p, file: {path: rows.parquet}}, {name: a, file: {path: rows.arrow}}]\n";
    std::fs::write(folder.path().join("in.ndjson"), rows).expect("a file");
    std::fs::write(folder.path().join("readers.yaml"), manifest).expect("a manifest");
    let mut run = binary::command().expect("conveyorctl builds");
    succeed(run.current_dir(folder.path()).args(["run", "readers.yaml"])).expect("it runs");
    let today = python::with("pyarrow==27.0.0 duckdb==2.0.1 pandas==3.1.2 polars==2.2.0");
    let old = python::old_with("pyarrow==14.0.2 duckdb==0.9.2 pandas==2.1.4 polars==0.20.2 numpy==1.26.4");
    for (tools, python) in [("today", today), ("2023", old)] {
        let mut read = Command::new(python.expect("Python"));
        read.arg(workspace::root().join("tests/oracle/types/readers.py")).arg(folder.path());
        succeed(&mut read).unwrap_or_else(|e| panic!("{tools}: {e:#}"));
    }
}

#[test]
fn damaged_and_unusual_binary_files_give_the_right_rows_or_an_error() {
    let mut script = Command::new(python::with(TOOLS).expect("Python"));
    script.arg(conveyor_tests::workspace::root().join("tests/oracle/integrity.py"));
    conveyor_tests::failure::succeed(script.arg(binary::conveyorctl().expect("a binary")))
        .expect("all checks pass");
}

#[test]
fn folders_of_delta_and_iceberg_tables_give_the_right_rows_or_an_error() {
    let python = python::with("deltalake==1.8.0 pyiceberg==0.12.0 sqlalchemy==2.1.11 pyarrow==27.0.0");
    let mut script = Command::new(python.expect("Python"));
    script.arg(conveyor_tests::workspace::root().join("tests/oracle/table_folders.py"));
    conveyor_tests::failure::succeed(script.arg(binary::conveyorctl().expect("a binary")))
        .expect("all checks pass");
}
