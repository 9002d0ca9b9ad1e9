//! Visits the expressions of a syntax tree through `dyn`. The parser's own traversal is compiled again for each type of visitor.

use std::ops::ControlFlow;

use datafusion_sql::sqlparser::ast::{self, Expr, VisitMut, VisitorMut};

use crate::error::ExprError;

type Rewriter<'a> = &'a mut dyn VisitorMut<Break = ExprError>;

/// A part of a syntax tree.
pub trait Walk {
    /// Visits each expression, the outer ones first.
    fn each(&self, visit: &mut dyn FnMut(&Expr) -> ControlFlow<()>) -> ControlFlow<()>;

    /// Calls the visitor's methods for expressions, and no others.
    fn rewrite(&mut self, visitor: Rewriter<'_>) -> ControlFlow<ExprError>;
}

macro_rules! walk {
    ($($tree:ty),*) => {$(
        impl Walk for $tree {
            fn each(&self, visit: &mut dyn FnMut(&Expr) -> ControlFlow<()>) -> ControlFlow<()> {
                ast::visit_expressions(self, visit)
            }

            fn rewrite(&mut self, visitor: Rewriter<'_>) -> ControlFlow<ExprError> {
                self.visit(&mut Forward(visitor))
            }
        }
    )*};
}

walk!(Expr, Box<ast::Query>, ast::Select, ast::SelectItem, Vec<ast::SelectItem>);

struct Forward<'a>(Rewriter<'a>);

impl VisitorMut for Forward<'_> {
    type Break = ExprError;

    fn pre_visit_expr(&mut self, node: &mut Expr) -> ControlFlow<ExprError> {
        self.0.pre_visit_expr(node)
    }

    fn post_visit_expr(&mut self, node: &mut Expr) -> ControlFlow<ExprError> {
        self.0.post_visit_expr(node)
    }
}

/// Visits expressions, the outer ones first, until `visit` breaks.
pub fn find<T>(tree: &impl Walk, mut visit: impl FnMut(&Expr) -> ControlFlow<T>) -> ControlFlow<T> {
    let mut found = ControlFlow::Continue(());
    _ = tree.each(&mut |node| visit(node).map_break(|value| found = ControlFlow::Break(value)));
    found
}

/// Changes each expression, the inner ones first.
pub fn change_each(tree: &mut impl Walk, change: impl FnMut(&mut Expr)) {
    struct Change<F>(F);

    impl<F: FnMut(&mut Expr)> VisitorMut for Change<F> {
        type Break = ExprError;

        fn post_visit_expr(&mut self, node: &mut Expr) -> ControlFlow<ExprError> {
            self.0(node);
            ControlFlow::Continue(())
        }
    }
    _ = tree.rewrite(&mut Change(change));
}

/// Changes each expression, the outer ones first, until one fails.
pub fn try_change(
    tree: &mut impl Walk,
    change: impl FnMut(&mut Expr) -> Result<(), ExprError>,
) -> Result<(), ExprError> {
    struct Change<F>(F);

    impl<F: FnMut(&mut Expr) -> Result<(), ExprError>> VisitorMut for Change<F> {
        type Break = ExprError;

        fn pre_visit_expr(&mut self, node: &mut Expr) -> ControlFlow<ExprError> {
            self.0(node).map_or_else(ControlFlow::Break, ControlFlow::Continue)
        }
    }
    tree.rewrite(&mut Change(change)).break_value().map_or(Ok(()), Err)
}

/// The tables and table functions that a query names, at any depth.
pub fn tables(query: &ast::Query) -> Vec<ast::TableFactor> {
    struct Tables(Vec<ast::TableFactor>);

    impl ast::Visitor for Tables {
        type Break = ();

        fn pre_visit_table_factor(&mut self, table: &ast::TableFactor) -> ControlFlow<()> {
            self.0.extend(matches!(table, ast::TableFactor::Table { .. }).then(|| table.clone()));
            ControlFlow::Continue(())
        }
    }
    let mut found = Tables(Vec::new());
    _ = ast::Visit::visit(query, &mut found);
    found.0
}

/// As [`tables`], without the uses of the query's own `WITH` queries.
pub fn outer_tables(query: &ast::Query) -> Vec<ast::TableFactor> {
    /// The `WITH` queries of one query. They are visited first and in order, and each is visible once it has ended.
    struct Scope {
        names: Vec<String>,
        ended: usize,
    }

    #[derive(Default)]
    struct Tables {
        scopes: Vec<Scope>,
        found: Vec<ast::TableFactor>,
    }

    impl ast::Visitor for Tables {
        type Break = ();

        fn pre_visit_query(&mut self, query: &ast::Query) -> ControlFlow<()> {
            let defined = query.with.iter().flat_map(|with| &with.cte_tables);
            self.scopes
                .push(Scope { names: defined.map(|one| one.alias.name.value.clone()).collect(), ended: 0 });
            ControlFlow::Continue(())
        }

        fn post_visit_query(&mut self, _: &ast::Query) -> ControlFlow<()> {
            self.scopes.pop();
            if let Some(outer) = self.scopes.last_mut() {
                outer.ended += 1;
            }
            ControlFlow::Continue(())
        }

        fn pre_visit_table_factor(&mut self, table: &ast::TableFactor) -> ControlFlow<()> {
            if let ast::TableFactor::Table { name, .. } = table {
                let name = name.to_string();
                let mut visible = self.scopes.iter().flat_map(|scope| scope.names.iter().take(scope.ended));
                if !visible.any(|own| own.eq_ignore_ascii_case(name.trim_matches('"'))) {
                    self.found.push(table.clone());
                }
            }
            ControlFlow::Continue(())
        }
    }
    let mut tables = Tables::default();
    _ = ast::Visit::visit(query, &mut tables);
    tables.found
}
