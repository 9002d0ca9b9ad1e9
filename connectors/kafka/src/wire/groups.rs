//! The offsets of a consumer group.

use std::collections::BTreeMap;

use bytes::{BufMut as _, BytesMut};
use conveyor_model::Result;
use krafka::__private::protocol::{
    ApiKey, OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
    OffsetCommitResponse, OffsetFetchResponse,
};

use super::Client;
use super::client::{Channel, Coordinator};
use super::producer::text;

/// The metadata of the offsets that a source commits.
const OURS: &str = "conveyor";

impl Client {
    /// A group's offsets, with their topics and partitions. Those that a source committed count only with `ours`.
    pub(crate) async fn group_offsets(&self, group: &str, ours: bool) -> Result<Vec<(String, i32, i64)>> {
        let coordinator = self.coordinator(Coordinator::Group, group).await?;
        // The library's request cannot be built from outside of it.
        let write = |_, out: &mut BytesMut| {
            let all_topics = -1;
            text(out, Some(group));
            out.put_i32(all_topics);
            Ok(())
        };
        let answer: OffsetFetchResponse = self
            .request_with(coordinator.as_str(), Channel::Other, (ApiKey::OffsetFetch, 2, 5), write)
            .await?;
        self.check_routed(answer.error_code, format_args!("read the offsets of the group `{group}`"))?;
        let mut found = Vec::new();
        for topic in answer.topics {
            for one in topic.partitions {
                self.check_routed(one.error_code, format_args!("read the offsets of the group `{group}`"))?;
                if one.committed_offset >= 0 && (ours || one.metadata.as_deref() != Some(OURS)) {
                    found.push((topic.name.clone(), one.partition_index, one.committed_offset));
                }
            }
        }
        found.sort_unstable();
        Ok(found)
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
            committed_metadata: Some(OURS.to_owned()),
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
            self.request(&coordinator, (ApiKey::OffsetCommit, 2, 8), &request).await?;
        let all = answer.topics.iter().flat_map(|topic| &topic.partitions);
        // A topic that a pattern selected may have been deleted.
        all.filter(|one| one.error_code != krafka::error::ErrorCode::UnknownTopicOrPartition).try_for_each(
            |one| self.check_routed(one.error_code, format_args!("set the offsets of the group `{group}`")),
        )
    }
}
