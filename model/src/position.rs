//! How far each split of a source has been read.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Where to resume reading a split. The format is the connector's; the engine only stores and returns it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Position(pub serde_json::Value);

/// Progress of one split.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SplitState {
    /// Where the next read starts.
    pub position: Position,
    /// Nothing is left to read.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub done: bool,
    /// Largest event time read, in microseconds; filled in by the engine for sources with an event time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub event_time_max_us: Option<i64>,
}

/// Progress of the splits of one source subtask, by split id.
///
/// Split ids depend only on the data (a file and a fixed range), not on parallelism, so a restart with a
/// different number of subtasks can resume.
pub type Positions = BTreeMap<String, SplitState>;
