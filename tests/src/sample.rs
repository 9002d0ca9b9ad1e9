//! Whether a test runs all cases of its matrix, or the fixed sample that CI runs.

use anyhow::{Context, Result};

use crate::workspace::root;

/// `tests/suites --full` sets `ALL_CASES`.
pub fn is_full() -> bool {
    std::env::var_os("ALL_CASES").is_some()
}

/// The pytest cases of `tests/full-only.txt`, or none in a full run.
pub(crate) fn omitted_pytest_cases() -> Result<Vec<String>> {
    if is_full() {
        return Ok(Vec::new());
    }
    let list = std::fs::read_to_string(root().join("tests/full-only.txt"))
        .context("cannot read tests/full-only.txt")?;
    Ok(list.lines().filter(|line| line.contains(".py::")).map(str::to_owned).collect())
}
