//! What a router sends to the process that works on rows for it. The answer is the JSON of the REST response.

use conveyor_model::manifest::ManifestRef;
use conveyor_model::{Epoch, Incarnation, PipelineId};
use serde::{Deserialize, Serialize};

use crate::repair::Export;
use crate::rows::{DeadLetterFilter, ReplayBody};

/// Maximum number of rows in an answer.
pub const MAX_ROWS: usize = 1000;

/// An operation, and what the log knows about its pipeline.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RowRequest {
    /// The pipeline.
    pub pipeline: PipelineId,
    /// Its current plan.
    pub plan: ManifestRef,
    /// Its life id; empty if it has none.
    pub life: String,
    /// Dead letters without a life id are the pipeline's own if an incarnation before this one wrote them.
    pub life_began: Incarnation,
    /// The last epoch before its last reset, or 0.
    pub forgotten: Epoch,
    /// The manifest of its newest committed epoch.
    pub committed: Option<ManifestRef>,
    /// Whether it has finished and published everything.
    pub finished: bool,
    /// What to do.
    pub operation: RowOperation,
}

/// One for each route.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub enum RowOperation {
    /// Counts dead letters.
    Groups,
    /// Lists the newest dead letters.
    List {
        /// Which.
        filter: DeadLetterFilter,
        /// Includes those that are not open.
        all: bool,
        /// Maximum number.
        limit: usize,
    },
    /// Runs this SQL over the dead letters.
    Query(String),
    /// Starts a replay.
    Replay {
        /// What to replay.
        body: ReplayBody,
        /// Changes nothing.
        dry_run: bool,
    },
    /// Reports on the latest replay; `null` if there was none.
    ReplayStatus,
    /// Deletes dead letters.
    Purge {
        /// Which.
        filter: DeadLetterFilter,
        /// Changes nothing.
        dry_run: bool,
    },
    /// Samples the next rows on a link. If none pass, the answer has no columns either.
    Tap {
        /// Id of the link.
        link: String,
        /// Only rows that meet this SQL condition.
        condition: Option<String>,
        /// Maximum number.
        limit: usize,
    },
    /// Like `List`, with their corrections, and the fields of their rows.
    ListFields {
        /// Which.
        filter: DeadLetterFilter,
        /// Includes those that are not open.
        all: bool,
        /// Maximum number.
        limit: usize,
    },
    /// Starts an export with this id. The answer is its part 0: any number of bytes, then a 1 if more parts follow, or else a 0.
    Export(String, Export),
    /// The next part of an export, by its number. Without one, it ends the export.
    ExportPart(String, Option<u64>),
    /// Starts a replay with a correction in SQL.
    Correct {
        /// What to replay.
        body: ReplayBody,
        /// The assignments.
        sql: String,
        /// The caller.
        by: String,
        /// Changes nothing.
        dry_run: bool,
    },
}

impl RowOperation {
    /// Whether it changes stored data, so that only the client may decide to repeat it.
    pub fn is_change(&self) -> bool {
        matches!(
            self,
            Self::Replay { dry_run: false, .. }
                | Self::Correct { dry_run: false, .. }
                | Self::Purge { dry_run: false, .. }
        )
    }
}
