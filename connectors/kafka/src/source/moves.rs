//! Finds the offsets for `conveyorctl offsets`.

use std::collections::BTreeMap;

use conveyor_model::source::{MovedSplit, SourceContext};
use conveyor_model::{Error, Result};

use super::config::SourceConfig;
use super::position::{PartitionOffset, parts};
use crate::codes;
use crate::config::topic_missing;
use crate::wire::{Client, OffsetSpec};

/// Moves the saved partitions to `start`. If that has offsets, only the partitions that it names move.
pub(super) async fn to_start(
    client: &Client,
    config: &SourceConfig,
    context: &SourceContext,
) -> Result<Vec<MovedSplit>> {
    let mut topics = BTreeMap::<&str, BTreeMap<i32, (&String, PartitionOffset)>>::new();
    for (split, state) in context.restore.iter().filter(|(split, _)| config.reads(parts(split).0)) {
        let (topic, partition) = parts(split);
        topics.entry(topic).or_default().insert(partition, (split, PartitionOffset::of(split, state)?));
    }
    let mut moves = Vec::new();
    for (name, mut saved) in topics {
        let (topic, given) =
            (client.topic(name).await?.ok_or_else(|| topic_missing(name))?, config.start_offsets(name)?);
        saved.retain(|number, _| {
            *number < topic.partitions() && (!config.has_start_offsets() || given.contains_key(number))
        });
        if let Some(number) = given.keys().find(|number| !saved.contains_key(number)) {
            return Err(unknown(format!("the pipeline has no offset of `{name}/{number}`")));
        }
        let numbers = Vec::from_iter(saved.keys().copied());
        let firsts = client.offsets(&topic, &numbers, OffsetSpec::Earliest).await?;
        let ends = client.offsets(&topic, &numbers, OffsetSpec::HighWatermark).await?;
        let marked = client.offsets(&topic, &numbers, config.start_spec(context.clock.wall_us())?).await?;
        for (at, (number, (split, mut place))) in saved.into_iter().enumerate() {
            // There is no offset for a time after the last record.
            let to =
                given.get(&number).copied().unwrap_or(if marked[at] < 0 { ends[at] } else { marked[at] });
            if !(firsts[at]..=ends[at].max(marked[at])).contains(&to) {
                return Err(unknown(format!(
                    "`{split}` has the offsets {} to {}, and not {to}",
                    firsts[at], ends[at]
                )));
            }
            let from = place.offset;
            // Repeated records get new identities, or a target could take them for duplicates.
            if to < from || !place.topic_id.is_empty() && place.topic_id != topic.id_text() {
                place.repeat();
            }
            let place = PartitionOffset {
                offset: to,
                topic_id: topic.id_text(),
                end: None,
                leader_epoch: None,
                ..place
            };
            // A job continues to the current end only if all its splits are done.
            let mut state = place.state();
            state.done = context.restore[split].done;
            state.event_time_max_us = context.restore[split].event_time_max_us;
            moves.push(MovedSplit::new(split.clone(), from, to, state));
        }
    }
    Ok(moves)
}

fn unknown(why: String) -> Error {
    Error::bad_input(codes::KAFKA_OFFSET, why).help("name a partition and an offset that exist")
}
