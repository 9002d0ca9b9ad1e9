//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_model::codes::*;

pub(crate) const SERVICE_ANSWER_INCOMPLETE: &str = "service-answer-incomplete";
pub(crate) const SERVICE_ANSWER_INVALID: &str = "service-answer-invalid";
pub(crate) const SERVICE_ANSWER_TOO_LARGE: &str = "service-answer-too-large";
pub(crate) const SERVICE_ANSWER_TYPE: &str = "service-answer-type";
pub(crate) const SERVICE_CONTRACT: &str = "service-contract";
pub(crate) const SERVICE_CRASHED: &str = "service-crashed";
pub(crate) const SERVICE_EXCEPTION: &str = "service-exception";
pub(crate) const SERVICE_FAILED: &str = "service-failed";
pub(crate) const SERVICE_KIND: &str = "service-kind";
pub(crate) const SERVICE_LEDGER: &str = "service-ledger";
pub(crate) const SERVICE_NOT_STARTED: &str = "service-not-started";
pub(crate) const SERVICE_POSITION_IGNORED: &str = "service-position-ignored";
pub(crate) const SERVICE_RECORD_INVALID: &str = "service-record-invalid";
pub(crate) const SERVICE_ROW_FAILED: &str = "service-row-failed";
pub(crate) const SERVICE_ROW_TOO_LARGE: &str = "service-row-too-large";
pub(crate) const SERVICE_TEST_INPUT: &str = "service-test-input";
pub(crate) const SERVICE_UNIMPLEMENTED: &str = "service-unimplemented";
