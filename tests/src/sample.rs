//! Whether a test runs all cases of its matrix, or the fixed sample that CI runs.

/// `tests/suites --full` sets `ALL_CASES`.
pub fn is_full() -> bool {
    std::env::var_os("ALL_CASES").is_some()
}

/// The pytest cases of `tests/full-only.txt`, or none in a full run.
pub(crate) fn omitted_pytest_cases() -> Vec<&'static str> {
    if is_full() {
        return Vec::new();
    }
    include_str!("../full-only.txt").lines().filter(|line| line.contains(".py::")).collect()
}
