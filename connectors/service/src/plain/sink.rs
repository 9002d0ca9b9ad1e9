//! `SinkService`, which gets each record at least once.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use conveyor_connector_sdk::retry;
use conveyor_model::cold_sort::ColdSort as _;
use conveyor_model::dead_letter::RowError;
use conveyor_model::manifest::StagedRef;
use conveyor_model::plan::Retry;
use conveyor_model::retry::RetryPolicy;
use conveyor_model::sink::{Refused, Sink, SinkRequest};
use conveyor_model::waits::Waiting;
use conveyor_model::{Batch, Epoch, Kind, Result};

use super::calls::{self, Part};
use super::wire::common::Empty;
use super::wire::sink::sink_service_client::SinkServiceClient;
use super::wire::sink::{
    DeliveryGuarantee, FlushRequest, RecordWriteResult, WriteBatchRequest, WriteOptions, WriteStatus,
};
use super::{RETRY, rows};
use crate::Service;
use crate::failure::{Failure, row_error, unavailable};

/// How often a record is sent again if the service dies or times out while it has it.
const RETRIES_AFTER_LOSS: u32 = 4;
/// Rows that are worth collecting for one round trip.
const GATHERED_ROWS: usize = 1024;

/// What became of one record.
#[derive(Debug, PartialEq)]
enum Written {
    Yes,
    Retryable(RowError),
    No(RowError),
}

pub(super) async fn describe(service: &Service, request: &SinkRequest) -> Result<()> {
    calls::check_proto(service, &["SinkService"])?;
    rows::check(&request.schema)?;
    let lease = service.pool.pick().await?;
    let mut client = SinkServiceClient::new(lease.channel());
    if calls::implemented(lease.call(client.get_capacity(lease.request(Empty {}))).await)?.is_some() {
        return Ok(());
    }
    let empty = calls::configured(service, &lease, write_request(service, &request.name, &Part::new()))?;
    let answer = calls::implemented(lease.call(client.write_batch(empty)).await)?;
    answer.map(drop).ok_or_else(|| calls::wrong_kind(service, "sink.SinkService"))
}

pub(super) fn open(service: Service, name: Arc<str>) -> Box<dyn Sink> {
    Box::new(Writer { service, name, retry: Retry::default(), waiting: Waiting::unseen(), bytes: 0 })
}

fn write_request(service: &Service, name: &str, part: &Part) -> WriteBatchRequest {
    let options = WriteOptions {
        require_ack: true,
        timeout_ms: u32::try_from(service.settings.calls.timeout.as_millis()).unwrap_or(u32::MAX),
        guarantee: DeliveryGuarantee::AtLeastOnce.into(),
    };
    WriteBatchRequest { sink_id: name.to_owned(), batch: Some(calls::batch(part)), options: Some(options) }
}

struct Writer {
    service: Service,
    name: Arc<str>,
    /// For records that are `retryable`.
    retry: Retry,
    waiting: Waiting,
    bytes: u64,
}

impl Writer {
    /// Writes and flushes on one instance. A flush at the checkpoint could reach a restarted service that has lost its buffer.
    async fn send(&self, part: &Part) -> Result<Vec<Written>, Failure> {
        let (service, lease) = (&self.service, self.service.pool.pick().await?);
        let limit = service.settings.calls.max_answer_bytes;
        let mut client = SinkServiceClient::new(lease.channel()).max_decoding_message_size(limit);
        let request = calls::configured(service, &lease, write_request(service, &self.name, part))?;
        let response = lease.call(client.write_batch(request)).await?.into_inner();
        let status = response.status();
        if status == WriteStatus::Failed && response.results.is_empty() {
            return Err(
                unavailable(format!("{service} reports that a write failed, and names no record")).into()
            );
        }
        let flush = FlushRequest { sink_id: self.name.to_string(), wait_for_completion: true };
        match lease.call(client.flush(calls::configured(service, &lease, flush)?)).await {
            Ok(flushed) if flushed.get_ref().success => {}
            Ok(_) => return Err(unavailable(format!("{service} reports that a flush failed")).into()),
            Err(failure) if failure.is_unimplemented() && status != WriteStatus::Pending => {}
            Err(failure) => return Err(failure),
        }
        Ok(written(status, calls::matched(part, response.results, |result| result.record_id.as_ref())?))
    }

    /// Like [`Self::send`], but waits while the service is unavailable.
    async fn send_when_available(&self, part: &Part) -> Result<Vec<Written>, Failure> {
        let mut retries = 0;
        loop {
            match self.send(part).await {
                Err(Failure::Failed(error)) if error.kind() == Kind::Unavailable => {
                    self.waiting.begin(row_error(&error).message);
                }
                other => {
                    self.waiting.end();
                    return other;
                }
            }
            retry::pause(RETRY, retries).await;
            retries = retries.saturating_add(1);
        }
    }
}

/// Interprets the results. A record without one is written only if the status implies it.
fn written(status: WriteStatus, results: Vec<Option<RecordWriteResult>>) -> Vec<Written> {
    let mut listed = results.iter().flatten().peekable();
    let others_are_written = match status {
        WriteStatus::Success | WriteStatus::Pending => true,
        WriteStatus::Partial => listed.peek().is_some() && listed.all(|result| !result.success),
        WriteStatus::Failed | WriteStatus::Unspecified => false,
    };
    let one = |result: Option<RecordWriteResult>| match result {
        Some(result) if result.success => Written::Yes,
        Some(result) if result.retryable => Written::Retryable(calls::row_failed(&result.error)),
        Some(result) => Written::No(calls::row_failed(&result.error)),
        None if others_are_written => Written::Yes,
        None => Written::Retryable(calls::no_result()),
    };
    results.into_iter().map(one).collect()
}

#[async_trait]
impl Sink for Writer {
    async fn write(&mut self, batch: Batch) -> Result<Refused> {
        let rows::Outgoing { records, mut refused } = rows::encode(&batch)?;
        self.bytes += records.iter().map(|(_, record)| record.payload.len() as u64).sum::<u64>();
        let parts = calls::parts(records, self.service.settings.calls.max_batch_rows);
        let Retry { max_retries, base_ms, max_ms } = self.retry;
        let backoff = RetryPolicy::new(Duration::from_millis(base_ms), Duration::from_millis(max_ms));
        // A stack, with the retries and the lost calls that each part has had.
        let mut open: Vec<(Part, u32, u32)> = parts.into_iter().rev().map(|part| (part, 0, 0)).collect();
        while let Some((mut part, retries, losses)) = open.pop() {
            match self.send_when_available(&part).await {
                Ok(results) => {
                    self.waiting.answered();
                    let mut again = Part::new();
                    for ((row, record), result) in part.into_iter().zip(results) {
                        match result {
                            Written::Yes => {}
                            Written::Retryable(error) if retries < max_retries => {
                                if again.is_empty() {
                                    self.waiting.begin(format!("a record is sent again: {}", error.message));
                                }
                                again.push((row, record));
                            }
                            Written::Retryable(error) | Written::No(error) => refused.push((row, error)),
                        }
                    }
                    if !again.is_empty() {
                        retry::pause(backoff, retries).await;
                        open.push((again, retries + 1, 0));
                    }
                }
                Err(Failure::Failed(error)) => return Err(error),
                Err(Failure::Lost(_)) if part.len() == 1 && losses < RETRIES_AFTER_LOSS => {
                    retry::pause(RETRY, losses).await;
                    open.push((part, retries, losses + 1));
                }
                Err(Failure::Raised(error) | Failure::Lost(error)) if part.len() == 1 => {
                    refused.push((part[0].0, row_error(&error)));
                }
                Err(Failure::Raised(_) | Failure::Lost(_)) => {
                    let second = part.split_off(part.len() / 2);
                    open.extend([(second, retries, 0), (part, retries, 0)]);
                }
            }
        }
        refused.cold_sort_by_key(|(row, _)| *row);
        Ok(refused)
    }

    async fn prepare(&mut self, _epoch: Epoch) -> Result<Vec<StagedRef>> {
        Ok(Vec::new())
    }

    fn bytes(&self) -> u64 {
        self.bytes
    }

    fn gathers(&self) -> usize {
        GATHERED_ROWS.min(self.service.settings.calls.max_batch_rows)
    }

    fn set_waiting(&mut self, waiting: Waiting) {
        self.waiting = waiting;
    }

    fn set_row_retry(&mut self, retry: Retry) {
        self.retry = retry;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_without_a_result_is_written_only_if_the_status_implies_it() {
        let unlisted = |status, listed: Option<bool>| {
            let listed = listed.map(|success| RecordWriteResult { success, ..RecordWriteResult::default() });
            written(status, vec![None, listed]).remove(0) == Written::Yes
        };
        assert!(unlisted(WriteStatus::Success, None) && unlisted(WriteStatus::Partial, Some(false)));
        assert!(!unlisted(WriteStatus::Partial, Some(true)) && !unlisted(WriteStatus::Partial, None));
        assert!(!unlisted(WriteStatus::Failed, Some(false)) && !unlisted(WriteStatus::Unspecified, None));
    }
}
