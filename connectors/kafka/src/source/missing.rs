//! Finds records that were read and that a start without offsets would not read again.

use std::collections::BTreeMap;

use conveyor_model::source::SourceContext;
use conveyor_model::{Positions, Result};

use super::config::SourceConfig;
use super::position::{self, PartitionOffset};
use crate::wire::{Client, OffsetSpec};

/// Describes the first partition with such records. `rows` is the number of records that were read.
pub(super) async fn find(
    client: &Client,
    config: &SourceConfig,
    context: &SourceContext,
    rows: u64,
) -> Result<Option<String>> {
    let mut topics = BTreeMap::<&str, BTreeMap<i32, PartitionOffset>>::new();
    for (split, state) in &context.restore {
        let ((topic, partition), at) = (position::parts(split), PartitionOffset::of(split, state)?);
        if at.offset > 0 || at.generation.is_some() {
            topics.entry(topic).or_default().insert(partition, at);
        }
    }
    let (mut readable, mut shortened) = (0, None);
    for (name, read) in topics {
        let Some(topic) = client.topic(name).await?.filter(|_| config.reads(name)) else {
            return Ok(Some(format!("the topic `{name}` is gone, or is not among `topics`")));
        };
        if read
            .values()
            .any(|at| at.generation.is_some() || !at.topic_id.is_empty() && at.topic_id != topic.id_text())
        {
            return Ok(Some(format!("the topic `{name}` was replaced or truncated")));
        }
        if client.topic_config(name).await?.compacts {
            return Ok(Some(format!(
                "the topic `{name}` is compacted, so it may have only the last record of each key"
            )));
        }
        let (numbers, given) = (Vec::from_iter(read.keys().copied()), config.start_offsets(name)?);
        for ((number, at), start) in read
            .iter()
            .zip(client.offsets(&topic, &numbers, config.start_spec(context.clock.wall_us())?).await?)
        {
            // There is no offset for a time after the last record.
            let start = given.get(number).copied().unwrap_or(if start < 0 { at.offset } else { start });
            readable += (at.offset - start).max(0) as u64;
            if start > 0 {
                shortened.get_or_insert_with(|| {
                    format!("`{name}/{number}` would be read only from offset {start}")
                });
            }
        }
    }
    // The first run may have begun at these offsets too. It has then read one record for each offset after them.
    Ok(shortened.filter(|_| readable != rows))
}

/// Describes the first partition that no longer has the records between the offsets of a savepoint and those of `now`.
pub(super) async fn since(client: &Client, savepoint: &Positions, now: &Positions) -> Result<Option<String>> {
    for (split, state) in now {
        let ((name, partition), end) = (position::parts(split), PartitionOffset::of(split, state)?);
        let from = savepoint
            .get(split)
            .map(|state| PartitionOffset::of(split, state))
            .transpose()?
            .unwrap_or_default();
        if (from.offset, from.generation) == (end.offset, end.generation) {
            continue;
        }
        let topic = client.topic(name).await?.filter(|topic| {
            from.generation == end.generation
                && (end.topic_id.is_empty() || end.topic_id == topic.id_text())
                && (partition as usize) < topic.leaders.len()
        });
        let Some(topic) = topic else {
            return Ok(Some(format!("the topic `{name}` was deleted, replaced or truncated")));
        };
        if client.topic_config(name).await?.compacts {
            return Ok(Some(format!(
                "the topic `{name}` is compacted, so it may have only the last record of each key"
            )));
        }
        let first = client.offsets(&topic, &[partition], OffsetSpec::Earliest).await?[0];
        if first > from.offset {
            return Ok(Some(format!(
                "`{split}` begins at offset {first}, and the savepoint is at {}",
                from.offset
            )));
        }
    }
    Ok(None)
}
