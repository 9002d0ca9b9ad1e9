//! One subtask of the sink: packs rows into record batches and stages them (or, at-least-once, sends them).
//!
//! A commit cannot reject rows, so anything that the topic's settings would reject must be found here.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use arrow::array::{RecordBatch, StringViewArray};
use async_trait::async_trait;
use conveyor_connector_sdk::staged::Gathered;
use conveyor_connector_sdk::tables::{self, Definition};
use conveyor_model::cold_sort::ColdSort as _;
use conveyor_model::dead_letter::RowError;
use conveyor_model::manifest::StagedRef;
use conveyor_model::plan::Delivery;
use conveyor_model::sink::{Refused, Sink, SinkContext, Staging};
use conveyor_model::waits::Waiting;
use conveyor_model::{Batch, Clock, Epoch, Origin, Result};
use tokio::time::Instant;

use super::config::SinkConfig;
use super::layout::{Layout, source_partitions};
use super::packer::{Packer, SchemaIds};
use super::parts::{Buffers, Parts, cell};
use super::stored;
use super::target::{Packers, Target};
use crate::codes;
use crate::names::Template;
use crate::retry::{Retry, retry_over_failover};
use crate::wire::{PartitionBatch, Producer, is_topic_name, topic_unavailable};
use conveyor_codecs::registry::Registry;

/// All open batches are closed once they use this much memory.
pub(super) const OPEN_BYTES: usize = 8 << 20;
/// Rows that are encoded at once, so that their bytes are still in the cache when they are packed.
const SLICE_ROWS: usize = 256;

/// How the rows of one table are written.
struct Table {
    definition: Arc<Definition>,
    layout: Layout,
    ids: SchemaIds,
}

pub(super) struct Subtask {
    target: Target,
    /// `None` with `{_table}`.
    layout: Option<Layout>,
    /// By topic.
    tables: BTreeMap<String, Table>,
    registry: Option<Registry>,
    clock: Arc<dyn Clock>,
    number: usize,
    retry: Retry,
    packers: Packers,
    /// Topics that need no look before `refresh_topic`, also those that were not found.
    looked: BTreeSet<String>,
    refresh_topic: Instant,
    buffers: Buffers,
    /// At least the memory of all open batches.
    open_bytes: usize,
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
        let registry = config.registry.as_ref().map(Registry::new).transpose()?;
        let layout = match config.is_by_table() {
            true => None,
            false => Some(Layout::open(&config, &context.schema, registry.as_ref()).await?),
        };
        let mut this = Self {
            layout,
            tables: BTreeMap::new(),
            registry,
            retry: config.connection.retry(),
            target: Target::new(config, &context.schema),
            clock: context.clock,
            number: context.subtask as usize,
            packers: Packers::new(),
            looked: BTreeSet::new(),
            refresh_topic: Instant::now(),
            buffers: Buffers::default(),
            open_bytes: 0,
            closed: Vec::new(),
            staged: (context.delivery == Delivery::ExactlyOnce).then(|| Gathered::new(staging)),
            producer: None,
            sent: 0,
        };
        retry_over_failover(&this.target.client, || this.target.ensure(false)).await?;
        if this.number == 0 {
            this.target.prepare_copies(this.clock.wall_us() / 1000).await?;
        }
        if let Some(name) = this.target.config.topic.clone() {
            let target = &this.target;
            let packer = retry_over_failover(&target.client, || async {
                target.packer(&name).await?.ok_or_else(|| topic_unavailable(&name))
            })
            .await?;
            // Consumers that follow the topic get every change, so this is no reason to stop.
            if let Some(error) = target.check_keeps_result(&packer).err().filter(|_| this.number == 0) {
                tracing::warn!("{}: {}", error.message(), error.help_text().unwrap_or_default());
            }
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
        let (mut found, target) = (self.target.packer(name).await, &self.target);
        if matches!(found, Ok(None)) && target.config.template.is_some() && target.config.create_topic {
            found = match retry_over_failover(&target.client, || target.ensure_topic(name, false)).await {
                Ok(()) => Ok(Some(target.packer(name).await?.ok_or_else(|| topic_unavailable(name))?)),
                // Only these rows fail. A table's changes must not be left out.
                Err(error) if error.code() == codes::KAFKA_TOPIC_MISSING && !target.config.is_by_table() => {
                    tracing::warn!(%error, "the rows for this topic become dead letters");
                    Ok(None)
                }
                Err(error) => return Err(error),
            };
        }
        match found {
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
            (packer.ids, packer.turn) = (before.ids, before.turn);
        } else if let Some(layout) = &mut self.layout {
            packer.ids = layout.register(self.registry.as_ref(), &name).await?;
        }
        self.packers.insert(name, packer);
        Ok(())
    }

    /// Adds the partitions that the originals of these rows have gained.
    async fn grow_copies(&mut self, rows: &RecordBatch, topics: Option<&StringViewArray>) -> Result<()> {
        let Some(partitions) = source_partitions(rows) else { return Ok(()) };
        let fixed = self.target.config.topic.clone();
        let place = |row| Some((cell(topics, row).or(fixed.as_deref())?, cell(Some(partitions), row)?));
        let mut places: Vec<(&str, i32)> = (0..rows.num_rows()).filter_map(place).collect();
        places.dedup();
        for (name, partition) in places {
            while self
                .packers
                .get(name)
                .is_some_and(|of| of.keeps_partitions && of.topic.partitions() <= partition)
            {
                while let Err(error) = self.target.client.grow(name, partition.saturating_add(1)).await {
                    self.retry.pause(error).await?;
                }
                self.retry.done();
                self.look_up(name).await?;
            }
        }
        Ok(())
    }

    async fn write_rows(&mut self, batch: &Batch) -> Result<Refused> {
        const SET: &str = "only rows of many tables have no layout";
        let mut topics = self.layout.as_ref().expect(SET).topics(batch.rows())?;
        if let (Some(template), Some(values)) = (&self.target.config.template, &mut topics) {
            *values = values.iter().map(|value| Some(template.fill(value?))).collect();
        }
        self.refresh_metadata(topics.as_ref()).await?;
        self.grow_copies(batch.rows(), topics.as_ref()).await?;
        self.send_batches().await?;
        let mut refused = Refused::new();
        for (first, rows) in slices(batch.rows()) {
            let parts = self.layout.as_mut().expect(SET).parts(
                &rows,
                self.clock.wall_us() / 1000,
                &mut self.buffers,
            )?;
            let places = (first..first + rows.num_rows()).map(|at| (at, cell(topics.as_ref(), at)));
            self.pack(&parts, places, batch.origin(), &mut refused);
        }
        Ok(refused)
    }

    async fn write_tables(&mut self, batch: &Batch, template: &Template) -> Result<Refused> {
        let ((all, mut refused), mut ready) = (tables::split(batch.rows())?, Vec::new());
        let topics: Vec<String> =
            all.iter().map(|part| template.of_table(&part.definition.qualified())).collect();
        self.refresh_metadata(Some(&StringViewArray::from_iter_values(&topics))).await?;
        for (part, topic) in all.into_iter().zip(topics) {
            let table =
                self.take_table(&topic, &part).await.map_err(|e| e.in_split(part.definition.qualified()))?;
            ready.push((part, topic, table));
        }
        self.send_batches().await?;
        for (part, topic, mut table) in ready {
            self.packers.get_mut(topic.as_str()).into_iter().for_each(|packer| packer.ids = table.ids);
            for (first, rows) in slices(&part.rows) {
                let parts = table.layout.parts(&rows, self.clock.wall_us() / 1000, &mut self.buffers)?;
                let places =
                    part.indices[first..][..rows.num_rows()].iter().map(|at| (*at, Some(topic.as_str())));
                self.pack(&parts, places, batch.origin(), &mut refused);
            }
            self.tables.insert(topic, table);
        }
        refused.cold_sort_by_key(|(row, _)| *row);
        Ok(refused)
    }

    /// Takes a table out of the cache, or registers the schemas of its new definition.
    async fn take_table(&mut self, topic: &str, part: &tables::Part) -> Result<Table> {
        if let Some(known) = self.tables.remove(topic).filter(|known| known.definition == part.definition) {
            return Ok(known);
        }
        let mut layout = Layout::new(&self.target.config, part.rows.schema_ref(), &part.definition.key)?;
        loop {
            match layout.register(self.registry.as_ref(), topic).await {
                Ok(ids) => {
                    self.retry.done();
                    return Ok(Table { definition: part.definition.clone(), layout, ids });
                }
                Err(error) => self.retry.pause(error).await?,
            }
        }
    }

    /// `places` has the index of each row in its batch, and the topic that it names.
    fn pack<'a>(
        &mut self,
        parts: &Parts,
        places: impl Iterator<Item = (usize, Option<&'a str>)>,
        origin: &Origin,
        refused: &mut Refused,
    ) {
        let config = &self.target.config;
        for (row, (at, topic)) in places.enumerate() {
            let topic = topic.or(config.topic.as_deref());
            let Some(packer) = topic.and_then(|topic| self.packers.get_mut(topic)) else {
                let why = match topic {
                    Some(topic) => format!("there is no topic `{topic:.300}` that this sink may write"),
                    None => "the row names no topic, and the sink has no `topic` for such rows".to_owned(),
                };
                refused.push((at, RowError::new(codes::KAFKA_TOPIC_MISSING, why)));
                continue;
            };
            let (id, before) =
                (config.id_header.as_deref().map(|name| (name, origin.get(at))), packer.memory());
            if let Err(error) = parts.pack(row, id, &mut self.buffers, packer, &mut self.closed) {
                refused.push((at, error));
            }
            self.open_bytes = self.open_bytes + packer.memory() - before;
        }
    }

    fn close_all(&mut self) {
        self.open_bytes = 0;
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
        // Both do everything that may fail and be retried before they accept any of these rows.
        let refused = match self.target.config.template.clone().filter(Template::is_by_table) {
            Some(template) => self.write_tables(&batch, &template).await?,
            None => self.write_rows(&batch).await?,
        };
        if self.staged.is_none() {
            // Send at once. A retry after a failure duplicates the rows, which this delivery allows.
            self.close_all();
            self.send_batches().await?;
        } else if self.open_bytes > OPEN_BYTES {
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

/// Up to [`SLICE_ROWS`] rows at a time, with the index of the first.
fn slices(rows: &RecordBatch) -> impl Iterator<Item = (usize, RecordBatch)> {
    (0..rows.num_rows())
        .step_by(SLICE_ROWS)
        .map(|first| (first, rows.slice(first, SLICE_ROWS.min(rows.num_rows() - first))))
}
