//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_model::codes::*;

/// The CA's certificate or key cannot be used. (input)
pub(crate) const CERTS_BAD_CA: &str = "certs-bad-ca";
/// The file exists. Use `--renew` to keep the CA, or `--force` to start over. (input)
pub(crate) const CERTS_EXIST: &str = "certs-exist";
/// A certificate's host is neither a host name nor an address. (input)
pub(crate) const CERTS_HOST: &str = "certs-host";
/// A certificate cannot be created. (failed)
pub(crate) const CERTS_MAKE: &str = "certs-make";
/// Too many certificates were requested. (input)
pub(crate) const CERTS_MANY: &str = "certs-many";
/// A certificate's name must be unique, not `ca`, and without a leading dot. (input)
pub(crate) const CERTS_NAME: &str = "certs-name";
/// There is no CA to renew with. Leave out `--renew`. (input)
pub(crate) const CERTS_NO_CA: &str = "certs-no-ca";
/// The system's random number generator failed. (failed)
pub(crate) const CERTS_RANDOM: &str = "certs-random";
/// An output file of `conveyorctl certs` cannot be written. (input)
pub(crate) const CERTS_WRITE: &str = "certs-write";
/// The certificate names another process. Use this one's own, or a pool certificate. (input)
pub(crate) const IDENTITY_MISMATCH: &str = "identity-mismatch";
/// The listener has no address. (failed)
pub(crate) const LISTEN_ADDRESS: &str = "listen-address";
/// Other machines could reach an unprotected port. Use 127.0.0.1, add TLS and tokens, or pass `--insecure`. (input)
pub(crate) const LISTEN_EXPOSED: &str = "listen-exposed";
/// A host name or address is invalid. Write `host:port`. (input)
pub(crate) const PEER_ADDRESS: &str = "peer-address";
/// A process's certificate or its names cannot be read. (input)
pub(crate) const PEER_CERTIFICATE: &str = "peer-certificate";
/// The name is not valid for a router, sidecar or client. (input)
pub(crate) const PEER_NAME: &str = "peer-name";
/// The certificate is missing or names no Conveyor process. Create one with `conveyorctl certs`. (input)
pub(crate) const PEER_NAMELESS: &str = "peer-nameless";
/// The certificate names several processes. Give each its own. (input)
pub(crate) const PEER_NAMES: &str = "peer-names";
/// An unexpected process answers at this address. Check the address and its certificate. (input)
pub(crate) const PEER_OTHER: &str = "peer-other";
/// The CA certificate cannot be used. (input)
pub(crate) const TLS_CA: &str = "tls-ca";
/// The file has no readable PEM certificate. (input)
pub(crate) const TLS_CERTIFICATE: &str = "tls-certificate";
/// The certificate has expired or is not yet valid. Renew it, or check the clock. (input)
pub(crate) const TLS_EXPIRED: &str = "tls-expired";
/// A certificate or key file is unreadable or too large. (input)
pub(crate) const TLS_FILE: &str = "tls-file";
/// The file has no supported private key. Use ECDSA, Ed25519 or RSA, without a passphrase. (input)
pub(crate) const TLS_KEY: &str = "tls-key";
/// The private key does not match the certificate. (input)
pub(crate) const TLS_KEY_MISMATCH: &str = "tls-key-mismatch";
/// Listening with TLS needs a certificate and key. (input)
pub(crate) const TLS_NO_IDENTITY: &str = "tls-no-identity";
/// The new certificate names another process. Restart to change the name. (input)
pub(crate) const TLS_OTHER_NAME: &str = "tls-other-name";
/// TLS 1.3 cannot be set up. (failed)
pub(crate) const TLS_UNUSABLE: &str = "tls-unusable";
/// The tokens file is unreadable, too large or malformed. A line is `role name sha256`. (input)
pub(crate) const TOKENS_FILE: &str = "tokens-file";
