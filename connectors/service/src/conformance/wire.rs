//! Direct Flight calls, for requests that a pipeline makes only rarely and for what its client does not report.

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use arrow_flight::{FlightData, Ticket};
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use prost::Message as _;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tonic::Streaming;

use super::{Seen, Suite, fail};
use crate::contract::{Call, DEFAULT_MESSAGE_BYTES, FailedRow, Outcome, ReadRequest, to_json};
use crate::failure::Failure;
use crate::flight::client::{action_of, ask, run_action, stub};
use crate::flight::decode::Decoder;
use crate::flight::encode::Encoder;
use crate::pool::Lease;

/// A limit for messages that a few thousand rows exceed.
pub(super) const SMALL_MESSAGE: usize = 32 << 10;

/// The sizes of a response's messages, in bytes.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Sizes {
    pub(super) total: usize,
    /// The largest with more than one row, which could have been split.
    largest: usize,
}

impl Sizes {
    /// Judges the response to a request with the limit [`SMALL_MESSAGE`].
    pub(super) fn check(self) -> Seen {
        if self.largest > SMALL_MESSAGE {
            return fail(format!(
                "it sent a message of {} bytes although `maxMessageBytes` was {SMALL_MESSAGE}. Send a large response as several \
                 batches",
                self.largest
            ));
        }
        Ok(format!("{} bytes came in messages of at most {SMALL_MESSAGE}", self.total))
    }
}

/// The messages of a response, as they arrive.
pub(super) struct Messages<'a> {
    lease: &'a Lease,
    stream: Streaming<FlightData>,
    decoder: Decoder,
    pub(super) sizes: Sizes,
}

impl<'a> Messages<'a> {
    fn new(lease: &'a Lease, stream: Streaming<FlightData>) -> Self {
        Self {
            lease,
            stream,
            decoder: Decoder::new(lease.settings().calls.max_answer_bytes),
            sizes: Sizes::default(),
        }
    }

    /// The rows and metadata of the next message.
    pub(super) async fn next<T: DeserializeOwned + Default>(
        &mut self,
    ) -> Result<Option<(Option<RecordBatch>, T)>, Failure> {
        let Some(message) = self.lease.step(self.stream.message()).await? else { return Ok(None) };
        let bytes = message.encoded_len();
        let (rows, metadata) = self.decoder.decode(message)?;
        self.sizes.total += bytes;
        if rows.as_ref().is_some_and(|rows| rows.num_rows() > 1) {
            self.sizes.largest = self.sizes.largest.max(bytes);
        }
        Ok(Some((rows, metadata)))
    }

    /// The rows with the declared columns, as a pipeline converts them.
    pub(super) fn fit(&mut self, schema: &SchemaRef, rows: &RecordBatch) -> Result<RecordBatch, Failure> {
        self.decoder.fit(schema, rows)
    }
}

/// The complete response to an exchange.
#[derive(Default)]
pub(super) struct Response {
    pub(super) batches: Vec<RecordBatch>,
    pub(super) errors: Vec<FailedRow>,
    pub(super) sizes: Sizes,
}

impl Response {
    pub(super) fn rows(&self) -> usize {
        self.batches.iter().map(RecordBatch::num_rows).sum()
    }
}

pub(super) fn call(suite: &Suite, op: &str) -> Call {
    let max_message_bytes = DEFAULT_MESSAGE_BYTES as u64;
    Call { op: op.to_owned(), stage: suite.stage.clone(), max_message_bytes, ..Call::default() }
}

/// The rows as two batches, unless there is only one.
pub(super) fn halves(rows: &RecordBatch) -> Vec<RecordBatch> {
    let (count, half) = (rows.num_rows(), rows.num_rows() / 2);
    [rows.slice(0, half), rows.slice(half, count - half)]
        .into_iter()
        .filter(|rows| rows.num_rows() > 0)
        .collect()
}

/// Sends at least one batch in one call. Unless the call has a number of `rows`, it gets theirs.
pub(super) async fn exchange(
    suite: &Suite,
    mut call: Call,
    batches: &[RecordBatch],
) -> Result<Response, Failure> {
    if call.rows == 0 {
        call.rows = batches.iter().map(|rows| rows.num_rows() as u64).sum();
    }
    let (mut encoder, first) =
        Encoder::new(&call, batches[0].schema_ref(), suite.description.message_bytes());
    let mut request = vec![first];
    for rows in batches {
        encoder.encode(rows, &mut request)?;
    }
    let (lease, mut stub) = (&suite.lease, stub(&suite.lease));
    let request = lease.request(Box::pin(futures::stream::iter(request)) as BoxStream<'static, _>);
    let sent: BoxFuture<'_, _> = Box::pin(stub.do_exchange(request));
    let receive = async {
        let mut messages = Messages::new(lease, lease.step(sent).await?.into_inner());
        let (mut response, mut done) = (Response::default(), false);
        while let Some((rows, outcome)) = messages.next::<Outcome>().await? {
            response.batches.extend(rows);
            response.errors.extend(outcome.errors);
            done |= outcome.done;
        }
        response.sizes = messages.sizes;
        if done {
            Ok(response)
        } else {
            Err(Failure::invalid("it ends without the metadata `{\"done\": true}`"))
        }
    };
    lease.within(receive).await
}

/// Starts to read a source. The caller sets the deadline.
pub(super) async fn get<'a>(lease: &'a Lease, request: &ReadRequest) -> Result<Messages<'a>, Failure> {
    let request = lease.endless_request(Ticket::new(to_json(request)));
    let response = lease.step(stub(lease).do_get(request)).await?;
    Ok(Messages::new(lease, response.into_inner()))
}

/// Runs an action that has a result.
pub(super) async fn query<T: DeserializeOwned + Default>(
    lease: &Lease,
    name: &str,
    request: &impl Serialize,
) -> Result<T, Failure> {
    ask(lease, action_of(name, request)).await
}

/// Runs an action that has none.
pub(super) async fn act(lease: &Lease, name: &str, request: &impl Serialize) -> Result<(), Failure> {
    lease.within(run_action(lease, lease.request(action_of(name, request)))).await.map(drop)
}
