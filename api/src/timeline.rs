//! A pipeline's figures over the last day, and its recent checkpoints.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::activity::{Backlog, Sample};

/// What the current leader has seen of a pipeline. All lists begin with the oldest.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct Timeline {
    /// The samples of the last five minutes.
    pub recent: Vec<TimelinePoint>,
    /// For each five minutes of the last day, the means of the rates and of the latency, and the last backlog.
    pub day: Vec<TimelinePoint>,
    /// The last 20 checkpoints.
    pub checkpoints: Vec<Checkpoint>,
}

/// A pipeline's figures at one time.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct TimelinePoint {
    /// Its time and rates.
    #[serde(flatten)]
    pub sample: Sample,
    /// What its sources had not read.
    pub backlog: Backlog,
}

/// A committed epoch.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Checkpoint {
    /// Its number.
    pub epoch: u64,
    /// When it was written, in microseconds since 1970.
    pub at_us: i64,
    /// Seconds from its barrier to its commit.
    pub duration_seconds: f64,
    /// The size of the state that a restart from it would read.
    pub state_bytes: u64,
    /// The size of the output that it has staged.
    pub output_bytes: u64,
}
