//! A sink's writer. Without a ledger it writes rows at once; with one it has them checked, and stages them for the commit.

use std::sync::Arc;

use arrow::array::{BooleanArray, RecordBatch};
use arrow::compute::filter_record_batch;
use async_trait::async_trait;
use conveyor_connector_sdk::staged::Gathered;
use conveyor_model::credit::cost;
use conveyor_model::dead_letter::RowError;
use conveyor_model::manifest::StagedRef;
use conveyor_model::sink::{Refused, Sink, SinkContext, Staging};
use conveyor_model::waits::Waiting;
use conveyor_model::{Batch, Epoch, Error, Kind, Result};

use super::client::{Client, Role};
use crate::contract::Description;
use crate::failure::{Failure, row_error};
use crate::pool::Lease;
use crate::service::Outage;
use crate::{Service, codes};

/// After this many crashes with the same rows, they are taken to be the cause.
const CRASHES: u32 = 3;

pub(super) fn client(service: Service, context: &SinkContext) -> Client {
    Client::new(service, Role::Sink, &context.pipeline, &context.name).with_input(&context.schema)
}

/// An instance that keeps a ledger if, and only if, the plan says so.
pub(super) async fn pick(client: &Client) -> Result<(Lease, Arc<Description>)> {
    let (lease, description) = client.pick().await?;
    if description.ledger != client.service.settings.calls.ledger {
        let now = if description.ledger { "keeps a ledger" } else { "keeps no ledger" };
        let message = format!("{} {now}, unlike when the pipeline was planned", client.service);
        return Err(Error::bad_input(codes::SERVICE_LEDGER, message).help("apply or run the manifest again"));
    }
    Ok((lease, description))
}

pub(super) struct Writer {
    client: Client,
    /// Only with a ledger.
    gathered: Option<Gathered>,
    waiting: Waiting,
    bytes: u64,
}

impl Writer {
    pub(super) fn new(client: Client, staging: Arc<dyn Staging>) -> Self {
        let gathered = client.service.settings.calls.ledger.then(|| Gathered::new(staging));
        Self { client, gathered, waiting: Waiting::unseen(), bytes: 0 }
    }

    /// Sends rows in order, halving a call that raises an exception until the rows that cause it are found.
    async fn send_all(&self, rows: &RecordBatch) -> Result<Refused> {
        let (count, most) = (rows.num_rows(), self.client.service.settings.calls.max_batch_rows);
        let mut pending: Vec<_> =
            (0..count).step_by(most).map(|start| (start, most.min(count - start))).rev().collect();
        let mut refused = Refused::new();
        while let Some((start, length)) = pending.pop() {
            match self.send_until_answered(&rows.slice(start, length)).await {
                Ok(failed) => {
                    refused.extend(failed.into_iter().map(|(row, error)| (start + row as usize, error)))
                }
                Err(Failure::Failed(error)) => return Err(error),
                // The service is at fault, and may have written the rows.
                Err(Failure::Raised(error)) if error.code() == codes::SERVICE_ANSWER_INCOMPLETE => {
                    return Err(error);
                }
                Err(failure) if length == 1 => refused.push((start, row_error(&failure.into()))),
                Err(_) => pending.extend([(start + length / 2, length - length / 2), (start, length / 2)]),
            }
            self.waiting.answered();
        }
        Ok(refused)
    }

    async fn send_until_answered(&self, rows: &RecordBatch) -> Result<Vec<(u32, RowError)>, Failure> {
        let (mut outage, mut crashes) = (Outage::new(&self.waiting), 0);
        loop {
            match self.send(rows).await {
                Err(Failure::Lost(error)) => {
                    crashes += u32::from(error.code() == codes::SERVICE_CRASHED);
                    if crashes == CRASHES {
                        return Err(Failure::Lost(error));
                    }
                    outage.pause(error).await;
                }
                Err(Failure::Failed(error)) if error.kind() == Kind::Unavailable => outage.pause(error).await,
                result => return result,
            }
        }
    }

    async fn send(&self, rows: &RecordBatch) -> Result<Vec<(u32, RowError)>, Failure> {
        let op = if self.gathered.is_some() { "check" } else { "write" };
        self.client.send(pick(&self.client).await?, op, rows).await?.failed(rows.num_rows())
    }
}

#[async_trait]
impl Sink for Writer {
    async fn write(&mut self, batch: Batch) -> Result<Refused> {
        let refused = self.send_all(batch.rows()).await?;
        if let Some(gathered) = &mut self.gathered {
            let mut keep = vec![true; batch.num_rows()];
            refused.iter().for_each(|(row, _)| keep[*row] = false);
            let kept = filter_record_batch(batch.rows(), &BooleanArray::from(keep));
            gathered.push(kept.expect("the mask has the length of the batch")).await?;
        }
        self.bytes += cost(batch.rows());
        Ok(refused)
    }

    async fn prepare(&mut self, _epoch: Epoch) -> Result<Vec<StagedRef>> {
        match &mut self.gathered {
            Some(gathered) => gathered.finish().await,
            None => Ok(Vec::new()),
        }
    }

    fn bytes(&self) -> u64 {
        self.bytes
    }

    fn gathers(&self) -> usize {
        self.client.service.settings.calls.max_batch_rows
    }

    fn set_waiting(&mut self, waiting: Waiting) {
        self.waiting = waiting;
    }
}
