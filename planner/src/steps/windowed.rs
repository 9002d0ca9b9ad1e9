//! What `aggregate`, `top` and `join` share: their common settings, their event time, and the effect of edits.

pub(super) mod edit;
pub(crate) mod grouping;
pub(crate) mod period;

use conveyor_model::relational::{CONSOLIDATE, OVER, SORT, TABLE};
use conveyor_model::step::{Partitioning, Properties};
use conveyor_model::units::{show_duration, size_bytes};
use conveyor_model::windows::{Aggregate, Grouping, Join, OnLate, Retention, Top};

use super::prelude::*;
use crate::codes;
use crate::manifest::shape::Key;

pub(super) const ON_LATE: Key =
    key("onLate", Shape::OneOf(&["dlq", "drop"]), "What happens to late rows; `dlq` by default.");
pub(super) const MAX_BYTES: Key = key(
    "maxBytes",
    Shape::Size,
    "Maximum state of a subtask, in memory and on disk; 16GiB by default. Beyond it the run stops with `state-full`.",
);

pub(crate) const CHANGES: Key = key(
    "changes",
    Shape::OneOf(&["rows"]),
    "Counts each insert, update and delete of a table as a new row. For its current rows, put `table` first.",
);

pub(super) const DEFAULT_RETENTION: Retention =
    Retention { by_watermark: false, on_late: OnLate::Dlq, max_bytes: 16 << 30 };

pub(super) const DAY_US: i64 = 86_400_000_000;
/// Keeps sums of times and durations far from overflow.
const MAX_DAYS: i64 = 1_000_000;

/// The settings of a step whose output comes from its state.
pub(crate) enum Windowed {
    Aggregate(Aggregate),
    Top(Top),
    Join(Join),
    /// `sort`, `over`, `table` or `consolidate`.
    Other(Grouping),
}

impl Windowed {
    /// `None` for any other step.
    pub(crate) fn of(op: &Op) -> Option<Self> {
        let Op::Extension(extension) = op else { return None };
        match extension.keyword.as_str() {
            Aggregate::KEYWORD => extension.settings().ok().map(Self::Aggregate),
            Top::KEYWORD => extension.settings().ok().map(Self::Top),
            Join::KEYWORD => extension.settings().ok().map(Self::Join),
            SORT | OVER | TABLE | CONSOLIDATE => op.setting("grouping").map(Self::Other),
            _ => None,
        }
    }

    pub(crate) fn grouping(&self) -> Option<&Grouping> {
        match self {
            Self::Aggregate(Aggregate { grouping, .. })
            | Self::Top(Top { grouping, .. })
            | Self::Other(grouping) => Some(grouping),
            Self::Join(_) => None,
        }
    }

    pub(crate) fn by_watermark(&self) -> bool {
        match self {
            Self::Join(join) => join.retention.by_watermark,
            _ => self.grouping().is_some_and(|grouping| grouping.retention.by_watermark),
        }
    }

    /// Whether all rows are one group, which needs a single subtask.
    pub(crate) fn is_one_group(&self) -> bool {
        self.grouping().is_some_and(|grouping| grouping.key.is_empty())
    }
}

/// Equal steps are not shared: an edit of one would leave the other without its state.
pub(super) fn properties(key: Vec<String>) -> Properties {
    let partitioning = Partitioning::ByKey(key);
    Properties { stateful: true, partitioning, own_node: true, shareable: false, ..Properties::STATELESS }
}

/// Reads `onLate` and `maxBytes`.
pub(super) fn retention(node: &Node) -> Retention {
    let max_bytes = node.get("maxBytes").and_then(Node::scalar).and_then(size_bytes);
    Retention {
        on_late: if word(node, "onLate") == "drop" { OnLate::Drop } else { OnLate::Dlq },
        max_bytes: max_bytes.unwrap_or(DEFAULT_RETENTION.max_bytes),
        ..DEFAULT_RETENTION
    }
}

/// The duration at `key` in microseconds, or `default` if there is none. `None` after a mistake.
pub(super) fn micros(cx: &mut Checker<'_>, node: &Node, key: &str, default: i64) -> Option<i64> {
    let Some(given) = node.get(key) else { return Some(default) };
    let us =
        i64::try_from(duration(node, key)?.saturating_mul(1000)).ok().filter(|us| *us <= MAX_DAYS * DAY_US);
    if us.is_none() {
        cx.diags.error(codes::OUT_OF_BOUNDS, &given.at, format!("`{key}` can be at most {MAX_DAYS}d"));
    }
    us
}

pub(super) fn show_micros(us: i64) -> String {
    if us == 0 { "0s".to_owned() } else { show_duration(us.unsigned_abs() / 1000) }
}

/// How a step's line in `plan` ends.
pub(super) fn describe_closing(retention: Retention) -> String {
    match retention.by_watermark {
        true => format!("closed by the watermark, late rows: {}", lowercase(&retention.on_late)),
        false => "closed at the end of the input".to_owned(),
    }
}

/// Whether values of this type can be keys and be sorted.
pub(super) fn is_comparable(of: &DataType) -> bool {
    match of {
        DataType::Map(..) | DataType::Union(..) => false,
        DataType::Struct(fields) => fields.iter().all(|field| is_comparable(field.data_type())),
        DataType::List(item) | DataType::LargeList(item) | DataType::FixedSizeList(item, _) => {
            is_comparable(item.data_type())
        }
        _ => true,
    }
}

/// The schema of these columns, whose names must differ.
pub(super) fn schema_of(columns: impl IntoIterator<Item = FieldRef>) -> Result<SchemaRef, TypeError> {
    let mut fields = Fields::default();
    for field in columns {
        if fields.put(field.clone()) {
            return type_error(codes::DUPLICATE_COLUMN, format!("two columns are called `{}`", field.name()));
        }
    }
    fields.finish()
}

/// Reports what cannot take retractions.
pub(crate) fn refuse_on_changes(what: &str, help: &str, at: &At, diags: &mut crate::diagnostic::Diagnostics) {
    diags.error_help(codes::NOT_ON_CHANGES, at, format!("{what} cannot follow changes"), help.to_owned());
}
