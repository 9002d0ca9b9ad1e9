//! A simulated network in place of the machine's, for one thread.

use std::cell::RefCell;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite};

/// A bidirectional byte stream.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// A stream and its peer's address.
pub type Connected = (Box<dyn Stream>, SocketAddr);

/// A port that was bound.
pub trait Accept: Send {
    /// The next stream.
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Connected>>;
    /// The address that was bound.
    fn local_address(&self) -> SocketAddr;
}

/// The network, as seen by the calling process.
pub trait Network: Send + Sync {
    /// Binds a port.
    fn bind(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Accept>>>;
    /// Connects to a port.
    fn connect(&self, host: &str, port: u16) -> BoxFuture<'static, io::Result<Connected>>;
}

thread_local! {
    static NETWORK: RefCell<Option<Arc<dyn Network>>> = const { RefCell::new(None) };
}

/// Replaces the current thread's network with this one.
pub fn install(network: Arc<dyn Network>) {
    NETWORK.set(Some(network));
}

pub(crate) fn current() -> Option<Arc<dyn Network>> {
    NETWORK.with_borrow(Clone::clone)
}
