//! Asks the server whether a batch satisfies the table's `CHECK` constraints, without writing a row.
//!
//! Their columns are copied to a temporary table that accepts nothing, with a filter that only violations
//! pass.

use arrow::array::RecordBatch;
use conveyor_model::Result;

use super::bounds::{are_bounds, extremes};
use super::direct::Direct;
use super::target::Target;
use crate::connection::Connection;
use crate::sql::TableName;

/// The constraints of one version of the target, in one session.
pub(super) struct Checks {
    temporary: Target,
    offends: String,
    are_bounds: bool,
}

impl Checks {
    /// `None` if there are none, the rows alone do not decide them, or the session cannot keep a table.
    pub(super) async fn new(connection: &Connection, target: &Target) -> Result<Option<Self>> {
        let Some(condition) =
            target.rules.condition.as_ref().filter(|_| target.rows_decide_checks() && !target.pooled)
        else {
            return Ok(None);
        };
        let mut temporary = target.clone();
        temporary.table.name = TableName { schema: "pg_temp".into(), name: "conveyor_checked".into() };
        temporary.columns.retain(|(_, column)| target.rules.checked.contains(&column.number));
        let name = temporary.table.name.sql();
        connection
            .run(&format!("{}; ALTER TABLE {name} ADD CHECK (false)", temporary.temporary(&name)))
            .await?;
        Ok(Some(Self { temporary, offends: format!("NOT ({condition})"), are_bounds: are_bounds(condition) }))
    }

    /// Whether all rows certainly satisfy them. Call outside a transaction.
    pub(super) async fn hold(&self, connection: &Connection, rows: &RecordBatch) -> Result<bool> {
        let copy = Direct::new(connection, &self.temporary, Some(&self.offends));
        let few = self.are_bounds.then(|| extremes(&self.temporary, rows)).flatten();
        match copy.send_last(few.as_ref().unwrap_or(rows)).await {
            // PostgreSQL 15 has an internal error if a `COPY` filter negates a comparison. Use a dry run.
            Err(fault) if fault.state() == "XX000" => Ok(false),
            outcome => outcome.or_else(|fault| fault.of_rows().map(|_| false)),
        }
    }
}
