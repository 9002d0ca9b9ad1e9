//! State that is larger than the memory budget. The test is in `tests/oracle/windows`.

use std::process::Command;

use conveyor_tests::failure::succeed;
use conveyor_tests::{oracle, workspace};

#[test]
fn state_of_ten_times_the_budget_spills() -> anyhow::Result<()> {
    // At the low priority of `oracle::judge`, this test would occupy a worker of `tests/suites` for ten minutes.
    let mut python = Command::new(oracle::python()?);
    python.arg("-B").arg(workspace::root().join("tests/oracle/windows/state_bounds.py"));
    let output = succeed(python.args([env!("CARGO_BIN_EXE_trials"), "budget"]))?;
    println!("{}", String::from_utf8_lossy(&output.stdout));
    Ok(())
}
