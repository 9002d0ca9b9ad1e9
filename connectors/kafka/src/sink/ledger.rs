//! The ledger: the last committed record with a sink's key, in partition 0 of a compacted topic.

use std::sync::Arc;

use conveyor_connector_sdk::staged::Entry;
use conveyor_model::{Clock, Error, Kind, Result};
use serde::{Deserialize, Serialize};

use super::history::{History, Status};
use crate::codes;
use crate::wire::batch::{Builder, Content, NO_HEADERS, RawBatch};
use crate::wire::codec::Codec;
use crate::wire::{Client, OffsetSpec, PartitionBatch, TopicId, topic_unavailable};

/// Settings for a new ledger topic. All but the first just keep it short, as each start reads it in full.
const SETTINGS: [(&str, &str); 3] =
    [("cleanup.policy", "compact"), ("segment.bytes", "4194304"), ("delete.retention.ms", "3600000")];

/// Appended to the sink's key for its [`Status`] records. The number is the version of their form.
const STATUS_SUFFIX: &str = "#transaction/1";

/// The value of a record.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct LedgerRecord {
    #[serde(flatten)]
    pub(super) entry: Entry,
    /// The id of the sink's `topic` when this was written; empty if there is none.
    pub(super) topic_id: String,
}

#[derive(Clone)]
pub(super) struct Ledger {
    pub(super) client: Arc<Client>,
    pub(super) topic: Arc<str>,
    pub(super) key: String,
}

impl Ledger {
    /// Makes sure that the topic exists and keeps its records, or with `validate_only` that it could be made. "Not there" until brokers know it.
    pub(super) async fn ensure(&self, validate_only: bool) -> Result<()> {
        if self.client.topic(&self.topic).await?.is_none() {
            // Hosted clusters restrict the size of segments.
            if self.client.create(&self.topic, Some(1), &SETTINGS, validate_only).await.is_err() {
                self.client.create(&self.topic, Some(1), &SETTINGS[..1], validate_only).await?;
            }
            return if validate_only { Ok(()) } else { Err(topic_unavailable(&self.topic)) };
        }
        if self.client.topic_config(&self.topic).await?.expires {
            let why = format!(
                "the topic `{}` deletes old records, and an epoch that is missing from the ledger is written \
                 twice",
                self.topic
            );
            return Err(Error::bad_input(codes::KAFKA_LEDGER_EXPIRES, why)
                .help("set its `cleanup.policy` to `compact`, or name another `ledgerTopic`"));
        }
        Ok(())
    }

    /// What is committed; `None` without the topic.
    pub(super) async fn read(&self) -> Result<Option<LedgerRecord>> {
        let mut reader = self.reader();
        reader.try_catch_up().await?.then(|| reader.committed()).transpose()
    }

    /// A reader that has read nothing yet.
    pub(super) fn reader(&self) -> Reader {
        Reader { ledger: self.clone(), history: History::default(), topic_id: None, offset: 0 }
    }

    pub(super) fn record(&self, state: &LedgerRecord, clock: &dyn Clock) -> PartitionBatch {
        self.encode(&self.key, state, clock)
    }

    pub(super) fn status_record(&self, status: &Status, clock: &dyn Clock) -> PartitionBatch {
        self.encode(&format!("{}{STATUS_SUFFIX}", self.key), status, clock)
    }

    pub(super) fn place(&self) -> String {
        format!("the key `{}` of the topic `{}`", self.key, self.topic)
    }

    fn encode(&self, key: &str, value: &impl Serialize, clock: &dyn Clock) -> PartitionBatch {
        let value = serde_json::to_vec(value).expect("numbers and text are JSON");
        let (mut batch, time_ms) = (Builder::with_capacity(0), clock.wall_us() / 1000);
        batch.push(Content { time_ms, key: Some(key.as_bytes()), value: Some(&value), headers: NO_HEADERS });
        PartitionBatch { topic: self.topic.clone(), partition: 0, among: 0, batch: batch.finish(Codec::None) }
    }

    fn decode(&self, value: &[u8]) -> Result<LedgerRecord> {
        serde_json::from_slice(value).map_err(|e| {
            Error::new(
                Kind::Corrupt,
                codes::KAFKA_LEDGER_DAMAGED,
                "the sink's record in the ledger cannot be read",
            )
            .in_split(self.place())
            .because(e)
            .help("write its last good value again; no other program may use this key")
        })
    }
}

/// Follows the ledger. It reads uncommitted and applies the markers itself: an open transaction of another sink would hide all that comes
/// after it.
pub(super) struct Reader {
    pub(super) ledger: Ledger,
    pub(super) history: History,
    topic_id: TopicId,
    offset: i64,
}

impl Reader {
    /// The last committed record that was read.
    pub(super) fn committed(&self) -> Result<LedgerRecord> {
        self.history.value.as_ref().map_or(Ok(LedgerRecord::default()), |value| self.ledger.decode(value))
    }

    /// Reads to the end. A ledger that a broker does not know at the moment is never taken for an empty one.
    pub(super) async fn catch_up(&mut self) -> Result<()> {
        self.try_catch_up().await?.then_some(()).ok_or_else(|| topic_unavailable(&self.ledger.topic))
    }

    /// Whether the topic exists.
    async fn try_catch_up(&mut self) -> Result<bool> {
        let client = self.ledger.client.clone();
        let Some(topic) = client.topic(&self.ledger.topic).await? else { return Ok(false) };
        let first = client.offsets(&topic, &[0], OffsetSpec::Earliest).await?[0];
        let end = client.offsets(&topic, &[0], OffsetSpec::HighWatermark).await?[0];
        if self.topic_id != topic.id || !(first..=end).contains(&self.offset) {
            *self = Self { topic_id: topic.id, offset: first, ..self.ledger.reader() };
        }
        while self.offset < end {
            let (batches, next) = client.fetch_at(&topic, 0, self.offset, false).await?;
            if next == self.offset {
                let why = format!("Kafka cannot read the ledger `{}` to its end now", self.ledger.topic);
                return Err(Error::new(Kind::Unavailable, codes::KAFKA_NOT_READY, why));
            }
            batches.iter().try_for_each(|batch| self.apply(batch))?;
            self.offset = next;
        }
        Ok(true)
    }

    fn apply(&mut self, batch: &RawBatch) -> Result<()> {
        if let Some(outcome) = batch.outcome()? {
            self.history.apply_marker(batch.producer().id, outcome);
        }
        for record in batch.records()? {
            let record = record?;
            match record.key.as_deref().and_then(|key| key.strip_prefix(self.ledger.key.as_bytes())) {
                Some([]) => {
                    self.history
                        .apply_record(batch.is_transactional().then(|| batch.producer()), record.value);
                }
                // An unreadable status says nothing, and must not leave an earlier one in force.
                Some(suffix) if suffix == STATUS_SUFFIX.as_bytes() => {
                    match record.value.and_then(|value| serde_json::from_slice(&value).ok()) {
                        Some(status) => self.history.apply_status(status),
                        None => self.history.status = None,
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }
}
