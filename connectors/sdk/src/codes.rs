//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_model::codes::*;

/// The target's ledger has an unsupported version. Use the release that wrote it. (corrupt)
pub(crate) const LEDGER_VERSION: &str = "ledger-version";
/// The identity provider gave no access token. Check the `oauth` settings. (input)
pub(crate) const OAUTH_REFUSED: &str = "oauth-refused";
/// The identity provider is unavailable. Check it, `oauth.tokenUrl` and `oauth.caCert`. (unavailable)
pub(crate) const OAUTH_UNAVAILABLE: &str = "oauth-unavailable";
/// The sink cannot write to standard output. Keep the pipe open, or write to a file. (failed)
pub(crate) const OUTPUT_CLOSED: &str = "output-closed";
/// The row cannot be a message of this queue, or a message's id, time or headers cannot be used. (row)
pub(crate) const QUEUE_MESSAGE: &str = "queue-message";
/// A queue source needs state that the cluster's older processes cannot read. Finish the upgrade. (input)
pub(crate) const QUEUE_UPGRADE: &str = "queue-upgrade";
/// Rows of separate tables lack a required column, repeat a column name, or cannot be converted. (input, failed, row)
pub(crate) const TABLE_ROWS: &str = "table-rows";
/// A value does not fit its column's type. List the column in the source's `stringColumns`. (row)
pub(crate) const TABLE_VALUE: &str = "table-value";
/// No certificate can be read. Name a readable PEM file. (input)
pub(crate) const TLS_CERT_UNUSABLE: &str = "tls-cert-unusable";
/// `tls.key` is not an unencrypted PEM key that matches `tls.cert`. (input)
pub(crate) const TLS_KEY_UNUSABLE: &str = "tls-key-unusable";
