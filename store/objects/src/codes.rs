//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_model::codes::*;

/// The AWS profile has no access key. For a login profile, export its credentials first. (input)
pub(crate) const AWS_PROFILE: &str = "aws-profile";
/// The `caCert` file has no usable PEM certificate. (input)
pub(crate) const CA_CERT_UNUSABLE: &str = "ca-cert-unusable";
/// The store has not finished copying an object. Start again; the original is kept. (unavailable)
pub(crate) const COPY_UNFINISHED: &str = "copy-unfinished";
/// A local file cannot be read or written. Check the disk and `ulimit -n`. (failed)
pub(crate) const IO_FAILED: &str = "io-failed";
/// The connection would be unencrypted. Use HTTPS, or set `allowHttp: true`. (input)
pub(crate) const PLAIN_HTTP: &str = "plain-http";
/// The URL scheme is unknown. Use a local path, `file`, `s3`, `gs`, `az` or `https`. (input)
pub(crate) const SCHEME_UNKNOWN: &str = "scheme-unknown";
/// A secret's environment variable or folder is not set. In a cluster, all routers and sidecars need it. (input)
pub(crate) const SECRET_MISSING: &str = "secret-missing";
/// An object store's secret is not UTF-8 text. (input)
pub(crate) const SECRET_NOT_TEXT: &str = "secret-not-text";
/// The secret file exceeds the size limit. (input)
pub(crate) const SECRET_TOO_LONG: &str = "secret-too-long";
/// The secret file cannot be read. (input)
pub(crate) const SECRET_UNREADABLE: &str = "secret-unreadable";
/// The store refuses to create an object that other processes are also writing. (unavailable)
pub(crate) const STORE_CONFLICT: &str = "store-conflict";
/// There are no credentials for the object store. (input, unavailable)
pub(crate) const STORE_CREDENTIALS: &str = "store-credentials";
/// The object store denies access. Check the credentials and their permissions. (input)
pub(crate) const STORE_DENIED: &str = "store-denied";
/// The server lacks a required operation, such as `Range` requests. (input)
pub(crate) const STORE_NOT_ABLE: &str = "store-not-able";
/// The object store refuses the request. Check the path, `endpoint` and `region`. (input)
pub(crate) const STORE_REFUSED: &str = "store-refused";
/// The object store's settings are unusable. Check `endpoint`, `region` and the credentials. (input)
pub(crate) const STORE_SETTINGS: &str = "store-settings";
/// The object store does not respond correctly. Check `endpoint`. (unavailable)
pub(crate) const STORE_UNAVAILABLE: &str = "store-unavailable";
/// The server's certificate is not trusted. Give its CA in `caCert` or `SSL_CERT_FILE`. (input)
pub(crate) const STORE_UNTRUSTED: &str = "store-untrusted";
/// The store's location is neither a directory nor a usable `s3`, `gs` or `az` URL. (input)
pub(crate) const STORE_URL: &str = "store-url";
/// Files on a plain HTTP server can only be read. Write to a folder or object store. (input)
pub(crate) const TARGET_READ_ONLY: &str = "target-read-only";
/// The store has no record of a started upload. Start again. (unavailable)
pub(crate) const UPLOAD_LOST: &str = "upload-lost";
/// The URL contains a user name or password. Use `accessKeyId` and `secretAccessKey` instead. (input)
pub(crate) const URL_WITH_CREDENTIALS: &str = "url-with-credentials";
/// An earlier write to this file failed. (failed)
pub(crate) const WRITE_FAILED_BEFORE: &str = "write-failed-before";
/// SQS refused a request. Check the queue's URL, the credentials and their permissions. (input)
pub(crate) const SQS_REFUSED: &str = "sqs-refused";
/// SQS cannot be reached, or is throttling requests. (unavailable)
pub(crate) const SQS_UNAVAILABLE: &str = "sqs-unavailable";
