//! The committer of a sink with a ledger: sends the staged rows of an epoch in one call.
//!
//! The service only compares epochs. Ownership is checked here, before and after each commit.

use std::sync::Arc;

use arrow::datatypes::SchemaRef;
use arrow_flight::FlightData;
use async_trait::async_trait;
use conveyor_connector_sdk::staged::Entry;
use conveyor_model::life::Holder;
use conveyor_model::manifest::StagedRef;
use conveyor_model::sink::{Committer, SinkContext, Staging};
use conveyor_model::waits::Waiting;
use conveyor_model::{Epoch, Error, Incarnation, Result};
use tokio::sync::mpsc;

use super::client::{Client, action_of, ask, exchange};
use super::encode::Encoder;
use super::sink::pick;
use crate::codes;
use crate::contract::{Call, Ledger, action};
use crate::service::until_available;

const START_OVER: &str = "delete the rows and the ledger entry of this pipeline and sink in the service";

pub(super) struct LedgerCommitter {
    client: Client,
    schema: SchemaRef,
    incarnation: Incarnation,
    staging: Arc<dyn Staging>,
    holder: Option<Holder>,
    /// Only a running pipeline sets it, and only that waits for a service that is down.
    waiting: Option<Waiting>,
}

impl LedgerCommitter {
    pub(super) fn new(client: Client, context: &SinkContext, staging: Arc<dyn Staging>) -> Self {
        let (schema, incarnation) = (context.schema.clone(), context.incarnation);
        Self { client, schema, incarnation, staging, holder: None, waiting: None }
    }

    async fn entry(&self) -> Result<Entry> {
        match &self.waiting {
            Some(waiting) => until_available(waiting, || self.read()).await,
            None => self.read().await,
        }
    }

    async fn read(&self) -> Result<Entry> {
        let (lease, _) = pick(&self.client).await?;
        let action = action_of(action::LEDGER, &self.client.stage()?);
        let ledger: Ledger = ask(&lease, action).await?;
        if ledger == Ledger::default() {
            return Ok(Entry::default());
        }
        let entry: Entry = serde_json::from_str(&ledger.owner).map_err(|e| {
            let message =
                format!("the ledger of {} has an owner that Conveyor did not write", self.client.service);
            Error::corrupt(codes::SERVICE_LEDGER, message)
                .because(e)
                .help("the service must return `owner` as it got it")
        })?;
        Ok(Entry { epoch: Some(Epoch(ledger.epoch)), ..entry })
    }

    /// The entry to write with `epoch`; `None` if the service has that epoch.
    async fn missing(&self, epoch: Epoch) -> Result<Option<Entry>> {
        self.read().await?.committed(epoch, self.incarnation, self.holder.as_ref())
    }

    async fn commit_once(&self, epoch: Epoch, staged: &[StagedRef]) -> Result<()> {
        let Some(entry) = self.missing(epoch).await? else { return Ok(()) };
        let owner = serde_json::to_string(&entry).expect("an entry has only text keys");
        let call = self.client.call("commit", staged.iter().map(|part| part.rows).sum())?;
        self.send(Call { ledger: Some(Ledger { epoch: epoch.0, owner }), ..call }, staged).await?;
        if self.missing(epoch).await?.is_some() {
            let message = format!(
                "{} has committed epoch {epoch}, but its ledger does not say so",
                self.client.service
            );
            return Err(Error::corrupt(codes::SERVICE_LEDGER, message)
                .help("store the ledger in the same transaction as the rows, where all instances read it"));
        }
        Ok(())
    }

    async fn send(&self, call: Call, staged: &[StagedRef]) -> Result<()> {
        let (mut lease, description) = pick(&self.client).await?;
        let calls = call.rows / self.client.service.settings.calls.max_batch_rows as u64 + 1;
        lease.extend(u32::try_from(calls).unwrap_or(u32::MAX));
        let (encoder, first) = Encoder::new(&call, &self.schema, description.message_bytes());
        // One message at a time: the feed waits while the connection is full.
        let (sender, mut receiver) = mpsc::channel(1);
        let messages = futures::stream::poll_fn(move |context| receiver.poll_recv(context));
        let mut answer = std::pin::pin!(exchange(&lease, messages));
        // Both are cancel-safe: without all of `call.rows` the service commits nothing.
        let mut response = tokio::select! {
            response = &mut answer => response?,
            fed = self.feed(encoder, first, staged, sender) => {
                fed?;
                answer.await?
            }
        };
        response.failed(0)?;
        Ok(())
    }

    /// Reads one staged part at a time, and sends its messages until the call ends.
    async fn feed(
        &self,
        mut encoder: Encoder,
        first: FlightData,
        staged: &[StagedRef],
        sender: mpsc::Sender<FlightData>,
    ) -> Result<()> {
        if sender.send(first).await.is_err() {
            return Ok(());
        }
        for part in staged {
            let mut messages = Vec::new();
            for rows in self.staging.get(part).await? {
                encoder.encode(&rows, &mut messages)?;
            }
            for message in messages {
                if sender.send(message).await.is_err() {
                    return Ok(());
                }
                self.waiting.iter().for_each(Waiting::answered);
            }
        }
        Ok(())
    }
}

#[async_trait]
impl Committer for LedgerCommitter {
    async fn ledger(&mut self) -> Result<Option<Epoch>> {
        Ok(self.entry().await?.epoch)
    }

    fn place(&self) -> Option<String> {
        Some(format!("the ledger of {}", self.client.service))
    }

    fn start_over(&self) -> String {
        START_OVER.to_owned()
    }

    async fn owner(&mut self) -> Result<Option<String>> {
        Ok(Some(self.entry().await?.life).filter(|life| !life.is_empty()))
    }

    /// The claim is recorded with the first commit.
    async fn claim(&mut self, by: &Holder) -> Result<()> {
        self.entry().await?.claimed(by, START_OVER)?;
        self.holder = Some(by.clone());
        Ok(())
    }

    fn set_waiting(&mut self, waiting: Waiting) {
        self.waiting = Some(waiting);
    }

    async fn commit(&mut self, epoch: Epoch, staged: &[StagedRef], _last: bool) -> Result<()> {
        let this = &*self;
        match &this.waiting {
            Some(waiting) => until_available(waiting, || this.commit_once(epoch, staged)).await,
            None => this.commit_once(epoch, staged).await,
        }
    }
}
