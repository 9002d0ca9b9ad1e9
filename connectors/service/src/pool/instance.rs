//! One instance of a service: its connection and the standard gRPC health check.

use std::error::Error as StdError;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use conveyor_connector_sdk::tls::Tls;
use conveyor_model::secret::Secrets as _;
use conveyor_model::{Error, Result};
use conveyor_objects::EnvSecrets;
use http::uri::PathAndQuery;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use rustls_pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_util::either::Either;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};

use crate::codes;
use crate::contract::Description;
use crate::settings::{Access, Config, host, invalid};

/// Time for a connection, and for the answer to a health check.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
/// Unread bytes of one response.
const STREAM_WINDOW: u32 = 2 << 20;
/// HTTP/2's maximum, so that a source that is not being read never holds up other calls.
const CONNECTION_WINDOW: u32 = (1 << 31) - 1;
/// An exception's traceback travels in a header.
const HEADER_BYTES: u32 = 1 << 20;
/// Finds a machine that has vanished. gRPC servers close connections that send HTTP/2 pings this often.
const TCP_KEEPALIVE: Duration = Duration::from_secs(15);
/// `grpc.health.v1.HealthCheckResponse.ServingStatus.SERVING`.
const SERVING: i32 = 1;

pub(super) struct Instance {
    pub(super) address: String,
    pub(super) channel: Channel,
    /// Calls in flight.
    pub(super) calls: AtomicUsize,
    /// Forgotten when the instance fails, because another program may take its place.
    pub(super) description: Mutex<Option<Arc<Description>>>,
    health: Mutex<Health>,
}

enum Health {
    Unchecked,
    Healthy,
    Faulty(String),
}

/// `grpc.health.v1.HealthCheckResponse`. The request for the whole server is an empty message.
#[derive(Clone, PartialEq, prost::Message)]
struct HealthResponse {
    #[prost(int32, tag = "1")]
    status: i32,
}

impl Instance {
    /// Connects at the first call.
    pub(super) fn new(address: &str, access: &Access) -> Result<Self> {
        let scheme = if access.tls.is_some() { "https" } else { "http" };
        let (host, to, tls) = (host(address)?.to_owned(), address.to_owned(), access.tls.clone());
        if let Some(tls) = &tls {
            tls.client_config()?;
        }
        let channel = Endpoint::from_shared(format!("{scheme}://{address}"))
            .map_err(|e| invalid(format!("`{address}` is not a host and a port")).because(e))?
            .connect_timeout(ANSWER_WITHIN)
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .http2_max_header_list_size(HEADER_BYTES)
            .connect_with_connector_lazy(tower::service_fn(move |_: http::Uri| {
                connect(to.clone(), host.clone(), tls.clone())
            }));
        let (calls, health) = (AtomicUsize::new(0), Mutex::new(Health::Unchecked));
        Ok(Self { address: address.to_owned(), channel, calls, description: Mutex::default(), health })
    }

    pub(super) fn load(&self) -> usize {
        self.calls.load(Relaxed)
    }

    pub(super) fn is_healthy(&self) -> bool {
        matches!(*self.health.lock(), Health::Healthy)
    }

    pub(super) fn is_unchecked(&self) -> bool {
        matches!(*self.health.lock(), Health::Unchecked)
    }

    /// Why it is not healthy.
    pub(super) fn fault(&self) -> Option<String> {
        match &*self.health.lock() {
            Health::Faulty(why) => Some(format!("{}: {why}", self.address)),
            _ => None,
        }
    }

    /// It gets no calls until it passes a health check.
    pub(super) fn set_faulty(&self, why: String) {
        *self.description.lock() = None;
        *self.health.lock() = Health::Faulty(why);
    }

    /// Runs a health check. A server that answers with an error of its own, such as UNIMPLEMENTED, is alive, and counts as healthy.
    pub(super) async fn check(&self, settings: &Config) {
        let fault = match tokio::time::timeout(ANSWER_WITHIN, self.ask_health(&settings.access)).await {
            Ok(Ok(SERVING)) => None,
            Ok(Ok(_)) => Some("its health check says that it is not serving".to_owned()),
            Ok(Err(status)) if status.source().is_none() && status.code() != Code::Unavailable => None,
            Ok(Err(status)) => Some(root_cause(&status)),
            Err(_) => Some(format!("it has not answered a health check within {ANSWER_WITHIN:?}")),
        };
        match fault {
            Some(why) => self.set_faulty(why),
            None => *self.health.lock() = Health::Healthy,
        }
    }

    async fn ask_health(&self, access: &Access) -> Result<i32, Status> {
        let mut request = Request::new(());
        // The next call reports a token that cannot be read.
        if let Ok(Some(token)) = authorization(access) {
            request.metadata_mut().insert("authorization", token);
        }
        let mut client = tonic::client::Grpc::new(self.channel.clone());
        client.ready().await.map_err(|e| Status::from_error(e.into()))?;
        let path = PathAndQuery::from_static("/grpc.health.v1.Health/Check");
        let codec = tonic_prost::ProstCodec::<(), HealthResponse>::default();
        Ok(client.unary(request, path, codec).await?.into_inner().status)
    }
}

type Connection = TokioIo<Either<TcpStream, tokio_rustls::client::TlsStream<TcpStream>>>;

async fn connect(
    address: String,
    host: String,
    tls: Option<Tls>,
) -> Result<Connection, Box<dyn StdError + Send + Sync>> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    let keepalive = socket2::TcpKeepalive::new().with_time(TCP_KEEPALIVE).with_interval(TCP_KEEPALIVE);
    socket2::SockRef::from(&stream).set_tcp_keepalive(&keepalive)?;
    let Some(tls) = tls else { return Ok(TokioIo::new(Either::Left(stream))) };
    let mut config = tls.client_config()?;
    config.alpn_protocols = vec![b"h2".to_vec()];
    let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
    Ok(TokioIo::new(Either::Right(connector.connect(ServerName::try_from(host)?, stream).await?)))
}

/// The value of the header `authorization`.
pub(super) fn authorization(access: &Access) -> Result<Option<AsciiMetadataValue>> {
    let Some(token) = &access.token else { return Ok(None) };
    let header = [b"Bearer ".as_slice(), &EnvSecrets.resolve(token)?].concat();
    let mut value = AsciiMetadataValue::try_from(header).map_err(|_| {
        Error::bad_input(codes::BAD_SECRET, "the secret of `token` cannot be sent in a header")
            .help("remove line breaks and other control characters from it")
    })?;
    value.set_sensitive(true);
    Ok(Some(value))
}

/// The innermost cause of a status: the outer ones only say "transport error".
pub(super) fn root_cause(status: &Status) -> String {
    let causes = std::iter::successors(status.source(), |&cause| cause.source());
    causes.last().map_or_else(|| crate::failure::quoted(status.message()), ToString::to_string)
}
