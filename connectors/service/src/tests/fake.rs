//! A Flight service whose answers a test supplies.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use arrow_flight::flight_service_server::{FlightService, FlightServiceServer};
use arrow_flight::utils::{batches_to_flight_data, flight_data_to_batches};
use arrow_flight::{
    Action, ActionType, Criteria, Empty, FlightData, FlightDescriptor, FlightInfo, HandshakeRequest,
    HandshakeResponse, PollInfo, PutResult, SchemaResult, Ticket,
};
use futures::stream::{BoxStream, iter};
use futures::{StreamExt as _, TryStreamExt as _};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Request, Response, Status, Streaming};

use crate::contract::{Ack, Base64, Call, Description, Ledger, ReadRequest, action, from_json, to_json};

/// The largest message that it takes.
pub(super) const MESSAGE_BYTES: usize = 16 << 10;

/// The messages of a response. Without any, the service stays silent.
pub(super) type Messages = Vec<Result<FlightData, Status>>;
type Answers<T> = Result<Response<BoxStream<'static, Result<T, Status>>>, Status>;

#[derive(Default)]
pub(super) struct State {
    pub(super) ledger: Ledger,
    /// What a test's `exchange` has kept.
    pub(super) rows: Vec<RecordBatch>,
    pub(super) acks: Vec<(String, Value)>,
    pub(super) reads: usize,
    pub(super) runs: usize,
    /// Whether a side effect raises an exception.
    pub(super) raises: bool,
    pub(super) authorization: Option<String>,
}

#[derive(Clone)]
pub(super) struct Fake {
    pub(super) description: Description,
    pub(super) exchange: fn(&mut State, &Call, RecordBatch) -> Messages,
    pub(super) read: fn(&mut State, &ReadRequest) -> Messages,
    pub(super) state: Arc<Mutex<State>>,
}

impl Fake {
    /// It returns the columns of `like`.
    pub(super) fn new(kind: &str, like: &RecordBatch) -> Self {
        let description = Description {
            contract: 1,
            name: "fake".into(),
            kind: kind.into(),
            output_schema: Some(Base64::of_schema(like.schema_ref())),
            max_message_bytes: MESSAGE_BYTES as u64,
            ..Description::default()
        };
        Self { description, exchange: |_, _, _| Vec::new(), read: |_, _| Vec::new(), state: Arc::default() }
    }

    /// Serves until the test's runtime ends, and returns its address.
    pub(super) async fn serve(&self) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let service = FlightServiceServer::new(self.clone()).max_decoding_message_size(MESSAGE_BYTES);
        let incoming =
            TcpListenerStream::new(listener).inspect_ok(|stream| stream.set_nodelay(true).unwrap());
        tokio::spawn(tonic::transport::Server::builder().add_service(service).serve_with_incoming(incoming));
        address
    }
}

/// The schema, and then each batch with its metadata.
pub(super) fn batches(all: Vec<(RecordBatch, Value)>) -> Messages {
    let (rows, metadata): (Vec<_>, Vec<_>) = all.into_iter().unzip();
    let messages = batches_to_flight_data(&rows[0].schema(), rows).unwrap();
    let metadata = std::iter::once(json!({})).chain(metadata);
    messages
        .into_iter()
        .zip(metadata)
        .map(|(data, metadata)| Ok(data.with_app_metadata(to_json(&metadata))))
        .collect()
}

pub(super) fn only_metadata(metadata: Value) -> Messages {
    vec![Ok(FlightData::new().with_app_metadata(to_json(&metadata)))]
}

fn respond(messages: Messages) -> Response<BoxStream<'static, Result<FlightData, Status>>> {
    Response::new(if messages.is_empty() {
        futures::stream::pending().boxed()
    } else {
        iter(messages).boxed()
    })
}

#[tonic::async_trait]
impl FlightService for Fake {
    type HandshakeStream = BoxStream<'static, Result<HandshakeResponse, Status>>;
    type ListFlightsStream = BoxStream<'static, Result<FlightInfo, Status>>;
    type DoGetStream = BoxStream<'static, Result<FlightData, Status>>;
    type DoPutStream = BoxStream<'static, Result<PutResult, Status>>;
    type DoExchangeStream = BoxStream<'static, Result<FlightData, Status>>;
    type DoActionStream = BoxStream<'static, Result<arrow_flight::Result, Status>>;
    type ListActionsStream = BoxStream<'static, Result<ActionType, Status>>;

    async fn do_action(&self, request: Request<Action>) -> Answers<arrow_flight::Result> {
        let mut state = self.state.lock();
        state.authorization =
            request.metadata().get("authorization").map(|value| value.to_str().unwrap().to_owned());
        let Action { r#type: name, body } = request.into_inner();
        let result = match name.as_str() {
            action::DESCRIBE => Some(to_json(&self.description)),
            action::LEDGER => Some(to_json(&state.ledger)),
            action::ACK => {
                let ack: Ack = from_json(&body).unwrap();
                state.acks.push((ack.split, ack.position));
                None
            }
            _ if state.raises => return Err(Status::unknown("Traceback")),
            _ => {
                state.runs += 1;
                None
            }
        };
        Ok(Response::new(iter(result).map(arrow_flight::Result::new).map(Ok).boxed()))
    }

    async fn do_exchange(&self, request: Request<Streaming<FlightData>>) -> Answers<FlightData> {
        let messages: Vec<_> = request.into_inner().try_collect().await?;
        let call = from_json(&messages[0].flight_descriptor.as_ref().unwrap().cmd).unwrap();
        let schema = Arc::new((&messages[0]).try_into().unwrap());
        let rows = concat_batches(&schema, &flight_data_to_batches(&messages).unwrap()).unwrap();
        Ok(respond((self.exchange)(&mut self.state.lock(), &call, rows)))
    }

    async fn do_get(&self, request: Request<Ticket>) -> Answers<FlightData> {
        Ok(respond((self.read)(&mut self.state.lock(), &from_json(&request.into_inner().ticket).unwrap())))
    }

    async fn handshake(&self, _: Request<Streaming<HandshakeRequest>>) -> Answers<HandshakeResponse> {
        Err(Status::unimplemented(""))
    }

    async fn list_flights(&self, _: Request<Criteria>) -> Answers<FlightInfo> {
        Err(Status::unimplemented(""))
    }

    async fn get_flight_info(&self, _: Request<FlightDescriptor>) -> Result<Response<FlightInfo>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn poll_flight_info(&self, _: Request<FlightDescriptor>) -> Result<Response<PollInfo>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn get_schema(&self, _: Request<FlightDescriptor>) -> Result<Response<SchemaResult>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn do_put(&self, _: Request<Streaming<FlightData>>) -> Answers<PutResult> {
        Err(Status::unimplemented(""))
    }

    async fn list_actions(&self, _: Request<Empty>) -> Answers<ActionType> {
        Err(Status::unimplemented(""))
    }
}
