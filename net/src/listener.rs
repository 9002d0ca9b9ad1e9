//! Accepts connections and identifies their peers, always using the newest certificate.
//!
//! tonic's accept loop keeps one certificate for the life of the process; this one asks [`Tls`] for each
//! connection.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use conveyor_model::{Error, Result};
use futures::Stream;
use rustls::ServerConfig;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::{Sleep, sleep, timeout};
use tokio_rustls::TlsAcceptor;

use crate::codes;
use crate::connection::{Connection, buffered};
use crate::exposure::{Exposure, check_exposure};
use crate::limits::{CERTIFIED_CONNECTIONS, HANDSHAKE_TIMEOUT, MAX_CONNECTIONS, MAX_HANDSHAKES};
use crate::peer::PeerName;
use crate::port::{Port, Wire};
use crate::tls::Tls;

/// Delay after a failed accept (out of file descriptors, say), since an immediate retry would fail too.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The kinds of client that a port serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Callers {
    /// Only cluster processes, over gRPC. A client certificate is required.
    Peers,
    /// Any client, over gRPC. A certificate is verified if presented; others need a token.
    Grpc,
    /// Any client, over HTTP/1.1 or HTTP/2. A certificate is verified if presented; others need a token.
    Rest,
}

/// A bound port. As a stream it never ends and yields no errors: what goes wrong with one connection is logged.
pub struct Listener {
    port: Port,
    tls: Option<Arc<Tls>>,
    callers: Callers,
    slots: Slots,
    handshakes: JoinSet<Option<Connection>>,
    pause: Option<Pin<Box<Sleep>>>,
}

/// Connection slots.
struct Slots {
    /// For any client.
    open: Arc<Semaphore>,
    /// For callers with a certificate.
    certified: Arc<Semaphore>,
    /// Whether a connection was rejected since the last accepted one.
    full: bool,
}

impl Slots {
    fn new(open: usize, certified: usize) -> Self {
        Self {
            open: Arc::new(Semaphore::new(open)),
            certified: Arc::new(Semaphore::new(certified)),
            full: false,
        }
    }

    /// Takes a slot, if one is free for this kind of client.
    fn take(&mut self, certified: bool, address: SocketAddr) -> Option<OwnedSemaphorePermit> {
        let slot = |of: &Arc<Semaphore>| of.clone().try_acquire_owned().ok();
        let kept = if certified { slot(&self.certified) } else { None };
        let taken = kept.or_else(|| slot(&self.open));
        if taken.is_none() && !self.full {
            tracing::warn!(
                "there are {MAX_CONNECTIONS} connections, or too many without a certificate: {address} and others are rejected"
            );
        }
        self.full = taken.is_none();
        taken
    }

    /// Whether any slot is free.
    fn any_free(&self) -> bool {
        self.open.available_permits() + self.certified.available_permits() > 0
    }
}

impl Listener {
    /// Binds the port, if [`check_exposure`] allows it. Without `tls` connections are plain.
    ///
    /// # Errors
    /// `BadInput` if the address is too open, or cannot be bound, or `tls` has no certificate.
    pub async fn bind(exposure: &Exposure<'_>, tls: Option<Arc<Tls>>) -> Result<Self> {
        check_exposure(exposure, tls.is_some())?;
        let address = exposure.address;
        if let Some(tls) = &tls {
            tls.server(exposure.callers)?;
        }
        let port = Port::bind(address).await.map_err(|e| {
            Error::bad_input(codes::LISTEN_BIND, format!("{} cannot listen on {address}", exposure.what))
                .because(e)
                .help("choose another address or port, or stop the process that uses it")
        })?;
        Ok(Self {
            port,
            tls,
            callers: exposure.callers,
            slots: Slots::new(MAX_CONNECTIONS - CERTIFIED_CONNECTIONS, CERTIFIED_CONNECTIONS),
            handshakes: JoinSet::new(),
            pause: None,
        })
    }

    /// The address that was bound; it has the port that the system chose for port 0.
    ///
    /// # Errors
    /// `Runtime` if the system does not say.
    pub fn local_address(&self) -> Result<SocketAddr> {
        self.port
            .local_address()
            .map_err(|e| Error::runtime(codes::LISTEN_ADDRESS, "the listener has no address").because(e))
    }

    /// Overrides the connection limits, for tests.
    #[cfg(test)]
    pub(crate) fn set_slots(&mut self, open: usize, certified: usize) {
        self.slots = Slots::new(open, certified);
    }

    /// The next connection, after its handshake. Cancel-safe: pending handshakes continue at the next call.
    pub async fn accept(&mut self) -> Connection {
        std::future::poll_fn(|cx| self.poll_accept(cx)).await
    }

    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<Connection> {
        loop {
            while let Poll::Ready(Some(done)) = self.handshakes.poll_join_next(cx) {
                match done {
                    Ok(Some(connection)) => {
                        if let Some(connection) = self.admit(connection) {
                            return Poll::Ready(connection);
                        }
                    }
                    Ok(None) => {}
                    Err(error) => tracing::error!("a handshake failed: {error}"),
                }
            }
            // `poll_join_next` wakes this task when there is room.
            if self.handshakes.len() >= MAX_HANDSHAKES {
                return Poll::Pending;
            }
            if let Some(pause) = &mut self.pause {
                ready!(pause.as_mut().poll(cx));
                self.pause = None;
            }
            match ready!(self.port.poll_accept(cx)) {
                Ok((stream, address)) => {
                    if let Some(connection) = self.take(stream, address) {
                        return Poll::Ready(connection);
                    }
                }
                Err(error) => {
                    tracing::warn!("a connection could not be accepted: {error}");
                    self.pause = Some(Box::pin(sleep(ACCEPT_PAUSE)));
                }
            }
        }
    }

    /// A plain connection is ready; one with TLS begins its handshake.
    fn take(&mut self, stream: Wire, address: SocketAddr) -> Option<Connection> {
        if let Err(error) = stream.prepare() {
            tracing::debug!("{address} disconnected immediately: {error}");
            return None;
        }
        let Some(tls) = &self.tls else { return self.admit(Connection::plain(stream, address)) };
        if !self.slots.any_free() {
            // Logs the rejection.
            return self.slots.take(false, address).and(None);
        }
        match tls.server(self.callers) {
            Ok(config) => {
                self.handshakes.spawn(handshake(stream, address, config));
            }
            Err(error) => tracing::error!("{address} was rejected: {error}"),
        }
        None
    }

    /// Admits the connection if a slot is free. Whether it has a certificate is known only after the
    /// handshake, and without TLS none has.
    fn admit(&mut self, connection: Connection) -> Option<Connection> {
        let info = connection.info();
        let slot = self.slots.take(info.name.is_some() || !info.tls, info.address)?;
        Some(connection.accepted(slot, self.callers != Callers::Rest))
    }
}

impl Stream for Listener {
    type Item = io::Result<Connection>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.get_mut().poll_accept(cx).map(|connection| Some(Ok(connection)))
    }
}

/// Performs one handshake; `None` if it fails, which does not affect the listener.
async fn handshake(stream: Wire, address: SocketAddr, config: Arc<ServerConfig>) -> Option<Connection> {
    let stream = match timeout(HANDSHAKE_TIMEOUT, TlsAcceptor::from(config).accept(buffered(stream))).await {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) => {
            tracing::info!("TLS handshake with {address} failed: {error}");
            return None;
        }
        Err(_) => {
            tracing::info!("TLS handshake with {address} failed: it took over {HANDSHAKE_TIMEOUT:?}");
            return None;
        }
    };
    let certificate = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
    let name = match certificate.map(PeerName::of_certificate).transpose() {
        Ok(name) => name,
        Err(error) => {
            tracing::info!("{address} was rejected: {error}");
            return None;
        }
    };
    Some(Connection::tls(stream.into(), address, name))
}
