//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_model::codes::*;

/// An epoch of the test run was aborted, or its output has too many rows. (failed)
pub(crate) const TEST_ABORTED: &str = "test-aborted";
/// The test's input rows are missing, too large, or do not fit the plan. (input)
pub(crate) const TEST_INPUT: &str = "test-input";
/// The test names a step or source that the plan lacks. (input)
pub(crate) const TEST_STEP: &str = "test-step";
/// A given or expected row of the test does not fit its columns. (input)
pub(crate) const TEST_VALUE: &str = "test-value";
