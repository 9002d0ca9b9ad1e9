//! All server and client limits in one place, and the builders that apply them.
//!
//! They keep remote peers from controlling how much memory, how many tasks or how much time a process spends.

use std::time::Duration;

use tonic::transport::{Endpoint, Server};

use crate::dialer::Traffic;

/// Maximum control message size in bytes. Plans and manifests travel as references, snapshots in chunks.
pub const MAX_CONTROL_MESSAGE: usize = 16 << 20;
/// Maximum data message size in bytes: half the largest edge window, plus headers.
pub const MAX_DATA_MESSAGE: usize = (32 << 20) + (1 << 20);
/// Maximum REST body size in bytes. A manifest document is at most 1 MiB, and an `apply` may send several.
pub const MAX_REST_BODY: usize = 4 << 20;
/// Maximum size of a backup to restore, in bytes: tens of thousands of pipelines.
pub const MAX_BACKUP: usize = 64 << 20;
/// Maximum size of a request's header list in bytes, as HTTP/2 counts it.
pub const MAX_HEADER_LIST: u32 = 16 << 10;
/// Maximum headers in an HTTP/1 request.
pub const MAX_HEADERS: usize = 64;
/// Maximum bearer token length in bytes.
pub const MAX_TOKEN: usize = 512;
/// Maximum concurrent streams on a control connection.
pub const MAX_STREAMS: u32 = 1024;
/// Maximum concurrent streams on a data connection. Each channel to the peer takes one; more must wait.
pub const MAX_DATA_STREAMS: u32 = 4096;
/// Maximum concurrent streams on an HTTP/2 REST connection.
pub const MAX_REST_STREAMS: u32 = 64;
/// Streams that a client may reset before they are accepted, until the connection is closed ("rapid reset").
pub const MAX_PENDING_RESETS: usize = 20;
/// Streams that may be reset for client errors, until the connection is closed ("made you reset").
pub const MAX_ERROR_RESETS: usize = 64;
/// Maximum connections per listener; further ones are closed immediately.
pub const MAX_CONNECTIONS: usize = 1024;
/// Connections reserved for clients with a certificate, so that others cannot lock out the cluster's
/// processes.
pub const CERTIFIED_CONNECTIONS: usize = 256;
/// Maximum concurrent TLS handshakes per listener; more wait in the kernel's queue.
pub const MAX_HANDSHAKES: usize = 64;
/// Read buffer size of each TLS connection in bytes: four records.
pub const TLS_READ: usize = 64 << 10;
/// Time for a TLS handshake.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for a client's first bytes: the whole HTTP/2 preface, or the first byte of HTTP/1.
pub const FIRST_BYTES_TIMEOUT: Duration = Duration::from_secs(10);
/// Connect timeout, including name resolution and handshake.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Time for the headers of an HTTP/1 request.
pub const HEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for handling a REST request.
pub const REST_TIMEOUT: Duration = Duration::from_secs(30);
/// Idle time before a keep-alive ping, and the timeout for its response.
pub const KEEP_ALIVE: Duration = Duration::from_secs(10);
/// Age at which a connection stops taking new calls, so that an old certificate is not used forever.
pub const MAX_CONNECTION_AGE: Duration = Duration::from_secs(3600);
/// Largest file with a certificate or a key. Bytes.
pub const MAX_IDENTITY_FILE: u64 = 1 << 20;
/// Largest file of tokens. Bytes.
pub const MAX_TOKEN_FILE: u64 = 1 << 20;

/// HTTP/2 window of a data stream in bytes: large, so that backpressure comes from edge credits instead.
pub const DATA_STREAM_WINDOW: u32 = 16 << 20;
/// HTTP/2 window of a data connection in bytes: large, so that one unread stream cannot block the others.
pub const DATA_CONNECTION_WINDOW: u32 = 1 << 30;
/// Maximum HTTP/2 frame size for data, in bytes.
pub const DATA_FRAME: u32 = 1 << 20;
/// HTTP/2 window of a control stream, in bytes.
pub const CONTROL_STREAM_WINDOW: u32 = 1 << 20;
/// HTTP/2 window of a control connection, in bytes.
pub const CONTROL_CONNECTION_WINDOW: u32 = 4 << 20;

/// A gRPC server with all limits. Message sizes are set on each service.
pub fn server(traffic: Traffic) -> Server {
    let server = Server::builder()
        .http2_max_header_list_size(MAX_HEADER_LIST)
        .http2_max_pending_accept_reset_streams(Some(MAX_PENDING_RESETS))
        .http2_max_local_error_reset_streams(Some(MAX_ERROR_RESETS))
        .http2_keepalive_interval(Some(KEEP_ALIVE))
        .http2_keepalive_timeout(Some(KEEP_ALIVE))
        .max_connection_age(MAX_CONNECTION_AGE);
    match traffic {
        Traffic::Control => server
            .max_concurrent_streams(MAX_STREAMS)
            .initial_stream_window_size(CONTROL_STREAM_WINDOW)
            .initial_connection_window_size(CONTROL_CONNECTION_WINDOW),
        Traffic::Data => server
            .max_concurrent_streams(MAX_DATA_STREAMS)
            .initial_stream_window_size(DATA_STREAM_WINDOW)
            .initial_connection_window_size(DATA_CONNECTION_WINDOW)
            .max_frame_size(DATA_FRAME),
    }
}

/// The client's side of the same limits.
pub(crate) fn endpoint(endpoint: Endpoint, traffic: Traffic) -> Endpoint {
    let endpoint = endpoint
        .connect_timeout(CONNECT_TIMEOUT)
        .http2_max_header_list_size(MAX_HEADER_LIST)
        .http2_keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(KEEP_ALIVE)
        .keep_alive_while_idle(true);
    match traffic {
        Traffic::Control => endpoint
            .initial_stream_window_size(CONTROL_STREAM_WINDOW)
            .initial_connection_window_size(CONTROL_CONNECTION_WINDOW),
        Traffic::Data => endpoint
            .initial_stream_window_size(DATA_STREAM_WINDOW)
            .initial_connection_window_size(DATA_CONNECTION_WINDOW)
            .max_frame_size(DATA_FRAME),
    }
}
