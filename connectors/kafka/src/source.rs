//! The source: each partition is a split, and its offset is saved with the epoch.

mod config;
mod discover;
mod extras;
mod fetcher;
mod group;
mod keys;
mod lag;
mod letter;
mod lookup;
mod missing;
mod moves;
mod partitions;
mod position;
mod rows;
mod subtask;
mod topics;

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use conveyor_connector_sdk::settings::{ConnectorSettings as _, Setting as _};
use conveyor_connector_sdk::typed::{InputInfo, TypedSource};
use conveyor_model::connector::{Abilities, Probe};
use conveyor_model::message::Tombstones;
use conveyor_model::plan::Mode;
use conveyor_model::source::{
    DiscoverRequest, EarlierInput, Examined, Rereader, Source, SourceCheckpoint, SourceContext, Survival,
};
use conveyor_model::{Positions, Result};
use parking_lot::Mutex;
use serde_json::{Value, json};

pub(crate) use self::config::SourceConfig;
pub(crate) use self::lookup::KafkaLookup;
use self::rows::Rows;
use super::config::topic_missing;
use super::retry::retry_until_ready;
use super::wire::Client;

/// Reads Kafka topics.
#[derive(Default)]
pub struct KafkaSource {
    /// A replay requests a reader per dead letter. They share one decoder, which fetches each schema once.
    replayed: Mutex<Option<(SourceContext, Arc<Mutex<Rows>>)>>,
}

impl conveyor_model::replica::ReplicaSource for KafkaSource {
    fn reads_changes(&self, config: &Value) -> bool {
        !config["envelope"].is_null()
    }

    fn omits_unchanged_values(&self, config: &Value) -> bool {
        self.reads_changes(config)
    }
}

#[async_trait]
impl TypedSource for KafkaSource {
    type Settings = SourceConfig;

    fn declare_abilities(&self, abilities: &mut Abilities) {
        abilities.finds_all_missing_input = |_| true;
        abilities.reads_records = |config| {
            let config = SourceConfig::from_config(config).ok().filter(|config| config.envelope.is_none())?;
            Some(if config.keeps_tombstones() { Tombstones::Kept } else { Tombstones::Filtered })
        };
    }

    fn replica_support(&self) -> Option<&dyn conveyor_model::replica::ReplicaSource> {
        Some(self)
    }

    async fn discover(
        &self,
        config: &SourceConfig,
        request: &DiscoverRequest,
        _: &Positions,
    ) -> Result<Examined> {
        discover::examine(config, request).await
    }

    fn reads_product(&self, config: &SourceConfig, product: &str) -> bool {
        config.reads_output(&serde_json::from_str(product).unwrap_or_default())
    }

    fn input(&self, config: &SourceConfig) -> InputInfo {
        let identity =
            json!({"brokers": config.connection.sorted_brokers(), "topics": config.written_topics()});
        InputInfo { identity: Some(identity), ..InputInfo::default() }
    }

    fn must_keep_unplanned(&self, config: &Self::Settings) -> bool {
        // Avro and Protobuf define that a reader skips the fields that its schema lacks.
        !config.drop_unknown && (!config.format.has_schemas() || config.envelope.is_some())
    }

    fn is_rereadable(&self, config: &Self::Settings) -> bool {
        !config.start_moves()
    }

    async fn find_missing_input(
        &self,
        config: SourceConfig,
        context: &SourceContext,
        earlier: &EarlierInput,
    ) -> Result<Option<String>> {
        let client = Client::new(&config.connection);
        retry_until_ready(|| missing::find(&client, &config, context, earlier.rows)).await
    }

    async fn find_missing_since(
        &self,
        config: SourceConfig,
        savepoint: &SourceCheckpoint,
        now: &SourceCheckpoint,
    ) -> Result<Option<String>> {
        let client = Client::new(&config.connection);
        retry_until_ready(|| missing::since(&client, &savepoint.0.restore, &now.0.restore)).await
    }

    async fn positions_at_start(
        &self,
        config: SourceConfig,
        context: &SourceContext,
    ) -> Result<Option<Vec<conveyor_model::source::MovedSplit>>> {
        let client = Client::new(&config.connection);
        retry_until_ready(|| moves::to_start(&client, &config, context)).await.map(Some)
    }

    fn start_settings(&self) -> &'static [&'static str] {
        &["start"]
    }

    fn positions_after_edit(&self, before: &Value, after: &Value) -> Survival {
        let topics = |config: &Value| BTreeSet::<String>::parse(&config["topics"]).unwrap_or_default();
        let new = Vec::from_iter(&topics(after) - &topics(before));
        // Different brokers may be the same cluster: the topic id in each position is checked on connecting.
        match new.is_empty() {
            true => Survival::Whole,
            false => Survival::Partly(format!(
                "`{}` begins at `start`, unless it was read before",
                new.join("`, `")
            )),
        }
    }

    async fn test_connection(&self, settings: &SourceConfig, request: &DiscoverRequest) -> Result<Probe> {
        let mut config = settings.clone();
        config.connection.shorten_timeout();
        let (client, mut seen) = (Client::new(&config.connection), Vec::new());
        for topic in retry_until_ready(|| config.all_topics(&client)).await? {
            let name = &*topic.name;
            let read = || async {
                let topic = client.topic(name).await?.ok_or_else(|| topic_missing(name))?;
                let ranges = discover::ranges(&client, &topic, &config).await?;
                client.fetch_at(&topic, 0, ranges[0].2, true).await?;
                let offsets: i64 = ranges.iter().map(|(_, first, end)| end - first).sum();
                Ok(format!("may read `{name}` (partitions: {}, offsets: {offsets})", ranges.len()))
            };
            seen.push(retry_until_ready(read).await?);
        }
        if let Some(group) = &config.start_group {
            let found = retry_until_ready(|| group::start_offsets(&client, &config, false)).await?;
            seen.push(format!("the group `{group}` has offsets for {} of the topics", found.len()));
        }
        seen.push(format!("brokers: {}", client.brokers()));
        seen.push(format!(
            "columns: {}",
            discover::examine(settings, request).await?.discovered.schema.fields().len()
        ));
        Ok(Probe { seen })
    }

    fn replay_decoder(
        &self,
        config: SourceConfig,
        context: &SourceContext,
        split: &str,
    ) -> Result<Box<dyn Rereader>> {
        let same = |known: &SourceContext| {
            (&known.config, &known.full_schema, &known.projection, &known.predicate)
                == (&context.config, &context.full_schema, &context.projection, &context.predicate)
        };
        let mut replayed = self.replayed.lock();
        let known = match replayed.take().filter(|(known, _)| same(known)) {
            Some(known) => known,
            None => (context.clone(), Arc::new(Mutex::new(Rows::new(&config, context)?))),
        };
        Ok(Box::new(letter::Letters { rows: replayed.insert(known).1.clone(), split: split.to_owned() }))
    }

    async fn open_read_only(&self, config: SourceConfig, context: SourceContext) -> Result<Box<dyn Source>> {
        TypedSource::open(self, config, SourceContext { mode: Mode::Job, ..context }).await
    }

    async fn open(&self, config: SourceConfig, context: SourceContext) -> Result<Box<dyn Source>> {
        Ok(Box::new(subtask::Subtask::open(&config, &context).await?))
    }
}
