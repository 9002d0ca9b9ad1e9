//! The server's listener: connection limits, timeouts and TLS.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use conveyor_connector_sdk::tls::{Tls, key_mismatch, provider};
use conveyor_model::{Error, Result};
use futures::FutureExt as _;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use rustls::ServerConfig;
use rustls::server::WebPkiClientVerifier;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::TlsAcceptor;

use super::port::Port;
use crate::{codes, invalid};

/// Timeout for a handshake, and for the headers of the next request.
const HEAD_WITHIN: Duration = Duration::from_secs(30);
/// A connection this old closes after its current request, so that clients over `maxConnections` get a turn.
const LIFETIME: Duration = Duration::from_secs(600);
/// Time allowed for the last responses at shutdown.
const LAST_ANSWERS: Duration = Duration::from_secs(3);
/// Certificates are reloaded at this age.
const RELOAD_AFTER: Duration = Duration::from_secs(1);
pub(super) const PAUSE: Duration = Duration::from_millis(50);
/// Size of a connection's buffer, which also limits a request's headers.
const BUFFER: usize = 64 << 10;
/// Connections that the system queues until they are accepted.
const BACKLOG: u32 = 1024;

/// Opens a port without waiting.
pub(super) fn bind(address: SocketAddr) -> std::io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(cfg!(unix))?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// The error for an address that cannot be bound.
pub(super) fn unbound(address: SocketAddr, cause: std::io::Error) -> Error {
    Error::unavailable(codes::HTTP_LISTEN, format!("cannot listen on {address}"))
        .because(cause)
        .help("set `listen` to an address of this machine and a port that no other process uses; sources on one port need their own `path` and the same `tls`")
}

/// Builds the TLS acceptor from the current certificate files.
/// Fails with `BadInput` if one cannot be used.
pub(super) fn acceptor(tls: &Tls) -> Result<TlsAcceptor> {
    let (chain, key) = tls.identity()?.ok_or_else(|| invalid("a server's `tls` needs `cert` and `key`"))?;
    let clients = match tls.ca_cert {
        Some(_) => WebPkiClientVerifier::builder_with_provider(tls.roots()?.into(), provider())
            .build()
            .map_err(invalid)?,
        None => WebPkiClientVerifier::no_client_auth(),
    };
    let builder = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(invalid)?;
    let config =
        builder.with_client_cert_verifier(clients).with_single_cert(chain, key).map_err(key_mismatch)?;
    Ok(Arc::new(config).into())
}

/// Serves until the sender of `running` is dropped, then sends the remaining responses.
pub(super) async fn serve(
    listener: TcpListener,
    files: Option<Tls>,
    mut tls: Option<TlsAcceptor>,
    port: Arc<Port>,
    mut running: watch::Receiver<()>,
) {
    let (mut connections, mut loaded) = (JoinSet::new(), Instant::now());
    loop {
        let has_room = connections.len() < port.max_connections();
        // All four are cancel-safe.
        let accepted = tokio::select! {
            biased;
            _ = running.changed() => break,
            Some(_) = connections.join_next() => continue,
            () = port.joined.notified() => continue,
            accepted = listener.accept(), if has_room => accepted,
        };
        if let Some(files) = files.as_ref().filter(|_| loaded.elapsed() > RELOAD_AFTER) {
            let renewed = acceptor(files)
                .inspect_err(|error| tracing::warn!(%error, "the old certificate stays in use"));
            (tls, loaded) = (renewed.ok().or(tls), Instant::now());
        }
        match accepted {
            Ok((stream, _)) => {
                drop(connections.spawn(connect(stream, tls.clone(), port.clone(), running.clone())))
            }
            Err(error) => {
                tracing::warn!(%error, "a connection cannot be accepted");
                sleep(PAUSE).await;
            }
        }
    }
    drop(listener);
    timeout(LAST_ANSWERS, async { while connections.join_next().await.is_some() {} }).await.ok();
}

async fn connect(stream: TcpStream, tls: Option<TlsAcceptor>, port: Arc<Port>, running: watch::Receiver<()>) {
    stream.set_nodelay(true).ok();
    let Some(tls) = tls else { return serve_connection(stream, port, running).await };
    match timeout(HEAD_WITHIN, tls.accept(stream)).await.unwrap_or_else(|late| Err(late.into())) {
        Ok(stream) => serve_connection(stream, port, running).await,
        Err(error) => tracing::debug!(%error, "a TLS handshake has failed"),
    }
}

async fn serve_connection(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    port: Arc<Port>,
    mut running: watch::Receiver<()>,
) {
    let last_request = LIFETIME + port.commit_timeout();
    let answer = service_fn(move |request| port.clone().answer(request).map(Ok::<_, Infallible>));
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(HEAD_WITHIN).max_buf_size(BUFFER);
    let mut connection = std::pin::pin!(builder.serve_connection(TokioIo::new(stream), answer));
    // Cancel-safe: the connection is only borrowed. How it ends is the client's concern.
    tokio::select! {
        _ = &mut connection => return,
        _ = timeout(LIFETIME, running.changed()) => connection.as_mut().graceful_shutdown(),
    }
    timeout(last_request, connection).await.ok();
}
