//! The control loop that drives a pipeline's epochs from begin to clean-up, shared by `run` and the routers.
//!
//! It works with the log, the manifests and member reports, and does not know where members run. The order of
//! operations is specified in `docs/adr/0001-one-commit-point.md`.

mod backoff;
mod carried;
mod codes;
mod conserve;
mod crew;
mod driver;
#[doc(hidden)]
pub mod epoch_size;
pub mod failed_results;
mod failpoints;
mod hold;
pub mod inbox;
mod metrics;
mod missing_rows;
#[doc(hidden)]
pub mod moved;
#[doc(hidden)]
pub mod open_files;
#[doc(hidden)]
pub mod plan_json;
pub mod rebuild;
#[doc(hidden)]
pub mod reset;
#[doc(hidden)]
pub mod source_records;
mod start;
#[doc(hidden)]
pub mod state_parts;
pub mod step_ratio;
#[doc(hidden)]
pub mod store_wait;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use conveyor_model::log::Log;
use conveyor_model::manifest::Manifests;
use conveyor_model::{Clock, Error};

pub use backoff::Backoff;
pub use crew::{Crew, tasks};
pub use driver::{Driver, Handle};
pub use failpoints::{FAILPOINTS, pass as pass_failpoint};
pub use hold::check_holder;
pub use metrics::{CommittedEpoch, Durations, EpochMetrics, EpochSnapshot, LastCommit};
pub use start::{Start, read};

/// The reason recorded for a finished pipeline.
pub const FINISHED: &str = conveyor_model::facts::stop::StopCause::FINISHED_REASON;

/// The error code of a task or member that lost its neighbour: a symptom of the neighbour's failure.
pub const GONE: &str = codes::EDGE_CLOSED;

/// How an incarnation ended without an error.
#[derive(Debug)]
pub enum End {
    /// All sources have ended and everything is committed and published.
    Finished,
    /// The sources were stopped; everything that they had read is committed and published.
    Drained,
    /// As `Drained`, because too many rows fail.
    Paused(Error),
}

/// The external dependencies of the control loop.
#[derive(Clone)]
pub struct EpochComponents {
    /// The replicated log.
    pub log: Arc<dyn Log>,
    /// Storage for epoch manifests.
    pub manifests: Arc<dyn Manifests>,
    /// The clock.
    pub clock: Arc<dyn Clock>,
}

/// Settings of the control loop.
#[derive(Debug, Clone)]
pub struct Settings {
    /// An epoch that takes longer is aborted and its rows carry over. `None` derives it from the checkpoint
    /// interval; see [`Settings::timeout`].
    pub epoch_timeout: Option<Duration>,
    /// Number of committed manifests to retain.
    pub keep_manifests: usize,
}

impl Default for Settings {
    fn default() -> Self {
        Self { epoch_timeout: None, keep_manifests: 3 }
    }
}

/// Minimum default epoch timeout, since barriers and uploads wait for the slowest component.
const LEAST_TIMEOUT: Duration = Duration::from_secs(60);
/// Default epoch timeout in checkpoint intervals, if that is longer.
const TIMEOUT_INTERVALS: u32 = 10;

impl Settings {
    /// The epoch timeout for this checkpoint interval: the configured value, or ten intervals but at least a
    /// minute. A process that hangs without losing its lease stalls the pipeline for this long.
    pub fn timeout(&self, interval: Duration) -> Duration {
        self.epoch_timeout.unwrap_or_else(|| LEAST_TIMEOUT.max(interval.saturating_mul(TIMEOUT_INTERVALS)))
    }
}
