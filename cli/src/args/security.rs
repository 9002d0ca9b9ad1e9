//! Certificates on the command line.

use std::path::PathBuf;

use clap::Args as ClapArgs;
use conveyor_model::{Error, Result};
use conveyor_net::TlsSettings;

use crate::codes;

/// A process's TLS identity and trusted CAs: give all three or none. `conveyorctl certs` creates them.
#[derive(Debug, Clone, Default, ClapArgs)]
pub(crate) struct TlsArgs {
    /// Trusted CA certificates, PEM.
    #[arg(long, env = "TLS_CA", value_name = "FILE")]
    pub tls_ca: Option<PathBuf>,
    /// This process's certificate, PEM.
    #[arg(long, env = "TLS_CERT", value_name = "FILE")]
    pub tls_cert: Option<PathBuf>,
    /// The certificate's private key, PEM.
    #[arg(long, env = "TLS_KEY", value_name = "FILE")]
    pub tls_key: Option<PathBuf>,
}

impl TlsArgs {
    /// The settings, if there are any.
    ///
    /// # Errors
    /// `tls-incomplete` if only some are given, from whatever source. That must not silently disable TLS.
    pub(crate) fn settings(&self) -> Result<Option<TlsSettings>> {
        match (&self.tls_ca, &self.tls_cert, &self.tls_key) {
            (None, None, None) => Ok(None),
            (Some(ca), Some(cert), Some(key)) => {
                Ok(Some(TlsSettings { ca: ca.clone(), cert: cert.clone(), key: key.clone() }))
            }
            _ => Err(Error::bad_input(
                codes::TLS_INCOMPLETE,
                "TLS requires a CA certificate, a certificate and a key",
            )
            .help("give all of --tls-ca, --tls-cert and --tls-key, or none of them")),
        }
    }
}
