//! `SourceService`, from which Conveyor pulls records.

use std::sync::Arc;
use std::time::Duration;

use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use conveyor_connector_sdk::retry;
use conveyor_model::source::{Read, Source, SourceContext};
use conveyor_model::waits::Waiting;
use conveyor_model::{Epoch, Error, Positions, Result};
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::split::{Split, State};
use super::wire::common::Empty;
use super::wire::source::source_service_client::SourceServiceClient;
use super::wire::source::{AckRequest, PullRequest, PullResponse};
use super::{IDLE, RETRY, calls};
use crate::Service;
use crate::failure::{Failure, Retries, row_error, unavailable};

pub(super) const NAME: &str = "SourceService";

/// The longest position, since each checkpoint stores it.
const POSITION_BYTES: usize = 64 << 10;

/// Checks that the server is a source.
pub(super) async fn examine(service: &Service) -> Result<()> {
    let lease = service.pool.pick().await?;
    let mut client = SourceServiceClient::new(lease.channel());
    let described = calls::implemented(lease.call(client.describe(lease.request(Empty {}))).await)?;
    described.map(drop).ok_or_else(|| {
        calls::wrong_kind(service, "source.SourceService")
            .help("correct the address; for a source that pushes its records, add `proto: SourceRouter`")
    })
}

pub(super) fn open(service: Service, context: &SourceContext) -> Result<Box<dyn Source>> {
    let split = Split::new(context)?;
    Ok(Box::new(Puller {
        retries: Retries::new(context.mode, &service),
        service,
        name: context.name.clone(),
        pipeline: context.pipeline.to_string(),
        batch_rows: context.batch_rows,
        has_ended: !split.is_ours,
        split,
        pulling: None,
        pause: Duration::ZERO,
        acknowledged: String::new(),
        waiting: Arc::new(Waiting::unseen()),
    }))
}

struct Puller {
    service: Service,
    retries: Retries,
    name: Arc<str>,
    pipeline: String,
    batch_rows: usize,
    split: Split,
    has_ended: bool,
    /// The call in flight. It outlasts reads, so that a slow service does not delay barriers.
    pulling: Option<AbortOnDropHandle<Result<PullResponse>>>,
    /// Time before the next call.
    pause: Duration,
    acknowledged: String,
    waiting: Arc<Waiting>,
}

/// Pulls once, waiting while the service is unavailable or raises exceptions.
async fn pull(
    service: Service,
    request: PullRequest,
    pause: Duration,
    waiting: Arc<Waiting>,
    mut limit: Retries,
) -> Result<PullResponse> {
    if !pause.is_zero() {
        sleep(pause).await;
    }
    let mut retries = 0;
    loop {
        match try_pull(&service, request.clone()).await.map_err(Error::from) {
            Err(error) => waiting.begin(row_error(&limit.allow(error)?).message),
            other => {
                waiting.end();
                return other;
            }
        }
        retry::pause(RETRY, retries).await;
        retries = retries.saturating_add(1);
    }
}

async fn try_pull(service: &Service, request: PullRequest) -> Result<PullResponse, Failure> {
    let (lease, before) = (service.pool.pick().await?, request.position.clone());
    let limit = service.settings.calls.max_answer_bytes;
    let mut client = SourceServiceClient::new(lease.channel()).max_decoding_message_size(limit);
    let response = lease.call(client.pull(lease.request(request))).await?.into_inner();
    if !response.records.is_empty() && (response.position.is_empty() || response.position == before) {
        return Err(Failure::invalid("it has records but no new position, so they would be read again"));
    }
    if response.position.len() > POSITION_BYTES {
        return Err(Failure::invalid(format!("its position is longer than {POSITION_BYTES} bytes")));
    }
    Ok(response)
}

#[async_trait]
impl Source for Puller {
    fn schema(&self) -> SchemaRef {
        self.split.schema.clone()
    }

    async fn read(&mut self) -> Result<Read> {
        if self.has_ended {
            return Ok(Read::End);
        }
        if self.pulling.is_none() {
            let request = PullRequest {
                source_id: self.name.to_string(),
                pipeline_id: self.pipeline.clone(),
                config: self.service.config()?,
                position: self.split.state.position.clone(),
                max_records: self.batch_rows.clamp(1, self.service.settings.calls.max_batch_rows) as u32,
            };
            let call = pull(self.service.clone(), request, self.pause, self.waiting.clone(), self.retries);
            self.pulling = Some(AbortOnDropHandle::new(tokio::spawn(call)));
        }
        let pulling = self.pulling.as_mut().expect("a call was started");
        let Ok(joined) = timeout(IDLE, pulling).await else { return Ok(Read::Idle) };
        self.pulling = None;
        let response = joined.map_err(|e| unavailable("a call to the source was cancelled").because(e))??;
        let rows = self.split.deliver(&response.records)?;
        if !response.position.is_empty() {
            self.split.state.position = response.position;
        }
        self.has_ended = response.done;
        self.pause = if response.records.is_empty() { IDLE } else { Duration::ZERO };
        Ok(if response.records.is_empty() { Read::Idle } else { Read::Rows(rows) })
    }

    fn read_is_cancel_safe(&self) -> bool {
        true
    }

    fn positions(&self) -> Positions {
        self.split.positions()
    }

    fn positions_are_whole(&self) -> bool {
        true
    }

    async fn committed(&mut self, _epoch: Epoch, positions: &Positions) -> Result<()> {
        let position = State::of(positions)?.position;
        if !self.split.is_ours || position == self.acknowledged {
            return Ok(());
        }
        let request = AckRequest {
            source_id: self.name.to_string(),
            pipeline_id: self.pipeline.clone(),
            config: self.service.config()?,
            position: position.clone(),
        };
        let lease = self.service.pool.pick().await?;
        let mut client = SourceServiceClient::new(lease.channel());
        match lease.call(client.ack(lease.request(request))).await {
            Err(failure) if !failure.is_unimplemented() => return Err(failure.into()),
            _ => self.acknowledged = position,
        }
        Ok(())
    }

    fn set_waiting(&mut self, waiting: Waiting) {
        self.waiting = Arc::new(waiting);
    }

    fn set_batch_rows(&mut self, rows: usize) {
        self.batch_rows = rows;
    }

    fn drain(&mut self) {
        (self.has_ended, self.pulling) = (true, None);
        self.waiting.end();
    }
}
