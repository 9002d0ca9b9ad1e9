//! Reads and validates certificate and key files. Errors name the file.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use conveyor_model::{Error, Result};
use rustls::crypto::CryptoProvider;
use rustls::sign::CertifiedKey;
use rustls::{InconsistentKeys, RootCertStore};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use sha2::{Digest, Sha256};

use crate::codes;
use crate::limits::MAX_IDENTITY_FILE;
use crate::peer::PeerName;

/// The error code for a certificate outside its validity period.
pub(crate) const OUTSIDE_VALIDITY: &str = codes::TLS_EXPIRED;

/// The PEM files with a process's identity and its trusted CAs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsSettings {
    /// The trusted CA certificates; two during a CA rotation.
    pub ca: PathBuf,
    /// This process's certificate, followed by any intermediates.
    pub cert: PathBuf,
    /// The private key of the certificate.
    pub key: PathBuf,
}

/// The unparsed file contents.
pub(crate) struct Files {
    ca: Vec<u8>,
    identity: Option<(Vec<u8>, Vec<u8>)>,
}

/// Where the files are; a client may go without an identity.
#[derive(Debug, Clone)]
pub(crate) struct Paths {
    /// `None` outside the cluster's CA: a client trusts the system's CAs, and a server's certificate names no process.
    pub(crate) ca: Option<PathBuf>,
    pub(crate) identity: Option<(PathBuf, PathBuf)>,
}

/// The parsed file contents.
pub(crate) struct Material {
    pub(crate) roots: Arc<RootCertStore>,
    /// Whether the roots were given, and are not the system's.
    pub(crate) has_ca: bool,
    pub(crate) identity: Option<Identity>,
    /// When this process's certificate or the newest CA expires, in seconds since 1970.
    pub(crate) expiry: Option<i64>,
}

/// This process's identity.
pub(crate) struct Identity {
    pub(crate) name: Option<PeerName>,
    pub(crate) key: Arc<CertifiedKey>,
}

/// The crypto provider, set explicitly because the process-wide default depends on initialization order.
#[allow(
    deprecated,
    reason = "ring has no post-quantum key exchange, but the HTTP and queue clients already link it"
)]
pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

impl Files {
    pub(crate) fn read(paths: &Paths) -> Result<Self> {
        let identity = match &paths.identity {
            Some((cert, key)) => Some((read(cert, "certificate")?, read(key, "private key")?)),
            None => None,
        };
        let ca = paths.ca.as_ref().map(|ca| read(ca, "CA certificate")).transpose()?;
        Ok(Self { ca: ca.unwrap_or_default(), identity })
    }

    /// Changes when any of the files does.
    pub(crate) fn fingerprint(&self) -> [u8; 32] {
        let mut hash = Sha256::new();
        let (cert, key) = self.identity.as_ref().map_or((&[][..], &[][..]), |(c, k)| (c, k));
        for part in [&self.ca[..], cert, key] {
            hash.update((part.len() as u64).to_le_bytes());
            hash.update(part);
        }
        hash.finalize().into()
    }
}

impl Material {
    /// Parses certificates and key, and checks that they match and are valid at `now` (Unix seconds).
    ///
    /// # Errors
    /// `BadInput`, with the code [`OUTSIDE_VALIDITY`] if the same files could be valid at another time.
    pub(crate) fn parse(files: &Files, paths: &Paths, now: i64) -> Result<Self> {
        let roots = Arc::new(match (&paths.ca, &paths.identity) {
            (Some(ca), _) => roots(&files.ca, ca)?,
            (None, Some(_)) => RootCertStore::empty(),
            (None, None) => system_roots(),
        });
        let identity = match (&files.identity, &paths.identity) {
            (Some((cert, key)), Some((cert_path, key_path))) => {
                Some(Identity::parse(cert, cert_path, key, key_path, paths.ca.is_some(), now)?)
            }
            _ => None,
        };
        let ca = CertificateDer::pem_slice_iter(&files.ca).filter_map(|ca| expiry(&ca.ok()?)).max();
        let own = identity.as_ref().and_then(|own| expiry(&own.key.cert[0]));
        Ok(Self { roots, has_ca: paths.ca.is_some(), identity, expiry: own.into_iter().chain(ca).min() })
    }

    /// CA certificates that come from no file, and no identity.
    pub(crate) fn of_ca(pem: &str) -> Result<Self> {
        let roots = Arc::new(roots(pem.as_bytes(), Path::new("the given CA"))?);
        Ok(Self { roots, has_ca: true, identity: None, expiry: None })
    }
}

impl Identity {
    fn parse(
        cert: &[u8],
        cert_path: &Path,
        key: &[u8],
        key_path: &Path,
        is_process: bool,
        now: i64,
    ) -> Result<Self> {
        let chain = certificates(cert, cert_path)?;
        let leaf = &chain[0];
        let name = is_process.then(|| PeerName::of_certificate(leaf)).transpose();
        let name = name.map_err(|e| e.in_split(cert_path.display()))?;
        let key = PrivateKeyDer::from_pem_slice(key).map_err(|e| {
            wrong(key_path, codes::TLS_KEY, "there is no private key in the file")
                // The cause names the kind of mistake, never the key's bytes.
                .because(e)
                .help("it must have a PEM section `PRIVATE KEY`")
        })?;
        let signer = provider().key_provider.load_private_key(key).map_err(|_| {
            wrong(key_path, codes::TLS_KEY, "the private key is of a kind that is not supported")
                .help("use ECDSA P-256 or P-384, Ed25519 or RSA, in PKCS #8, without a passphrase")
        })?;
        let key = CertifiedKey::new(chain, signer);
        match key.keys_match() {
            Ok(()) | Err(rustls::Error::InconsistentKeys(InconsistentKeys::Unknown)) => {}
            Err(_) => {
                return Err(wrong(
                    key_path,
                    codes::TLS_KEY_MISMATCH,
                    "the private key does not match the certificate",
                )
                .help(format!("use the key that was created together with {}", cert_path.display())));
            }
        }
        // Checked last, so that this error implies that everything else is valid.
        check_dates(&key.cert[0], cert_path, now)?;
        Ok(Self { name, key: Arc::new(key) })
    }
}

fn roots(pem: &[u8], path: &Path) -> Result<RootCertStore> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(pem, path)? {
        roots
            .add(certificate)
            .map_err(|e| wrong(path, codes::TLS_CA, "the CA certificate cannot be used").because(e))?;
    }
    Ok(roots)
}

/// The system's CAs, as far as they can be read.
fn system_roots() -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    roots
}

/// All certificates of a file; at least one.
fn certificates(pem: &[u8], path: &Path) -> Result<Vec<CertificateDer<'static>>> {
    let all: Vec<_> = CertificateDer::pem_slice_iter(pem)
        .collect::<Result<_, _>>()
        .map_err(|e| wrong(path, codes::TLS_CERTIFICATE, "the file is not PEM").because(e))?;
    if all.is_empty() {
        return Err(wrong(path, codes::TLS_CERTIFICATE, "there is no certificate in the file")
            .help("it must have a PEM section `CERTIFICATE`"));
    }
    Ok(all)
}

fn expiry(certificate: &CertificateDer<'_>) -> Option<i64> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    Some(parsed.validity().not_after.timestamp())
}

fn check_dates(leaf: &CertificateDer<'_>, path: &Path, now: i64) -> Result<()> {
    let (_, parsed) = x509_parser::parse_x509_certificate(leaf)
        .map_err(|e| wrong(path, codes::TLS_CERTIFICATE, "the certificate cannot be read").because(e))?;
    let dates = parsed.validity();
    if (dates.not_before.timestamp()..=dates.not_after.timestamp()).contains(&now) {
        return Ok(());
    }
    let sentence =
        format!("the certificate is valid from {} to {}, not now", dates.not_before, dates.not_after);
    Err(wrong(path, OUTSIDE_VALIDITY, sentence)
        .help("create a new one (`conveyorctl certs --renew`), and check the clock"))
}

fn read(path: &Path, what: &str) -> Result<Vec<u8>> {
    let failed = |e: std::io::Error| {
        wrong(path, codes::TLS_FILE, format!("the {what} cannot be read"))
            .because(e)
            .help("check the path and that this user may read it")
    };
    let length = std::fs::metadata(path).map_err(failed)?.len();
    if length > MAX_IDENTITY_FILE {
        let sentence = format!("the {what} has {length} bytes; the limit is {MAX_IDENTITY_FILE}");
        return Err(wrong(path, codes::TLS_FILE, sentence));
    }
    std::fs::read(path).map_err(failed)
}

fn wrong(path: &Path, code: &'static str, sentence: impl Into<String>) -> Error {
    Error::bad_input(code, sentence).in_split(path.display())
}
