//! The writer of a queue. A write returns once each of its messages is confirmed or refused.

use std::collections::BTreeSet;
use std::time::Duration;

use async_trait::async_trait;
use conveyor_model::batch::BATCH_ROWS;
use conveyor_model::cold_sort::ColdSort as _;
use conveyor_model::manifest::StagedRef;
use conveyor_model::sink::{Refused, Sink, SinkContext};
use conveyor_model::waits::Waiting;
use conveyor_model::{Batch, Epoch, Result};

use super::broker::{Destination, Producer};
use super::message::{Encoder, Outgoing};
use super::sent_ids::SentIds;
use crate::retry::Retry;

pub(super) struct Writer<D> {
    settings: D,
    encoder: Box<dyn Encoder>,
    producer: Option<Box<dyn Producer>>,
    /// Begins each id. A row's identity would not do: after a restart it can belong to another row, which the broker would drop.
    id_prefix: String,
    ids: u64,
    sent_ids: SentIds,
    /// Messages that are sent together. After a failure it starts again at one, so that few are in doubt.
    window: usize,
    bytes: u64,
    retry: Retry,
    blocked: Waiting,
}

impl<D: Destination> Writer<D> {
    pub(super) async fn open(settings: D, context: &SinkContext) -> Result<Self> {
        let (queue, format, flow) = settings.parts();
        Ok(Self {
            encoder: format.encoder(queue, &context.schema)?,
            producer: Some(settings.connect().await?),
            id_prefix: format!("{}-", uuid::Uuid::new_v4().simple()),
            ids: 0,
            sent_ids: SentIds::default(),
            window: BATCH_ROWS,
            bytes: 0,
            retry: flow.retry(),
            blocked: Waiting::unseen(),
            settings,
        })
    }

    fn next_id(&mut self) -> String {
        self.ids += 1;
        [&*self.id_prefix, &self.ids.to_string()].concat()
    }

    async fn send(&mut self, messages: &mut [Outgoing]) -> Result<()> {
        let producer = match self.producer.take() {
            Some(producer) => producer,
            None => self.settings.connect().await?,
        };
        let mut sending = producer.send(messages);
        let sent = loop {
            match tokio::time::timeout(Duration::from_secs(1), &mut sending).await {
                Ok(sent) => break sent,
                Err(_) => producer.blocked().into_iter().for_each(|why| self.blocked.begin(why)),
            }
        };
        drop(sending);
        self.blocked.end();
        sent.map(|()| self.producer = Some(producer))
    }

    /// Sends those again that have overtaken a failed message with their key, so that its last message is the newest.
    fn restore_order(&mut self, messages: &mut [Outgoing]) {
        let mut failed = BTreeSet::new();
        for message in messages {
            let Some(key) = &message.key else { continue };
            match message.outcome {
                None => drop(failed.insert(key.clone())),
                Some(Ok(())) if failed.contains(key) => {
                    (message.outcome, message.id, message.reuses_id) = (None, self.next_id(), false)
                }
                Some(_) => {}
            }
        }
    }
}

#[async_trait]
impl<D: Destination> Sink for Writer<D> {
    async fn write(&mut self, batch: Batch) -> Result<Refused> {
        let (mut pending, mut refused) = self.encoder.encode(batch.rows()).await?;
        for message in &mut pending {
            if message.id.is_empty() {
                message.id = self.next_id();
            } else {
                self.sent_ids.check(message);
            }
        }
        while !pending.is_empty() {
            let count = self.window.min(pending.len());
            match self.send(&mut pending[..count]).await {
                Ok(()) => {
                    self.retry.done();
                    self.window = (2 * self.window).min(BATCH_ROWS);
                }
                Err(error) => {
                    self.restore_order(&mut pending[..count]);
                    self.window = 1;
                    self.retry.pause(error).await?;
                }
            }
            for message in pending.extract_if(..count, |message| !message.is_pending()) {
                match message.outcome {
                    Some(Err(why)) => refused.push((message.row, why)),
                    _ => self.bytes += message.body.len() as u64,
                }
            }
        }
        refused.cold_sort_by_key(|(row, _)| *row);
        Ok(refused)
    }

    async fn prepare(&mut self, _: Epoch) -> Result<Vec<StagedRef>> {
        Ok(Vec::new())
    }

    fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Enough to fill concurrent requests. Larger batches follow from the broker's speed.
    fn gathers(&self) -> usize {
        100
    }

    fn set_waiting(&mut self, waiting: Waiting) {
        self.blocked = waiting.another();
        self.retry.set_waiting(waiting);
    }
}
