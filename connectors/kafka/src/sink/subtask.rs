//! One subtask of the sink: packs rows into record batches and stages them (or, at-least-once, sends them).
//!
//! A commit cannot reject rows, so anything that the topic's settings would reject must be found here.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::{Array, ArrayAccessor, StringViewArray};
use async_trait::async_trait;
use conveyor_connector_sdk::staged::Gathered;
use conveyor_model::dead_letter::RowError;
use conveyor_model::manifest::StagedRef;
use conveyor_model::plan::Delivery;
use conveyor_model::sink::{Refused, Sink, SinkContext, Staging};
use conveyor_model::waits::Waiting;
use conveyor_model::{Batch, Clock, Epoch, Result, RowRef};
use tokio::time::Instant;

use super::config::SinkConfig;
use super::layout::{Layout, Parts};
use super::packer::Packer;
use super::stored;
use super::target::{Packers, Target};
use crate::codes;
use crate::registry::Registry;
use crate::retry::{Retry, retry_over_failover};
use crate::values::Encoded;
use crate::varint::put_signed;
use crate::wire::batch::{Content, put_field};
use crate::wire::{PartitionBatch, Producer, is_topic_name, topic_unavailable};

/// All open batches are closed once they use this much memory.
pub(super) const OPEN_BYTES: usize = 8 << 20;
/// Rows that are encoded at once, so that their bytes are still in the cache when they are packed.
const SLICE_ROWS: usize = 256;

pub(super) struct Subtask {
    target: Target,
    layout: Layout,
    registry: Option<Registry>,
    clock: Arc<dyn Clock>,
    number: usize,
    retry: Retry,
    packers: Packers,
    /// Topics that need no look before `refresh_topic`, also those that were not found.
    looked: BTreeSet<String>,
    refresh_topic: Instant,
    encoded: Encoded,
    /// Batches that are closed, and neither staged nor sent yet.
    closed: Vec<PartitionBatch>,
    /// Used for exactly-once delivery.
    staged: Option<Gathered>,
    /// Used for at-least-once delivery.
    producer: Option<Producer>,
    sent: u64,
}

impl Subtask {
    pub(super) async fn open(
        config: SinkConfig,
        context: SinkContext,
        staging: Arc<dyn Staging>,
    ) -> Result<Self> {
        let mut this = Self {
            layout: Layout::new(&config, &context.schema)?,
            registry: config.registry.as_ref().map(Registry::new).transpose()?,
            retry: config.connection.retry(),
            target: Target::new(config),
            clock: context.clock,
            number: context.subtask as usize,
            packers: Packers::new(),
            looked: BTreeSet::new(),
            refresh_topic: Instant::now(),
            encoded: Encoded::default(),
            closed: Vec::new(),
            staged: (context.delivery == Delivery::ExactlyOnce).then(|| Gathered::new(staging)),
            producer: None,
            sent: 0,
        };
        retry_over_failover(&this.target.client, || this.target.ensure(false)).await?;
        if let Some(name) = this.target.config.topic.clone() {
            let target = &this.target;
            let packer = retry_over_failover(&target.client, || async {
                target.packer(&name).await?.ok_or_else(|| topic_unavailable(&name))
            })
            .await?;
            this.adopt(packer).await?;
        }
        Ok(this)
    }

    /// Refreshes the metadata of these rows' topics, unless it is recent.
    async fn refresh_metadata(&mut self, topics: Option<&StringViewArray>) -> Result<()> {
        let due = self.refresh_topic <= Instant::now();
        if due {
            self.looked.clear();
        }
        let config = &self.target.config;
        let named = topics.into_iter().flatten().flatten().chain(config.topic.as_deref());
        let new = named.filter(|name| {
            !self.looked.contains(*name) && is_topic_name(name) && *name != config.ledger_topic
        });
        let new: Vec<String> = new.collect::<BTreeSet<_>>().into_iter().map(str::to_owned).collect();
        for name in new {
            while let Err(error) = self.look_up(&name).await {
                self.retry.pause(error).await?;
            }
            self.retry.done();
            self.looked.insert(name);
        }
        if due {
            self.refresh_topic =
                Instant::now() + Duration::from_millis(self.target.config.connection.properties.metadata_ms);
        }
        Ok(())
    }

    async fn look_up(&mut self, name: &str) -> Result<()> {
        let fixed = self.target.config.topic.as_deref() == Some(name);
        match self.target.packer(name).await {
            Ok(Some(packer)) => return self.adopt(packer).await,
            // Use cached metadata during an outage, so that barriers pass; batches are refitted on send.
            Ok(None) if fixed => {}
            Err(_) if self.packers.contains_key(name) => {}
            Ok(None) => self.packers.remove(name).iter_mut().for_each(|gone| gone.flush(&mut self.closed)),
            Err(error) if error.code() == codes::KAFKA_DENIED => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    async fn adopt(&mut self, mut packer: Packer) -> Result<()> {
        let name = packer.topic.name.clone();
        packer.turn = self.number;
        if let Some(before) = self.packers.get_mut(&name) {
            before.flush(&mut self.closed);
            (packer.schema_id, packer.turn) = (before.schema_id, before.turn);
        } else if let (Some(registry), Some((kind, text))) = (&self.registry, self.layout.schema()) {
            packer.schema_id = Some(registry.register(&registry.subject(&name), kind, &text).await?);
        }
        self.packers.insert(name, packer);
        Ok(())
    }

    /// Packs up to [`SLICE_ROWS`] rows from `first` on.
    fn pack(
        &mut self,
        batch: &Batch,
        first: usize,
        topics: Option<&StringViewArray>,
        refused: &mut Refused,
    ) -> Result<()> {
        let rows = batch.rows().slice(first, SLICE_ROWS.min(batch.num_rows() - first));
        let parts = self.layout.parts(&rows, &mut self.encoded)?;
        let (config, time_ms) = (&self.target.config, self.clock.wall_us() / 1000);
        let mut headers = Headers::default();
        let mut pack = |row: usize| {
            let unencoded = refusals_before(&self.encoded.refused, row)?;
            refusals_before(&parts.unfit, row)?;
            let topic = cell(topics, first + row).or(config.topic.as_deref());
            let topic = topic.ok_or_else(|| {
                RowError::new(
                    codes::KAFKA_TOPIC_MISSING,
                    "the row names no topic, and the sink has no `topic`",
                )
            })?;
            let packer = self.packers.get_mut(topic).ok_or_else(|| {
                RowError::new(
                    codes::KAFKA_TOPIC_MISSING,
                    format!("there is no topic `{topic:.300}` that this sink may write"),
                )
            })?;
            let value = match &parts.raw {
                _ if cell(parts.tombstone.as_ref(), row) == Some(true) => None,
                Some(raw) => cell(Some(raw), row),
                None => Some(self.encoded.value(row - unencoded, packer.schema_id)),
            };
            let id = config.id_header.as_deref().map(|name| (name, batch.origin().get(first + row)));
            let record = Content {
                time_ms,
                key: cell(parts.key.as_ref(), row),
                value,
                headers: headers.of(&parts, row, id),
            };
            packer.push(record, cell(parts.partition.as_ref(), row), &mut self.closed)
        };
        refused.extend((0..rows.num_rows()).filter_map(|row| Some((first + row, pack(row).err()?))));
        Ok(())
    }

    fn close_all(&mut self) {
        self.packers.values_mut().for_each(|packer| packer.flush(&mut self.closed));
    }

    /// Stages or sends the closed batches. They are kept on error.
    async fn send_batches(&mut self) -> Result<()> {
        if self.closed.is_empty() {
            return Ok(());
        }
        if let Some(staged) = &mut self.staged {
            staged.push(stored::rows(&self.closed)?).await?;
        } else {
            while let Err(error) = self.send().await {
                self.retry.pause(error).await?;
            }
            self.retry.done();
        }
        self.closed.clear();
        Ok(())
    }

    async fn send(&mut self) -> Result<()> {
        let mut producer = match self.producer.take() {
            Some(producer) => producer,
            None => {
                self.closed = self.target.fit(&self.closed, &mut Packers::new()).await?;
                Producer::start(self.target.client.clone(), None).await?
            }
        };
        producer.send(&self.closed, &mut self.retry).await?;
        self.producer = Some(producer);
        self.sent += self.closed.iter().map(|packed| packed.batch.bytes().len() as u64).sum::<u64>();
        Ok(())
    }
}

#[async_trait]
impl Sink for Subtask {
    async fn write(&mut self, batch: Batch) -> Result<Refused> {
        // Do everything that may fail and be retried before accepting any of these rows.
        let topics = self.layout.topics(batch.rows())?;
        self.refresh_metadata(topics.as_ref()).await?;
        self.send_batches().await?;
        let mut refused = Refused::new();
        for first in (0..batch.num_rows()).step_by(SLICE_ROWS) {
            self.pack(&batch, first, topics.as_ref(), &mut refused)?;
        }
        if self.staged.is_none() {
            // Send at once. A retry after a failure duplicates the rows, which this delivery allows.
            self.close_all();
            self.send_batches().await?;
        } else if self.packers.values().map(Packer::memory).sum::<usize>() > OPEN_BYTES {
            self.close_all();
        }
        Ok(refused)
    }

    async fn prepare(&mut self, _epoch: Epoch) -> Result<Vec<StagedRef>> {
        self.close_all();
        self.send_batches().await?;
        match &mut self.staged {
            Some(staged) => staged.finish().await,
            None => Ok(Vec::new()),
        }
    }

    fn bytes(&self) -> u64 {
        self.staged.as_ref().map_or(self.sent, Gathered::bytes)
    }

    fn set_waiting(&mut self, waiting: Waiting) {
        self.target.client.set_waiting(&waiting);
        self.retry.set_waiting(waiting);
    }
}

/// Number of rejected rows before this one; `Err` if this row itself is rejected.
fn refusals_before(refused: &Refused, row: usize) -> Result<usize, RowError> {
    match refused.binary_search_by_key(&row, |(row, _)| *row) {
        Ok(at) => Err(refused[at].1.clone()),
        Err(before) => Ok(before),
    }
}

fn cell<A: ArrayAccessor>(column: Option<A>, row: usize) -> Option<A::Item> {
    column.filter(|column| column.is_valid(row)).map(|column| column.value(row))
}

/// A reusable buffer for a record's headers.
#[derive(Default)]
struct Headers {
    all: Vec<u8>,
    id: Vec<u8>,
}

impl Headers {
    fn of(&mut self, parts: &Parts, row: usize, id: Option<(&str, RowRef)>) -> &[u8] {
        self.all.clear();
        self.id.clear();
        if let Some((_, RowRef { source, split, position, sub })) = &id {
            write!(self.id, "{source}:{split}:{position}:{sub}").expect("a vector takes all bytes");
        }
        let columns = parts
            .headers
            .iter()
            .filter(|(_, column)| column.is_valid(row))
            .map(|(name, column)| (&**name, column.value(row)));
        let headers = columns.chain(id.map(|(name, _)| (name, &self.id[..])));
        put_signed(&mut self.all, headers.clone().count() as i64);
        for (name, value) in headers {
            put_field(&mut self.all, Some(name.as_bytes()));
            put_field(&mut self.all, Some(value));
        }
        &self.all
    }
}
