//! Plans whole queries in a DataFusion session.
//!
//! The futures are boxed because an `async fn` is compiled in each crate that awaits it, and these contain the SQL planner.

use std::ops::ControlFlow;

use datafusion::execution::context::{SQLOptions, SessionContext};
use datafusion::execution::{SendableRecordBatchStream, SessionState};
use datafusion::prelude::DataFrame;
use datafusion_common::Result;
use datafusion_expr::LogicalPlan;
use datafusion_sql::parser::Statement;
use datafusion_sql::sqlparser::ast;
use futures::future::BoxFuture;

/// Plans a query. A statement that would change anything is an error.
pub fn plan_read_only<'a>(context: &'a SessionContext, sql: &'a str) -> BoxFuture<'a, Result<DataFrame>> {
    let options = SQLOptions::new().with_allow_ddl(false).with_allow_dml(false).with_allow_statements(false);
    Box::pin(context.sql_with_options(sql, options))
}

/// Plans a parsed statement.
pub fn plan(state: &SessionState, statement: Statement) -> BoxFuture<'_, Result<LogicalPlan>> {
    Box::pin(state.statement_to_plan(statement))
}

/// Removes the catalog and the schema from each mention of a table.
pub fn remove_qualifiers(query: &mut ast::Query, table: &str) {
    _ = ast::visit_relations_mut(query, |ast::ObjectName(parts)| {
        if parts.last().and_then(|last| last.as_ident()).is_some_and(|last| last.value == table) {
            parts.drain(..parts.len() - 1);
        }
        ControlFlow::<()>::Continue(())
    });
}

/// Optimizes a planned query, and starts it.
pub fn execute(frame: DataFrame) -> BoxFuture<'static, Result<SendableRecordBatchStream>> {
    Box::pin(frame.execute_stream())
}
