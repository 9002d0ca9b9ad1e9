//! The settings of `aggregate`, `top` and `join`, as their [`Extension`](crate::step::Extension) stores them in a plan.

use arrow_schema::SchemaRef;
use serde::{Deserialize, Serialize};

use crate::step::{LookupResult, NamedExpr};

/// The output column with the first instant of a window.
pub const WINDOW_START: &str = "window_start";
/// The output column with the first instant after a window.
pub const WINDOW_END: &str = "window_end";

/// Where the rows of an input have their event time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TimeColumn {
    /// A timestamp or date column.
    pub column: String,
    /// The column is the end of an earlier step's window, so the event time is 1 µs less.
    pub is_window_end: bool,
}

/// How rows are assigned to windows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", rename_all_fields = "camelCase", deny_unknown_fields)]
pub enum Window {
    /// Tumbling or hopping windows. From plan format 4 on, a negative length or offset is a number of calendar months.
    Fixed {
        /// The length of a window, a multiple of `every_us`.
        size_us: i64,
        /// The distance between the starts of windows.
        every_us: i64,
        /// The start of one window, counted from 1970-01-01.
        offset_us: i64,
        /// The zone in whose local time the bounds are counted.
        zone: Option<String>,
    },
    /// Sessions.
    Session {
        /// Rows that are at least this far apart are in different sessions.
        gap_us: i64,
    },
    /// The key has the end of an earlier step's window, and closes with it. No bounds are added to the output.
    Inherited,
}

/// When results are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Emit {
    /// Once, when the window closes or the input ends.
    Final,
    /// In each epoch in which they changed.
    Updates,
}

/// What happens to a row that is too late for a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OnLate {
    /// It becomes a dead letter.
    Dlq,
    /// It is dropped, and counted.
    Drop,
}

/// How long and how much a step holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Retention {
    /// The watermark closes windows and makes rows late. Otherwise no row is late, and all closes at the end of input.
    pub by_watermark: bool,
    /// What happens to late rows.
    pub on_late: OnLate,
    /// Most bytes of state of one subtask, in memory and on disk.
    pub max_bytes: u64,
}

/// The groups of `aggregate` and `top`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Grouping {
    /// Key columns; none means one group. Null is an ordinary value.
    pub key: Vec<String>,
    /// The window, and the time that assigns rows to it.
    pub window: Option<(Window, TimeColumn)>,
    /// When results are written.
    pub emit: Emit,
    /// How long and how much the step holds.
    pub retention: Retention,
}

/// One row for each group: its key, the bounds of its window, then `compute`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Aggregate {
    /// The groups.
    pub grouping: Grouping,
    /// SQL over aggregates of the input, the key and the bounds.
    pub compute: Vec<NamedExpr>,
}

impl Aggregate {
    /// The step's key in manifests.
    pub const KEYWORD: &str = "aggregate";
}

/// One term of an order. Nulls are last in both directions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SortKey {
    /// SQL over the input.
    pub expr: String,
    /// Greater values come first.
    pub descending: bool,
}

/// The first rows of each group: their columns, the bounds of the step's own window, then the rank.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Top {
    /// The groups.
    pub grouping: Grouping,
    /// The order; row identity decides between equal rows.
    pub order_by: Vec<SortKey>,
    /// The greatest rank that is kept.
    pub limit: u64,
    /// Equal rows share a rank, as with SQL's `RANK`.
    pub ties: bool,
    /// The output column of the rank.
    pub rank: Option<String>,
}

impl Top {
    /// The step's key in manifests.
    pub const KEYWORD: &str = "top";
}

/// Which rows without a match a join keeps.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JoinType {
    /// None.
    Inner,
    /// Those of the left input.
    Left,
    /// Those of both inputs.
    Full,
}

/// How the event times of two rows must relate for them to match.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", rename_all_fields = "camelCase", deny_unknown_fields)]
pub enum TimeCondition {
    /// `left - before <= right <= left + after`.
    Interval {
        /// How much older the right row may be.
        before_us: i64,
        /// How much newer the right row may be.
        after_us: i64,
    },
    /// The newest right row at or before the left one.
    AsOf {
        /// How much older the right row may be.
        within_us: Option<i64>,
    },
    /// The key has the ends of earlier steps' windows, and closes with them.
    Window,
}

/// The event times of a join.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct JoinTimes {
    /// Of the left input.
    pub left: TimeColumn,
    /// Of the right input.
    pub right: TimeColumn,
    /// How they must relate.
    pub condition: TimeCondition,
}

/// Pairs of rows of two inputs: the left columns, then those selected from the right.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Join {
    /// The schema of the right input; the step's input is the left one.
    pub right: SchemaRef,
    /// `(left column, right column)`: all must be equal. Null matches nothing.
    pub on: Vec<(String, String)>,
    /// `(output name before prefix, right column)`.
    pub select: Vec<(String, String)>,
    /// How the right columns are added to the row.
    pub result: LookupResult,
    /// Which rows without a match are kept.
    pub join_type: JoinType,
    /// Boolean SQL over the output's columns, as part of the match.
    pub filter: Option<String>,
    /// `None` joins whole inputs.
    pub times: Option<JoinTimes>,
    /// How long and how much the step holds.
    pub retention: Retention,
}

impl Join {
    /// The step's key in manifests.
    pub const KEYWORD: &str = "join";
}
