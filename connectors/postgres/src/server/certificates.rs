//! Verifies a server's certificate.
//!
//! rustls decides first. Under a CA that the user names, the certificates that PostgreSQL's manual tells
//! people to make pass too: self-signed ones, those of version 1, and those with only a common name.

use conveyor_connector_sdk::tls::{Tls, provider};
use conveyor_model::Result;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{
    WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature_with_raw_key,
};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use sha2::{Digest as _, Sha256, Sha384, Sha512};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::x509::X509Version;

use super::tls::Check;

/// Maximum number of CAs above a certificate.
const DEPTH: u32 = 6;

#[derive(Debug)]
pub(super) struct Verifier {
    check: Check,
    roots: RootCertStore,
    /// The certificates in the user's file; none if the system's are used.
    named: Vec<CertificateDer<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    pub(super) fn new(check: Check, files: &Tls) -> Result<Self> {
        let roots = if check == Check::Nothing { RootCertStore::empty() } else { files.roots()? };
        // `roots` has reported a file that cannot be read.
        let named =
            files.ca_cert.iter().flat_map(CertificateDer::pem_file_iter).flatten().flatten().collect();
        Ok(Self { check, roots, named, algorithms: provider().signature_verification_algorithms })
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.check == Check::Nothing {
            return Ok(ServerCertVerified::assertion());
        }
        let chain = || Chain::new(certificate, intermediates, &self.named);
        let strict = ParsedCertificate::try_from(certificate).and_then(|parsed| {
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                &self.roots,
                intermediates,
                now,
                self.algorithms.all,
            )
        });
        if let Err(error) = strict {
            chain().ok_or(error.clone())?.verify(now, error)?;
        }
        if self.check == Check::IssuerAndName {
            let strict =
                ParsedCertificate::try_from(certificate).and_then(|parsed| verify_server_name(&parsed, name));
            if strict.is_err() && !chain().is_some_and(|chain| chain.has_name(name)) {
                // The error of rustls would show the host, which may be a secret.
                return Err(CertificateError::NotValidForName.into());
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(old) = parse(certificate).filter(|parsed| parsed.version() == X509Version::V1) else {
            return verify_tls12_signature(message, certificate, signed, &self.algorithms);
        };
        let key: &[u8] = &old.public_key().subject_public_key.data;
        let of_scheme = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        let mut algorithms = of_scheme.flat_map(|(_, algorithms)| algorithms.iter());
        match algorithms.any(|algorithm| algorithm.verify_signature(key, message, signed.signature()).is_ok())
        {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => Err(CertificateError::BadSignature.into()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let parsed = parse(certificate).ok_or(CertificateError::BadEncoding)?;
        let key = SubjectPublicKeyInfoDer::from(parsed.public_key().raw);
        verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// The certificates of a server and of the user's file.
struct Chain<'a> {
    leaf: X509Certificate<'a>,
    sent: Vec<X509Certificate<'a>>,
    named: Vec<X509Certificate<'a>>,
}

impl<'a> Chain<'a> {
    /// `None` if only rustls may decide: the user names no CA, or one has name constraints.
    fn new(
        leaf: &'a CertificateDer<'_>,
        sent: &'a [CertificateDer<'_>],
        named: &'a [CertificateDer<'_>],
    ) -> Option<Self> {
        let chain = Self {
            leaf: parse(leaf)?,
            sent: sent.iter().map(|one| parse(one)).collect::<Option<_>>()?,
            named: named.iter().map(|one| parse(one)).collect::<Option<_>>()?,
        };
        let free =
            chain.sent.iter().chain(&chain.named).all(|one| matches!(one.name_constraints(), Ok(None)));
        (free && !named.is_empty()).then_some(chain)
    }

    /// Whether a certificate that rustls has refused with `strict` is in the file, or is signed by one in it.
    fn verify(&self, now: UnixTime, strict: Error) -> Result<(), Error> {
        let is_named = self.named.iter().any(|one| one.as_raw() == self.leaf.as_raw());
        let is_unusual = is_named || self.leaf.version() == X509Version::V1 || self.leaf.is_ca();
        if !is_unusual || !is_for_servers(&self.leaf) {
            return Err(strict);
        }
        if !is_current(&self.leaf, now) {
            return Err(CertificateError::Expired.into());
        }
        let mut below = &self.leaf;
        for depth in 0..DEPTH {
            let signs =
                |issuer: &X509Certificate<'_>| is_current(issuer, now) && has_signed(issuer, below, depth);
            let is_root = |one: &X509Certificate<'_>| one.is_ca() || one.version() == X509Version::V1;
            if is_named || self.named.iter().any(|root| is_root(root) && signs(root)) {
                return Ok(());
            }
            let Some(issuer) = self.sent.iter().find(|issuer| issuer.is_ca() && signs(issuer)) else { break };
            below = issuer;
        }
        Err(CertificateError::UnknownIssuer.into())
    }

    /// libpq's rule: the common name counts if no alternative name has the host's type, and an address
    /// may be written as a DNS name.
    fn has_name(&self, name: &ServerName<'_>) -> bool {
        let Ok(extension) = self.leaf.subject_alternative_name() else { return false };
        let (host, is_address) = (name.to_str(), matches!(name, ServerName::IpAddress(_)));
        let mut common = self.leaf.subject().iter_common_name().next().and_then(|name| name.as_str().ok());
        let matches = |pattern: &str| match pattern.strip_prefix("*.").zip(host.split_once('.')) {
            Some((domain, (_, rest))) => !is_address && domain.eq_ignore_ascii_case(rest),
            None => pattern.eq_ignore_ascii_case(&host),
        };
        for alternative in extension.iter().flat_map(|extension| &extension.value.general_names) {
            match alternative {
                GeneralName::DNSName(pattern) if matches(pattern) => return true,
                GeneralName::DNSName(_) if !is_address => common = None,
                GeneralName::IPAddress(_) if is_address => common = None,
                _ => {}
            }
        }
        common.is_some_and(matches)
    }
}

fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    x509_parser::parse_x509_certificate(der).ok().map(|(_, certificate)| certificate)
}

fn is_current(certificate: &X509Certificate<'_>, now: UnixTime) -> bool {
    let validity = certificate.validity();
    (validity.not_before.timestamp()..=validity.not_after.timestamp()).contains(&(now.as_secs() as i64))
}

/// Whether no extension forbids its use for a server, or is critical and not checked here.
fn is_for_servers(certificate: &X509Certificate<'_>) -> bool {
    certificate.extensions().iter().all(|extension| match extension.parsed_extension() {
        ParsedExtension::ExtendedKeyUsage(usage) => usage.server_auth,
        ParsedExtension::BasicConstraints(_)
        | ParsedExtension::KeyUsage(_)
        | ParsedExtension::SubjectAlternativeName(_) => true,
        _ => !extension.critical,
    })
}

/// `depth` counts the CAs below the issuer.
fn has_signed(issuer: &X509Certificate<'_>, certificate: &X509Certificate<'_>, depth: u32) -> bool {
    const SHA_1: [&str; 2] = ["1.2.840.113549.1.1.5", "1.3.14.3.2.29"];
    let may_sign = issuer.extensions().iter().all(|extension| match extension.parsed_extension() {
        ParsedExtension::BasicConstraints(limits) => {
            limits.path_len_constraint.is_none_or(|most| depth <= most)
        }
        ParsedExtension::KeyUsage(usage) => usage.key_cert_sign(),
        _ => true,
    });
    may_sign
        && is_for_servers(issuer)
        && issuer.subject().as_raw() == certificate.issuer().as_raw()
        && !SHA_1.contains(&&*certificate.signature_algorithm.algorithm.to_id_string())
        && certificate.verify_signature(Some(issuer.public_key())).is_ok()
}

/// The data of channel binding (RFC 5929): a certificate's hash by the function of its signature, if that is known.
pub(super) fn end_point(certificate: &[u8]) -> Option<Vec<u8>> {
    // RSA first, then ECDSA. SHA-256 stands in for SHA-1.
    match &*parse(certificate)?.signature_algorithm.algorithm.to_id_string() {
        "1.2.840.113549.1.1.5" | "1.2.840.113549.1.1.11" | "1.2.840.10045.4.1" | "1.2.840.10045.4.3.2" => {
            Some(Sha256::digest(certificate).to_vec())
        }
        "1.2.840.113549.1.1.12" | "1.2.840.10045.4.3.3" => Some(Sha384::digest(certificate).to_vec()),
        "1.2.840.113549.1.1.13" | "1.2.840.10045.4.3.4" => Some(Sha512::digest(certificate).to_vec()),
        _ => None,
    }
}
