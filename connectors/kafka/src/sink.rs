//! The Kafka sink: subtasks stage finished record batches, which the committer sends after the commit.

mod commit;
mod config;
mod copies;
mod history;
mod layout;
mod ledger;
mod packer;
mod parts;
mod session;
mod stored;
mod subtask;
mod target;

use std::sync::Arc;

use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use conveyor_connector_sdk::settings::ConnectorSettings as _;
use conveyor_connector_sdk::tables;
use conveyor_connector_sdk::typed::{OutputInfo, SinkCapabilities, TargetInfo, TypedSink};
use conveyor_model::connector::{Abilities, Probe};
use conveyor_model::plan::{Delivery, Mode};
use conveyor_model::sink::{Committer, Held, Product, Sink, SinkContext, SinkRequest, Staging};
use conveyor_model::{PipelineId, Result};
use serde_json::{Value, json};

use self::config::SinkConfig;
use self::ledger::Ledger;
use self::target::Target;
use super::config::{Format, invalid};
use super::retry::retry_until_ready;
use super::wire::Producer;
use conveyor_codecs::registry::Registry;

/// Writes Kafka topics.
pub struct KafkaSink;

#[async_trait]
impl TypedSink for KafkaSink {
    type Settings = SinkConfig;

    fn declare_abilities(&self, abilities: &mut Abilities) {
        abilities.sends_identities = |_| true;
        abilities.writes_messages = |config| SinkConfig::from_config(config).ok()?.message_sink();
        abilities.is_read_in_order = true;
        abilities.with_primary_key = |config, key| {
            let mut config =
                config.as_object().filter(|all| all.get("primaryKey") == Some(&true.into()))?.clone();
            config.retain(|name, _| name != "primaryKey");
            config.insert("keyColumns".to_owned(), key.into());
            Some(config.into())
        };
    }

    fn replica_support(&self) -> Option<&dyn conveyor_model::replica::ReplicaSink> {
        Some(self)
    }

    fn templates(&self) -> &'static [&'static str] {
        &["topic"]
    }

    fn routes_by(&self) -> Option<&'static str> {
        Some("topicColumn")
    }

    fn capabilities(&self) -> SinkCapabilities {
        SinkCapabilities { exactly_once: true, ..SinkCapabilities::default() }
    }

    fn sends_staged_rows(&self, delivery: Delivery) -> bool {
        delivery == Delivery::ExactlyOnce
    }

    fn check_schema(&self, config: SinkConfig, schema: &SchemaRef, _mode: Mode) -> Result<()> {
        if config.is_by_table() {
            return tables::check(schema, "topic");
        }
        layout::Layout::new(&config, schema, &[]).map(drop)
    }

    fn likely_mistakes(&self, config: SinkConfig, _schema: &SchemaRef) -> Vec<String> {
        Vec::from_iter(config.connection.warning())
    }

    fn target_info(&self, config: SinkConfig) -> TargetInfo {
        let (topic, serial) = (config.written_topic(), config.writes_changes());
        let (brokers, ledger) =
            (config.connection.sorted_brokers(), [config.ledger_topic, config.transactional_id_prefix]);
        // A copy keeps the order of each partition that it keeps.
        let key = config.key.filter(|_| config.format != Format::Record || config.partition_column.is_none());
        let key = key.or(config.partition_column).map_or(config.key_columns, |column| vec![column]);
        TargetInfo {
            identity: Some(json!({"brokers": brokers, "topic": topic, "ledger": ledger})),
            description: topic.map(|topic| format!("the topic {topic}")),
            key_columns: if serial { Vec::new() } else { key },
            serial,
            memory_estimate: Held {
                bytes: subtask::OPEN_BYTES as u64 + conveyor_connector_sdk::staged::HELD_BYTES,
                setting: None,
            },
            ..TargetInfo::default()
        }
    }

    /// Lists of brokers that share an address name one cluster.
    fn same_target(&self, one: &Value, other: &Value) -> bool {
        let brokers = |identity: &Value| identity["brokers"].as_array().cloned().unwrap_or_default();
        let shared = brokers(one).iter().any(|address| brokers(other).contains(address));
        one == other || (shared && one["topic"] == other["topic"] && one["ledger"] == other["ledger"])
    }

    fn output_info(&self, config: SinkConfig, _schema: &SchemaRef, mode: Mode) -> OutputInfo {
        // A job stops at the end offsets seen at its start, so it may write to the topic that it reads.
        let endless = mode == Mode::Streaming && config.topic_column.is_none();
        let (brokers, topic) = (config.connection.sorted_brokers(), config.written_topic());
        let name =
            json!({"brokers": brokers, "topic": topic, "ledger": config.ledger_topic, "endless": endless});
        let product = Some(Product { name: name.to_string(), only: false });
        OutputInfo { product, stores_types: config.format.has_schemas(), parts_layout: None }
    }

    async fn test_connection(&self, mut config: SinkConfig, request: &SinkRequest) -> Result<Probe> {
        config.connection.shorten_timeout();
        let target = Target::new(config, &request.schema);
        let Target { config, client, .. } = &target;
        let mut seen = Vec::new();
        retry_until_ready(|| target.ensure(true)).await?;
        if let Some(name) = &config.topic {
            seen.push(match retry_until_ready(|| target.packer(name)).await? {
                Some(found)
                    if found.rules.compacts && config.key.is_none() && config.key_columns.is_empty() =>
                {
                    return Err(invalid(format!("`{name}` is compacted and rejects records without a key"))
                        .help("set `key`"));
                }
                Some(found) => {
                    target.check_keeps_result(&found)?;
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
            retry_until_ready(|| ledger.ensure(true)).await?;
            retry_until_ready(|| ledger.read()).await?;
            Producer::probe_topic(client, &ledger.topic).await?;
            retry_until_ready(|| Producer::probe(client, &ledger.key)).await?;
            seen.push(format!("transactions, with the ledger in `{}`", ledger.topic));
            seen.extend(ledger.replica_warning().await?.map(|warning| format!("warning: {warning}")));
        } else {
            Producer::start(client.clone(), None).await?;
            seen.push("idempotent producer".to_owned());
        }
        if let Some(registry) = config.registry.as_ref().map(Registry::new).transpose()? {
            let subject = registry.subject(config.topic.as_deref().unwrap_or_default());
            let schema = match config.is_by_table() {
                true => None,
                false => layout::Layout::open(config, &request.schema, Some(&registry)).await?.schema(),
            };
            seen.extend(
                config.version().map(|version| format!("the columns fit version `{version}` of `{subject}`")),
            );
            match schema {
                Some((kind, text)) => registry.check(&subject, kind, &text).await?,
                None => drop(registry.latest(&subject).await?),
            }
            seen.push("the registry answers".to_owned());
        }
        Ok(Probe { seen })
    }

    async fn open(
        &self,
        config: SinkConfig,
        context: SinkContext,
        staging: Arc<dyn Staging>,
    ) -> Result<Box<dyn Sink>> {
        Ok(Box::new(subtask::Subtask::open(config, context, staging).await?))
    }

    async fn committer(
        &self,
        config: SinkConfig,
        context: SinkContext,
        staging: Arc<dyn Staging>,
    ) -> Result<Box<dyn Committer>> {
        if context.delivery == Delivery::AtLeastOnce {
            return Ok(Box::new(conveyor_connector_sdk::plain::NoLedger::default()));
        }
        let target = Target::new(config, &context.schema);
        let ledger = ledger(&target, &context.pipeline, &context.name);
        Ok(Box::new(commit::Transactions::new(target, ledger, context, staging)))
    }
}

fn ledger(Target { config, client, .. }: &Target, pipeline: &PipelineId, sink: &str) -> Ledger {
    Ledger {
        client: client.clone(),
        topic: config.ledger_topic.as_str().into(),
        key: config.transactional_id(pipeline, sink),
        target: config.topic.clone(),
    }
}

#[cfg(test)]
mod tests {
    use conveyor_model::sink::SinkConnector;
    use serde_json::json;

    use super::KafkaSink;

    #[test]
    fn a_target_stays_the_same_while_one_broker_address_stays() {
        let target = |brokers: &[&str], topic: &str| {
            (&KafkaSink as &dyn SinkConnector).target(&json!({"brokers": brokers, "topic": topic}))
        };
        let is_same = |brokers: &[&str], topic: &str| {
            SinkConnector::same_target(&KafkaSink, &target(&["a:1", "b:1"], "t"), &target(brokers, topic))
        };
        assert!(is_same(&["b:1", "a:1", "c:1"], "t") && is_same(&["c:1", "b:1"], "t"));
        assert!(!is_same(&["c:1"], "t") && !is_same(&["a:1", "b:1"], "u"));
    }
}
