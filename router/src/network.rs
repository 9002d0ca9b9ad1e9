//! This router's listeners and outgoing connections, using the net crate's TLS, tokens and limits.

use std::sync::Arc;

use conveyor_model::Result;
use conveyor_net::{Dialer, Guard, RELOAD_PERIOD, Reload, Role, Tls, Tokens};
use tokio_util::sync::CancellationToken;

use crate::config::{Config, HttpSettings};

/// Identity and guards of this process.
#[derive(Clone)]
pub(crate) struct Net {
    pub(crate) tls: Option<Arc<Tls>>,
    /// The HTTP port's own certificate.
    pub(crate) http_tls: Option<Arc<Tls>>,
    pub(crate) tokens: Option<Arc<Tokens>>,
    pub(crate) dialer: Dialer,
    pub(crate) guard: Guard,
}

impl Net {
    /// Reads certificates and tokens.
    /// Fails if a file is missing or malformed, or the certificate is another process's.
    pub(crate) fn load(config: &Config, http: &HttpSettings) -> Result<Self> {
        let tls = config.tls.as_ref().map(|t| Tls::load(t).map(Arc::new)).transpose()?;
        if let Some(tls) = &tls {
            tls.belongs_to(Role::Router, &config.node.to_string())?;
        }
        let tokens = config.tokens.as_ref().map(|path| Tokens::load(path).map(Arc::new)).transpose()?;
        let guard = Guard::new(tls.is_some(), tokens.clone());
        Ok(Self { dialer: Dialer::new(tls.clone()), guard, tls, http_tls: http.tls()?, tokens })
    }

    /// Follows changes of the files until the process ends.
    pub(crate) async fn watch(self, stop: CancellationToken) {
        let mut all: Vec<Arc<dyn Reload>> = Vec::new();
        all.extend(self.tls.map(|t| t as Arc<dyn Reload>));
        all.extend(self.http_tls.map(|t| t as Arc<dyn Reload>));
        all.extend(self.tokens.map(|t| t as Arc<dyn Reload>));
        if !all.is_empty() {
            conveyor_net::watch(all, RELOAD_PERIOD, stop).await;
        }
    }
}
