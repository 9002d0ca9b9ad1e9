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
use super::history::{Resumption, SplitPosition};
use crate::contract::{Extended, Progress, ReadRequest, RejectedRecord, action, to_json};
use crate::failure::{Failure, Retries, unavailable};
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
    /// The service says that it has not used the position that it was asked to continue from.
    pub(super) ignores_position: bool,
    /// The split's place after this chunk.
    pub(super) after: SplitPosition,
}

impl Chunk {
    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty() && self.rejected.is_empty()
    }

    /// Removes and returns up to this many rows and rejected records.
    pub(super) fn split_off_first(&mut self, mut rows: u64, rejected: u64) -> Self {
        let rejected = self.rejected.len().min(rejected as usize);
        let mut first = Self { rejected: self.rejected.drain(..rejected).collect(), ..Self::default() };
        for batch in &mut self.rows {
            let count = batch.num_rows().min(rows as usize);
            first.rows.push(batch.slice(0, count));
            *batch = batch.slice(count, batch.num_rows() - count);
            rows -= count as u64;
        }
        self.rows.retain(|batch| batch.num_rows() > 0);
        first
    }
}

pub(super) struct Split {
    pub(super) client: Arc<Client>,
    pub(super) schema: SchemaRef,
    pub(super) name: String,
    /// After the last chunk.
    pub(super) place: SplitPosition,
    pub(super) retries: Retries,
    pub(super) mode: Mode,
    pub(super) rows: usize,
    pub(super) waiting: Waiting,
}

/// A `DoGet` in progress.
struct Reading {
    lease: Lease,
    messages: Streaming<FlightData>,
    decoder: Decoder,
    resumption: Resumption,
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

    async fn run(mut self) -> Result<Chunk> {
        let mut outage = None;
        loop {
            match recovering(self.run_once(), &mut outage).await {
                Err(error) => {
                    let error = self.retries.allow(error)?;
                    outage.get_or_insert_with(|| Outage::new(&self.waiting)).pause(error).await;
                }
                Ok(chunk) => return Ok(self.deliver(chunk)),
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
                Ok(Some(chunk)) => return Ok(self.deliver(chunk)),
                Ok(None) => continue,
                Err(failure) => Error::from(failure),
            };
            let error = self.retries.allow(error).map_err(|e| e.in_split(&self.name))?;
            *reading = None;
            outage.get_or_insert_with(|| Outage::new(&self.waiting)).pause(error).await;
        }
    }

    fn deliver(&mut self, chunk: Chunk) -> Chunk {
        if !chunk.is_empty() || chunk.position != self.place.at {
            self.retries.reset();
        }
        self.place.advance(&chunk);
        Chunk { after: self.place.clone(), ..chunk }
    }

    /// Reads up to the next position; `None` if all of that was delivered before.
    /// After a failure the rows before it are dropped, and read again.
    async fn read(
        &self,
        reading: &mut Option<Reading>,
        outage: &mut Option<Outage>,
    ) -> Result<Option<Chunk>, Failure> {
        let Reading { lease, messages, decoder, resumption } = match reading {
            Some(reading) => reading,
            None => reading.insert(self.start().await?),
        };
        decoder.reset();
        let mut chunk = Chunk { split: self.name.clone(), ..Chunk::default() };
        while chunk.position.is_none() && !chunk.done {
            let message = recovering(lease.step(messages.message()), outage)
                .await?
                .ok_or_else(|| unavailable(format!("{} ended a read without `done`", self.client.service)))?;
            let (rows, progress) = decoder.decode::<Extended<Progress>>(message)?;
            progress.check()?;
            chunk.ignores_position = progress.ignores_position;
            let progress = progress.message;
            chunk.rows.extend(rows.map(|rows| decoder.fit(&self.schema, &rows)).transpose()?);
            chunk.rejected.extend(progress.rejected);
            (chunk.position, chunk.done) = (progress.position, progress.done);
        }
        Ok(resumption.new_part(&self.place, chunk)?)
    }

    async fn start(&self) -> Result<Reading, Failure> {
        let (lease, _) = self.client.pick().await?;
        let calls = &self.client.service.settings.calls;
        let request = ReadRequest {
            stage: self.client.stage()?,
            split: self.name.clone(),
            position: self.place.at.clone(),
            mode: if self.mode == Mode::Job { "job" } else { "streaming" }.to_owned(),
            max_rows: self.rows.min(calls.max_batch_rows) as u32,
            max_message_bytes: self.client.message_bytes(),
        };
        let request = lease.endless_request(Ticket { ticket: to_json(&request) });
        let messages = lease.step(stub(&lease).do_get(request)).await?.into_inner();
        // An endless source may be a live feed, whose rows are new whatever their positions.
        let is_bounded = self.mode == Mode::Job || self.place.ended;
        let resumption =
            if is_bounded { Resumption::Unknown(self.place.at.clone()) } else { Resumption::Resumed };
        Ok(Reading { lease, messages, resumption, decoder: Decoder::new(calls.max_answer_bytes) })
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
