//! Compatibility with the releases of format levels 1 to 6: their unfinished state can be opened and completed, and their
//! accepted input and their output are unchanged. `tests/released` has both, with the scripts that made them.

use std::process::Command;

use conveyor_tests::failure::succeed;
use conveyor_tests::{binary, workspace::root};

/// Runs a script against the binary under test, and returns its output.
fn script(name: &str, arguments: &[&str]) -> String {
    let mut script = Command::new("python3");
    script.arg(root().join("tests/released").join(name)).arg(binary::conveyorctl().expect("it builds"));
    script.args(arguments).env("PYTHONDONTWRITEBYTECODE", "1");
    String::from_utf8(succeed(&mut script).expect("all is as it has to be").stdout).expect("text")
}

#[test]
fn a_cluster_of_the_first_release_that_was_killed_halfway_goes_on() {
    assert_eq!(script("reopen.py", &["cluster", "cluster"]), "every row is there once\n");
}

#[test]
fn a_backup_of_the_first_release_goes_on_in_a_new_cluster() {
    assert_eq!(script("reopen.py", &["cluster", "backup"]), "every row is there once\n");
}

#[test]
fn a_cluster_of_the_second_release_that_was_killed_halfway_goes_on() {
    assert_eq!(script("reopen.py", &["0.2.0/cluster.tar.xz", "cluster"]), "every row is there once\n");
}

#[test]
fn a_backup_of_the_second_release_goes_on_in_a_new_cluster() {
    assert_eq!(script("reopen.py", &["0.2.0/cluster.tar.xz", "backup"]), "every row is there once\n");
}

#[test]
fn a_run_of_the_second_release_that_was_killed_halfway_goes_on() {
    assert_eq!(script("reopen.py", &["0.2.0/run.tar.xz", "run"]), "every row is there once\n");
}

/// Finishes the archives of a format level.
fn finish_level(level: u32) {
    for (archive, what) in [("run", "run"), ("cluster", "cluster"), ("cluster", "backup")] {
        let archive = format!("level-{level}/{archive}.tar.xz");
        assert_eq!(script("reopen.py", &[&archive, what]), "every row is there once\n");
    }
}

#[test]
fn a_run_a_cluster_and_a_backup_of_the_third_release_go_on() {
    finish_level(3);
}

#[test]
fn a_run_a_cluster_and_a_backup_of_the_fourth_release_go_on() {
    finish_level(4);
}

#[test]
fn a_run_a_cluster_and_a_backup_of_the_fifth_release_go_on() {
    finish_level(5);
}

#[test]
fn a_run_a_cluster_and_a_backup_of_the_sixth_release_go_on() {
    finish_level(6);
}

#[test]
fn what_the_releases_took_and_told_is_taken_and_told() {
    assert!(script("surface.py", &["check"]).ends_with(" lines hold\n"));
}
