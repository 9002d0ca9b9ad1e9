//! `otherwise` sinks, which take the rows that no other sink takes, and rows that match no sink.

use std::fs;
use std::path::Path;

use conveyor_tests::binary;

/// Runs a job over ten numbers with these steps and sinks. Returns its exit code and output.
fn run(folder: &Path, steps: &str, sinks: &str) -> (Option<i32>, String) {
    let numbers: String = (0..10).map(|n| format!("{n},{}\n", if n == 5 { "" } else { "x" })).collect();
    fs::write(folder.join("numbers.csv"), format!("n,t\n{numbers}")).expect("the input");
    let text = format!(
        "apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {{name: rest}}\nspec:\n  mode: job\n  parallelism: 2\n  source: {{name: \
         in, file: {{path: numbers.csv}}}}\n  steps: {steps}\n  sinks:\n{sinks}  dlq: {{maxRatio: 1.0}}\n"
    );
    fs::write(folder.join("p.yaml"), text).expect("a manifest");
    drop(fs::remove_dir_all(folder.join("out")));
    drop(fs::remove_dir_all(folder.join("data")));
    let mut command = binary::command().expect("conveyorctl builds");
    command.current_dir(folder).args(["run", "-f", "p.yaml", "--data-dir", "data"]);
    let output = command.output().expect("it starts");
    (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
}

fn numbers(folder: &Path, name: &str) -> Vec<u32> {
    let text = fs::read_to_string(folder.join("out").join(name)).expect("an output");
    let mut all: Vec<u32> = text
        .lines()
        .skip(1)
        .map(|line| line.split(',').next().and_then(|n| n.parse().ok()).expect("a number"))
        .collect();
    all.sort_unstable();
    all
}

const SMALL: &str = "    - {name: small, when: n < 3, file: {path: out/small.csv}}\n";
const LARGE: &str = "    - {name: large, when: n > 7 AND t = 'x', file: {path: out/large.csv}}\n";
const REST: &str = "    - {name: rest, otherwise: true, file: {path: out/rest.csv}}\n";

#[test]
fn rows_that_no_sink_takes_are_counted_and_a_sink_may_take_them() {
    let folder = tempfile::tempdir().expect("a folder");
    let here = folder.path();
    let (code, said) = run(here, "[]", &format!("{SMALL}{LARGE}"));
    assert_eq!(code, Some(0), "{said}");
    assert!(said.contains("5 rows from in matched no sink") && said.contains("otherwise: true"), "{said}");
    let (code, said) = run(here, "[]", &format!("{SMALL}{REST}{LARGE}"));
    assert!(code == Some(0) && !said.contains("matched no sink"), "{said}");
    assert_eq!((numbers(here, "small.csv"), numbers(here, "large.csv")), (vec![0, 1, 2], vec![8, 9]));
    assert_eq!(numbers(here, "rest.csv"), [3, 4, 5, 6, 7]);
    // A condition that is null is not true.
    let (_, said) = run(
        here,
        "[]",
        &format!("    - {{name: text, when: t = 'x', file: {{path: out/text.csv}}}}\n{REST}"),
    );
    assert_eq!(numbers(here, "rest.csv"), [5], "{said}");
}

#[test]
fn the_rest_of_a_split_is_what_no_branch_takes() {
    let folder = tempfile::tempdir().expect("a folder");
    let here = folder.path();
    let sinks = format!("    - {{name: a, from: low, file: {{path: out/a.csv}}}}\n{REST}");
    let (code, said) = run(here, "[{split: {low: n < 2, high: n > 8}}]", &sinks);
    assert_eq!(code, Some(0), "{said}");
    assert_eq!((numbers(here, "a.csv"), numbers(here, "rest.csv")), (vec![0, 1], vec![2, 3, 4, 5, 6, 7, 8]));
}

#[test]
fn a_row_that_fails_in_a_condition_is_not_taken_for_the_rest() {
    let folder = tempfile::tempdir().expect("a folder");
    let here = folder.path();
    let fails = "    - {name: a, when: 10 // (n - 4) > 4, file: {path: out/a.csv}}\n";
    let (code, said) = run(here, "[]", &format!("{fails}{REST}"));
    assert_eq!(code, Some(0), "{said}");
    assert_eq!((numbers(here, "a.csv"), numbers(here, "rest.csv")), (vec![5, 6], vec![0, 1, 2, 3, 7, 8, 9]));
    assert!(said.contains("dead letters 2"), "one for each branch: {said}");
}

#[test]
fn a_sink_for_the_rest_needs_a_rest() {
    let folder = tempfile::tempdir().expect("a folder");
    let all = "    - {name: all, file: {path: out/all.csv}}\n";
    let (code, said) = run(folder.path(), "[]", &format!("{all}{REST}"));
    assert_eq!(code, Some(2), "{said}");
    assert!(said.contains("nothing-left") && said.contains("`all` takes all rows"), "{said}");
    let both = REST.replace("otherwise: true", "otherwise: true, when: n > 1");
    let (code, said) = run(folder.path(), "[]", &format!("{SMALL}{both}"));
    assert!(code == Some(2) && said.contains("conflicting-keys"), "{said}");
}
