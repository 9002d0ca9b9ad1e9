//! Settings of edges between processes, and the components that they need.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use conveyor_model::retry::{RetryPolicy, jitter_seed};
use conveyor_model::{Clock, Result};
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::transport::Server;

/// Wire compression. Off by default, because on a local network it costs more time than it saves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Compression {
    /// None.
    #[default]
    None,
    /// LZ4 frames, column buffer by column buffer.
    Lz4,
    /// Zstandard, column buffer by column buffer.
    Zstd,
}

/// Settings of an exchange.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Compression of outgoing data. Incoming data declares its own.
    pub compression: Compression,
    /// HTTP/2 window of one stream, in bytes.
    pub stream_window: u32,
    /// HTTP/2 window of one connection, in bytes.
    pub connection_window: u32,
    /// Maximum accepted HTTP/2 frame size in bytes: 16 KiB to 16 MiB.
    pub frame_bytes: u32,
    /// Column buffers of at least this many bytes are sent without copying; smaller ones are coalesced.
    pub copy_below: usize,
    /// Maximum size of a message from another process, in bytes.
    pub message_bytes: usize,
    /// Time for a connection to be made and for a stream to be opened.
    pub open_timeout: Duration,
    /// Wait before the second attempt to connect; it doubles from attempt to attempt.
    pub backoff_first: Duration,
    /// Longest wait between attempts.
    pub backoff_most: Duration,
    /// A channel is closed after being disconnected for this long.
    pub gone_after: Duration,
    /// Idle time before a keep-alive ping, and the timeout for its response.
    pub keep_alive: Duration,
    /// Maximum delay of a non-urgent credit update.
    pub credit_delay: Duration,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            compression: Compression::None,
            stream_window: 16 << 20,
            connection_window: 256 << 20,
            frame_bytes: 1 << 20,
            copy_below: 16 << 10,
            message_bytes: 160 << 20,
            open_timeout: Duration::from_secs(5),
            backoff_first: Duration::from_millis(10),
            backoff_most: Duration::from_secs(1),
            gone_after: Duration::from_secs(30),
            keep_alive: Duration::from_secs(5),
            credit_delay: Duration::from_millis(10),
        }
    }
}

impl Settings {
    /// The delays between attempts to connect, with a jitter of their own.
    pub(crate) fn retry_policy(&self) -> RetryPolicy {
        RetryPolicy::new(self.backoff_first, self.backoff_most).with_jitter(jitter_seed())
    }

    /// Applies these edges' HTTP/2 settings to a server. Each channel takes a stream, so any stream limit
    /// must allow for all channels from one process.
    pub fn server(&self, server: Server) -> Server {
        server
            .initial_stream_window_size(self.stream_window)
            .initial_connection_window_size(self.connection_window)
            .max_frame_size(self.frame_bytes)
            .http2_keepalive_interval(Some(self.keep_alive))
            .http2_keepalive_timeout(Some(self.keep_alive))
            .tcp_nodelay(true)
    }
}

/// The purpose of a connection. Data and credits never share one, so that credits never queue behind data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Lane {
    /// Frames of channels.
    Data,
    /// Credits.
    Control,
}

/// Makes connections to other processes.
#[async_trait]
pub trait Dial: Send + Sync {
    /// A new connection to `peer` (`host:port`), on which both sides are ready for HTTP/2.
    ///
    /// # Errors
    /// `Unavailable` where another attempt may help.
    async fn dial(&self, peer: &str, lane: Lane) -> Result<Box<dyn Wire>>;
}

/// A connection's byte stream.
pub trait Wire: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Wire for T {}

/// The external dependencies of an exchange.
#[derive(Clone)]
pub struct FlightComponents {
    /// Makes connections.
    pub dial: Arc<dyn Dial>,
    /// Measures rates and waits.
    pub clock: Arc<dyn Clock>,
    /// A random id generated at process start, which distinguishes two processes at one address.
    pub boot: String,
}

impl fmt::Debug for FlightComponents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FlightComponents").field("boot", &self.boot).finish_non_exhaustive()
    }
}
