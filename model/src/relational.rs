//! The stored settings of `sort`, `over` and `table`, of semi and anti joins, and of steps that follow changes.

use arrow_schema::Schema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::facts::ResultKind;
pub use crate::facts::TextOf;
use crate::plan::{Plan, Port};
use crate::step::{FIRST, NamedExpr, Op};
use crate::windows::Grouping;

/// The keyword of the step that orders all rows.
pub const SORT: &str = "sort";
/// The keyword of the step that computes window functions.
pub const OVER: &str = "over";
/// The keyword of the step that turns a table's changes into additions and retractions.
pub const TABLE: &str = "table";
/// The keyword of the step that turns those into updates and deletes for a sink.
pub const CONSOLIDATE: &str = "consolidate";
/// The keyword of the step that passes only the first rows of each subtask. Its settings are their number.
pub const HEAD: &str = "head";

/// The [mark](crate::Origin::marks) of a row that retracts an equal one. Changes have no event time, so no other marks.
pub const RETRACTION: i64 = i64::MAX;

/// The `_change` of a row that is a dead letter. Its unreadable values are null, and `table` deletes its key.
pub const REJECTED: &str = crate::changes::REJECTED;
/// Among the settings of `table`: true if a change that fails before it may leave the previous row.
pub const KEEPS_PREVIOUS: &str = "keepsPrevious";

/// Whether a sink's rows are the changes of a query's result.
pub fn is_result(schema: &Schema) -> bool {
    ResultKind::of(schema).is_some()
}

/// Whether they update and delete by key, which may be the whole row. The target must then start empty and take every row, and null is
/// an ordinary key.
pub fn is_keyed_result(schema: &Schema) -> bool {
    ResultKind::of(schema) == Some(ResultKind::ByKey)
}

/// Whether a plan was made from an SQL script.
pub fn is_script(plan: &Plan) -> bool {
    plan.facts.is_script
}

/// The settings of `sort` and `over`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct Ordered {
    /// The partitions. In a stream, its window is `Inherited` and names the event time.
    pub grouping: Grouping,
    /// Terms of SQL's `ORDER BY`.
    pub order_by: Vec<String>,
    /// SQL with window functions; none for `sort`.
    pub compute: Vec<NamedExpr>,
    /// In a stream, only the first row of each partition is used. So no row is late: a repeat is dropped whenever it arrives.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub first_only: bool,
}

impl Ordered {
    /// These settings.
    pub fn new(grouping: Grouping, order_by: Vec<String>, compute: Vec<NamedExpr>) -> Self {
        Self { grouping, order_by, compute, first_only: false }
    }
}

/// Which left rows a left join keeps, each once and without right columns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Only {
    /// A semi join.
    Matched,
    /// An anti join.
    Unmatched,
}

impl Only {
    /// Its key among the settings of a join.
    pub const SETTING: &str = crate::step::ONLY;
}

/// What a stateful step that follows changes knows of its plan.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct Incremental {
    /// A hash of all steps that follow changes. State of another version is computed again from the `table` steps.
    pub version: i64,
    /// That happens at each start, because lookups are loaded again.
    pub always_recomputes: bool,
    /// Its input may have retractions.
    pub has_retractions: bool,
    /// Its input comes from one log, so a truncate is in order with all other changes.
    pub has_one_log: bool,
}

impl Incremental {
    /// Its key among the settings of a step.
    pub const SETTING: &str = crate::step::INCREMENTAL;
}

impl Op {
    /// One setting of an [`Extension`](crate::step::Extension).
    pub fn setting<T: DeserializeOwned>(&self, key: &str) -> Option<T> {
        let Op::Extension(extension) = self else { return None };
        T::deserialize(extension.settings.get(key)?).ok()
    }

    /// Sets one setting of an [`Extension`](crate::step::Extension), unless it is null.
    pub fn set(&mut self, key: &str, value: impl Serialize) {
        if let (Op::Extension(extension), Ok(value)) = (self, serde_json::to_value(value))
            && !value.is_null()
        {
            extension.settings[key] = value;
        }
    }

    /// The input of a join that a rebuild reads first, if the planner has chosen one.
    pub fn first_input(&self) -> Option<Port> {
        self.setting(FIRST).map(|side: String| if side == "right" { Port::Right } else { Port::Main })
    }

    /// Sets [`Self::first_input`].
    pub fn set_first_input(&mut self, port: Port) {
        self.set(FIRST, if port == Port::Right { "right" } else { "left" });
    }

    /// `None` unless it is a semi or anti join.
    pub fn only(&self) -> Option<Only> {
        self.setting(Only::SETTING)
    }

    /// `None` unless it is a stateful step that follows changes.
    pub fn incremental(&self) -> Option<Incremental> {
        self.setting(Incremental::SETTING)
    }
}
