//! `DoPut`: ingests rows for a `flight` source and acknowledges them once they are committed.
//!
//! The descriptor's path is the pipeline and the source. An optional third part names a producer, which
//! numbers its batches in `app_metadata` (`{"sequence":1}`), so that it can resend unacknowledged ones
//! without duplicates.

use std::collections::VecDeque;

use arrow_array::RecordBatch;
use arrow_flight::{FlightData, FlightDescriptor, PutResult};
use conveyor_model::{Epoch, Error, PipelineId, Result};
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, StreamExt};
use serde::Deserialize;
use serde_json::json;
use tonic::{Code, Status, Streaming};

use super::acks::{Ack, buffered};
use super::rows::Rows;
use super::{Flight, NamespaceCheck, Public, Put, pipeline_of, status};
use crate::codes;
use crate::service::PUT_MESSAGE_BYTES;

/// The action by which a producer asks for the number of its last batch.
pub(crate) const LAST_SEQUENCE: &str = "last-sequence";

/// Maximum batches awaiting their commit, at about 100 bytes each. For small batches, this and the checkpoint
/// interval limit a stream's throughput.
const MOST_WAITING: usize = 1 << 16;

/// Messages of at least this many bytes are decoded on a blocking thread.
const LARGE: usize = 256 << 10;

/// A producer's metadata for a batch.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Label {
    sequence: u64,
}

/// Handles `DoPut`. Responds with one `{"epoch":n}` per batch, in order, with its `sequence` if it has one.
/// The epoch is omitted for a batch resent after its commit. An error follows the responses to all accepted
/// batches.
/// Fails if the first message names no source that the caller may use.
pub(crate) async fn feed(
    public: Public,
    allowed: NamespaceCheck,
    mut data: Streaming<FlightData>,
) -> Result<BoxStream<'static, Result<PutResult, Status>>, Status> {
    let first = read(&mut data).await?.ok_or_else(|| Status::invalid_argument("no first message"))?;
    let descriptor = first.flight_descriptor.clone().unwrap_or_default();
    let (pipeline, source, producer) = match &descriptor.path[..] {
        [pipeline, source] => (pipeline, source, None),
        [pipeline, source, producer] => (pipeline, source, Some(producer.clone())),
        _ => {
            let error = Error::bad_input(codes::DESCRIPTOR_UNREADABLE, "the descriptor names no source");
            let help = "its path is the pipeline, the name of a `flight` source, and the producer if batches are numbered";
            return Err(status(&error.help(help)));
        }
    };
    allowed.check(&pipeline_of(pipeline))?;
    let intake = Intake {
        public,
        allowed,
        pipeline: pipeline_of(pipeline),
        source: source.clone(),
        producer,
        rows: Rows::new(),
        first: Some(first),
        data,
    };
    let feed = Feed { puts: Some(intake.puts()), waiting: VecDeque::new(), refusal: None };
    let acks = stream::unfold(feed, |mut feed| async move { feed.next().await.map(|ack| (ack, feed)) });
    Ok(buffered(acks.boxed()))
}

/// Handles [`LAST_SEQUENCE`]. The body is the producer's path as a JSON list, and the result is `{"sequence":n}`.
///
/// # Errors
/// As for a put of that producer.
pub(crate) async fn last_sequence(
    public: &Public,
    allowed: NamespaceCheck,
    body: &[u8],
) -> Result<String, Status> {
    let path: [String; 3] = serde_json::from_slice(body).map_err(|e| {
        let error = Error::bad_input(codes::DESCRIPTOR_UNREADABLE, "the action names no producer").because(e);
        status(&error.help(r#"its body is ["PIPELINE", "SOURCE", "PRODUCER"]"#))
    })?;
    let pipeline = pipeline_of(&path[0]);
    allowed.check(&pipeline)?;
    let last = public.ingest.last_sequence(&pipeline, &path[1], &path[2]).await.map_err(|e| status(&e))?;
    match last {
        Some(sequence) => Ok(json!({"sequence": sequence}).to_string()),
        None => Err(status(&elsewhere(public, FlightDescriptor::new_path(path.into())).await)),
    }
}

struct Feed {
    /// The incoming batches; `None` once no more are accepted.
    puts: Option<Puts>,
    /// In the order in which they were put.
    waiting: VecDeque<Waiting>,
    /// Why no more are accepted; sent after all accepted batches are acknowledged.
    refusal: Option<Status>,
}

/// Batches that were taken, up to the first that was refused.
type Puts = BoxStream<'static, Result<Waiting, Status>>;

/// A batch that waits for its commit.
struct Waiting {
    committed: BoxFuture<'static, Result<Option<Epoch>>>,
    sequence: Option<u64>,
}

impl Feed {
    /// The next acknowledgement; `None` after the last.
    async fn next(&mut self) -> Option<Result<Ack, Status>> {
        loop {
            let taking = self.waiting.len() < MOST_WAITING;
            let put = tokio::select! {
                // Unbiased, since a commit acknowledges thousands at once while rows keep arriving. Both are
                // cancel-safe: a batch stays in its queue, and a pending put resumes at the next poll.
                Some(answer) = answer(&mut self.waiting) => return Some(answer),
                Some(put) = next_put(&mut self.puts), if taking => put,
                else => return self.refusal.take().map(Err),
            };
            match put {
                Ok(waiting) => self.waiting.push_back(waiting),
                Err(refusal) => (self.puts, self.refusal) = (None, Some(refusal)),
            }
        }
    }
}

/// The next batch that was put; `None` if there are no more.
async fn next_put(puts: &mut Option<Puts>) -> Option<Result<Waiting, Status>> {
    let put = puts.as_mut()?.next().await;
    if put.is_none() {
        *puts = None;
    }
    put
}

/// Reads what a client sends, and puts it.
struct Intake {
    public: Public,
    allowed: NamespaceCheck,
    pipeline: PipelineId,
    source: String,
    producer: Option<String>,
    rows: Rows,
    first: Option<FlightData>,
    data: Streaming<FlightData>,
}

impl Intake {
    fn puts(self) -> Puts {
        stream::unfold(self, |mut intake| async move { intake.next().await.map(|put| (put, intake)) }).boxed()
    }

    /// Puts the next batch; waits while there is no room for it.
    async fn next(&mut self) -> Option<Result<Waiting, Status>> {
        loop {
            let data = match self.first.take() {
                Some(first) => first,
                None => match read(&mut self.data).await {
                    Ok(data) => data?,
                    Err(broken) => return Some(Err(broken)),
                },
            };
            if let Some(put) = self.put(data).await.transpose() {
                return Some(put);
            }
        }
    }

    /// Puts the rows of a message, if it has any.
    async fn put(&mut self, mut data: FlightData) -> Result<Option<Waiting>, Status> {
        // A revoked token must also stop a client that reads no responses.
        self.allowed.check(&self.pipeline)?;
        let label = std::mem::take(&mut data.app_metadata);
        let rows = self.read_rows(data).await.map_err(|what| {
            status(&Error::bad_input(codes::ROWS_UNREADABLE, format!("the rows cannot be read: {what}")))
        })?;
        let Some(rows) = rows else { return Ok(None) };
        let sequence = self.sequence(&label).map_err(|e| status(&e))?;
        let (source, producer) = (self.source.clone(), self.producer.clone());
        let put = Put { source, producer, sequence, rows };
        let committed = self.public.ingest.put(&self.pipeline, put).await.map_err(|e| status(&e))?;
        let Some(committed) = committed else {
            let path = [Some(self.pipeline.to_string()), Some(self.source.clone()), self.producer.clone()];
            let path = path.into_iter().flatten().collect();
            return Err(status(&elsewhere(&self.public, FlightDescriptor::new_path(path)).await));
        };
        Ok(Some(Waiting { committed, sequence }))
    }

    /// Decodes and validates a message, moving large ones off the threads that serve connections.
    async fn read_rows(&mut self, data: FlightData) -> Result<Option<RecordBatch>, String> {
        if data.data_body.len() < LARGE {
            return self.rows.read(data);
        }
        let mut rows = std::mem::replace(&mut self.rows, Rows::new());
        let work = move || {
            let read = rows.read(data);
            (rows, read)
        };
        let (rows, read) = tokio::task::spawn_blocking(work).await.map_err(|e| e.to_string())?;
        self.rows = rows;
        read
    }

    /// The batch's number: there if and only if there is a producer.
    fn sequence(&self, label: &[u8]) -> Result<Option<u64>> {
        let help = r#"the batches of a producer have the metadata {"sequence":1}, 2 and so on; those without have none"#;
        let wrong = |what: String| Error::bad_input(codes::SEQUENCE_UNREADABLE, what).help(help);
        match (&self.producer, label.is_empty()) {
            (None, true) => Ok(None),
            (None, false) => {
                Err(wrong("the batch has metadata, but the descriptor names no producer".into()))
            }
            (Some(producer), true) => {
                Err(wrong(format!("a batch of the producer `{producer}` has no number")))
            }
            (Some(_), false) => serde_json::from_slice::<Label>(label)
                .map(|label| Some(label.sequence))
                .map_err(|e| wrong(format!("the batch's metadata cannot be read: {e}"))),
        }
    }
}

/// Waits for the commit of the oldest pending batch; `None` if there is none.
async fn answer(waiting: &mut VecDeque<Waiting>) -> Option<Result<Ack, Status>> {
    let first = waiting.front_mut()?;
    let (committed, sequence) = ((&mut first.committed).await, first.sequence);
    waiting.pop_front();
    Some(committed.map_err(|e| status(&e)).map(|epoch| Ack { epoch, sequence }))
}

/// Explains why a source takes no rows here: it runs elsewhere, is starting, or does not exist.
async fn elsewhere(public: &Public, source: FlightDescriptor) -> Error {
    match super::describe(public, &source).await {
        Ok(flight) if flight.source => {
            let Flight { pipeline, name, at, .. } = flight;
            let what = format!("the source `{name}` of {pipeline} does not currently accept these rows here");
            Error::unavailable(codes::SOURCE_ELSEWHERE, what)
                .help(format!("put them at {}, as GetFlightInfo for the same path says", at.join(" or ")))
        }
        Ok(edge) => {
            Error::bad_input(codes::SOURCE_UNKNOWN, format!("`{}` is an edge, not a source", edge.name))
        }
        Err(error) => error,
    }
}

/// Adds a code and a suggested fix to the transport's error for an oversized message.
fn told(broken: Status) -> Status {
    if broken.code() != Code::OutOfRange {
        return broken;
    }
    let what = format!("a message has more than {} MiB", PUT_MESSAGE_BYTES >> 20);
    status(&Error::bad_input(codes::MESSAGE_TOO_LARGE, what).help("put the rows in smaller batches. A slice of a frame keeps all of its categories and string views: cast those to plain strings"))
}

async fn read(data: &mut Streaming<FlightData>) -> Result<Option<FlightData>, Status> {
    data.message().await.map_err(told)
}
