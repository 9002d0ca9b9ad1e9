//! Packs records into batches for one topic's partitions.

use conveyor_model::dead_letter::RowError;

use super::config::SinkConfig;
use crate::codes;
use crate::config::Format;
use crate::wire::batch::{Builder, Content, RawBatch};
use crate::wire::codec::Codec;
use crate::wire::{PartitionBatch, Topic, TopicConfig, partition_of};

/// The ids of the schemas under a topic's subjects.
#[derive(Clone, Copy, Default)]
pub(super) struct SchemaIds {
    pub(super) key: Option<u32>,
    pub(super) value: Option<u32>,
}

pub(super) struct Packer {
    pub(super) topic: Topic,
    pub(super) rules: TopicConfig,
    pub(super) ids: SchemaIds,
    /// The partition for keyless records. It advances after each of their batches.
    pub(super) turn: usize,
    /// Whether records go to the partition that they were read from.
    pub(super) keeps_partitions: bool,
    /// The key of a row whose `key` column is null.
    pub(super) null_key: Option<&'static [u8]>,
    codec: Codec,
    /// For a record that is too large without compression.
    large_codec: Option<Codec>,
    batch_bytes: usize,
    /// Maximum size of a record before compression.
    record_bytes: usize,
    /// For [`PartitionBatch::among`].
    among: i32,
    open: Vec<Option<Builder>>,
    memory: usize,
}

impl Packer {
    pub(super) fn new(config: &SinkConfig, topic: Topic, rules: TopicConfig) -> Self {
        let keeps_partitions =
            config.may_keep_partitions() && rules.time_limits[0] == Some(super::copies::MARK);
        // A copied record may have fitted its original only because it was compressed.
        let others = [Codec::Zstd, Codec::Gzip, Codec::Lz4, Codec::Snappy];
        let mut codecs = [config.compression]
            .into_iter()
            .chain(others.into_iter().filter(|_| config.format == Format::Record));
        Self {
            keeps_partitions,
            null_key: None,
            large_codec: codecs.find(|codec| *codec != Codec::None && rules.keeps(*codec)),
            codec: config.compression,
            batch_bytes: config.connection.properties.batch_bytes.min(rules.max_bytes),
            record_bytes: config.connection.properties.request_bytes,
            among: if config.partition_column.is_some() || keeps_partitions { 0 } else { topic.partitions() },
            open: topic.leaders.iter().map(|_| None).collect(),
            topic,
            rules,
            ids: SchemaIds::default(),
            turn: 0,
            memory: 0,
        }
    }

    /// Bytes that open batches hold.
    pub(super) fn memory(&self) -> usize {
        self.memory
    }

    /// Returns a record's timestamp, unless the topic would reject it.
    pub(super) fn check_time(&self, time_ms: i64, now_ms: i64) -> Result<i64, RowError> {
        let (side, limit) = if time_ms < now_ms {
            ("before", self.rules.time_limits[0])
        } else {
            ("after", self.rules.time_limits[1])
        };
        let why = match limit {
            _ if time_ms < 0 => "a record's timestamp cannot be before 1970".to_owned(),
            Some(limit) if (time_ms - now_ms).abs() > limit => format!(
                "`{}` accepts timestamps up to {limit} ms {side} the current time (`message.timestamp.{side}.max.ms`)",
                self.topic.name
            ),
            _ => return Ok(time_ms),
        };
        Err(RowError::new(codes::KAFKA_TIMESTAMP, why))
    }

    /// Adds a record, unless the topic would reject it. A full batch goes to `out`.
    pub(super) fn push(
        &mut self,
        record: Content<'_>,
        partition: Option<i64>,
        out: &mut Vec<PartitionBatch>,
    ) -> Result<(), RowError> {
        let (name, count, size) = (&self.topic.name, self.open.len(), record.size_alone());
        let alone = if size > self.rules.max_bytes { Some(self.compress_alone(record)?) } else { None };
        if self.rules.compacts && record.key.is_none() {
            return Err(RowError::new(
                codes::KAFKA_KEY_MISSING,
                format!("`{name}` is compacted and rejects records without a key"),
            ));
        }
        let at = match (partition, record.key) {
            (Some(number), _) => usize::try_from(number).ok().filter(|at| *at < count).ok_or_else(|| {
                RowError::new(
                    codes::KAFKA_PARTITION_MISSING,
                    format!("`{name}` has the partitions 0 to {}, not {number}", count - 1),
                )
            })?,
            (None, Some(key)) => partition_of(key, self.topic.partitions()) as usize,
            (None, None) => self.turn % count,
        };
        let full = self.open[at].as_ref().is_some_and(|open| open.size() + size > self.batch_bytes);
        if full {
            self.close(at, out);
            self.turn += 1;
        }
        if let Some(batch) = alone {
            out.push(PartitionBatch {
                topic: self.topic.name.clone(),
                partition: at as i32,
                among: self.among,
                batch,
            });
            return Ok(());
        }
        let before = self.open[at].as_ref().map_or(0, Builder::memory);
        // Keys that have filled one batch are likely to fill the next.
        let capacity = if full && record.key.is_some() { self.batch_bytes } else { size };
        let open = self.open[at].get_or_insert_with(|| Builder::with_capacity(capacity));
        open.push(record);
        self.memory += open.memory() - before;
        Ok(())
    }

    /// A batch for a record that exceeds the topic's limit, if it fits after compression: brokers apply the limit to what they store.
    #[cold]
    fn compress_alone(&self, record: Content<'_>) -> Result<RawBatch, RowError> {
        let (name, size, limit) = (&self.topic.name, record.size_alone(), self.rules.max_bytes);
        if size > self.record_bytes {
            let limit = self.record_bytes;
            let why = format!("the record takes {size} bytes, and `max.request.size` is {limit}");
            return Err(RowError::new(codes::KAFKA_TOO_LARGE, why));
        }
        let mut taken = format!("{size} bytes");
        if let Some(codec) = self.large_codec {
            let mut builder = Builder::with_capacity(size);
            builder.push(record);
            let batch = builder.finish(codec);
            if batch.bytes().len() <= limit {
                return Ok(batch);
            }
            taken = format!("{} bytes after compression", batch.bytes().len());
        }
        let why = format!("the record takes {taken}, and `{name}` allows {limit} (`max.message.bytes`)");
        Err(RowError::new(codes::KAFKA_TOO_LARGE, why))
    }

    /// Closes all batches.
    pub(super) fn flush(&mut self, out: &mut Vec<PartitionBatch>) {
        self.turn += usize::from(self.memory > 0);
        (0..self.open.len()).for_each(|at| self.close(at, out));
    }

    fn close(&mut self, at: usize, out: &mut Vec<PartitionBatch>) {
        if let Some(open) = self.open[at].take() {
            self.memory -= open.memory();
            out.push(PartitionBatch {
                topic: self.topic.name.clone(),
                partition: at as i32,
                among: self.among,
                batch: open.finish(self.codec),
            });
        }
    }
}
