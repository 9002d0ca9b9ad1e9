//! Reads one split of a source, or runs a side effect, across failures of the service.

use std::sync::Arc;
use std::time::Duration;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use arrow_flight::{FlightData, Ticket};
use conveyor_model::plan::Mode;
use conveyor_model::waits::Waiting;
use conveyor_model::{Error, Result};
use futures::StreamExt as _;
use futures::stream::BoxStream;
use serde_json::Value;
use tonic::Streaming;

use super::client::{Client, Role, action_of, run_action, stub};
use super::decode::Decoder;
use crate::contract::{Progress, ReadRequest, RejectedRecord, action, to_json};
use crate::failure::{Failure, is_retried, unavailable};
use crate::pool::Lease;
use crate::service::Outage;

/// How long a new call must stay open for an outage to count as over.
const RECOVERED_AFTER: Duration = Duration::from_secs(5);

/// All that a split has sent up to its next position.
#[derive(Default)]
pub(super) struct Chunk {
    pub(super) split: String,
    pub(super) rows: Vec<RecordBatch>,
    pub(super) rejected: Vec<RejectedRecord>,
    pub(super) position: Option<Value>,
    pub(super) done: bool,
}

pub(super) struct Split {
    pub(super) client: Arc<Client>,
    pub(super) schema: SchemaRef,
    pub(super) name: String,
    /// After the last chunk.
    pub(super) position: Option<Value>,
    pub(super) mode: Mode,
    pub(super) rows: usize,
    pub(super) waiting: Waiting,
}

/// A `DoGet` in progress.
struct Reading {
    lease: Lease,
    messages: Streaming<FlightData>,
    decoder: Decoder,
}

impl Split {
    /// Its chunks, up to the one that is `done`. Dropping the stream cancels the call.
    pub(super) fn chunks(self) -> BoxStream<'static, Result<Chunk>> {
        if self.client.role == Role::Effect {
            return futures::stream::once(async move { self.run().await }).boxed();
        }
        let next = |state: Option<(Self, Option<Reading>)>| async move {
            let (mut split, mut reading) = state?;
            let chunk = split.next(&mut reading).await;
            let goes_on = chunk.as_ref().is_ok_and(|chunk| !chunk.done);
            Some((chunk, goes_on.then_some((split, reading))))
        };
        futures::stream::unfold(Some((self, None)), next).boxed()
    }

    async fn run(&self) -> Result<Chunk> {
        let mut outage = None;
        loop {
            match recovering(self.run_once(), &mut outage).await {
                Err(error) if is_retried(&error) => {
                    outage.get_or_insert_with(|| Outage::new(&self.waiting)).pause(error).await;
                }
                result => return result,
            }
        }
    }

    async fn run_once(&self) -> Result<Chunk> {
        let (lease, _) = self.client.pick().await?;
        let request = lease.endless_request(action_of(action::RUN, &self.client.stage()?));
        run_action(&lease, request).await?;
        Ok(Chunk { split: self.name.clone(), done: true, ..Chunk::default() })
    }

    async fn next(&mut self, reading: &mut Option<Reading>) -> Result<Chunk> {
        let mut outage = None;
        loop {
            let error = match self.read(reading, &mut outage).await {
                Ok(chunk) => {
                    self.position = chunk.position.clone().or(self.position.take());
                    return Ok(chunk);
                }
                Err(failure) => Error::from(failure),
            };
            if !is_retried(&error) {
                return Err(error.in_split(&self.name));
            }
            *reading = None;
            outage.get_or_insert_with(|| Outage::new(&self.waiting)).pause(error).await;
        }
    }

    /// Reads up to the next position. After a failure the rows before it are dropped, and read again.
    async fn read(
        &self,
        reading: &mut Option<Reading>,
        outage: &mut Option<Outage>,
    ) -> Result<Chunk, Failure> {
        let Reading { lease, messages, decoder } = match reading {
            Some(reading) => reading,
            None => reading.insert(self.start().await?),
        };
        decoder.reset();
        let mut chunk = Chunk { split: self.name.clone(), ..Chunk::default() };
        while chunk.position.is_none() && !chunk.done {
            let message = recovering(lease.step(messages.message()), outage)
                .await?
                .ok_or_else(|| unavailable(format!("{} ended a read without `done`", self.client.service)))?;
            let (rows, progress) = decoder.decode::<Progress>(message)?;
            chunk.rows.extend(rows.map(|rows| decoder.fit(&self.schema, &rows)).transpose()?);
            chunk.rejected.extend(progress.rejected);
            (chunk.position, chunk.done) = (progress.position, progress.done);
        }
        Ok(chunk)
    }

    async fn start(&self) -> Result<Reading, Failure> {
        let (lease, _) = self.client.pick().await?;
        let calls = &self.client.service.settings.calls;
        let request = ReadRequest {
            stage: self.client.stage()?,
            split: self.name.clone(),
            position: self.position.clone(),
            mode: if self.mode == Mode::Job { "job" } else { "streaming" }.to_owned(),
            max_rows: self.rows.min(calls.max_batch_rows) as u32,
            max_message_bytes: self.client.message_bytes(),
        };
        let request = lease.endless_request(Ticket { ticket: to_json(&request) });
        let messages = lease.step(stub(&lease).do_get(request)).await?.into_inner();
        Ok(Reading { lease, messages, decoder: Decoder::new(calls.max_answer_bytes) })
    }
}

/// Awaits a call, and ends the outage if it stays open: that is an effect at work or a source without new rows.
async fn recovering<T>(call: impl Future<Output = T>, outage: &mut Option<Outage>) -> T {
    let mut call = std::pin::pin!(call);
    if let Ok(result) = tokio::time::timeout(RECOVERED_AFTER, &mut call).await {
        return result;
    }
    *outage = None;
    call.await
}
