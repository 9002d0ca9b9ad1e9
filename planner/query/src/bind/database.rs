//! Binds what the users of a database have defined: views, and functions.

use std::ops::ControlFlow;

use conveyor_expr::ExprError;
use conveyor_model::facts::SqlDialect;
use conveyor_sql::ast::{Expr, Query};
use conveyor_sql::tree::name_of;
use conveyor_sql::{codes, script, walk};

use super::Binder;
use super::scope::Scope;
use crate::outline::TableName;
use crate::relation::{Named, Op};
use crate::steps::Table;
use crate::trees::{Offset, Result};

impl Binder<'_> {
    /// The rows of the view with this name, if there is one. A mistake in it gets the place of that name.
    pub(super) fn database_view(&mut self, name: &str, at: Offset) -> Option<Result<Named>> {
        let query = script::view(self.steps.view(name)?);
        // The view does not see the `WITH` queries around its name.
        let outer = std::mem::take(&mut self.views);
        let bound = query.and_then(|query| {
            self.check_functions(&query)?;
            for table in walk::tables(&query) {
                if self.any_table.is_none() {
                    let found = self.steps.table(&TableName::of(&table, self.text)?.0).ok();
                    self.any_table = found.filter(|found| matches!(found, Table::Rows(_)));
                }
            }
            self.query(&query, &Scope::default())
        });
        self.views = outer;
        let named = |view: Named| Named { rel: view.rel.then(Op::Named(name.to_owned())), ..view };
        Some(bound.map(named).map_err(|error| ExprError {
            message: format!("in the view `{name}`: {}", error.message),
            offset: at,
            ..error
        }))
    }

    /// Refuses a call for which the database would run a function of its users.
    pub(super) fn check_functions(&self, query: &Query) -> Result<()> {
        if self.steps.dialect().sql() != SqlDialect::Postgres {
            return Ok(());
        }
        let found = walk::find(&Box::new(query.clone()), |node| match node {
            Expr::Function(call) if self.steps.is_own_function(&name_of(call)) => {
                ControlFlow::Break((name_of(call), self.text.place(node)))
            }
            _ => ControlFlow::Continue(()),
        });
        let ControlFlow::Break((name, at)) = found else { return Ok(()) };
        let why = format!("`{name}` is a function of the database's users, which only the database can run");
        Err(ExprError::new(codes::UNKNOWN_FUNCTION, why)
            .at(at)
            .help("write its definition in the query, with PostgreSQL's built-in functions"))
    }
}
