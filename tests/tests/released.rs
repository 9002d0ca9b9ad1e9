//! Compatibility with the first release: its unfinished state can be opened and completed, and its accepted
//! input and its output are unchanged. `tests/released` has both, with the scripts that made them.

use std::process::Command;

use conveyor_tests::failure::succeed;
use conveyor_tests::{binary, workspace::root};

/// Runs a script against the binary under test, and returns its output.
fn script(name: &str, argument: &str) -> String {
    let mut script = Command::new("python3");
    script.arg(root().join("tests/released").join(name)).arg(binary::conveyorctl().expect("it builds"));
    script.arg(argument).env("PYTHONDONTWRITEBYTECODE", "1");
    String::from_utf8(succeed(&mut script).expect("all is as it has to be").stdout).expect("text")
}

#[test]
fn a_cluster_of_the_first_release_that_was_killed_halfway_goes_on() {
    assert_eq!(script("reopen.py", "cluster"), "every row is there once\n");
}

#[test]
fn a_backup_of_the_first_release_goes_on_in_a_new_cluster() {
    assert_eq!(script("reopen.py", "backup"), "every row is there once\n");
}

#[test]
fn what_the_first_release_took_and_told_is_taken_and_told() {
    assert!(script("surface.py", "check").ends_with(" lines hold\n"));
}
