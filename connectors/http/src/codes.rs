//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_model::codes::*;

/// Some posted records do not fit. Correct them, and send all again. (input)
pub(crate) const HTTP_BAD_RECORDS: &str = "http-bad-records";
/// An HTTP body is incomplete, cannot be decoded, or lacks the expected records. (input)
pub(crate) const HTTP_BODY: &str = "http-body";
/// A value cannot be used in an index name or document id. (row)
pub(crate) const HTTP_BULK_VALUE: &str = "http-bulk-value";
/// The server reports a temporary failure. Requests are retried for `retryTimeout`. (unavailable)
pub(crate) const HTTP_BUSY: &str = "http-busy";
/// The HTTP client cannot be set up. (failed)
pub(crate) const HTTP_CLIENT: &str = "http-client";
/// The cursor is missing, unusable or shared by too many records. Check `incremental`. (input, exhausted)
pub(crate) const HTTP_CURSOR: &str = "http-cursor";
/// The server refuses the credentials. Check or renew them. (input, unavailable)
pub(crate) const HTTP_DENIED: &str = "http-denied";
/// The pipeline is being drained. Send the request again when it runs. (unavailable)
pub(crate) const HTTP_DRAINING: &str = "http-draining";
/// The server reports a failure in its response body. (input)
pub(crate) const HTTP_ERROR_BODY: &str = "http-error-body";
/// Rows arrive faster than the pipeline processes them. Retry after `Retry-After`. (unavailable)
pub(crate) const HTTP_FULL: &str = "http-full";
/// A request kept failing until `retryTimeout` expired. (failed)
pub(crate) const HTTP_GAVE_UP: &str = "http-gave-up";
/// A value for a header is null, empty or too long, or has unusable characters. (row)
pub(crate) const HTTP_HEADER_VALUE: &str = "http-header-value";
/// The idempotency key was used with another body. Give each request its own. (input)
pub(crate) const HTTP_KEY_REUSED: &str = "http-key-reused";
/// The source cannot listen. Set `listen` to a local address and a free port. (unavailable)
pub(crate) const HTTP_LISTEN: &str = "http-listen";
/// A lookup record does not fit the columns. Declare a fitting type in `schema`. (input)
pub(crate) const HTTP_LOOKUP_RECORD: &str = "http-lookup-record";
/// The body's `Content-Type`, `Content-Encoding` or `charset` is unsupported or wrong. (input)
pub(crate) const HTTP_MEDIA_TYPE: &str = "http-media-type";
/// The source accepts only POST and PUT. (input)
pub(crate) const HTTP_METHOD: &str = "http-method";
/// The HTTP source cannot read its own secret. See its log. (unavailable)
pub(crate) const HTTP_NO_TOKEN: &str = "http-no-token";
/// The commit of the rows is unconfirmed. Resend them with the same idempotency key. (unavailable)
pub(crate) const HTTP_NOT_CONFIRMED: &str = "http-not-confirmed";
/// The pipeline of this path is not running. Retry after `Retry-After`. (unavailable)
pub(crate) const HTTP_NOT_RUNNING: &str = "http-not-running";
/// Paging cannot continue, or would skip or repeat records. Check `paging`. (input)
pub(crate) const HTTP_PAGING: &str = "http-paging";
/// No source accepts rows at this path. (input)
pub(crate) const HTTP_PATH: &str = "http-path";
/// Requests exceed the source's rate limit. Retry after `Retry-After`. (unavailable)
pub(crate) const HTTP_RATE: &str = "http-rate";
/// The server redirects the request. Correct `url`, or check the credentials. (input)
pub(crate) const HTTP_REDIRECT: &str = "http-redirect";
/// The server refuses the row. (row)
pub(crate) const HTTP_REJECTED: &str = "http-rejected";
/// The response does not have a status for each row. (input)
pub(crate) const HTTP_RESULTS: &str = "http-results";
/// The signature is missing or wrong. Check `signature.secrets`, and that no proxy changes the body. (input)
pub(crate) const HTTP_SIGNATURE: &str = "http-signature";
/// The signature has no current timestamp. Check the clocks, or raise `signature.tolerance`. (input)
pub(crate) const HTTP_SIGNATURE_TIME: &str = "http-signature-time";
/// The body did not arrive within a minute. Send smaller requests. (input)
pub(crate) const HTTP_SLOW_BODY: &str = "http-slow-body";
/// The response status is unexpected. Check `url`, or list the status in `retryOn`, `rejectOn` or `missOn`. (input)
pub(crate) const HTTP_STATUS: &str = "http-status";
/// A page request or the decoding of a body was cancelled. (failed)
pub(crate) const HTTP_STOPPED: &str = "http-stopped";
/// The TLS connection failed. Check `tls.caCert`, and whether the server requires `tls.cert`. (input)
pub(crate) const HTTP_TLS: &str = "http-tls";
/// The body exceeds `maxBodyBytes`, `maxDecompressedBytes` or the limit on form fields. (input)
pub(crate) const HTTP_TOO_LARGE: &str = "http-too-large";
/// The request's token, user or password is missing or wrong. (input)
pub(crate) const HTTP_UNAUTHORIZED: &str = "http-unauthorized";
/// The server does not answer. Check `url`, or raise `timeout`. (unavailable)
pub(crate) const HTTP_UNREACHABLE: &str = "http-unreachable";
/// A value for a URL is null, empty, `.`, `..` or too long. (row)
pub(crate) const HTTP_URL_VALUE: &str = "http-url-value";
