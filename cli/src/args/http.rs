//! Settings of the HTTP port for browsers and proxies.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use clap::Args as ClapArgs;
use conveyor_model::{Error, Result};
use conveyor_router::HttpSettings;
use conveyor_router::rest::PathPrefix;

use crate::codes;

/// The path prefix and the certificate of the HTTP port.
#[derive(Debug, Clone, Default, ClapArgs)]
pub(crate) struct HttpArgs {
    /// Also serves the dashboard and the APIs under this path, for a proxy that does not remove it.
    #[arg(long, env = "HTTP_PATH_PREFIX", value_name = "PATH")]
    pub http_path_prefix: Option<PathPrefix>,
    /// Certificate of the HTTP port, from any CA, PEM. Defaults to `--tls-cert`.
    #[arg(long, env = "HTTP_TLS_CERT", value_name = "FILE")]
    pub http_tls_cert: Option<PathBuf>,
    /// Private key of the HTTP port's certificate, PEM.
    #[arg(long, env = "HTTP_TLS_KEY", value_name = "FILE")]
    pub http_tls_key: Option<PathBuf>,
}

impl HttpArgs {
    /// The settings.
    ///
    /// # Errors
    /// `tls-incomplete` if only one of certificate and key is given.
    pub(crate) fn settings(&self) -> Result<HttpSettings> {
        if self.http_tls_cert.is_some() != self.http_tls_key.is_some() {
            return Err(Error::bad_input(
                codes::TLS_INCOMPLETE,
                "the HTTP port needs a certificate and its key",
            )
            .help("give both --http-tls-cert and --http-tls-key, or neither"));
        }
        let mut settings = HttpSettings::default();
        settings.prefix = self.http_path_prefix.clone().unwrap_or_default();
        settings.certificate = self.http_tls_cert.clone().zip(self.http_tls_key.clone());
        Ok(settings)
    }
}

/// The address of `--dashboard`. A port alone is on loopback.
pub(super) fn parse_dashboard(text: &str) -> Result<SocketAddr, &'static str> {
    let port = text.trim_start_matches("localhost").trim_start_matches(':').parse::<u16>();
    let address = port.map(|port| (Ipv4Addr::LOCALHOST, port).into()).or_else(|_| text.parse());
    address
        .map_err(|_| "not a port or IP:PORT; if it is the manifest, put it first: `run MANIFEST --dashboard`")
}
