//! The functions and planning rules that a row expression may use.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock, Mutex};

use arrow_schema::{DataType, SchemaRef};
use datafusion_common::config::ConfigOptions;
use datafusion_common::{DFSchema, DataFusionError, Result, TableReference};
use datafusion_expr::logical_plan::builder::LogicalTableSource;
use datafusion_expr::planner::{ContextProvider, ExprPlanner, TypePlanner};
use datafusion_expr::{
    AggregateUDF, Expr, HigherOrderUDF, LogicalPlan, ScalarUDF, TableSource, Volatility, WindowUDF,
};
use datafusion_functions as functions;
use datafusion_functions_aggregate as functions_aggregate;
use datafusion_functions_nested as functions_nested;
use datafusion_functions_window as functions_window;
use datafusion_sql::planner::{ParserOptions, PlannerContext, SqlToRel};
use datafusion_sql::sqlparser::ast;

use crate::error::{ExprError, nearest};
use crate::parse::offset_of_word;
use crate::{codes, equivalents};

const REFERENCE: &str = "docs/reference/functions.md";

/// The name of the one table in a stateless SELECT.
pub(crate) const INPUT: &str = "input";

/// The functions that take a lambda, by name.
pub static HIGHER_ORDER: LazyLock<HashMap<String, Arc<HigherOrderUDF>>> = LazyLock::new(|| {
    let all = functions_nested::all_default_higher_order_functions();
    all.into_iter().map(|function| (function.name().to_owned(), function)).collect()
});

/// Names that a row expression cannot use because they span several rows.
pub static OVER_ROWS: LazyLock<Vec<String>> = LazyLock::new(|| {
    let aggregates = functions_aggregate::all_default_aggregate_functions();
    let windows = functions_window::all_default_window_functions();
    let aggregates = aggregates.iter().flat_map(|f| f.aliases().iter().cloned().chain([f.name().to_owned()]));
    let windows = windows.iter().flat_map(|f| f.aliases().iter().cloned().chain([f.name().to_owned()]));
    let others = "any_value approx_count_distinct approx_quantile arg_max arg_min argmax argmin count_if countif every first \
        group_concat grouping_id last list listagg max_by min_by mode percentile_disc quantile quantile_disc variance";
    aggregates.chain(windows).chain(others.split(' ').map(str::to_owned)).collect()
});

/// The options of planning and evaluation.
pub static CONFIG: LazyLock<Arc<ConfigOptions>> = LazyLock::new(|| {
    let mut config = ConfigOptions::default();
    config.sql_parser.enable_ident_normalization = false;
    Arc::new(config)
});

/// Resolves functions for the planner and remembers the one it could not find.
pub struct Functions {
    planners: Vec<Arc<dyn ExprPlanner>>,
    scalars: &'static HashMap<String, Arc<ScalarUDF>>,
    types: Arc<dyn TypePlanner>,
    input: SchemaRef,
    unknown: Mutex<Option<String>>,
}

impl Functions {
    /// For SQL over `input`, with further rules for operators and types.
    pub fn new(
        input: &SchemaRef,
        scalars: &'static HashMap<String, Arc<ScalarUDF>>,
        operators: Arc<dyn ExprPlanner>,
        types: Arc<dyn TypePlanner>,
    ) -> Self {
        let planners: Vec<Arc<dyn ExprPlanner>> = vec![
            Arc::new(functions::core::planner::CoreFunctionPlanner::default()),
            Arc::new(functions_nested::planner::NestedFunctionPlanner),
            Arc::new(functions_nested::planner::FieldAccessPlanner),
            Arc::new(functions::datetime::planner::DatetimeFunctionPlanner),
            Arc::new(functions::unicode::planner::UnicodeFunctionPlanner),
            operators,
        ];
        Self { planners, scalars, types, input: Arc::clone(input), unknown: Mutex::new(None) }
    }

    /// Plans an expression.
    pub fn expression(
        &self,
        tree: ast::Expr,
        schema: &DFSchema,
        context: &mut PlannerContext,
    ) -> Result<Expr> {
        self.planner().sql_to_expr(tree, schema, context)
    }

    /// Plans a query.
    pub fn query(&self, query: Box<ast::Query>, context: &mut PlannerContext) -> Result<LogicalPlan> {
        self.planner().sql_statement_to_plan_with_context(ast::Statement::Query(query), context)
    }

    fn planner(&self) -> SqlToRel<'_, Self> {
        SqlToRel::new_with_options(self, ParserOptions::from(&CONFIG.sql_parser))
    }

    /// The error for the function that was asked for and not found, if there was one.
    pub fn unknown_function(&self, sql: &str) -> Option<ExprError> {
        let name = self.unknown.lock().ok()?.take()?;
        let at = offset_of_word(sql, &name);
        if OVER_ROWS.contains(&name) {
            let error = ExprError::new(
                codes::AGGREGATE,
                format!("`{name}` works on many rows, but an expression works on one"),
            );
            return Some(
                error.at(at).help("aggregates belong in an `aggregate` step, or in SELECT or HAVING of a `sql` step; the step `top` ranks rows"),
            );
        }
        // Some SQL keywords are function calls without parentheses.
        let behind = at.and_then(|at| sql.get(at + name.len()..)).unwrap_or_default();
        if !behind.trim_start().starts_with('(')
            && let Some(column) = self.input.fields().iter().find(|f| f.name().eq_ignore_ascii_case(&name))
        {
            let column = column.name();
            let why = format!("`{name}` is read as an SQL function here, not as the column `{column}`");
            return Some(
                ExprError::new(codes::UNKNOWN_FUNCTION, why)
                    .at(at)
                    .help(format!("write \"{column}\" with its quotes")),
            );
        }
        let error = ExprError::new(codes::UNKNOWN_FUNCTION, format!("there is no function `{name}`")).at(at);
        let names = self.scalars.keys().chain(HIGHER_ORDER.keys()).map(String::as_str);
        // The map's order is random; sort so that ties give the same suggestion.
        let mut names: Vec<_> = names.collect();
        names.sort_unstable();
        Some(match (equivalents::function(&name), nearest(&name, names)) {
            (Some(form), _) => error.help(format!("write {form}")),
            (None, Some(near)) => error.help(format!("did you mean `{near}`?")),
            (None, None) => error.help(format!("{REFERENCE} lists the functions")),
        })
    }
}

/// The functions that read the clock.
pub const CLOCKS: &[&str] = &["now", "current_timestamp", "current_date", "current_time", "today"];

/// Refuses a function whose result is not determined by its arguments.
pub fn check_stable(function: &ScalarUDF, sql: &str) -> Result<(), ExprError> {
    let volatile = function.signature().volatility == Volatility::Volatile;
    if !volatile && !CLOCKS.contains(&function.name()) {
        return Ok(());
    }
    let name = function.name();
    let aliases = function.aliases().iter().map(String::as_str);
    let at = [name].into_iter().chain(aliases).find_map(|name| offset_of_word(sql, name));
    Err(ExprError::new(
        codes::NOT_DETERMINISTIC,
        format!("`{name}` would give a different result when the row is read again"),
    )
    .at(at)
    .help(match name {
        "input_file_name" => {
            "set `nameColumn: file` or `pathColumn: file` on the file source, and use that column"
        }
        "random" => {
            "use a hash of a unique column; with the column `id`, `ORDER BY md5(concat(id, 'seed'))` shuffles the rows, \
             and another seed gives another order"
        }
        _ if CLOCKS.contains(&name) => {
            "in a stream, it is the time at which the source has read the row. That is not known after an aggregate, a join, `table`, \
             a query or a function: keep it before that step, with `compute: {read_at: now()}`"
        }
        _ => "results must be the same after a restart and in a replay: take the value from the data",
    }))
}

impl ContextProvider for Functions {
    fn get_table_source(&self, name: TableReference) -> Result<Arc<dyn TableSource>> {
        match name {
            TableReference::Bare { table } if table.eq_ignore_ascii_case(INPUT) => {
                Ok(Arc::new(LogicalTableSource::new(Arc::clone(&self.input))))
            }
            other => {
                let message = format!("there is no table `{other}`: the rows are in the table `{INPUT}`");
                Err(DataFusionError::External(Box::new(ExprError::new(codes::UNKNOWN_TABLE, message))))
            }
        }
    }

    fn get_expr_planners(&self) -> &[Arc<dyn ExprPlanner>] {
        &self.planners
    }

    fn get_type_planner(&self) -> Option<Arc<dyn TypePlanner>> {
        Some(self.types.clone())
    }

    fn get_function_meta(&self, name: &str) -> Option<Arc<ScalarUDF>> {
        let name = name.to_lowercase();
        let found = self.scalars.get(&name).cloned();
        if found.is_none()
            && !HIGHER_ORDER.contains_key(&name)
            && let Ok(mut unknown) = self.unknown.lock()
        {
            *unknown = Some(name);
        }
        found
    }

    fn get_higher_order_meta(&self, name: &str) -> Option<Arc<HigherOrderUDF>> {
        HIGHER_ORDER.get(&name.to_lowercase()).cloned()
    }

    fn get_aggregate_meta(&self, _name: &str) -> Option<Arc<AggregateUDF>> {
        None
    }

    fn get_window_meta(&self, _name: &str) -> Option<Arc<WindowUDF>> {
        None
    }

    fn get_variable_type(&self, _names: &[String]) -> Option<DataType> {
        None
    }

    fn options(&self) -> &ConfigOptions {
        &CONFIG
    }

    fn udf_names(&self) -> Vec<String> {
        self.scalars.keys().cloned().collect()
    }

    fn higher_order_function_names(&self) -> Vec<String> {
        HIGHER_ORDER.keys().cloned().collect()
    }

    fn udaf_names(&self) -> Vec<String> {
        Vec::new()
    }

    fn udwf_names(&self) -> Vec<String> {
        Vec::new()
    }
}
