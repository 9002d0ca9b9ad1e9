//! Turns SQL over several tables into steps, as a manifest would write them (ADR 43).
//!
//! `bind` resolves names and replaces subqueries with joins, `optimize` moves filters and orders joins, and `lower` adds the steps.
//! Expressions stay syntax trees throughout, so they keep their places in the text, and the steps type them as any others.
//!
//! The comment of each rewrite shows a plan before and after it. `Filter(v > 1, t)` is an operator with its settings, then its inputs.

mod bind;
mod lower;
mod optimize;
mod outline;
pub mod read_options;
mod relation;
mod steps;
#[cfg(test)]
mod tests;
pub mod text_values;
mod trees;

use conveyor_sql::parse::planning;

pub use crate::outline::{Outline, Output, TableName};
pub use crate::steps::{REPORTED, Step, Steps, Table};

/// Adds the steps of a text's last query, and returns the last of them.
///
/// # Errors
/// The first mistake, or the first clause that cannot be run.
pub fn plan(sql: &str, steps: &mut (dyn Steps + Send)) -> Result<usize, conveyor_expr::ExprError> {
    planning(|| {
        let bind::Script { mut result, form, mut shared, uncast } = bind::script(sql, steps)?;
        result.rel = optimize::optimize(result.rel, &mut shared, &uncast, steps);
        lower::lower(sql, result, form, shared, steps)
    })
}

/// Runs `work` on the thread that plans SQL, if it can be started. Otherwise each expression in it would start that thread.
pub fn on_planning_thread<T: Send>(work: impl Fn() -> T + Sync) -> T {
    planning(|| Ok(work())).unwrap_or_else(|_| work())
}
