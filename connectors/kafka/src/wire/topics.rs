//! Topic metadata (partitions, leaders and limits) and topic creation.

use std::sync::Arc;

use conveyor_model::Result;
use krafka::__private::protocol::{
    ApiKey, ConfigResourceType, CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
    CreateTopicsResponse, DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse,
    MetadataRequest, MetadataRequestTopic, MetadataResponse, validate_topic_name,
};
use krafka::error::ErrorCode;

use super::Client;
use super::errors::{check, not_ready};

/// Distinguishes a topic from an earlier one of the same name. Brokers before 2.8 have no ids.
pub(crate) type TopicId = Option<[u8; 16]>;

/// A topic's current metadata.
#[derive(Debug, Clone)]
pub(crate) struct Topic {
    pub(crate) name: Arc<str>,
    pub(crate) id: TopicId,
    /// The leading broker of each partition, -1 for none. Never empty.
    pub(crate) leaders: Vec<i32>,
}

impl Topic {
    /// Its id as Kafka's tools print it; empty where it has none.
    pub(crate) fn id_text(&self) -> String {
        use base64::Engine as _;
        self.id.map(|id| base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(id)).unwrap_or_default()
    }

    /// Number of partitions.
    pub(crate) fn partitions(&self) -> i32 {
        self.leaders.len() as i32
    }
}

/// A topic's size limit and cleanup policy.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TopicConfig {
    /// Maximum record batch size.
    pub(crate) max_bytes: usize,
    /// The topic is compacted, so records need a key.
    pub(crate) compacts: bool,
    /// Old records are removed.
    pub(crate) expires: bool,
}

/// Whether this is a valid topic name.
pub(crate) fn is_topic_name(name: &str) -> bool {
    validate_topic_name(name).is_ok() && name != "." && name != ".."
}

/// The partition that the Java producer would choose for a key.
pub(crate) fn partition_of(key: &[u8], partitions: i32) -> i32 {
    (krafka::producer::murmur2(key) & 0x7fff_ffff) as i32 % partitions
}

impl Client {
    /// A topic, if it exists.
    pub(crate) async fn topic(&self, name: &str) -> Result<Option<Topic>> {
        let topics = Some(vec![MetadataRequestTopic { topic_id: None, name: Some(name.to_owned()) }]);
        let request = MetadataRequest { topics, allow_auto_topic_creation: false };
        let answer: MetadataResponse = self.request_any((ApiKey::Metadata, 4, 12), &request).await?;
        let action = format!("describe the topic `{name}`");
        // A broker that is starting knows neither brokers nor topics.
        let found =
            answer.topics.first().filter(|_| !answer.brokers.is_empty()).ok_or_else(|| not_ready(&action))?;
        self.update_brokers(&answer.brokers);
        if found.error_code == ErrorCode::UnknownTopicOrPartition {
            return Ok(None);
        }
        check(found.error_code, &action)?;
        let mut leaders = vec![-1; found.partitions.len().max(1)];
        for partition in &found.partitions {
            *leaders.get_mut(partition.partition_index as usize).ok_or_else(|| not_ready(&action))? =
                partition.leader_id;
        }
        Ok(Some(Topic { name: name.into(), id: found.topic_id.filter(|id| *id != [0; 16]), leaders }))
    }

    /// A topic's settings, or Kafka's defaults if this user may not read them.
    pub(crate) async fn topic_config(&self, topic: &str) -> Result<TopicConfig> {
        let resources = vec![DescribeConfigsResource {
            resource_type: ConfigResourceType::Topic,
            resource_name: topic.to_owned(),
            config_names: None,
        }];
        let request =
            DescribeConfigsRequest { resources, include_synonyms: false, include_documentation: false };
        let answer: DescribeConfigsResponse =
            self.request_any((ApiKey::DescribeConfigs, 1, 4), &request).await?;
        let action = format!("read the settings of the topic `{topic}`");
        let found = answer.results.first().ok_or_else(|| not_ready(&action))?;
        if found.error_code != ErrorCode::TopicAuthorizationFailed {
            check(found.error_code, &action)?;
        }
        let value = |name| found.configs.iter().find(|c| c.name == name).and_then(|c| c.value.as_deref());
        let policy = value("cleanup.policy").unwrap_or_default();
        let limited = ["retention.ms", "retention.bytes"].iter().any(|name| value(*name) != Some("-1"));
        let of_topic = value("max.message.bytes").and_then(|bytes| bytes.parse().ok()).unwrap_or(1_048_588);
        Ok(TopicConfig {
            max_bytes: self.settings.properties.request_bytes.min(of_topic),
            compacts: policy.contains("compact"),
            expires: policy.contains("delete") && limited,
        })
    }

    /// Makes a topic unless it exists, with the brokers' default of replicas. With `validate_only` it only asks whether that would work.
    pub(crate) async fn create(
        &self,
        name: &str,
        partitions: Option<i32>,
        settings: &[(&str, &str)],
        validate_only: bool,
    ) -> Result<()> {
        let configs = settings
            .iter()
            .map(|&(name, value)| CreatableTopicConfig { name: name.into(), value: Some(value.into()) });
        let topics = vec![CreatableTopic {
            name: name.to_owned(),
            num_partitions: partitions.unwrap_or(-1),
            replication_factor: -1,
            assignments: Vec::new(),
            configs: configs.collect(),
        }];
        let request = CreateTopicsRequest {
            topics,
            timeout_ms: self.settings.properties.request_ms as i32,
            validate_only,
        };
        let action = format!("create the topic `{name}`");
        let none = MetadataRequest { topics: Some(Vec::new()), allow_auto_topic_creation: false };
        let cluster: MetadataResponse = self.request_any((ApiKey::Metadata, 4, 12), &none).await?;
        self.update_brokers(&cluster.brokers);
        let controller = self.leader(cluster.controller_id, name)?;
        let answer: CreateTopicsResponse =
            self.request(&controller, (ApiKey::CreateTopics, 4, 7), &request).await?;
        let made = answer.topics.first().ok_or_else(|| not_ready(&action))?;
        match (made.error_code, &made.error_message) {
            (ErrorCode::TopicAlreadyExists, _) => Ok(()),
            (answer, Some(said)) => check(answer, action).map_err(|error| error.because(said.clone())),
            (answer, None) => check(answer, action),
        }
    }
}
