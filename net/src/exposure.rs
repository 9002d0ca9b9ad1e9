//! Refuses to open an unauthenticated port to the network.

use std::net::SocketAddr;

use conveyor_model::{Error, Result};

use crate::codes;
use crate::listener::Callers;

/// A listening port and its protection.
#[derive(Debug, Clone, Copy)]
pub struct Exposure<'a> {
    /// The service's display name: `REST`, `the metrics`.
    pub what: &'a str,
    /// The address to bind.
    pub address: SocketAddr,
    /// The expected clients.
    pub callers: Callers,
    /// Whether token authentication is configured.
    pub tokens: bool,
    /// Whether the settings say `insecure`.
    pub insecure: bool,
}

/// Loopback is always allowed. Any other address requires TLS and, unless every client has a certificate,
/// tokens; or an explicit `insecure` setting.
///
/// # Errors
/// `BadInput` (`listen-exposed`) otherwise.
pub fn check_exposure(exposure: &Exposure<'_>, tls: bool) -> Result<()> {
    let Exposure { what, address, callers, tokens, insecure } = *exposure;
    let known = tokens || callers == Callers::Peers;
    let lacks = match (tls, known) {
        (true, true) => return Ok(()),
        (false, true) => "TLS",
        (true, false) => "tokens",
        (false, false) => "TLS and tokens",
    };
    if address.ip().to_canonical().is_loopback() {
        return Ok(());
    }
    let sentence = format!("{what} at {address} is reachable from other machines, without {lacks}");
    if insecure {
        tracing::warn!("{sentence}: allowed by `insecure`");
        return Ok(());
    }
    Err(Error::bad_input(codes::LISTEN_EXPOSED, sentence).help(format!(
        "listen on 127.0.0.1, or give it {lacks} (`conveyorctl certs` creates both), or pass --insecure"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exposure(address: &str, callers: Callers, tokens: bool, insecure: bool) -> Exposure<'static> {
        Exposure { what: "REST", address: address.parse().unwrap(), callers, tokens, insecure }
    }

    #[test]
    fn loopback_is_open() {
        for address in ["127.0.0.1:1", "127.9.9.9:1", "[::1]:1", "[::ffff:127.0.0.1]:1"] {
            check_exposure(&exposure(address, Callers::Rest, false, false), false).unwrap();
        }
    }

    #[test]
    fn other_addresses_need_tls_and_tokens() {
        for address in ["0.0.0.0:1", "[::]:1", "10.0.0.1:1", "[::ffff:10.0.0.1]:1", "[fe80::1]:1"] {
            for (tls, tokens, lacks) in [
                (false, false, "without TLS and tokens"),
                (false, true, "without TLS"),
                (true, false, "without tokens"),
            ] {
                for callers in [Callers::Rest, Callers::Grpc] {
                    let error = check_exposure(&exposure(address, callers, tokens, false), tls).unwrap_err();
                    assert_eq!(error.code(), "listen-exposed");
                    assert!(error.message().ends_with(lacks), "{error}");
                    assert!(error.help_text().unwrap().contains("--insecure"));
                    check_exposure(&exposure(address, callers, tokens, true), tls).unwrap();
                }
            }
            check_exposure(&exposure(address, Callers::Rest, true, false), true).unwrap();
            check_exposure(&exposure(address, Callers::Peers, false, false), true).unwrap();
            assert!(check_exposure(&exposure(address, Callers::Peers, true, false), false).is_err());
        }
    }
}
