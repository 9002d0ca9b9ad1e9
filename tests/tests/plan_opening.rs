//! The first lines of `plan` say what the next run reads, writes and may remove.

use std::fs;
use std::path::Path;

use conveyor_tests::binary;

const NO_REMOVAL: &str = "No removal of earlier output is planned.";

fn define(folder: &Path, spec: &str) {
    let manifest = format!(
        "apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {{name: p}}\nspec:\n  \
         source: {{name: sales, file: {{path: sales.csv}}}}\n  \
         sink: {{name: out, file: {{path: archive, format: csv}}}}\n  {spec}\n"
    );
    fs::write(folder.join("p.yaml"), manifest).expect("a manifest");
    let input = folder.join("sales.csv");
    if !input.exists() {
        fs::write(input, "amount\n20\n5\n").expect("the input");
    }
}

fn ctl(folder: &Path, line: &str) -> String {
    let mut command = binary::command().expect("the program");
    command.current_dir(folder).env("CONVEYOR_CONTEXTS", folder.join("none.json"));
    let output = command.args(line.split(' ')).output().expect("it starts");
    assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("text")
}

/// The lines before the rest of the plan.
fn opening(folder: &Path, line: &str) -> Vec<String> {
    let plan = ctl(folder, line);
    let (opening, _) = plan.split_once("\n\npipeline default/p: ").expect("the rest of the plan");
    opening.lines().map(|line| line.trim().to_owned()).collect()
}

#[track_caller]
fn assert_names_the_target(line: &str, start: &str) {
    assert!(line.starts_with(start) && line.ends_with("archive."), "{line}");
}

#[test]
fn a_rebuild_reads_all_input_and_removes_its_output() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    define(folder.path(), "mode: job\n  laterRuns: rebuild");
    let lines = opening(folder.path(), "plan p.yaml");
    assert_eq!(lines.len(), 4, "{lines:?}");
    assert_eq!(lines[0], "The next run of default/p is a rebuild.");
    assert_eq!(lines[1], "It reads all input of `sales` (file).");
    assert_names_the_target(&lines[2], "It writes to ");
    assert_names_the_target(&lines[3], "It may remove this pipeline's earlier output in ");
}

#[test]
fn an_incremental_job_removes_output_only_in_a_reset() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let at = folder.path();
    define(at, "mode: job");
    let first = opening(at, "plan p.yaml");
    assert_eq!(first[0], "The next run of default/p is an incremental job.");
    assert_eq!(first[1], "It reads `sales` (file), without saved positions.");
    assert_eq!(first[3], NO_REMOVAL);

    ctl(at, "run p.yaml");
    let later = opening(at, "plan p.yaml");
    assert_eq!(later[1], "It reads `sales` (file), and continues from the last checkpoint.");
    assert_eq!(later[3], NO_REMOVAL);

    let reset = opening(at, "plan p.yaml --reset");
    assert_eq!(reset[1], first[1]);
    assert_names_the_target(&reset[3], "It may remove this pipeline's earlier output in ");

    define(at, "mode: job\n  steps: [{filter: amount > 10}]");
    let edited = opening(at, "plan p.yaml");
    assert!(edited[1].contains("The pipeline has changed"), "{edited:?}");
}

#[test]
fn a_script_reads_the_paths_that_it_names() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    define(folder.path(), "mode: job");
    fs::write(folder.path().join("p.sql"), "COPY (FROM 'sales.csv') TO 'copy.csv'").expect("a script");
    assert_eq!(opening(folder.path(), "plan p.sql")[1], "It reads all input of sales.csv.");
}
