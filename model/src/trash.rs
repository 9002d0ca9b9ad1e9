//! The trash of a target. It keeps removed output unless that is proven to be superseded (ADR 55).

use std::time::Duration;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::plan::Plan;
use crate::{PipelineId, Result};

/// How long an entry is kept if the manifest has no `trash.keep`.
pub const DEFAULT_KEEP: Duration = Duration::from_secs(30 * 24 * 60 * 60);

/// The log target of the line that announces an entry. `--quiet` does not hide it.
pub const LOG_TARGET: &str = "conveyor_trash";

/// How long the entries of this plan are kept. With zero, its sinks delete at once.
pub fn retention(plan: &Plan) -> Duration {
    plan.facts().trash_keep.unwrap_or(DEFAULT_KEEP)
}

/// What has removed the output in an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum Cause {
    /// A rebuild has replaced it.
    Rebuild,
    /// The run after a reset has replaced it.
    Reset,
    /// The pipeline has returned to a savepoint from before it.
    Rollback,
}

impl Cause {
    /// Its name in messages.
    pub fn name(self) -> &'static str {
        match self {
            Self::Rebuild => "rebuild",
            Self::Reset => "reset",
            Self::Rollback => "rollback",
        }
    }
}

/// The output that one removal has taken from a target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Entry {
    /// Identifies it within its target.
    pub id: String,
    /// The pipeline that has removed the output.
    pub pipeline: PipelineId,
    /// What has removed the output.
    pub cause: Cause,
    /// The time of the removal, in microseconds since 1970.
    pub at_us: i64,
    /// The number of files.
    pub files: u64,
    /// Their total size.
    pub bytes: u64,
}

impl Entry {
    /// An entry whose contents are not counted yet.
    pub fn new(id: String, pipeline: PipelineId, cause: Cause, at_us: i64) -> Self {
        Self { id, pipeline, cause, at_us, files: 0, bytes: 0 }
    }
}

/// Opens the trash of the target that a sink's settings name. It needs neither a plan nor a data directory.
pub type OpenTrash = fn(&Value) -> Result<Box<dyn Trash>>;

/// The trash of one target, with the entries of all pipelines that write there.
#[async_trait]
pub trait Trash: Send + Sync {
    /// The target's location, for display. Equal locations have the same trash.
    fn place(&self) -> String;

    /// All entries, the oldest first.
    ///
    /// # Errors
    /// If the target cannot be read.
    async fn list(&self) -> Result<Vec<Entry>>;

    /// Copies an entry into a folder that is new or empty. The entry stays.
    ///
    /// # Errors
    /// If the folder has files, or cannot be written.
    async fn restore(&self, entry: &Entry, folder: &str) -> Result<()>;

    /// Deletes an entry permanently.
    ///
    /// # Errors
    /// If the target cannot be written.
    async fn purge(&self, entry: &Entry) -> Result<()>;
}
