//! Runs a query in [the restricted part of SQL](crate::restricted), with the sizes of computed values checked.

use std::sync::Arc;

use arrow_schema::SchemaRef;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::common::{DataFusionError, Result, plan_err};
use datafusion::execution::disk_manager::{DiskManagerBuilder, DiskManagerMode};
use datafusion::execution::runtime_env::RuntimeEnvBuilder;
use datafusion::physical_plan::execute_stream;
use datafusion_expr::expr_rewriter::NamePreserver;
use datafusion_expr::utils::merge_schema;
use datafusion_expr::{Expr as Logical, LogicalPlan, LogicalPlanBuilder, Operator};
use datafusion_optimizer::AnalyzerRule;
use datafusion_sql::parser::Statement;
use datafusion_sql::resolve::resolve_table_references;
use datafusion_sql::sqlparser::ast;
use futures::StreamExt;
use futures::future::BoxFuture;

use super::{Rows, running, session};
use crate::error::ExprError;
use crate::{bounded, codes, restricted};

/// Rows of a batch: few, because constants are copied for each.
const BATCH_ROWS: usize = 256;

/// Like [`query`](super::query), for a process that has other work: one table, restricted SQL, at most `max_rows` rows, no
/// temporary files. Call it, and poll its stream, on one thread that does nothing else and has 64 MiB of stack.
///
/// # Errors
/// As `query`, and `sql-restricted`.
pub fn restricted_query(
    sql: &str,
    table: (String, SchemaRef, Rows),
    memory_limit_bytes: usize,
    max_rows: usize,
) -> BoxFuture<'_, Result<(SchemaRef, Rows), ExprError>> {
    // Boxed, or each crate that awaits it would compile it again.
    Box::pin(async move {
        let (name, columns) = (table.0.clone(), table.1.clone());
        let planning = |e: DataFusionError| ExprError::planning(&e, sql, &columns);
        let mut tree = restricted::select(sql).map_err(|error| match error.code {
            codes::NOT_A_SELECT => error.help(format!("write SELECT … FROM {name} WHERE …")),
            _ => error,
        })?;
        // The caller has resolved the table's catalog and schema.
        conveyor_sql::session::remove_qualifiers(&mut tree, &name);
        let runtime = RuntimeEnvBuilder::new()
            .with_memory_limit(memory_limit_bytes, 1.0)
            .with_disk_manager_builder(DiskManagerBuilder::default().with_mode(DiskManagerMode::Disabled));
        let context = session(vec![table], runtime, BATCH_ROWS).await.map_err(planning)?;
        context.add_analyzer_rule(Arc::new(BoundValues));
        let state = context.state();
        let statement = Statement::Statement(Box::new(ast::Statement::Query(tree)));
        let (tables, _) = resolve_table_references(&statement, false).map_err(planning)?;
        if let Some(other) = tables.iter().find(|table| table.to_string() != name) {
            return Err(ExprError::new(codes::UNKNOWN_TABLE, format!("there is no table `{other}`")));
        }
        let started = async {
            let plan = conveyor_sql::session::plan(&state, statement).await?;
            let plan = LogicalPlanBuilder::from(plan)
                .limit(0, Some(max_rows).filter(|rows| *rows < usize::MAX))?
                .build()?;
            let plan = bounded::constants(|| state.optimize(&plan))?;
            execute_stream(state.query_planner().create_physical_plan(&plan, &state).await?, state.task_ctx())
        };
        let stream = started.await.map_err(planning)?;
        let schema = stream.schema();
        Ok((schema, stream.map(move |rows| rows.map_err(|e| running(e, memory_limit_bytes))).boxed()))
    })
}

/// Makes functions check the size of their results first. It runs after type coercion.
#[derive(Debug)]
struct BoundValues;

impl AnalyzerRule for BoundValues {
    fn name(&self) -> &'static str {
        "bound_values"
    }

    fn analyze(&self, plan: LogicalPlan, _: &ConfigOptions) -> Result<LogicalPlan> {
        let bound = |node: LogicalPlan| {
            let (schema, names) = (merge_schema(&node.inputs()), NamePreserver::new(&node));
            let node = node.map_expressions(|expr| {
                let name = names.save(&expr);
                let expr = bounded::bound(expr, &schema)?;
                bounded::check(&expr).map_err(|error| DataFusionError::Plan(error.message))?;
                if expr
                    .exists(|e| Ok(matches!(e, Logical::BinaryExpr(b) if b.op == Operator::StringConcat)))?
                {
                    return plan_err!("`||` joins only text here: cast its operands to VARCHAR");
                }
                Ok(Transformed::yes(name.restore(expr)))
            })?;
            node.map_data(LogicalPlan::recompute_schema)
        };
        plan.transform_up(bound).data()
    }
}
