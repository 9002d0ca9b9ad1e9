//! The part of SQL that a server runs for its users: one pass over one table, with functions of bounded cost.
//!
//! A running function cannot be interrupted, and DataFusion does not count the memory of all its operators. Whatever is
//! not known to be bounded is therefore refused before planning.

use std::ops::ControlFlow;

use datafusion_sql::parser::Statement;
use datafusion_sql::resolve::resolve_table_references;
use datafusion_sql::sqlparser::ast::{self, Visit, Visitor};

use crate::error::ExprError;
use crate::{codes, parse};

/// Maximum text length in bytes.
const MAX_TEXT: usize = 8 << 10;
/// Maximum SELECTs in a query.
const MAX_SELECTS: usize = 3;
/// Maximum columns, operators and calls in a text.
const MAX_TERMS: usize = 200;
/// Maximum nesting of the expressions whose arguments the planner may duplicate.
const MAX_NESTING: usize = 8;

const FUNCTIONS: &str = "abs, approx_distinct, avg, bool_and, bool_or, btrim, ceil, char_length, coalesce, concat, \
    concat_ws, contains, count, current_date, current_timestamp, date_bin, date_part, date_trunc, encode, ends_with, \
    first_value, floor, from_unixtime, greatest, last_value, least, left, length, lower, ltrim, max, md5, median, min, now, \
    nullif, octet_length, regexp_like, regexp_match, regexp_replace, replace, right, round, rtrim, split_part, starts_with, \
    stddev, strpos, substr, sum, to_char, to_date, to_timestamp, to_unixtime, trim, upper";

/// Checks that an expression uses only the restricted part of SQL.
///
/// # Errors
/// `sql-restricted`, or an error of syntax.
pub fn check_restricted(sql: &str) -> Result<(), ExprError> {
    parse::planning(|| parsed(sql, parse::expression).map(drop))
}

/// Parses a query and checks it.
pub fn select(sql: &str) -> Result<Box<ast::Query>, ExprError> {
    parsed(sql, parse::select)
}

/// The parts of the name of the table that a restricted query reads; none if it reads no table.
///
/// # Errors
/// As [`select`].
pub fn queried_table(sql: &str) -> Result<Vec<String>, ExprError> {
    parse::planning(|| {
        let query = Statement::Statement(Box::new(ast::Statement::Query(select(sql)?)));
        let (tables, _) =
            resolve_table_references(&query, false).map_err(|e| refused(&e.strip_backtrace()))?;
        match &tables[..] {
            [] => Ok(Vec::new()),
            [table] => Ok(table.to_vec()),
            _ => Err(refused("queries of several tables")),
        }
    })
}

/// Parses a text and checks its tree.
fn parsed<T: Visit>(sql: &str, parse: fn(&str) -> Result<T, ExprError>) -> Result<T, ExprError> {
    if sql.len() > MAX_TEXT {
        return Err(refused(&format!("a text of more than {MAX_TEXT} bytes")));
    }
    let tree = parse(sql)?;
    tree.visit(&mut Limits::default()).break_value().map_or(Ok(tree), Err)
}

fn refused(what: &str) -> ExprError {
    ExprError::new(codes::SQL_RESTRICTED, format!("the server does not run {what}"))
        .help("simplify it, or use `conveyorctl dlq`, which runs SQL in its own process")
}

fn require(holds: bool, otherwise: &str) -> ControlFlow<ExprError> {
    if holds { ControlFlow::Continue(()) } else { ControlFlow::Break(refused(otherwise)) }
}

#[derive(Default)]
struct Limits {
    selects: usize,
    terms: usize,
    nesting: usize,
}

fn nests(expr: &ast::Expr) -> bool {
    use ast::Expr::{Between, Case, Function, InList};
    matches!(expr, Function(_) | Between { .. } | InList { .. } | Case { .. })
}

impl Visitor for Limits {
    type Break = ExprError;

    fn pre_visit_query(&mut self, query: &ast::Query) -> ControlFlow<ExprError> {
        self.selects += 1;
        require(self.selects <= MAX_SELECTS, &format!("more than {MAX_SELECTS} SELECTs in a query"))?;
        require(query.with.as_ref().is_none_or(|with| !with.recursive), "recursive queries")?;
        require(query.pipe_operators.is_empty(), "pipe operators")?;
        require(matches!(*query.body, ast::SetExpr::Select(_)), "UNION, VALUES or anything else but SELECT")
    }

    fn pre_visit_select(&mut self, select: &ast::Select) -> ControlFlow<ExprError> {
        require(select.into.is_none(), "SELECT INTO")?;
        require(select.from.len() <= 1 && select.from.iter().all(|from| from.joins.is_empty()), "joins")
    }

    fn pre_visit_table_factor(&mut self, table: &ast::TableFactor) -> ControlFlow<ExprError> {
        use ast::TableFactor::{Derived, Table};
        require(matches!(table, Table { args: None, .. } | Derived { .. }), "table functions or joins")
    }

    fn pre_visit_expr(&mut self, expr: &ast::Expr) -> ControlFlow<ExprError> {
        use ast::Expr::{Cube, Exists, Function, GroupingSets, InSubquery, Rollup, Subquery, Value};
        self.terms += usize::from(!matches!(expr, Value(_)));
        self.nesting += usize::from(nests(expr));
        require(self.terms <= MAX_TERMS, &format!("more than {MAX_TERMS} columns, operators and calls"))?;
        require(self.nesting <= MAX_NESTING, &format!("calls that are nested more than {MAX_NESTING} deep"))?;
        require(!matches!(expr, Cube(_) | Rollup(_) | GroupingSets(_)), "grouping sets")?;
        require(!matches!(expr, Subquery(_) | InSubquery { .. } | Exists { .. }), "subqueries outside FROM")?;
        let Function(call) = expr else { return ControlFlow::Continue(()) };
        require(call.over.is_none(), "window functions")?;
        let name = call.name.to_string().to_lowercase();
        require(FUNCTIONS.split(", ").any(|known| known == name), &format!("the function `{name}`"))
            .map_break(|error| error.help(format!("it runs these: {FUNCTIONS}")))
    }

    fn post_visit_expr(&mut self, expr: &ast::Expr) -> ControlFlow<ExprError> {
        self.nesting -= usize::from(nests(expr));
        ControlFlow::Continue(())
    }
}
