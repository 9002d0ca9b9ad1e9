//! Helm, the operator and clusters in pods, against a real control plane: the scenarios in `tests/kubernetes`.

use std::process::Command;

use conveyor_tests::{binary, workspace};

#[test]
fn the_core_scenarios_pass() {
    let cache = workspace::cache_dir().expect("the cache folder");
    // An empty value runs all.
    let scenarios = std::env::var("KUBERNETES_SCENARIOS").unwrap_or_else(|_| "core".to_owned());
    let output = Command::new(workspace::root().join("tests/kubernetes/bed"))
        .arg("test")
        .args(scenarios.split_whitespace())
        .env("CARGO_TARGET_DIR", cache.parent().expect("the cache is in the target directory"))
        .env("CONVEYORCTL", binary::conveyorctl().expect("conveyorctl builds"))
        .env("CONVEYOR_OPERATOR", binary::operator().expect("the operator builds"))
        .output()
        .expect("python3 is installed");
    let said = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&said));
}
