//! The Arrow Flight service of a process.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use arrow_flight::flight_service_server::{FlightService, FlightServiceServer};
use arrow_flight::{
    Action, ActionType, Criteria, Empty, FlightData, FlightDescriptor, FlightInfo, HandshakeRequest,
    HandshakeResponse, PollInfo, PutResult, SchemaAsIpc, SchemaResult, Ticket,
};
use arrow_ipc::writer::IpcWriteOptions;
use futures::FutureExt;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, StreamExt};
use tonic::body::Body;
use tonic::server::NamedService;
use tonic::{Request, Response, Status, Streaming};
use tower::Service;

use crate::public::{self, Flight, NamespaceCheck, Public, pipeline_of, status};
use crate::receive::{Registry, serve};
use crate::settings::Settings;

/// Maximum size of a message from an external client, in bytes.
const PUBLIC_MESSAGE_BYTES: usize = 16 << 20;
/// The same for `DoPut`, where a client may send a whole data frame at once.
pub(crate) const PUT_MESSAGE_BYTES: usize = 256 << 20;
const PUT_PATH: &str = "/arrow.flight.protocol.FlightService/DoPut";
/// Path of the one call by which processes of the cluster reach each other.
pub(crate) const EDGE_PATH: &str = "/arrow.flight.protocol.FlightService/DoExchange";

/// The service. `DoExchange` is for processes of the cluster; all other calls are for clients, with smaller limits.
#[derive(Clone)]
pub struct FlightServer {
    registry: Arc<Registry>,
    settings: Arc<Settings>,
    public: FlightServiceServer<Calls>,
}

impl FlightServer {
    pub(crate) fn new(registry: Arc<Registry>, settings: Arc<Settings>, public: Option<Public>) -> Self {
        let public = FlightServiceServer::new(Calls { public })
            .max_decoding_message_size(PUBLIC_MESSAGE_BYTES)
            .max_encoding_message_size(settings.message_bytes);
        Self { registry, settings, public }
    }
}

impl NamedService for FlightServer {
    const NAME: &'static str = <FlightServiceServer<Calls> as NamedService>::NAME;
}

impl Service<http::Request<Body>> for FlightServer {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        // It is always ready.
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        match request.uri().path() {
            EDGE_PATH => {
                let (registry, settings) = (self.registry.clone(), self.settings.clone());
                // The headers are freed now, since thousands of calls may be waiting to start.
                let body = request.into_body();
                async move { Ok(serve(&registry, &settings, body).await) }.boxed()
            }
            PUT_PATH => self.public.clone().max_decoding_message_size(PUT_MESSAGE_BYTES).call(request),
            _ => self.public.call(request),
        }
    }
}

/// Answers the calls of clients.
struct Calls {
    public: Option<Public>,
}

impl Calls {
    fn public(&self) -> Result<&Public, Status> {
        self.public.as_ref().ok_or_else(|| Status::unimplemented("this process does not serve clients"))
    }

    async fn describe(&self, request: &Request<FlightDescriptor>) -> Result<Flight, Status> {
        let descriptor = request.get_ref();
        if let Some(pipeline) = descriptor.path.first() {
            NamespaceCheck::of(request).check(&pipeline_of(pipeline))?;
        }
        public::describe(self.public()?, descriptor).await.map_err(|e| status(&e))
    }
}

type Answer<T> = Result<Response<T>, Status>;
type Items<T> = BoxStream<'static, Result<T, Status>>;

fn unknown<T>() -> Answer<T> {
    Err(Status::unimplemented("conveyor does not support this call"))
}

#[tonic::async_trait]
impl FlightService for Calls {
    type HandshakeStream = Items<HandshakeResponse>;
    type ListFlightsStream = Items<FlightInfo>;
    type DoGetStream = Items<FlightData>;
    type DoPutStream = Items<PutResult>;
    type DoExchangeStream = Items<FlightData>;
    type DoActionStream = Items<arrow_flight::Result>;
    type ListActionsStream = Items<ActionType>;

    async fn handshake(&self, _: Request<Streaming<HandshakeRequest>>) -> Answer<Self::HandshakeStream> {
        unknown()
    }

    async fn list_flights(&self, request: Request<Criteria>) -> Answer<Self::ListFlightsStream> {
        let flights =
            public::list(self.public()?, &NamespaceCheck::of(&request)).await.map_err(|e| status(&e))?;
        Ok(Response::new(stream::iter(flights.into_iter().map(Ok)).boxed()))
    }

    async fn get_flight_info(&self, request: Request<FlightDescriptor>) -> Answer<FlightInfo> {
        let flight = self.describe(&request).await?;
        flight.info().map(Response::new).map_err(|e| status(&e))
    }

    async fn poll_flight_info(&self, _: Request<FlightDescriptor>) -> Answer<PollInfo> {
        unknown()
    }

    async fn get_schema(&self, request: Request<FlightDescriptor>) -> Answer<SchemaResult> {
        let flight = self.describe(&request).await?;
        let schema = SchemaAsIpc::new(&flight.public_schema(), &IpcWriteOptions::default()).try_into();
        schema.map(Response::new).map_err(|e: arrow_schema::ArrowError| Status::internal(e.to_string()))
    }

    async fn do_get(&self, request: Request<Ticket>) -> Answer<Self::DoGetStream> {
        let check = request.extensions().get().cloned();
        public::view(self.public()?, NamespaceCheck::of(&request), request.into_inner().ticket, check)
            .await
            .map(Response::new)
    }

    async fn do_put(&self, request: Request<Streaming<FlightData>>) -> Answer<Self::DoPutStream> {
        let allowed = NamespaceCheck::of(&request);
        public::feed(self.public()?.clone(), allowed, request.into_inner()).await.map(Response::new)
    }

    /// Handled earlier; see [`FlightServer`].
    async fn do_exchange(&self, _: Request<Streaming<FlightData>>) -> Answer<Self::DoExchangeStream> {
        unknown()
    }

    async fn do_action(&self, request: Request<Action>) -> Answer<Self::DoActionStream> {
        let (allowed, action) = (NamespaceCheck::of(&request), request.into_inner());
        if action.r#type != public::LAST_SEQUENCE {
            return unknown();
        }
        let body = public::last_sequence(self.public()?, allowed, &action.body).await?;
        Ok(Response::new(stream::iter([Ok(arrow_flight::Result::new(body))]).boxed()))
    }

    async fn list_actions(&self, _: Request<Empty>) -> Answer<Self::ListActionsStream> {
        let description = "The number of a producer's last batch.".to_owned();
        let action = ActionType { r#type: public::LAST_SEQUENCE.to_owned(), description };
        Ok(Response::new(stream::iter([Ok(action)]).boxed()))
    }
}
