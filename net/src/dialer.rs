//! Outgoing connections, each using the newest certificate and verifying the peer's identity.

use std::io::ErrorKind;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;

use conveyor_model::{Error, Result};
use hyper_util::rt::TokioIo;
use rustls_pki_types::ServerName;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tonic::transport::{Channel, Endpoint, Uri};
use tower::{Service, service_fn};

use crate::codes;
use crate::connection::{Connection, buffered};
use crate::limits::{self, CONNECT_TIMEOUT};
use crate::peer::{PeerName, Role};
use crate::port::Wire;
use crate::tls::Tls;

/// The required identity of the peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Expect {
    /// Any process with this role, so that a sidecar cannot impersonate a router.
    Role(Role),
    /// This process, or a holder of its role's pool certificate.
    Name(PeerName),
}

/// What a connection carries, which decides its windows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Traffic {
    /// Small messages that must not wait.
    Control,
    /// Rows, under the credits of their edge.
    Data,
}

/// The application protocol, negotiated in the TLS handshake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// HTTP/1.1.
    Http1,
    /// HTTP/2.
    Http2,
}

impl Protocol {
    fn alpn(self) -> &'static [u8] {
        match self {
            Protocol::Http1 => b"http/1.1",
            Protocol::Http2 => b"h2",
        }
    }
}

/// Makes channels to other processes. Cheap to clone.
#[derive(Clone)]
pub struct Dialer {
    tls: Option<Arc<Tls>>,
}

impl Dialer {
    /// Dials with TLS, or plainly without.
    pub fn new(tls: Option<Arc<Tls>>) -> Self {
        Self { tls }
    }

    /// Whether connections are TLS.
    pub fn is_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// A lazy channel to `host:port` that reconnects automatically. Calls fail with `UNAVAILABLE` while it
    /// cannot connect.
    ///
    /// # Errors
    /// `BadInput` if the address is invalid.
    pub fn channel(&self, address: &str, expect: Expect, traffic: Traffic) -> Result<Channel> {
        Ok(endpoint(address, traffic)?.connect_with_connector_lazy(self.connector(expect)))
    }

    /// Like [`Self::channel`], but connects before it returns.
    ///
    /// # Errors
    /// `BadInput` if the address is invalid or the peer is not the expected one; `Unavailable` if it is
    /// unreachable.
    pub async fn connect(&self, address: &str, expect: Expect, traffic: Traffic) -> Result<Channel> {
        let endpoint = endpoint(address, traffic)?;
        endpoint.connect_with_connector(self.connector(expect)).await.map_err(|error| {
            ours(&error).unwrap_or_else(|| {
                let what = format!("{address} cannot be reached");
                Error::unavailable(codes::PEER_UNREACHABLE, what).because(error)
            })
        })
    }

    /// One connection, on which both sides are ready for `protocol`.
    pub async fn dial(&self, address: &str, expect: &Expect, protocol: Protocol) -> Result<Connection> {
        self.dial_uri(&uri(address)?, Some(expect), protocol).await
    }

    /// One HTTP/1.1 connection to a router's HTTP port or to a proxy. Its certificate must name a router, or
    /// else no process and be valid for the host.
    pub async fn dial_http(&self, address: &str) -> Result<Connection> {
        self.dial_uri(&uri(address)?, None, Protocol::Http1).await
    }

    fn connector(
        &self,
        expect: Expect,
    ) -> impl Service<Uri, Response = TokioIo<Connection>, Error = Error, Future: Send> + Send + 'static {
        let dialer = self.clone();
        service_fn(move |uri: Uri| {
            let (dialer, expect) = (dialer.clone(), expect.clone());
            async move { dialer.dial_uri(&uri, Some(&expect), Protocol::Http2).await.map(TokioIo::new) }
        })
    }

    async fn dial_uri(&self, uri: &Uri, expect: Option<&Expect>, protocol: Protocol) -> Result<Connection> {
        let (host, port) = parts(uri)?;
        match timeout(CONNECT_TIMEOUT, self.open(host, port, expect, protocol)).await {
            Ok(done) => done,
            Err(_) => Err(Error::unavailable(
                codes::PEER_UNREACHABLE,
                format!("{host}:{port} did not answer within {CONNECT_TIMEOUT:?}"),
            )),
        }
    }

    async fn open(
        &self,
        host: &str,
        port: u16,
        expect: Option<&Expect>,
        protocol: Protocol,
    ) -> Result<Connection> {
        let unreachable = |e: std::io::Error| {
            Error::unavailable(codes::PEER_UNREACHABLE, format!("{host}:{port} cannot be reached")).because(e)
        };
        let (stream, address) = Wire::connect(host, port).await.map_err(unreachable)?;
        stream.prepare().map_err(unreachable)?;
        match &self.tls {
            None => Ok(Connection::plain(stream, address)),
            Some(tls) => handshake(tls, host, stream, address, expect, protocol).await,
        }
    }
}

/// Performs the TLS handshake and verifies the peer's identity: without `expect`, as [`Dialer::dial_http`] says.
async fn handshake(
    tls: &Tls,
    host: &str,
    stream: Wire,
    address: SocketAddr,
    expect: Option<&Expect>,
    protocol: Protocol,
) -> Result<Connection> {
    let server = ServerName::try_from(host.to_owned()).map_err(|e| {
        Error::bad_input(codes::PEER_ADDRESS, format!("`{host}` is not a host name")).because(e)
    })?;
    let stream = TlsConnector::from(tls.client())
        .with_alpn(vec![protocol.alpn().to_vec()])
        .connect(server, buffered(stream))
        .await
        .map_err(|e| handshake_failed(tls, host, address, e))?;
    let certificate = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
    let Some(certificate) = certificate else {
        return Err(Error::bad_input(codes::PEER_NAMELESS, format!("{address} presented no certificate")));
    };
    let name = match PeerName::of_certificate(certificate) {
        Err(error) if expect.is_none() && error.code() == codes::PEER_NAMELESS => {
            return Ok(Connection::tls(stream.into(), address, None));
        }
        name => name?,
    };
    let expected = match expect.unwrap_or(&Expect::Role(Role::Router)) {
        Expect::Role(role) => (name.role() != *role).then(|| format!("a {role}")),
        Expect::Name(expected) => {
            (!name.covers(expected.role(), expected.id())).then(|| expected.to_string())
        }
    };
    if let Some(expected) = expected {
        return Err(Error::bad_input(codes::PEER_OTHER, format!("{address} is {name}, not {expected}"))
            .help("check the address, and that the process there has its own certificate"));
    }
    Ok(Connection::tls(stream.into(), address, Some(name)))
}

fn handshake_failed(tls: &Tls, host: &str, address: SocketAddr, error: std::io::Error) -> Error {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>());
    if !tls.has_ca() && cause == Some(&rustls::CertificateError::UnknownIssuer.into()) {
        let why =
            format!("TLS requires the cluster's CA certificate: the system does not trust that of {host}");
        return Error::bad_input(codes::NO_AUTHORITY, why).help("give it with --ca or CONVEYOR_CA");
    }
    Error::unavailable(codes::PEER_TLS, format!("TLS handshake with {host} ({address}) failed")).because(error).help(
        "check that both sides have certificates from the same CA, and that they are currently valid; a proxy's \
         must also name the host",
    )
}

fn endpoint(address: &str, traffic: Traffic) -> Result<Endpoint> {
    Ok(limits::endpoint(Endpoint::from(uri(address)?), traffic))
}

/// Checks that a text is `host:port`.
///
/// # Errors
/// `peer-address` if it is not.
pub fn check_address(address: &str) -> Result<()> {
    uri(address).map(drop)
}

/// Whether `host:port` has the host `0.0.0.0` or `[::]`. Dialling that reaches the caller's own machine.
pub fn is_unspecified(address: &str) -> bool {
    address.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_unspecified())
}

/// Whether `host:port` resolves, and only to addresses that this machine does not have. Nothing is sent to them.
pub async fn is_other_machine(address: &str) -> bool {
    let is_foreign = |found: SocketAddr| {
        UdpSocket::bind((found.ip(), 0)).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
    };
    tokio::net::lookup_host(address).await.is_ok_and(|mut all| all.all(is_foreign))
}

/// Converts `host:port` to a URI for tonic. TLS is handled outside tonic, so the scheme is always plain.
fn uri(address: &str) -> Result<Uri> {
    let uri = format!("http://{address}").parse::<Uri>().map_err(|e| no_address(address).because(e))?;
    parts(&uri).map_err(|_| no_address(address))?;
    if uri.path() != "/" || uri.query().is_some() || address.contains('@') {
        return Err(no_address(address));
    }
    Ok(uri)
}

fn parts(uri: &Uri) -> Result<(&str, u16)> {
    match (uri.host(), uri.port_u16()) {
        (Some(host), Some(port)) if !host.is_empty() => {
            Ok((host.trim_start_matches('[').trim_end_matches(']'), port))
        }
        _ => Err(no_address(&uri.to_string())),
    }
}

fn no_address(address: &str) -> Error {
    Error::bad_input(codes::PEER_ADDRESS, format!("`{}` is not an address", address.escape_debug()))
        .help("write host:port, such as 127.0.0.1:7070, [::1]:7070 or router-1.example:7070")
}

/// Finds our own error among the causes of tonic's, which would repeat it once per layer.
fn ours(error: &(dyn std::error::Error + 'static)) -> Option<Error> {
    let mut causes = std::iter::successors(Some(error), |e| e.source());
    causes.find_map(|e| e.downcast_ref::<Error>()).map(Error::duplicate)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_have_host_and_port() {
        for (address, host, port) in [
            ("127.0.0.1:80", "127.0.0.1", 80),
            ("[::1]:7", "::1", 7),
            ("a.example:65535", "a.example", 65535),
        ] {
            assert_eq!(parts(&uri(address).unwrap()).unwrap(), (host, port));
        }
        for address in
            ["", "host", "host:", ":80", "host:65536", "http://host:1", "host:1/x", "u@host:1", "a b:1"]
        {
            assert_eq!(uri(address).unwrap_err().code(), "peer-address", "{address}");
        }
    }
}
