//! `now()` and `current_date` in a job. A plan has a placeholder for the start of the run, which each process fills in before it builds its steps.

use conveyor_sql::ast::Expr;
use conveyor_sql::tree::{arguments, name_of, template};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Result;
use crate::kernels::RUN_START;

const PLACEHOLDER: &str = "__run_start(0)";

pub(super) fn rewrite(node: &mut Expr) -> Result<()> {
    let Expr::Function(call) = &*node else { return Ok(()) };
    *node = match (name_of(call).as_str(), &arguments(call).unwrap_or_default()[..]) {
        ("now" | "current_timestamp" | "get_current_timestamp" | "transaction_timestamp", []) => {
            template(PLACEHOLDER, &[])?
        }
        ("current_date" | "today", []) => template("CAST(now() AS DATE)", &[])?,
        ("localtimestamp" | "current_localtimestamp", []) => template("CAST(now() AS TIMESTAMP)", &[])?,
        ("current_time" | "localtime", []) => template("CAST(now() AS TIME)", &[])?,
        ("age", time @ [_]) => template("age(current_date, $1)", time)?,
        _ => return Ok(()),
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
