//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_model::codes::*;

/// The service's answer lacks `done`, or a record's result. (failed, row)
pub(crate) const SERVICE_ANSWER_INCOMPLETE: &str = "service-answer-incomplete";
/// The service's answer is invalid. Check it with `conveyorctl test-service`. (failed, row)
pub(crate) const SERVICE_ANSWER_INVALID: &str = "service-answer-invalid";
/// The service's answer is too large. Return less, or raise `maxAnswerBytes`. (exhausted)
pub(crate) const SERVICE_ANSWER_TOO_LARGE: &str = "service-answer-too-large";
/// The service's answer does not fit the planned columns. (input, row)
pub(crate) const SERVICE_ANSWER_TYPE: &str = "service-answer-type";
/// The service's contract version is unsupported, or the saved position is from another contract. (input)
pub(crate) const SERVICE_CONTRACT: &str = "service-contract";
/// The service went away during a call. (unavailable)
pub(crate) const SERVICE_CRASHED: &str = "service-crashed";
/// The service raised an exception, or rejects the settings or columns. (input, failed)
pub(crate) const SERVICE_EXCEPTION: &str = "service-exception";
/// The service reports a fatal error, or keeps failing without progress. Fix it, and start again. (input, failed)
pub(crate) const SERVICE_FAILED: &str = "service-failed";
/// The service or its `proto` is of the wrong kind for this stage. (input)
pub(crate) const SERVICE_KIND: &str = "service-kind";
/// The service's ledger contradicts what was committed or planned. (input, corrupt)
pub(crate) const SERVICE_LEDGER: &str = "service-ledger";
/// The service's process cannot be started. (input)
pub(crate) const SERVICE_NOT_STARTED: &str = "service-not-started";
/// The source service does not resume after its position. Make it send only later rows. (input)
pub(crate) const SERVICE_POSITION_IGNORED: &str = "service-position-ignored";
/// A service's record cannot be converted to or from a row. (failed, row)
pub(crate) const SERVICE_RECORD_INVALID: &str = "service-record-invalid";
/// The service could not process a row, record or key. (failed, row)
pub(crate) const SERVICE_ROW_FAILED: &str = "service-row-failed";
/// The row is too large for the service. Raise its limit and its `maxMessageBytes`. (exhausted)
pub(crate) const SERVICE_ROW_TOO_LARGE: &str = "service-row-too-large";
/// The test rows are unusable. Give at least two, as NDJSON or CSV with a header. (input)
pub(crate) const SERVICE_TEST_INPUT: &str = "service-test-input";
/// The service does not implement the call. Check it with `conveyorctl test-service`. (input)
pub(crate) const SERVICE_UNIMPLEMENTED: &str = "service-unimplemented";
