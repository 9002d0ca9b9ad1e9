//! The levels that a planned step needs. They follow from its operation and its SQL, since a query makes steps that no manifest names.

use conveyor_expr::{
    Expr, Select, has_added_function, has_new_aggregate, needs_sixth_level, uses_json, with_released_zones,
};
use conveyor_model::connector::Registry;
use conveyor_model::level;
use conveyor_model::message::{READ_TIME_STEP, TOMBSTONE};
use conveyor_model::relational::HEAD;
use conveyor_model::step::{Op, Step};
use conveyor_model::transform::RemoteStep;
use conveyor_model::windows::Window;
use serde_json::Value;

use super::Added;
use crate::steps::aggregate;
use crate::steps::windowed::Windowed;

pub(super) fn of_step(step: &Step, registry: &Registry) -> Added {
    let op = &step.op;
    let mut added = Added::default();
    if matches!(op, Op::Extension(_)) {
        added.push(level::THIRD, new_form(op));
    }
    if op.keyword() == READ_TIME_STEP {
        added.push(level::SIXTH, "now() in a stream");
    }
    if op.setting("firstOnly") == Some(true) {
        added.push(level::SIXTH, "row_number() = 1 in a stream");
    }
    if makes_local_time(step) {
        added.push(level::THIRD, "AT TIME ZONE");
    }
    if op.incremental().is_some() {
        added.push(level::FOURTH, "following changes");
    }
    let windowed = Windowed::of(op);
    match &windowed {
        Some(Windowed::Other(_)) => added.push(level::FOURTH, op.keyword()),
        Some(Windowed::Aggregate(settings)) => {
            if let Some(column) = settings.compute.iter().find(|column| has_new_aggregate(&column.expr)) {
                added.push(level::FOURTH, &column.expr);
            }
            let typed = aggregate::typed(settings, &step.input);
            if typed.is_ok_and(|typed| typed.calls().iter().any(|call| call.respects_nulls())) {
                added.push(level::FOURTH, "RESPECT NULLS");
            }
        }
        Some(Windowed::Join(join)) if join.right.index_of(TOMBSTONE).is_ok() => {
            added.push(level::SIXTH, "deletes in an as-of join");
        }
        _ if op.only().is_some() => added.push(level::FOURTH, "a semi or anti join"),
        _ => {}
    }
    if let Some((Window::Fixed { size_us: ..0, .. }, _)) = step.grouping().and_then(|groups| groups.window) {
        added.push(level::FOURTH, "a window of months");
    }
    let has_sql = ["filter", "compute", "validate", "sql"].contains(&op.keyword()) || windowed.is_some();
    if op.keyword() == HEAD || has_sql && any_text(&serde_json::json!(op), calls_added_function) {
        added.push(level::FIFTH, "this SQL");
    }
    if has_sql && any_text(&serde_json::json!(op), needs_sixth_level) {
        added.push(level::SIXTH, "this SQL");
    }
    if let Ok(Some(remote)) = RemoteStep::of(op)
        && let Some(connector) = registry.lookups.get(remote.connector.as_str())
    {
        added.0.extend(connector.descriptor().added_settings(&remote.config));
    }
    added
}

/// What is new about a step that is stored as an extension.
fn new_form(op: &Op) -> &str {
    match op.keyword() {
        "lookup" => "onMany: all",
        "mask" => "mask of a member",
        keyword => keyword,
    }
}

pub(super) fn has_json_function(step: &Step) -> bool {
    match &step.op {
        Op::Filter { expr: sql } | Op::Sql { query: sql } => uses_json(sql),
        Op::Compute { columns } => columns.iter().any(|column| uses_json(&column.expr)),
        Op::Validate { rules, .. } => rules.iter().any(|rule| uses_json(&rule.expr)),
        _ => false,
    }
}

fn calls_added_function(text: &str) -> bool {
    text.contains(['(', '/']) && has_added_function(text)
}

fn any_text(settings: &Value, test: fn(&str) -> bool) -> bool {
    match settings {
        Value::String(text) => test(text),
        Value::Array(list) => list.iter().any(|one| any_text(one, test)),
        Value::Object(map) => map.values().any(|one| any_text(one, test)),
        _ => false,
    }
}

/// Whether a step's `AT TIME ZONE` gives a local time, where 0.2.0 would compute an instant for the same plan.
fn makes_local_time(step: &Step) -> bool {
    let released = with_released_zones(&step.input);
    let has_zone = |sql: &str| sql.to_ascii_lowercase().contains("zone");
    match &step.op {
        Op::Compute { columns } => columns.iter().filter(|column| has_zone(&column.expr)).any(|column| {
            let result = |input| Expr::compile(&column.expr, input).ok().map(|expr| expr.data_type().clone());
            result(&step.input) != result(&released)
        }),
        Op::Sql { query } if has_zone(query) => {
            let result = |input| Select::compile(query, input).ok().map(|select| select.schema());
            result(&step.input) != result(&released)
        }
        _ => false,
    }
}
