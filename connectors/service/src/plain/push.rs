//! `SourceRouter`: sources push their records, and each batch is acknowledged after its commit.

use std::collections::VecDeque;

use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use conveyor_model::source::{Read, Source, SourceContext};
use conveyor_model::{Epoch, Positions, Result};
use futures::future::{BoxFuture, ready};
use futures::stream::BoxStream;
use futures::{FutureExt as _, StreamExt as _};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tonic::{Request, Response, Status, Streaming};

use super::split::{Split, State};
use super::wire::common::{Record, RecordBatch};
use super::wire::source::source_router_server::SourceRouter;
use super::wire::source::{
    AckStatus, BackpressureLevel, BatchAck, CreditGrant, CreditRequest, CreditResponse, PushRequest,
    PushResponse, RecordAck,
};
use super::{IDLE, registry};
use crate::Service;
use crate::settings::Target;

pub(super) const NAME: &str = "SourceRouter";
/// The records that an empty queue is said to take.
pub(super) const CREDITS: u64 = 8192;

/// Batches, of at most 4 MiB, that wait to be read by one source. A push waits while the queue is full.
const QUEUED: usize = 8;
/// Batches of one stream that wait for their commit. The stream is not read while there are that many.
const UNACKNOWLEDGED: usize = 32;

/// The sources that are open in this process, oldest first.
static OPEN: Mutex<Vec<Open>> = Mutex::new(Vec::new());

struct Open {
    pipeline: String,
    name: String,
    /// The name in `service:`.
    service: Option<String>,
    queue: mpsc::Sender<Pushed>,
}

struct Pushed {
    records: Vec<Record>,
    committed: oneshot::Sender<()>,
}

/// The server. It feeds the sources of this process.
#[derive(Debug, Clone, Copy)]
pub struct Pushes;

/// The queue of the source that `source_id` names: by its name, by its service's name, or by a registered id of that service.
fn queue(source_id: &str) -> Result<mpsc::Sender<Pushed>, Status> {
    let service = registry::name_of(source_id).unwrap_or_else(|| source_id.to_owned());
    let mut open = OPEN.lock();
    open.retain(|open| !open.queue.is_closed());
    let is_meant = |open: &&Open| {
        open.name == source_id || open.name == service || open.service.as_ref() == Some(&service)
    };
    let mut meant = open.iter().rev().filter(is_meant);
    let Some(newest) = meant.next() else {
        return Err(Status::unavailable(format!(
            "no source `{source_id}` with `proto: {NAME}` runs here; send the batch again when its pipeline does"
        )));
    };
    // One of two pipelines would miss the records that arrive while it restarts.
    match meant.find(|other| (&other.pipeline, &other.name) != (&newest.pipeline, &newest.name)) {
        None => Ok(newest.queue.clone()),
        Some(other) => Err(Status::failed_precondition(format!(
            "both {} and {} read `{source_id}`; keep one, and give it several sinks",
            other.pipeline, newest.pipeline
        ))),
    }
}

/// Queues a batch. The returned future waits for its commit.
async fn accept(batch: RecordBatch) -> Result<BoxFuture<'static, Result<PushResponse, Status>>, Status> {
    let ack = |record: &Record| RecordAck {
        record_id: record.id.clone(),
        status: AckStatus::Accepted.into(),
        error_message: String::new(),
    };
    let ack = BatchAck { batch_id: batch.batch_id, record_acks: batch.records.iter().map(ack).collect() };
    let response = PushResponse { ack: Some(ack), ..PushResponse::default() };
    if batch.records.is_empty() {
        return Ok(ready(Ok(response)).boxed());
    }
    let ids = batch.records.iter().filter_map(|record| Some(record.id.as_ref()?.source_id.as_str()));
    let mut ids: Vec<&str> =
        ids.chain(batch.watermark.as_ref().map(|mark| mark.source_id.as_str())).collect();
    ids.retain(|id| !id.is_empty());
    ids.dedup();
    let [source_id] = ids[..] else {
        return Err(Status::invalid_argument(
            "the records of a batch must name one source in `id.source_id`",
        ));
    };
    let queue = queue(source_id)?;
    let stopped =
        || Status::unavailable("the source has stopped; send the batches again that were not acknowledged");
    let (committed, commit) = oneshot::channel();
    queue.send(Pushed { records: batch.records, committed }).await.map_err(|_| stopped())?;
    Ok(async move { commit.await.map(|()| response).map_err(|_| stopped()) }.boxed())
}

/// Takes a request. The returned future yields its response.
async fn take(request: Result<PushRequest, Status>) -> BoxFuture<'static, Result<PushResponse, Status>> {
    match request.map(|request| request.batch) {
        Ok(Some(batch)) => accept(batch).await.unwrap_or_else(|status| ready(Err(status)).boxed()),
        Ok(None) => {
            let credits = Some(CreditGrant { credits: CREDITS, expires_at_ms: 0 });
            ready(Ok(PushResponse { credits, ..PushResponse::default() })).boxed()
        }
        Err(status) => ready(Err(status)).boxed(),
    }
}

#[async_trait]
impl SourceRouter for Pushes {
    type PushRecordsStream = BoxStream<'static, Result<PushResponse, Status>>;

    async fn push_records(
        &self,
        request: Request<Streaming<PushRequest>>,
    ) -> Result<Response<Self::PushRecordsStream>, Status> {
        Ok(Response::new(request.into_inner().then(take).buffered(UNACKNOWLEDGED).boxed()))
    }

    async fn request_credits(
        &self,
        request: Request<CreditRequest>,
    ) -> Result<Response<CreditResponse>, Status> {
        let request = request.into_inner();
        let free = queue(&request.source_id).map_or(0, |queue| queue.capacity());
        let total_available = CREDITS * free as u64 / QUEUED as u64;
        let pressure = match free {
            0 => BackpressureLevel::Critical,
            _ if free < QUEUED / 2 => BackpressureLevel::Medium,
            _ => BackpressureLevel::None,
        };
        Ok(Response::new(CreditResponse {
            granted_credits: request.requested_credits.min(total_available),
            total_available,
            expires_in_ms: 0,
            current_pressure: pressure.into(),
        }))
    }
}

pub(super) fn open(service: &Service, context: &SourceContext) -> Result<Box<dyn Source>> {
    let split = Split::new(context)?;
    let (queue, pushed) = mpsc::channel(QUEUED);
    if split.is_ours {
        let service =
            if let Target::Named(name) = &service.settings.target { Some(name.clone()) } else { None };
        let mut open = OPEN.lock();
        open.retain(|open| !open.queue.is_closed());
        open.push(Open {
            pipeline: context.pipeline.to_string(),
            name: context.name.to_string(),
            service,
            queue,
        });
    }
    Ok(Box::new(Reader { split, pushed, uncommitted: VecDeque::new() }))
}

/// Dropping it fails the pushes that are not acknowledged.
struct Reader {
    split: Split,
    pushed: mpsc::Receiver<Pushed>,
    /// For each batch that was read: the number of records up to its end.
    uncommitted: VecDeque<(u64, oneshot::Sender<()>)>,
}

#[async_trait]
impl Source for Reader {
    fn schema(&self) -> SchemaRef {
        self.split.schema.clone()
    }

    async fn read(&mut self) -> Result<Read> {
        let Ok(next) = timeout(IDLE, self.pushed.recv()).await else { return Ok(Read::Idle) };
        let Some(Pushed { records, committed }) = next else { return Ok(Read::End) };
        let rows = self.split.deliver(&records)?;
        self.uncommitted.push_back((self.split.state.records, committed));
        Ok(Read::Rows(rows))
    }

    fn read_is_cancel_safe(&self) -> bool {
        true
    }

    fn wants_epoch(&self) -> bool {
        !self.uncommitted.is_empty() && self.pushed.is_empty()
    }

    fn positions(&self) -> Positions {
        self.split.positions()
    }

    fn positions_are_whole(&self) -> bool {
        true
    }

    async fn committed(&mut self, _epoch: Epoch, positions: &Positions) -> Result<()> {
        let records = State::of(positions)?.records;
        let batches = self.uncommitted.partition_point(|(end, _)| *end <= records);
        for (_, committed) in self.uncommitted.drain(..batches) {
            // The client may have disconnected.
            committed.send(()).ok();
        }
        Ok(())
    }

    fn drain(&mut self) {
        self.pushed.close();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use conveyor_connector_sdk::conformance::TestClock;
    use conveyor_model::PipelineId;
    use conveyor_model::plan::Mode;
    use conveyor_model::predicate::Predicate;
    use serde_json::json;
    use tonic::Code;

    use super::super::envelope;
    use super::super::wire::common::RecordId;
    use super::*;
    use crate::settings::{Config, Grpc};

    fn source(pipeline: &str, restore: Positions) -> Box<dyn Source> {
        let config = json!({"service": "clicks", "proto": NAME});
        let service = Service::new(Config::parse::<Grpc>(&config).unwrap());
        let context = SourceContext {
            pipeline: PipelineId::new("default", pipeline),
            name: "in".into(),
            config,
            full_schema: envelope::schema(),
            projection: vec!["payload".into()],
            predicate: Predicate::default(),
            mode: Mode::Streaming,
            ordered: false,
            subtask: 0,
            parallelism: 1,
            batch_rows: 10,
            restore,
            clock: Arc::new(TestClock::default()),
            usage: Default::default(),
        };
        open(&service, &context).unwrap()
    }

    fn batch(sources: &[&str]) -> RecordBatch {
        let id = |source: &str| Some(RecordId { source_id: source.to_owned(), ..RecordId::default() });
        let records = sources.iter().map(|source| Record { id: id(source), ..Record::default() }).collect();
        RecordBatch { records, ..RecordBatch::default() }
    }

    #[tokio::test]
    async fn a_batch_is_acknowledged_after_its_commit_and_only_one_source_gets_it() {
        let refused = async |sources: &[&str]| accept(batch(sources)).await.err().map(|status| status.code());
        assert_eq!(refused(&["clicks"]).await, Some(Code::Unavailable));
        let mut reader = source("a", Positions::new());
        assert_eq!(refused(&["clicks", "views"]).await, Some(Code::InvalidArgument));
        let mut first = accept(batch(&["clicks", "clicks"])).await.unwrap();
        let mut second = accept(batch(&["in"])).await.unwrap();
        assert!(matches!(reader.read().await.unwrap(), Read::Rows(rows) if rows.batch.num_rows() == 2));
        let positions = reader.positions();
        assert_eq!(positions["records"].position.0, json!({"records": 2, "position": ""}));
        assert!(matches!(reader.read().await.unwrap(), Read::Rows(_)));
        assert!(reader.wants_epoch() && (&mut first).now_or_never().is_none());
        reader.committed(Epoch(1), &positions).await.unwrap();
        assert_eq!(first.await.unwrap().ack.unwrap().record_acks.len(), 2);
        assert!((&mut second).now_or_never().is_none());

        let _other = source("b", positions);
        assert_eq!(refused(&["clicks"]).await, Some(Code::FailedPrecondition));
        drop(reader);
        assert_eq!(second.await.unwrap_err().code(), Code::Unavailable);
        assert_eq!(refused(&["clicks"]).await, None);
    }
}
