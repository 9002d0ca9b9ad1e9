//! `now()` and `current_date`.
//!
//! The plan of a job has a placeholder for the start of the run, which each process fills in before it builds its steps.
//! In a stream, the value is the column [`READ_TIME`](conveyor_model::message::READ_TIME).

use conveyor_sql::ast::Expr;
use conveyor_sql::tree::{arguments, name_of, template};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Result;
use crate::kernels::RUN_START;

const PLACEHOLDER: &str = "__run_start(0)";

/// Gives a call that reads the clock its value in a job.
pub(super) fn rewrite(node: &mut Expr) -> Result<()> {
    replace(node, || template(PLACEHOLDER, &[]).map(Some))
}

/// Gives a call that reads the clock the value of `now`, unless that is `None`.
///
/// # Errors
/// That of `now`.
pub fn replace(node: &mut Expr, now: impl FnOnce() -> Result<Option<Expr>>) -> Result<()> {
    let Expr::Function(call) = &*node else { return Ok(()) };
    let given = arguments(call).unwrap_or_default();
    let form = match (name_of(call).as_str(), &given[..]) {
        ("now" | "current_timestamp" | "get_current_timestamp" | "transaction_timestamp", []) => None,
        ("current_date" | "today", []) => Some("CAST($1 AS DATE)"),
        ("localtimestamp" | "current_localtimestamp", []) => Some("CAST($1 AS TIMESTAMP)"),
        ("current_time" | "localtime", []) => Some("CAST($1 AS TIME)"),
        ("age", [_]) => Some("age(CAST($1 AS DATE), $2)"),
        _ => return Ok(()),
    };
    let Some(now) = now()? else { return Ok(()) };
    *node = match form {
        Some(form) => template(form, &Vec::from_iter([&now].into_iter().chain(given)))?,
        None => now,
    };
    Ok(())
}

/// Whether a part of a plan has the placeholder.
pub fn is_used(part: &impl Serialize) -> bool {
    serde_json::to_string(part).is_ok_and(|text| text.contains(PLACEHOLDER))
}

/// A plan with the time in place of the placeholder, also in the names of columns that are made from their SQL. `None` if it has none.
pub fn fill<T: Serialize + DeserializeOwned>(plan: &T, time_us: i64) -> serde_json::Result<Option<T>> {
    let text = serde_json::to_string(plan)?;
    text.contains(PLACEHOLDER)
        .then(|| {
            serde_json::from_str(&text.replace(PLACEHOLDER, &format!("{RUN_START}({})", time_us.max(1))))
        })
        .transpose()
}
