//! Requests and responses that carry rows: dead letters, queries over them, replays and taps.

use conveyor_model::facts::message::Remark;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::graph::Column;

/// A table.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Rows {
    /// Its columns.
    pub columns: Vec<Column>,
    /// Each row has a value for each column. Decimals, and integers that a double cannot hold, are strings.
    pub rows: Vec<Vec<serde_json::Value>>,
    /// Whether rows were left out because of a limit.
    pub truncated: bool,
}

/// The stored dead letters of a pipeline, by step and reason.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeadLetterGroups {
    /// The groups.
    pub items: Vec<DeadLetterGroup>,
}

/// The dead letters of one step and code.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct DeadLetterGroup {
    /// The column `operator_id`.
    pub step_id: String,
    /// The step's name.
    pub step: String,
    /// The reason, as a stable code.
    pub code: String,
    /// Rows that await a replay.
    pub open: u64,
    /// Rows that were replayed without failing again.
    pub replayed: u64,
    /// When the first failed, in microseconds since 1970.
    pub first_us: i64,
    /// When the last failed.
    pub last_us: i64,
}

/// A query over the table `dead_letters`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct QueryBody {
    /// One SELECT statement.
    pub sql: String,
}

/// Selects dead letters: those that match all given fields.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct DeadLetterFilter {
    /// Those of this step.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub step_id: Option<String>,
    /// Those with this code.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
    /// A condition in SQL over the columns of `dead_letters`.
    #[serde(rename = "where", skip_serializing_if = "Option::is_none")]
    pub condition: Option<String>,
}

/// What to replay.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ReplayBody {
    /// Which open dead letters; all by default.
    #[serde(default)]
    pub filter: DeadLetterFilter,
    /// Only these dead letters: each an object with its columns, in which `raw` or `row_json` may be edited.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub corrections: Option<Vec<serde_json::Value>>,
    /// Lets rows pass `aggregate` and `top`, apart from the pipeline's state: they give further results of their own.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub apart: bool,
}

/// The notice of a replay after which the router resumes the job.
pub const RUNS_AGAIN: &str = Remark::JobRunsAgain.text();

/// A replay, or what a dry run of it has found.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReplayStatus {
    /// `running`, `finished` or `failed`.
    pub state: String,
    /// Dead letters that re-enter the pipeline, or would.
    pub selected: u64,
    /// Rows that have reached a sink.
    pub written: u64,
    /// Rows that have failed again.
    pub failed: u64,
    /// Where the rows re-enter and which are skipped, a sentence each.
    pub notices: Vec<String>,
    /// Why it failed, and what to do.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// The result of a purge, or of a dry run of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Purged {
    /// Dead letters that were deleted, or would be.
    pub rows: u64,
}
