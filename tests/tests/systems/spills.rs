//! State that is larger than the memory budget. The test is in `tests/oracle/windows`.

use std::path::Path;

use conveyor_tests::oracle;

#[test]
fn state_of_ten_times_the_budget_spills() -> anyhow::Result<()> {
    let arguments = [env!("CARGO_BIN_EXE_trials"), "budget"].map(Path::new);
    println!("{}", oracle::judge("windows/state_bounds.py", &arguments)?);
    Ok(())
}
