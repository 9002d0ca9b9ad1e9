//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_model::codes::*;

pub(crate) const HTTP_BAD_RECORDS: &str = "http-bad-records";
pub(crate) const HTTP_BODY: &str = "http-body";
pub(crate) const HTTP_BUSY: &str = "http-busy";
pub(crate) const HTTP_CLIENT: &str = "http-client";
pub(crate) const HTTP_CURSOR: &str = "http-cursor";
pub(crate) const HTTP_DENIED: &str = "http-denied";
pub(crate) const HTTP_DRAINING: &str = "http-draining";
pub(crate) const HTTP_ERROR_BODY: &str = "http-error-body";
pub(crate) const HTTP_FULL: &str = "http-full";
pub(crate) const HTTP_GAVE_UP: &str = "http-gave-up";
pub(crate) const HTTP_KEY_REUSED: &str = "http-key-reused";
pub(crate) const HTTP_LISTEN: &str = "http-listen";
pub(crate) const HTTP_LOOKUP_RECORD: &str = "http-lookup-record";
pub(crate) const HTTP_MEDIA_TYPE: &str = "http-media-type";
pub(crate) const HTTP_METHOD: &str = "http-method";
pub(crate) const HTTP_NO_TOKEN: &str = "http-no-token";
pub(crate) const HTTP_NOT_CONFIRMED: &str = "http-not-confirmed";
pub(crate) const HTTP_PAGING: &str = "http-paging";
pub(crate) const HTTP_PATH: &str = "http-path";
pub(crate) const HTTP_RATE: &str = "http-rate";
pub(crate) const HTTP_REDIRECT: &str = "http-redirect";
pub(crate) const HTTP_REJECTED: &str = "http-rejected";
pub(crate) const HTTP_RESULTS: &str = "http-results";
pub(crate) const HTTP_SLOW_BODY: &str = "http-slow-body";
pub(crate) const HTTP_STATUS: &str = "http-status";
pub(crate) const HTTP_STOPPED: &str = "http-stopped";
pub(crate) const HTTP_TLS: &str = "http-tls";
pub(crate) const HTTP_TOO_LARGE: &str = "http-too-large";
pub(crate) const HTTP_UNAUTHORIZED: &str = "http-unauthorized";
pub(crate) const HTTP_UNREACHABLE: &str = "http-unreachable";
pub(crate) const HTTP_URL_VALUE: &str = "http-url-value";
