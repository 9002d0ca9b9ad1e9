//! Binds one expression: names become columns, and subqueries are set aside until their input is known.

use conveyor_sql::ast::{AccessExpr, BinaryOperator, Expr, FunctionArguments, Ident, Subscript, Value};
use conveyor_sql::tree::{bare, enclosed, name_of};
use conveyor_sql::walk::try_change;

use super::scope::Scope;
use super::subquery::{Use, membership};
use super::{Binder, synonyms};
use crate::trees::{Result, id_of, refused, replace};

fn member(name: &Ident) -> AccessExpr {
    AccessExpr::Subscript(Subscript::Index {
        index: Expr::value(Value::SingleQuotedString(name.value.clone())),
    })
}

impl Binder<'_> {
    pub(super) fn expression(&mut self, tree: &Expr, scope: &Scope<'_>) -> Result<Expr> {
        let mut tree = tree.clone();
        try_change(&mut tree, |node| {
            *node = match &mut *node {
                bound if id_of(bound).is_some() => return Ok(()),
                Expr::Identifier(name) => self.path(std::slice::from_ref(name), Vec::new(), scope)?,
                Expr::CompoundIdentifier(path) => self.path(path, Vec::new(), scope)?,
                Expr::CompoundFieldAccess { root, access_chain } => self.access(root, access_chain, scope)?,
                Expr::Subquery(query) => self.set_aside(query, Use::Scalar, scope)?,
                Expr::Exists { subquery, negated } => {
                    self.set_aside(subquery, Use::Exists(!*negated), scope)?
                }
                Expr::InSubquery { expr, subquery, negated } => {
                    membership(expr, self.set_aside(subquery, Use::In(!*negated), scope)?)
                }
                Expr::AnyOp { left, compare_op: BinaryOperator::Eq, right, .. }
                    if let Expr::Subquery(query) = bare(right) =>
                {
                    membership(left, self.set_aside(query, Use::In(true), scope)?)
                }
                Expr::AllOp { left, compare_op: BinaryOperator::NotEq, right }
                    if let Expr::Subquery(query) = bare(right) =>
                {
                    membership(left, self.set_aside(query, Use::In(false), scope)?)
                }
                other if let Some(error) = self.unsupported(other) => return Err(error),
                interval if let Some(same) = synonyms::computed_interval(interval)? => same,
                // Keywords such as `user` are parsed as calls.
                Expr::Function(call) if call.args == FunctionArguments::None => {
                    match self.path(&[Ident::new(name_of(call))], Vec::new(), scope) {
                        Ok(column) => column,
                        Err(_) => return Ok(()),
                    }
                }
                Expr::Function(call)
                    if let Some(same) = synonyms::of(
                        call,
                        call.name.0[0].as_ident().and_then(|name| self.text.of(name)),
                    )? =>
                {
                    Expr::Nested(Box::new(same))
                }
                _ => return Ok(()),
            };
            Ok(())
        })?;
        Ok(tree)
    }

    fn unsupported(&self, node: &Expr) -> Option<conveyor_expr::ExprError> {
        let (what, help) = match node {
            Expr::AnyOp { right, .. } | Expr::AllOp { right, .. }
                if matches!(bare(right), Expr::Subquery(_)) =>
            {
                ("this comparison with ANY or ALL", "compare with the subquery's min() or max()")
            }
            Expr::AnyOp { .. } | Expr::AllOp { .. } => {
                ("ANY or ALL of a list", "write list_contains(list, x), or IN (…)")
            }
            // The parser gives it the low precedence of an exclusive or.
            Expr::BinaryOp { op: BinaryOperator::BitwiseXor, .. } => ("`^`", "write power(x, y)"),
            Expr::Extract { field, .. }
                if ["DECADE", "CENTURY", "MILLENNIUM"].contains(&field.to_string().as_str()) =>
            {
                ("this part of a date", "compute it from the year")
            }
            Expr::Rollup(_) | Expr::Cube(_) | Expr::GroupingSets(_) => {
                return Some(several_groupings(self.text.place(node)));
            }
            Expr::Function(call) if matches!(call.args, FunctionArguments::Subquery(_)) => {
                ("a subquery as a list", "write (SELECT array_agg(x ORDER BY y) FROM …)")
            }
            _ => return None,
        };
        Some(refused(what, self.text.place(node), help))
    }

    /// A column, and then members of it.
    fn path(&self, path: &[Ident], more: Vec<AccessExpr>, scope: &Scope<'_>) -> Result<Expr> {
        let ((value, length), mut root) =
            (scope.resolve(path, self.text)?, Expr::Identifier(path[0].clone()));
        replace(&mut root, value);
        let access_chain = Vec::from_iter(path[length..].iter().map(member).chain(more));
        Ok(if access_chain.is_empty() {
            root
        } else {
            Expr::CompoundFieldAccess { root: Box::new(root), access_chain }
        })
    }

    /// Members become subscripts, so that every name that is left in a tree is a column.
    fn access(&self, root: &Expr, chain: &[AccessExpr], scope: &Scope<'_>) -> Result<Expr> {
        let mut access_chain = Vec::new();
        let mut path = match root {
            Expr::Identifier(name) if id_of(root).is_none() => vec![name.clone()],
            Expr::CompoundIdentifier(path) => path.clone(),
            _ => Vec::new(),
        };
        for access in chain {
            match access {
                AccessExpr::Dot(Expr::Identifier(name)) if access_chain.is_empty() && !path.is_empty() => {
                    path.push(name.clone())
                }
                AccessExpr::Dot(Expr::Identifier(name)) => access_chain.push(member(name)),
                other => access_chain.push(other.clone()),
            }
        }
        if path.is_empty() {
            Ok(Expr::CompoundFieldAccess { root: Box::new(enclosed(root)), access_chain })
        } else {
            self.path(&path, access_chain, scope)
        }
    }
}

pub(super) fn several_groupings(at: crate::trees::Offset) -> conveyor_expr::ExprError {
    refused(
        "ROLLUP, CUBE or GROUPING SETS",
        at,
        "write a query for each grouping, and combine them with UNION ALL",
    )
}
