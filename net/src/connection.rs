//! One connection, plain or TLS, and who is at its other end.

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

/// Who is at the other end. tonic puts it into the extensions of every request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerInfo {
    /// Address of the other end.
    pub address: SocketAddr,
    /// Name in its certificate, checked against the authority; none without TLS or without a certificate.
    pub name: Option<PeerName>,
    /// Whether the connection is TLS.
    pub tls: bool,
}

/// A connection that was accepted or made.
pub struct Connection {
    io: Io,
    info: PeerInfo,
    /// What the caller has to say first; nothing at the end that called.
    first_bytes: Option<FirstBytes>,
    /// The listener's place, free again when the connection ends.
    _slot: Option<OwnedSemaphorePermit>,
}

/// The first bytes of a caller. HTTP/2 waits for them without an end, and looks for signs of life only behind them.
struct FirstBytes {
    missing: usize,
    until: Pin<Box<Sleep>>,
}

/// What a client of HTTP/2 says before all else.
const PREFACE: usize = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".len();

enum Io {
    Plain(Wire),
    Tls(Box<TlsStream<Buffered>>),
}

/// What is under TLS. rustls reads 4 KiB at a time; without a buffer each of them would be a system call.
pub(crate) type Buffered = BufReader<Wire>;

/// A connection that is about to become one with TLS.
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

    /// The connection of a caller who has a place at a listener, and gives it back where nothing comes. `h2`: only HTTP/2 is spoken
    /// there.
    pub(crate) fn accepted(self, slot: OwnedSemaphorePermit, h2: bool) -> Self {
        let missing = if h2 || self.is_h2() { PREFACE } else { 1 };
        let first_bytes = FirstBytes { missing, until: Box::pin(sleep(FIRST_BYTES_TIMEOUT)) };
        Self { first_bytes: Some(first_bytes), _slot: Some(slot), ..self }
    }

    /// Whether both sides have agreed on HTTP/2.
    pub(crate) fn is_h2(&self) -> bool {
        match &self.io {
            Io::Plain(_) => false,
            Io::Tls(io) => io.get_ref().1.alpn_protocol() == Some(b"h2"),
        }
    }

    /// Who is at the other end.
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
            Io::Tls(io) => Pin::new(io).poll_read(cx, buf),
        };
        let Some(first_bytes) = &mut this.first_bytes else { return read };
        if read.is_pending() {
            return first_bytes.until.as_mut().poll(cx).map(|()| {
                let what = format!("the caller said nothing within {FIRST_BYTES_TIMEOUT:?}");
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
