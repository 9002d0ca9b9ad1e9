//! A plain or TLS connection, with the peer's identity.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, BufReader, ReadBuf};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Sleep, sleep};
use tokio_rustls::TlsStream;
use tonic::transport::server::Connected;

use crate::limits::{FIRST_BYTES_TIMEOUT, TLS_READ};
use crate::peer::PeerName;
use crate::port::Wire;

/// The peer of a connection. tonic adds it to the extensions of every request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerInfo {
    /// Address of the other end.
    pub address: SocketAddr,
    /// The name in its certificate, verified against the CA; `None` without TLS or without a certificate.
    pub name: Option<PeerName>,
    /// Whether the connection is TLS.
    pub tls: bool,
}

/// A connection that was accepted or made.
pub struct Connection {
    io: Io,
    info: PeerInfo,
    /// The first bytes required of a client; `None` on the client side.
    first_bytes: Option<FirstBytes>,
    /// The listener's connection slot, released on drop.
    _slot: Option<OwnedSemaphorePermit>,
}

/// A timeout for a client's first bytes. HTTP/2 would wait for them forever, and starts keep-alives only
/// afterwards.
struct FirstBytes {
    missing: usize,
    until: Pin<Box<Sleep>>,
}

/// The HTTP/2 client preface.
pub(crate) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

enum Io {
    Plain(Wire),
    Tls(Box<TlsStream<Buffered>>),
}

/// The stream under TLS. rustls reads 4 KiB at a time, so without a buffer each read would be a system call.
pub(crate) type Buffered = BufReader<Wire>;

/// Buffers a stream before the TLS handshake.
pub(crate) fn buffered(stream: Wire) -> Buffered {
    BufReader::with_capacity(TLS_READ, stream)
}

impl Connection {
    pub(crate) fn plain(stream: Wire, address: SocketAddr) -> Self {
        let info = PeerInfo { address, name: None, tls: false };
        Self { io: Io::Plain(stream), info, first_bytes: None, _slot: None }
    }

    pub(crate) fn tls(stream: TlsStream<Buffered>, address: SocketAddr, name: Option<PeerName>) -> Self {
        let info = PeerInfo { address, name, tls: true };
        Self { io: Io::Tls(Box::new(stream)), info, first_bytes: None, _slot: None }
    }

    /// Attaches a listener slot, which is released if the client sends nothing. `h2` means that the port
    /// serves only HTTP/2.
    pub(crate) fn accepted(self, slot: OwnedSemaphorePermit, h2: bool) -> Self {
        let missing = if h2 || self.is_h2() { PREFACE.len() } else { 1 };
        let first_bytes = FirstBytes { missing, until: Box::pin(sleep(FIRST_BYTES_TIMEOUT)) };
        Self { first_bytes: Some(first_bytes), _slot: Some(slot), ..self }
    }

    /// Whether HTTP/2 was negotiated.
    pub(crate) fn is_h2(&self) -> bool {
        match &self.io {
            Io::Plain(_) => false,
            Io::Tls(io) => io.get_ref().1.alpn_protocol() == Some(b"h2"),
        }
    }

    /// The peer.
    pub fn info(&self) -> &PeerInfo {
        &self.info
    }
}

impl Connected for Connection {
    type ConnectInfo = PeerInfo;

    fn connect_info(&self) -> PeerInfo {
        self.info.clone()
    }
}

impl AsyncRead for Connection {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let before = buf.filled().len();
        let read = match &mut this.io {
            Io::Plain(io) => Pin::new(io).poll_read(cx, buf),
            // With TLS 1.3, a client learns that its certificate was rejected only when it reads.
            Io::Tls(io) => Pin::new(io).poll_read(cx, buf).map_err(|error| match error.kind() {
                io::ErrorKind::InvalidData => io::Error::new(error.kind(), format!("TLS failed: {error}")),
                _ => error,
            }),
        };
        let Some(first_bytes) = &mut this.first_bytes else { return read };
        if read.is_pending() {
            return first_bytes.until.as_mut().poll(cx).map(|()| {
                let what = format!("the client sent nothing within {FIRST_BYTES_TIMEOUT:?}");
                Err(io::Error::new(io::ErrorKind::TimedOut, what))
            });
        }
        first_bytes.missing = first_bytes.missing.saturating_sub(buf.filled().len() - before);
        if first_bytes.missing == 0 {
            this.first_bytes = None;
        }
        read
    }
}

impl AsyncWrite for Connection {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        match &mut self.get_mut().io {
            Io::Plain(io) => Pin::new(io).poll_write(cx, buf),
            Io::Tls(io) => Pin::new(io).poll_write(cx, buf),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match &mut self.get_mut().io {
            Io::Plain(io) => Pin::new(io).poll_write_vectored(cx, bufs),
            Io::Tls(io) => Pin::new(io).poll_write_vectored(cx, bufs),
        }
    }

    fn is_write_vectored(&self) -> bool {
        match &self.io {
            Io::Plain(io) => io.is_write_vectored(),
            Io::Tls(io) => io.is_write_vectored(),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.get_mut().io {
            Io::Plain(io) => Pin::new(io).poll_flush(cx),
            Io::Tls(io) => Pin::new(io).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.get_mut().io {
            Io::Plain(io) => Pin::new(io).poll_shutdown(cx),
            Io::Tls(io) => Pin::new(io).poll_shutdown(cx),
        }
    }
}
