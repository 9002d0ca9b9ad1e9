//! Offsets: where partitions begin and end, and those of a consumer group.

use std::collections::BTreeMap;

use conveyor_model::Result;
use krafka::__private::protocol::{
    ApiKey, ListOffsetsRequest, ListOffsetsRequestPartition, ListOffsetsRequestTopic, ListOffsetsResponse,
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic, OffsetCommitResponse,
};

use super::client::Coordinator;
use super::errors::{check, not_ready};
use super::{Client, Topic};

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
            let asked = ListOffsetsRequestPartition { partition_index, current_leader_epoch: -1, timestamp };
            by_leader.entry(topic.leaders[partition_index as usize]).or_default().push(asked);
        }
        let action = format!("list the offsets of `{}`", topic.name);
        let mut found = BTreeMap::new();
        for (leader, partitions) in by_leader {
            let topics = vec![ListOffsetsRequestTopic { name: topic.name.to_string(), partitions }];
            let isolation_level = i8::from(spec == OffsetSpec::LastStable);
            let request = ListOffsetsRequest { replica_id: -1, isolation_level, topics, timeout_ms: None };
            // From version 5, a new leader asks for a retry rather than report an end before the old one's.
            let answer: ListOffsetsResponse = self
                .request(&self.leader(leader, &topic.name)?, (ApiKey::ListOffsets, 5, 7), &request)
                .await?;
            for partition in answer.topics.iter().flat_map(|topic| &topic.partitions) {
                check(partition.error_code, &action)?;
                found.insert(partition.partition_index, partition.offset);
            }
        }
        partitions
            .iter()
            .map(|partition| found.get(partition).copied().ok_or_else(|| not_ready(&action)))
            .collect()
    }

    /// Commits offsets, by topic and partition, for a group without members.
    pub(crate) async fn commit_offsets(
        &self,
        group: &str,
        offsets: &BTreeMap<String, Vec<(i32, i64)>>,
    ) -> Result<()> {
        let partition = |&(partition_index, committed_offset): &(i32, i64)| OffsetCommitRequestPartition {
            partition_index,
            committed_offset,
            committed_leader_epoch: -1,
            commit_timestamp: -1,
            committed_metadata: None,
        };
        let topics = offsets.iter().map(|(name, all)| OffsetCommitRequestTopic {
            name: name.clone(),
            topic_id: None,
            partitions: all.iter().map(partition).collect(),
        });
        let request = OffsetCommitRequest {
            group_id: group.to_owned(),
            generation_id: -1,
            member_id: String::new(),
            group_instance_id: None,
            retention_time_ms: -1,
            topics: topics.collect(),
        };
        let coordinator = self.coordinator(Coordinator::Group, group).await?;
        let answer: OffsetCommitResponse =
            self.request(&coordinator, (ApiKey::OffsetCommit, 5, 8), &request).await?;
        let mut all = answer.topics.iter().flat_map(|topic| &topic.partitions);
        all.try_for_each(|one| check(one.error_code, format_args!("set the offsets of the group `{group}`")))
    }
}
