//! The Python package: the cases in `tests/package`.

use std::process::Command;

use conveyor_tests::{binary, python, workspace};

#[test]
fn the_python_package() {
    let requirements = include_str!("../../package/requirements.txt").trim().replace('\n', " ");
    let output = Command::new(python::with(&requirements).expect("Python"))
        .args(["-m", "pytest", "-q", "--tb=short", "-p", "no:cacheprovider"])
        .current_dir(workspace::root().join("tests/package"))
        .env("PYTHONPATH", workspace::root().join("sdk/python"))
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .env("CONVEYOR_BIN", binary::conveyorctl().expect("the program"))
        .output()
        .expect("pytest runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat()));
}
