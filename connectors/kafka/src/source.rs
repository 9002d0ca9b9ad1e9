//! The source: each partition is a split, and its offset is saved with the epoch.

mod config;
mod discover;
mod extras;
mod fetcher;
mod group;
mod letter;
mod partitions;
mod place;
mod rows;
mod subtask;

use std::sync::Arc;

use async_trait::async_trait;
use conveyor_model::Result;
use conveyor_model::connector::{ConnectorSpec, Probe};
use conveyor_model::source::{
    DiscoverRequest, Discovered, Examined, Rereader, Source, SourceConnector, SourceContext, Survival,
};
use parking_lot::Mutex;
use serde_json::{Value, json};

use self::config::SourceConfig;
use self::rows::Rows;
use super::config::{sorted, topic_missing};
use super::fields;
use super::patience::briefly;
use super::wire::Client;

/// Reads Kafka topics.
#[derive(Default)]
pub struct KafkaSource {
    /// A replay asks for a reader for each letter. They share one decoder, which gets each schema once.
    replayed: Mutex<Option<(SourceContext, Arc<Mutex<Rows>>)>>,
}

#[async_trait]
impl SourceConnector for KafkaSource {
    fn spec(&self) -> &'static ConnectorSpec {
        &fields::SOURCE
    }

    async fn discover(&self, request: &DiscoverRequest) -> Result<Discovered> {
        Ok(discover::examine(request).await?.discovered)
    }

    async fn examine(&self, request: &DiscoverRequest) -> Result<Examined> {
        discover::examine(request).await
    }

    fn reads(&self, config: &Value, product: &str) -> bool {
        let name = |topic| json!([sorted(&config["brokers"]), topic]).to_string();
        sorted(&config["topics"]).into_iter().any(|topic| name(topic) == product)
    }

    fn place(&self, config: &Value) -> Value {
        json!({"brokers": sorted(&config["brokers"]), "topics": sorted(&config["topics"])})
    }

    fn positions_after(&self, before: &Value, after: &Value) -> Survival {
        let known = sorted(&before["topics"]);
        let new: Vec<&str> =
            sorted(&after["topics"]).into_iter().filter(|topic| !known.contains(topic)).collect();
        // Other brokers may be the same cluster: the topic's id in each position tells when they are asked.
        match new.is_empty() {
            true => Survival::Whole,
            false => Survival::Partly(format!(
                "`{}` begins at `start`, unless it was read before",
                new.join("`, `")
            )),
        }
    }

    fn alters_rows(&self, setting: &str) -> bool {
        fields::alters_rows(setting)
    }

    fn newer(&self, config: &Value) -> Vec<String> {
        crate::settings::newer("source kafka", config)
    }

    async fn probe(&self, request: &DiscoverRequest) -> Result<Probe> {
        let mut config = SourceConfig::parse(&request.config)?;
        config.connection.shorten_timeout();
        let (client, mut seen) = (Client::new(&config.connection), Vec::new());
        for name in &config.topics {
            let read = || async {
                let topic = client.topic(name).await?.ok_or_else(|| topic_missing(name))?;
                let ranges = discover::ranges(&client, &topic, &config).await?;
                client.fetch_at(&topic, 0, ranges[0].2, true).await?;
                let offsets: i64 = ranges.iter().map(|(_, first, end)| end - first).sum();
                Ok(format!("may read `{name}` (partitions: {}, offsets: {offsets})", ranges.len()))
            };
            seen.push(briefly(read).await?);
        }
        seen.push(format!("brokers: {}", client.brokers()));
        seen.push(format!("columns: {}", self.discover(request).await?.schema.fields().len()));
        Ok(Probe { seen })
    }

    fn rereader(&self, context: &SourceContext, split: &str) -> Result<Box<dyn Rereader>> {
        let same = |known: &SourceContext| {
            (&known.config, &known.full_schema, &known.projection, &known.predicate)
                == (&context.config, &context.full_schema, &context.projection, &context.predicate)
        };
        let mut replayed = self.replayed.lock();
        let known = match replayed.take().filter(|(known, _)| same(known)) {
            Some(known) => known,
            None => (
                context.clone(),
                Arc::new(Mutex::new(Rows::new(&SourceConfig::parse(&context.config)?, context)?)),
            ),
        };
        Ok(Box::new(letter::Letters { rows: replayed.insert(known).1.clone(), split: split.to_owned() }))
    }

    async fn open(&self, context: SourceContext) -> Result<Box<dyn Source>> {
        Ok(Box::new(subtask::Subtask::open(&SourceConfig::parse(&context.config)?, &context).await?))
    }
}
