//! The Python package: the cases in `tests/package`.

use std::process::Command;

use conveyor_tests::{binary, python, workspace};

#[test]
fn the_python_package() {
    let requirements = include_str!("../../package/requirements.txt").trim().replace('\n', " ");
    let mut interpreter = Command::new(python::with(&requirements).expect("Python"));
    interpreter
        .current_dir(workspace::root().join("tests/package"))
        .env("PYTHONPATH", workspace::root().join("sdk/python"))
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .env("CONVEYOR_BIN", binary::conveyorctl().expect("the program"));
    python::pytest(&mut interpreter, &[]).unwrap_or_else(|error| panic!("{error}"));
}
