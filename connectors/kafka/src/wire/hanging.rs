//! Finds the partitions in which a producer's transaction is still open (KIP-664).

use conveyor_model::{Kind, Result};
use krafka::__private::protocol::{
    ApiKey, DescribeProducersRequest, DescribeProducersResponse, DescribeProducersTopicRequest,
};

use super::errors::not_ready;
use super::producer::Partition;
use super::{Client, OffsetSpec, Topic};

/// A partition with an open transaction.
#[derive(Debug)]
pub(crate) struct OpenPartition {
    pub(crate) partition: Partition,
    /// The last stable offset.
    pub(crate) stable: i64,
    pub(crate) end: i64,
    /// The producer's epoch in this partition; `None` if the transaction may be another producer's.
    pub(crate) epoch: Option<i16>,
}

impl Client {
    /// Those of these partitions in which the producer has, or may have, an open transaction.
    pub(crate) async fn open_partitions(
        &self,
        topic: &Topic,
        partitions: &[i32],
        producer_id: i64,
    ) -> Result<Vec<OpenPartition>> {
        // In this order, so that what others append in between does not look like an open transaction.
        let ends = self.offsets(topic, partitions, OffsetSpec::HighWatermark).await?;
        let stables = self.offsets(topic, partitions, OffsetSpec::LastStable).await?;
        let mut open = Vec::new();
        for ((&partition, end), stable) in partitions.iter().zip(ends).zip(stables) {
            if stable >= end {
                continue;
            }
            let epoch = match self.open_epoch(topic, partition, producer_id).await {
                Ok(None) => continue,
                Ok(epoch) => epoch,
                // The request needs Kafka 2.8 and the permission to read the topic.
                Err(error) if error.kind() == Kind::BadInput => None,
                Err(error) => return Err(error),
            };
            open.push(OpenPartition { partition: (topic.name.clone(), partition), stable, end, epoch });
        }
        Ok(open)
    }

    /// The producer's epoch in a partition, if it has an open transaction there.
    async fn open_epoch(&self, topic: &Topic, partition: i32, producer_id: i64) -> Result<Option<i16>> {
        let name = topic.name.to_string();
        let topics = vec![DescribeProducersTopicRequest { name, partition_indexes: vec![partition] }];
        let leader = self.leader(topic.leaders[partition as usize], &topic.name)?;
        let answer: DescribeProducersResponse = self
            .request(&leader, (ApiKey::DescribeProducers, 0, 0), &DescribeProducersRequest { topics })
            .await?;
        let action = format!("describe the producers of `{}/{partition}`", topic.name);
        let found = answer.topics.iter().flat_map(|topic| &topic.partitions).next();
        let found = found.ok_or_else(|| not_ready(&action))?;
        self.check_routed(found.error_code, &action)?;
        let mut open = found.active_producers.iter().filter(|one| one.current_txn_start_offset >= 0);
        Ok(open.find(|one| one.producer_id == producer_id).map(|one| one.producer_epoch as i16))
    }
}
