//! The ledger: the last committed record with a sink's key, in partition 0 of a compacted topic.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use conveyor_connector_sdk::staged::Entry;
use conveyor_model::{Error, Kind, Result};
use serde::{Deserialize, Serialize};

use crate::wire::batch::{Builder, Content, NO_HEADERS, RawBatch};
use crate::wire::codec::Codec;
use crate::wire::{Client, Mark, Packed, topic_away};

/// Settings of a new ledger topic. All but the first only keep it short, as it is read whole at each start.
const SETTINGS: [(&str, &str); 3] =
    [("cleanup.policy", "compact"), ("segment.bytes", "4194304"), ("delete.retention.ms", "3600000")];

/// The value of a record.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Noted {
    #[serde(flatten)]
    pub(super) entry: Entry,
    /// Of the sink's `topic` when this was written; empty where there is none.
    pub(super) topic_id: String,
}

pub(super) struct Ledger {
    pub(super) client: Arc<Client>,
    pub(super) topic: Arc<str>,
    pub(super) key: String,
}

impl Ledger {
    /// Makes sure that the topic exists and keeps its records, or with `trial` that it could be made. "Not there" until brokers know it.
    pub(super) async fn ensure(&self, trial: bool) -> Result<()> {
        if self.client.topic(&self.topic).await?.is_none() {
            // Hosted clusters restrict the size of segments.
            if self.client.create(&self.topic, Some(1), &SETTINGS, trial).await.is_err() {
                self.client.create(&self.topic, Some(1), &SETTINGS[..1], trial).await?;
            }
            return if trial { Ok(()) } else { Err(topic_away(&self.topic)) };
        }
        if self.client.rules(&self.topic).await?.expires {
            let why = format!(
                "the topic `{}` removes old records, and an epoch that the ledger forgets is written twice",
                self.topic
            );
            return Err(Error::bad_input("kafka-ledger-expires", why)
                .help("set its `cleanup.policy` to `compact`, or name another `ledgerTopic`"));
        }
        Ok(())
    }

    /// What is committed; `None` without the topic.
    ///
    /// It reads uncommitted and follows the markers itself: an open transaction of another sink would hide all that is behind it.
    pub(super) async fn read(&self) -> Result<Option<Noted>> {
        let Some(topic) = self.client.topic(&self.topic).await? else { return Ok(None) };
        let mut offset = self.client.offsets(&topic, &[0], Mark::First).await?[0];
        let end = self.client.offsets(&topic, &[0], Mark::End).await?[0];
        let mut scan = Scan::default();
        while offset < end {
            let (batches, next) = self.client.fetch_at(&topic, 0, offset, false).await?;
            if next == offset {
                let why = format!("Kafka cannot read the ledger `{}` to its end now", self.topic);
                return Err(Error::new(Kind::Unavailable, "kafka-not-ready", why));
            }
            batches.iter().try_for_each(|batch| scan.take(batch, self.key.as_bytes()))?;
            offset = next;
        }
        scan.committed.map_or(Ok(Noted::default()), |value| serde_json::from_slice(&value)).map(Some).map_err(
            |e| {
                Error::new(
                    Kind::Corrupt,
                    "kafka-ledger-damaged",
                    "the sink's record in the ledger cannot be read",
                )
                .in_split(self.place())
                .because(e)
                .help("write its last good value again; no other program may use this key")
            },
        )
    }

    pub(super) fn record(&self, noted: &Noted, time_ms: i64) -> Packed {
        let value = serde_json::to_vec(noted).expect("numbers and text are JSON");
        let mut batch = Builder::with_capacity(0);
        batch.push(Content {
            time_ms,
            key: Some(self.key.as_bytes()),
            value: Some(&value),
            headers: NO_HEADERS,
        });
        Packed { topic: self.topic.clone(), partition: 0, among: 0, batch: batch.finish(Codec::None) }
    }

    pub(super) fn place(&self) -> String {
        format!("the key `{}` of the topic `{}`", self.key, self.topic)
    }
}

/// The values of one key.
#[derive(Default)]
struct Scan {
    committed: Option<Bytes>,
    /// In transactions that have not ended, by producer.
    open: HashMap<i64, Option<Bytes>>,
}

impl Scan {
    fn take(&mut self, batch: &RawBatch, key: &[u8]) -> Result<()> {
        if let Some(commits) = batch.outcome()?
            && let Some(value) = self.open.remove(&batch.producer())
            && commits
        {
            self.committed = value;
        }
        for record in batch.records()? {
            match record? {
                record if record.key.as_deref() != Some(key) => {}
                record if batch.is_transactional() => drop(self.open.insert(batch.producer(), record.value)),
                record => self.committed = record.value,
            }
        }
        Ok(())
    }
}
