//! TLS for connections to other systems: certificate settings, their files, and clients that use them.

use std::sync::Arc;

use conveyor_model::secret::{SecretRef, Secrets as _};
use conveyor_model::{Error, Result};
use conveyor_objects::EnvSecrets;
use rustls::client::WantsClientCert;
use rustls::crypto::CryptoProvider;
use rustls::{ClientConfig, ConfigBuilder, RootCertStore};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

use crate::codes;
use crate::settings::Settings;

/// A certificate with its chain, and its private key.
pub type Identity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

/// The trusted CAs and the identity of one side of a connection. Every call reads the files again, so that renewed certificates are used.
#[derive(Debug, Clone, Default, PartialEq, Eq, Settings)]
pub struct Tls {
    /// PEM file of the CA certificates to trust. They replace the system's.
    #[setting(kind = Path)]
    pub ca_cert: Option<String>,
    /// PEM file of the certificate and chain that Conveyor presents.
    #[setting(kind = Path)]
    pub cert: Option<String>,
    /// The private key of `cert`, in PEM format and not encrypted.
    pub key: Option<SecretRef>,
}

impl Tls {
    /// The CAs in `caCert`, or else the system's, of which there may be none.
    ///
    /// # Errors
    /// `BadInput` if the file cannot be used.
    pub fn roots(&self) -> Result<RootCertStore> {
        let mut roots = RootCertStore::empty();
        let Some(path) = &self.ca_cert else {
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
            return Ok(roots);
        };
        for certificate in certificates(path)? {
            roots.add(certificate).map_err(|e| unusable(path).because(e))?;
        }
        Ok(roots)
    }

    /// Its own certificate and key, if it has them.
    ///
    /// # Errors
    /// `BadInput` if only one of the two is given, or one cannot be used.
    pub fn identity(&self) -> Result<Option<Identity>> {
        let (cert, key) = match (&self.cert, &self.key) {
            (None, None) => return Ok(None),
            (Some(cert), Some(key)) => (cert, key),
            _ => {
                return Err(Error::bad_input(
                    codes::TLS_INCOMPLETE,
                    "`tls` has only one of `cert` and `key`",
                )
                .help("give both, or neither"));
            }
        };
        // The parser's own error may quote a line of the key.
        let key = PrivateKeyDer::from_pem_slice(&EnvSecrets.resolve(key)?).map_err(|_| {
            Error::bad_input(codes::TLS_KEY_UNUSABLE, "the secret of `tls.key` contains no private key")
                .help("give the key in PEM form, without a password")
        })?;
        Ok(Some((certificates(cert)?, key)))
    }

    /// A client that checks the server's certificate and name.
    ///
    /// # Errors
    /// As for [`Tls::roots`] and [`Tls::identity`].
    pub fn client_config(&self) -> Result<ClientConfig> {
        self.identified(client_builder().with_root_certificates(self.roots()?))
    }

    /// Completes a client config that already has a server verifier, adding the client certificate if any.
    ///
    /// # Errors
    /// As for [`Tls::identity`].
    pub(crate) fn identified(
        &self,
        builder: ConfigBuilder<ClientConfig, WantsClientCert>,
    ) -> Result<ClientConfig> {
        match self.identity()? {
            Some((chain, key)) => builder.with_client_auth_cert(chain, key).map_err(key_mismatch),
            None => Ok(builder.with_no_client_auth()),
        }
    }

    /// An HTTP client for the server of `url`. It follows no redirects, which could leak credentials, and
    /// uses the environment's proxy unless the server is local. The caller sets the request timeout.
    ///
    /// # Errors
    /// As for [`Tls::client_config`].
    #[cfg(feature = "http-client")]
    pub fn http_client(&self, url: &reqwest::Url) -> Result<reqwest::ClientBuilder> {
        let config = if url.scheme() == "https" {
            self.client_config()?
        } else {
            client_builder().with_root_certificates(RootCertStore::empty()).with_no_client_auth()
        };
        let builder = reqwest::Client::builder()
            .use_preconfigured_tls(config)
            .redirect(reqwest::redirect::Policy::none())
            .connect_timeout(std::time::Duration::from_secs(10))
            .user_agent(concat!("conveyor/", env!("CARGO_PKG_VERSION")));
        Ok(if is_loopback(url) { builder.no_proxy() } else { builder })
    }
}

/// The crypto provider for all connections.
#[allow(
    deprecated,
    reason = "ring has no post-quantum key exchange, but the HTTP and queue clients already link it"
)]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// A TLS 1.2 and 1.3 client builder that still needs a server verifier.
pub(crate) fn client_builder() -> ConfigBuilder<ClientConfig, rustls::WantsVerifier> {
    ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("ring has cipher suites for the default versions")
}

/// The error for a key that does not match its certificate.
pub fn key_mismatch(cause: rustls::Error) -> Error {
    Error::bad_input(codes::TLS_KEY_UNUSABLE, "`tls.key` cannot be used with `tls.cert`")
        .because(cause)
        .help("give the key that the certificate was made for")
}

/// Whether the server of a URL is on this machine.
#[cfg(feature = "http-client")]
pub fn is_loopback(url: &reqwest::Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse().is_ok_and(|ip: std::net::IpAddr| ip.is_loopback())
}

/// Parses the setting `url`. `schemes` has the plain scheme, then the one with TLS.
///
/// # Errors
/// If it contains a login, or if `needs_tls` and it leads to another machine without TLS.
#[cfg(feature = "http-client")]
pub fn server_url(text: &str, schemes @ [plain, secure]: [&str; 2], needs_tls: bool) -> Result<reqwest::Url> {
    use crate::settings::invalid;
    let url = reqwest::Url::parse(text).ok().filter(|url| schemes.contains(&url.scheme()) && url.has_host());
    let url = url.ok_or_else(|| {
        invalid("`url` is not a server's URL")
            .help(format!("write `{secure}://HOST:PORT` or `{plain}://HOST:PORT`"))
    })?;
    if url.password().is_some()
        || !url.username().is_empty()
        || url.query_pairs().any(|(name, _)| name == "password")
    {
        return Err(
            invalid("`url` contains a login").help("move it to `user` and `password: {secret: {env: NAME}}`")
        );
    }
    if needs_tls && url.scheme() == plain && !is_loopback(&url) {
        return Err(invalid("credentials would be sent to another machine without TLS")
            .help(format!("use `{secure}://`, or set `insecure: true`")));
    }
    Ok(url)
}

fn certificates(path: &str) -> Result<Vec<CertificateDer<'static>>> {
    let pem = std::fs::read(path).map_err(|e| unusable(path).because(e))?;
    let all = CertificateDer::pem_slice_iter(&pem).collect::<Result<Vec<_>, _>>();
    all.ok().filter(|all| !all.is_empty()).ok_or_else(|| unusable(path))
}

fn unusable(path: &str) -> Error {
    Error::bad_input(codes::TLS_CERT_UNUSABLE, format!("no certificate can be read from `{path}`"))
        .help("name a file of PEM certificates that the process may read")
}
