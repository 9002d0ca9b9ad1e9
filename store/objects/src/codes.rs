//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_model::codes::*;

pub(crate) const AWS_PROFILE: &str = "aws-profile";
pub(crate) const CA_CERT_UNUSABLE: &str = "ca-cert-unusable";
pub(crate) const COPY_UNFINISHED: &str = "copy-unfinished";
pub(crate) const IO_FAILED: &str = "io-failed";
pub(crate) const PLAIN_HTTP: &str = "plain-http";
pub(crate) const SCHEME_UNKNOWN: &str = "scheme-unknown";
pub(crate) const SECRET_MISSING: &str = "secret-missing";
pub(crate) const SECRET_NOT_TEXT: &str = "secret-not-text";
pub(crate) const SECRET_TOO_LONG: &str = "secret-too-long";
pub(crate) const SECRET_UNREADABLE: &str = "secret-unreadable";
pub(crate) const STORE_CONFLICT: &str = "store-conflict";
pub(crate) const STORE_CREDENTIALS: &str = "store-credentials";
pub(crate) const STORE_DENIED: &str = "store-denied";
pub(crate) const STORE_NOT_ABLE: &str = "store-not-able";
pub(crate) const STORE_REFUSED: &str = "store-refused";
pub(crate) const STORE_SETTINGS: &str = "store-settings";
pub(crate) const STORE_UNAVAILABLE: &str = "store-unavailable";
pub(crate) const STORE_UNTRUSTED: &str = "store-untrusted";
pub(crate) const STORE_URL: &str = "store-url";
pub(crate) const TARGET_READ_ONLY: &str = "target-read-only";
pub(crate) const UPLOAD_LOST: &str = "upload-lost";
pub(crate) const URL_WITH_CREDENTIALS: &str = "url-with-credentials";
pub(crate) const WRITE_FAILED_BEFORE: &str = "write-failed-before";
