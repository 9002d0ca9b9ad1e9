//! The Python package: the cases in `tests/package`.

use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;
use conveyor_tests::{binary, python, workspace};

// These files need other tools, which have no build for the newest Python.
const WITH_DLT: [&str; 2] = ["test_dlt.py", "test_dlt_rows.py"];
const WITH_DAGSTER: &str = "test_dagster.py";
const WITH_AIRFLOW_AND_DBT: &str = "test_orchestrators.py";

fn pytest(interpreter: PathBuf, arguments: &[&str]) -> Result<()> {
    let mut command = Command::new(interpreter);
    command
        .current_dir(workspace::root().join("tests/package"))
        .env("PYTHONPATH", workspace::root().join("sdk/python"))
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .env("CONVEYOR_BIN", binary::conveyorctl()?);
    python::pytest(&mut command, arguments)
}

/// Runs every file that needs none of the other tools.
fn without_other_tools(interpreter: PathBuf) -> Result<()> {
    let others = WITH_DLT.into_iter().chain([WITH_DAGSTER, WITH_AIRFLOW_AND_DBT]);
    let arguments: Vec<&str> = others.flat_map(|file| ["--ignore", file]).collect();
    pytest(interpreter, &arguments)
}

#[test]
fn on_the_newest_python() -> Result<()> {
    without_other_tools(python::newest()?)
}

#[test]
fn on_the_python_of_the_checkout() -> Result<()> {
    without_other_tools(python::with(python::SDK_TESTS)?)
}

#[test]
fn with_dlt() -> Result<()> {
    pytest(python::with(include_str!("../../scenarios/requirements.txt"))?, &WITH_DLT)
}

#[test]
fn with_dagster() -> Result<()> {
    pytest(python::with("dagster==1.13.35 pyarrow==27.0.0 pytest==9.2.0")?, &[WITH_DAGSTER])
}

#[test]
fn with_airflow_and_dbt() -> Result<()> {
    pytest(python::with(include_str!("../../package/airflow-and-dbt.txt"))?, &[WITH_AIRFLOW_AND_DBT])
}
