//! Measures how many records a subtask is behind.

use std::collections::BTreeMap;
use std::sync::Arc;

use conveyor_connector_sdk::backlog::PolledBacklog;
use conveyor_model::Result;
use conveyor_model::source::{Backlog, SourceContext};
use parking_lot::Mutex;

use super::config::SourceConfig;
use super::position::{PartitionOffset, reader};
use crate::wire::{Client, OffsetSpec};

/// The position after the delivered rows, by split.
pub(super) type Places = Arc<Mutex<BTreeMap<Arc<str>, PartitionOffset>>>;

#[derive(Clone)]
pub(super) struct Lag {
    /// Its own, so that a measurement neither delays the fetcher's requests nor changes which broker gets them.
    client: Arc<Client>,
    config: SourceConfig,
    subtask: u32,
    parallelism: u32,
    places: Places,
    pub(super) backlog: PolledBacklog,
}

impl Lag {
    pub(super) fn new(config: &SourceConfig, context: &SourceContext, places: Places) -> Self {
        Self {
            client: Client::new(&config.connection),
            config: config.clone(),
            subtask: context.subtask,
            parallelism: context.parallelism,
            places,
            backlog: PolledBacklog::new(context.clock.clone()),
        }
    }

    /// Measures until it is cancelled.
    pub(super) async fn run(self, job: bool) {
        loop {
            tokio::time::sleep(PolledBacklog::INTERVAL).await;
            match self.measure(job).await {
                Ok(records) => self.backlog.set(Backlog { records: Some(records), ..Backlog::default() }),
                Err(error) => tracing::debug!(%error, "the lag of a Kafka source could not be measured"),
            }
        }
    }

    async fn measure(&self, job: bool) -> Result<u64> {
        // A job knows its ends, and two requests for each of many topics would cost more than reading them.
        if job && !self.config.patterns.is_empty() {
            let unread = |place: &PartitionOffset| u64::try_from(place.end? - place.offset).ok();
            return Ok(self.places.lock().values().filter_map(unread).sum());
        }
        // A broker that has lost the controller keeps answering from old metadata.
        self.client.ask_another();
        let mut records = 0;
        for topic in self.config.all_topics(&self.client).await? {
            let name = &topic.name;
            let (numbers, splits): (Vec<_>, Vec<_>) = (0..topic.partitions())
                .map(|number| (number, format!("{name}/{number}")))
                .filter(|(_, split)| reader(split, self.parallelism) == self.subtask)
                .unzip();
            let firsts = self.client.offsets(&topic, &numbers, OffsetSpec::Earliest).await?;
            let ends = self.client.offsets(&topic, &numbers, self.config.end_spec()).await?;
            let places = self.places.lock();
            for ((split, first), end) in splits.iter().zip(firsts).zip(ends) {
                let unread = match places.get(split.as_str()) {
                    Some(place) => place.end.unwrap_or(end) - place.offset.max(first),
                    // A job does not read partitions that were added after its start.
                    None if job => 0,
                    None => end - first,
                };
                records += u64::try_from(unread).unwrap_or(0);
            }
        }
        Ok(records)
    }
}
