//! The sink: subtasks stage finished record batches, and the committer sends them after their epoch's commit.

mod commit;
mod config;
mod layout;
mod ledger;
mod packer;
mod stored;
mod subtask;
mod target;

use std::sync::Arc;

use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use conveyor_model::connector::{ConnectorSpec, Probe};
use conveyor_model::plan::{Delivery, Mode};
use conveyor_model::sink::{
    Committer, Held, Product, Sink, SinkConnector, SinkContext, SinkRequest, Staging,
};
use conveyor_model::{PipelineId, Result};
use serde_json::{Value, json};

use self::config::SinkConfig;
use self::ledger::Ledger;
use self::target::Target;
use super::config::{invalid, sorted};
use super::fields;
use super::patience::briefly;
use super::registry::Registry;
use super::wire::Producer;

/// Writes Kafka topics.
pub struct KafkaSink;

#[async_trait]
impl SinkConnector for KafkaSink {
    fn spec(&self) -> &'static ConnectorSpec {
        &fields::SINK
    }

    fn delivery(&self) -> Delivery {
        Delivery::ExactlyOnce
    }

    fn check(&self, config: &Value, schema: &SchemaRef, _mode: Mode) -> Result<()> {
        layout::Layout::new(&SinkConfig::parse(config)?, schema).map(drop)
    }

    fn keeps_together(&self, config: &Value) -> Vec<String> {
        config["key"].as_str().or(config["partitionColumn"].as_str()).map(str::to_owned).into_iter().collect()
    }

    fn destination(&self, config: &Value) -> Option<String> {
        Some(format!("the topic {}", config["topic"].as_str()?))
    }

    fn target(&self, config: &Value) -> Value {
        let ledger =
            SinkConfig::parse(config).ok().map(|config| json!([config.ledger_topic(), config.prefix()]));
        json!({"brokers": sorted(&config["brokers"]), "topic": config["topic"], "ledger": ledger})
    }

    fn product(&self, config: &Value, _schema: &SchemaRef, mode: Mode) -> Option<Product> {
        // A job ends at the offsets of its start, so it may write to the topic that it reads.
        let name = json!([sorted(&config["brokers"]), config["topic"].as_str()?]).to_string();
        (mode == Mode::Streaming && config["topicColumn"].is_null()).then_some(Product { name, only: false })
    }

    fn alters_rows(&self, setting: &str) -> bool {
        fields::alters_rows(setting)
    }

    fn writes_types(&self, config: &Value, _schema: &SchemaRef, _mode: Mode) -> bool {
        SinkConfig::parse(config).is_ok_and(|config| config.format.has_schemas())
    }

    fn holds(&self, _config: &Value) -> Held {
        Held { bytes: subtask::OPEN_BYTES as u64 + conveyor_connector_sdk::staged::HELD_BYTES, setting: None }
    }

    fn newer(&self, config: &Value) -> Vec<String> {
        crate::settings::newer("sink kafka", config)
    }

    async fn probe(&self, request: &SinkRequest) -> Result<Probe> {
        let mut config = SinkConfig::parse(&request.config)?;
        config.connection.shorten_timeout();
        let target = Target::new(config);
        let Target { config, client } = &target;
        let mut seen = Vec::new();
        target.ensure(true).await?;
        if let Some(name) = &config.topic {
            seen.push(match briefly(|| target.packer(name)).await? {
                Some(found) if found.rules.compacts && config.key.is_none() => {
                    return Err(invalid(format!("`{name}` is compacted and takes no record without a key"))
                        .help("set `key`"));
                }
                Some(found) => {
                    Producer::probe_topic(client, name).await?;
                    format!(
                        "may write `{name}` (partitions: {}, largest record: {} bytes)",
                        found.topic.partitions(),
                        found.rules.max_bytes
                    )
                }
                None => format!("may create `{name}`"),
            });
        }
        if request.delivery == Delivery::ExactlyOnce {
            let ledger = ledger(&target, &request.pipeline, &request.name);
            briefly(|| ledger.ensure(true)).await?;
            briefly(|| ledger.read()).await?;
            Producer::probe_topic(client, &ledger.topic).await?;
            briefly(|| Producer::probe(client, &ledger.key)).await?;
            seen.push(format!("transactions, with the ledger in `{}`", ledger.topic));
        } else {
            Producer::start(client.clone(), None).await?;
            seen.push("idempotent producer".to_owned());
        }
        if let Some(registry) = config.registry.as_ref().map(Registry::new).transpose()? {
            let subject = registry.subject(config.topic.as_deref().unwrap_or_default());
            match layout::Layout::new(config, &request.schema)?.schema() {
                Some((kind, text)) => registry.check(&subject, kind, &text).await?,
                None => drop(registry.latest(&subject).await?),
            }
            seen.push("the registry answers".to_owned());
        }
        Ok(Probe { seen })
    }

    async fn open_staged(&self, context: SinkContext, staging: Arc<dyn Staging>) -> Result<Box<dyn Sink>> {
        Ok(Box::new(subtask::Subtask::open(SinkConfig::parse(&context.config)?, context, staging).await?))
    }

    async fn committer_staged(
        &self,
        context: SinkContext,
        staging: Arc<dyn Staging>,
    ) -> Result<Box<dyn Committer>> {
        if context.delivery == Delivery::AtLeastOnce {
            return Ok(Box::new(conveyor_connector_sdk::plain::NoLedger::default()));
        }
        let target = Target::new(SinkConfig::parse(&context.config)?);
        let ledger = ledger(&target, &context.pipeline, &context.name);
        Ok(Box::new(commit::Transactions::new(target, ledger, context, staging)))
    }
}

fn ledger(Target { config, client }: &Target, pipeline: &PipelineId, sink: &str) -> Ledger {
    Ledger {
        client: client.clone(),
        topic: config.ledger_topic().into(),
        key: config.transactional_id(pipeline, sink),
    }
}
