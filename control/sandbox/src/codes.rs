//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_model::codes::*;

pub(crate) const TEST_ABORTED: &str = "test-aborted";
pub(crate) const TEST_INPUT: &str = "test-input";
pub(crate) const TEST_STEP: &str = "test-step";
pub(crate) const TEST_VALUE: &str = "test-value";
