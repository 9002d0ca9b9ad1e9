//! One HTTP/2 connection to another process, and the `DoExchange` calls on it.
//!
//! tonic's channel takes request bodies of one buffer at a time, each of which would be a frame and a system call of its own; here
//! a whole message leaves at once, from where its buffers are.

use arrow_flight::FlightData;
use http::header::{CONTENT_TYPE, HeaderValue, TE};
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::Status;
use tonic::codec::{Codec, Streaming};
use tonic_prost::ProstCodec;

use super::body::Outgoing;
use crate::error::chain;
use crate::service::EDGE_PATH;
use crate::settings::{Settings, Wire};

/// Maximum response size, enough for the credits of many channels.
const ANSWER_BYTES: usize = 4 << 20;

/// Runs the background tasks of connections until the process no longer needs them.
#[derive(Clone)]
pub(crate) struct Tasks {
    pub(crate) tracker: TaskTracker,
    pub(crate) stop: CancellationToken,
}

impl Tasks {
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let stop = self.stop.clone();
        self.tracker.spawn(async move { stop.run_until_cancelled_owned(task).await });
    }
}

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for Tasks {
    fn execute(&self, task: F) {
        self.spawn(task);
    }
}

/// See the module. Clones share the connection, which is closed with the last of them.
#[derive(Clone)]
pub(crate) struct Connection {
    requests: SendRequest<Outgoing>,
    /// Of its calls.
    uri: http::Uri,
}

impl Connection {
    /// Starts HTTP/2 on `wire`, a connection to `peer` (`host:port`).
    /// Fails with `Unavailable` if the handshake fails.
    pub(crate) async fn open(
        wire: Box<dyn Wire>,
        peer: &str,
        settings: &Settings,
        tasks: &Tasks,
    ) -> Result<Self, Status> {
        let uri = http::Uri::builder().scheme("http").authority(peer).path_and_query(EDGE_PATH).build();
        let uri = uri.map_err(|e| Status::invalid_argument(format!("{peer} is not an address: {e}")))?;
        let (requests, connection) = Builder::new(tasks.clone())
            .timer(TokioTimer::new())
            .initial_stream_window_size(settings.stream_window)
            .initial_connection_window_size(settings.connection_window)
            .max_frame_size(settings.frame_bytes)
            .keep_alive_interval(settings.keep_alive)
            .keep_alive_timeout(settings.keep_alive)
            .keep_alive_while_idle(true)
            .handshake(TokioIo::new(wire))
            .await
            .map_err(|e| Status::unavailable(chain(&e)))?;
        let address = peer.to_owned();
        tasks.spawn(async move {
            if let Err(error) = connection.await {
                tracing::debug!(peer = address, error = chain(&error), "a connection of edges has ended");
            }
        });
        Ok(Self { requests, uri })
    }

    /// Whether nothing can be sent on it any more.
    pub(crate) fn is_closed(&self) -> bool {
        self.requests.is_closed()
    }

    /// Opens a stream; answers come back on it.
    ///
    /// # Errors
    /// The refusal of the peer, or what is wrong with the connection.
    pub(crate) async fn exchange(&mut self, body: Outgoing) -> Result<Streaming<FlightData>, Status> {
        let broken = |e: hyper::Error| Status::unavailable(chain(&e));
        let mut request = http::Request::new(body);
        *request.method_mut() = http::Method::POST;
        *request.uri_mut() = self.uri.clone();
        request.headers_mut().insert(TE, HeaderValue::from_static("trailers"));
        request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        self.requests.ready().await.map_err(broken)?;
        let response = self.requests.send_request(request).await.map_err(broken)?;
        let (head, body) = response.into_parts();
        if let Some(status) = Status::from_header_map(&head.headers) {
            return Err(status);
        }
        if head.status != http::StatusCode::OK {
            return Err(Status::unavailable(format!("HTTP status {}", head.status)));
        }
        let decoder = ProstCodec::<FlightData, FlightData>::default().decoder();
        Ok(Streaming::new_response(decoder, body, head.status, None, Some(ANSWER_BYTES)))
    }
}
