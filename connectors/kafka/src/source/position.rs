//! Splits and their positions, as epochs store them.

use conveyor_model::{Error, Position, Result, SplitState};
use serde::{Deserialize, Serialize};

use crate::codes;

/// A partition's read position.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct PartitionOffset {
    pub(super) offset: i64,
    /// The topic that the offset belongs to; empty if the brokers report no ids.
    pub(super) topic_id: String,
    /// How many times offsets have been reused. Part of the rows' identity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) generation: Option<u32>,
    /// A job's end offset, exclusive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) end: Option<i64>,
    /// The leader epoch under which the partition was last known to reach `offset`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) leader_epoch: Option<i32>,
}

impl PartitionOffset {
    pub(super) fn of(split: &str, state: &SplitState) -> Result<Self> {
        Self::deserialize(&state.position.0).map_err(|e| {
            Error::corrupt(
                codes::KAFKA_POSITION,
                "a saved position is not in an offset format that this release supports",
            )
            .in_split(split)
            .because(e)
            .help("use the release that saved it, or reset the pipeline")
        })
    }

    /// In the form that checkpoints store.
    pub(super) fn state(&self) -> SplitState {
        let position = Position(serde_json::to_value(self).expect("numbers and text are JSON"));
        SplitState { position, done: self.is_done(), event_time_max_us: None }
    }

    pub(super) fn is_done(&self) -> bool {
        self.end.is_some_and(|end| self.offset >= end)
    }

    /// Starts a new generation: the following offsets were used for other records before.
    pub(super) fn repeat(&mut self) {
        self.generation = Some(self.generation.unwrap_or(1) + 1);
    }
}

/// Topic and partition of a split (`orders/3`), or of the origin of its rows (`orders/3#2` in its second generation).
pub(super) fn parts(split: &str) -> (&str, i32) {
    let (topic, rest) = split.split_once('/').unwrap_or((split, ""));
    (topic, rest.split('#').next().and_then(|number| number.parse().ok()).unwrap_or(0))
}

/// The subtask that reads a split. Assignment is round-robin, so even a few partitions spread evenly.
pub(super) fn reader(split: &str, parallelism: u32) -> u32 {
    let (topic, partition) = parts(split);
    ((conveyor_model::hash::fnv1a(topic) >> 32).wrapping_add(partition as u64)
        % u64::from(parallelism.max(1))) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_stays() {
        let old = PartitionOffset {
            offset: 7,
            topic_id: "id".into(),
            generation: Some(2),
            end: Some(9),
            leader_epoch: None,
        };
        let new = PartitionOffset { leader_epoch: Some(4), ..old.clone() };
        let without_epoch = r#"{"offset":7,"topicId":"id","generation":2,"end":9}"#;
        assert_eq!(old.state().position.0.to_string(), without_epoch);
        let stored = SplitState { position: Position(without_epoch.parse().unwrap()), ..new.state() };
        assert_eq!(
            new.state().position.0.to_string(),
            r#"{"offset":7,"topicId":"id","generation":2,"end":9,"leaderEpoch":4}"#
        );
        assert_eq!(PartitionOffset::of("orders/3", &stored).unwrap(), old);
        assert_eq!(PartitionOffset::of("orders/3", &new.state()).unwrap(), new);
        assert_eq!(parts("orders/3#2"), ("orders", 3));
    }
}
