//! Offsets: where partitions and their leader epochs begin and end.

use std::collections::BTreeMap;

use conveyor_model::Result;
use krafka::__private::protocol::{
    ApiKey, ListOffsetsRequest, ListOffsetsRequestPartition, ListOffsetsRequestTopic, ListOffsetsResponse,
    OffsetForLeaderEpochPartition, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse,
    OffsetForLeaderEpochTopic,
};

use super::errors::not_ready;
use super::{Client, Topic};
use crate::codes;

/// A symbolic offset in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OffsetSpec {
    /// The oldest retained record.
    Earliest,
    /// The last stable offset: before the oldest open transaction, or else the end.
    LastStable,
    /// The high watermark: after the newest replicated record.
    HighWatermark,
    /// The first record at or after this time in milliseconds; -1 if there is none.
    Timestamp(i64),
}

impl Client {
    /// Resolves a symbolic offset in each of these partitions, in order.
    pub(crate) async fn offsets(
        &self,
        topic: &Topic,
        partitions: &[i32],
        spec: OffsetSpec,
    ) -> Result<Vec<i64>> {
        let timestamp = match spec {
            OffsetSpec::Earliest => -2,
            OffsetSpec::LastStable | OffsetSpec::HighWatermark => -1,
            OffsetSpec::Timestamp(ms) => ms.max(0),
        };
        let mut by_leader = BTreeMap::<i32, Vec<_>>::new();
        for &partition_index in partitions {
            let current_leader_epoch = topic.epochs[partition_index as usize];
            let asked = ListOffsetsRequestPartition { partition_index, current_leader_epoch, timestamp };
            by_leader.entry(topic.leaders[partition_index as usize]).or_default().push(asked);
        }
        let action = format!("list the offsets of `{}`", topic.name);
        let mut found = BTreeMap::new();
        for (leader, partitions) in by_leader {
            let topics = vec![ListOffsetsRequestTopic { name: topic.name.to_string(), partitions }];
            let isolation_level = i8::from(spec == OffsetSpec::LastStable);
            let request = ListOffsetsRequest { replica_id: -1, isolation_level, topics, timeout_ms: None };
            let answer: ListOffsetsResponse = self
                .request(&self.leader(leader, &topic.name)?, (ApiKey::ListOffsets, 2, 7), &request)
                .await?;
            for partition in answer.topics.iter().flat_map(|topic| &topic.partitions) {
                self.check_routed(partition.error_code, &action)?;
                found.insert(partition.partition_index, partition.offset);
            }
        }
        partitions
            .iter()
            .map(|partition| found.get(partition).copied().ok_or_else(|| not_ready(&action)))
            .collect()
    }

    /// For partitions of one leader, each with an earlier leader epoch: the offset at which the next epoch began, if the leader knows.
    pub(crate) async fn epoch_ends(&self, topic: &Topic, asked: &[(i32, i32)]) -> Result<BTreeMap<i32, i64>> {
        let Some(&(first, _)) = asked.first() else { return Ok(BTreeMap::new()) };
        let mut partitions = Vec::new();
        for &(partition, leader_epoch) in asked {
            let current_leader_epoch = topic.epochs[partition as usize];
            partitions.push(OffsetForLeaderEpochPartition { partition, current_leader_epoch, leader_epoch });
        }
        let topics = vec![OffsetForLeaderEpochTopic { topic: topic.name.to_string(), partitions }];
        let request = OffsetForLeaderEpochRequest { replica_id: -1, topics };
        let leader = self.leader(topic.leaders[first as usize], &topic.name)?;
        let answer: OffsetForLeaderEpochResponse =
            match self.request(&leader, (ApiKey::OffsetForLeaderEpoch, 2, 4), &request).await {
                Err(error) if error.code() == codes::KAFKA_VERSION => return Ok(BTreeMap::new()),
                answer => answer?,
            };
        let mut ends = BTreeMap::new();
        for one in answer.topics.iter().flat_map(|topic| &topic.partitions) {
            self.check_routed(one.error_code, format_args!("check the leader epochs of `{}`", topic.name))?;
            ends.extend((one.end_offset >= 0).then_some((one.partition, one.end_offset)));
        }
        Ok(ends)
    }
}
