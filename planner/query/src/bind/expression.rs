//! Binds one expression: names become columns, and subqueries are set aside until their input is known.

use conveyor_expr::dialect::clock;
use conveyor_expr::synonyms;
use conveyor_sql::ast::{
    AccessExpr, BinaryOperator, Expr, FunctionArguments, Ident, LambdaFunction, LambdaFunctionParameter,
    OneOrManyWithParens, Subscript, Value,
};
use conveyor_sql::powers;
use conveyor_sql::tree::{arguments, bare, enclosed, name_of, string, template};
use conveyor_sql::walk::try_change;

use super::scope::{Column, Scope};
use super::subquery::{Use, membership};
use super::{Binder, postgres};
use crate::trees::{Result, id_of, is_bound, parameter, refused, replace};

fn member(name: &Ident) -> AccessExpr {
    AccessExpr::Subscript(Subscript::Index {
        index: Expr::value(Value::SingleQuotedString(name.value.clone())),
    })
}

/// A field of a bound struct.
pub(super) fn member_of(value: &Expr, name: &Ident) -> Expr {
    Expr::CompoundFieldAccess { root: Box::new(enclosed(value)), access_chain: vec![member(name)] }
}

impl Binder<'_> {
    pub(super) fn expression(&mut self, tree: &Expr, scope: &Scope<'_>) -> Result<Expr> {
        let mut tree = tree.clone();
        let has_powers = self.steps.dialect().sql().has_duckdb_rules();
        try_change(&mut tree, |node| {
            postgres::rewrite(node, self.steps.dialect()).map_err(|error| error.at(self.text.place(node)))?;
            clock::replace(node, || Ok(scope.read_time()))?;
            *node = match &mut *node {
                bound if id_of(bound).is_some() => return Ok(()),
                Expr::Identifier(name) if is_bound(name) => return Ok(()),
                Expr::Lambda(lambda) => return self.lambda(lambda, scope),
                Expr::Function(call) if name_of(call) == "columns" => self.set_columns_aside(call, scope)?,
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
                Expr::AnyOp { left, compare_op, right, .. } if let Expr::Subquery(query) = bare(right) => {
                    membership(left, self.quantified(query, compare_op, true, scope)?)
                }
                Expr::AllOp { left, compare_op, right } if let Expr::Subquery(query) = bare(right) => {
                    membership(left, self.quantified(query, compare_op, false, scope)?)
                }
                power if has_powers && let Some(same) = powers::regrouped(power)? => {
                    Expr::Nested(same.into())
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
                call if let Some(same) = self.as_released(call)? => Expr::Nested(Box::new(same)),
                _ => return Ok(()),
            };
            Ok(())
        })?;
        Ok(tree)
    }

    fn lambda(&mut self, lambda: &mut LambdaFunction, scope: &Scope<'_>) -> Result<()> {
        if let OneOrManyWithParens::One(LambdaFunctionParameter { name, .. }) = &mut lambda.params
            && !is_bound(name)
        {
            let written = name.value.clone();
            *name = parameter(name);
            let own = Column {
                table: None,
                name: written,
                value: Expr::Identifier(name.clone()),
                is_hidden: false,
            };
            *lambda.body = self.expression(&lambda.body, &Scope::new(vec![own], scope))?;
        }
        Ok(())
    }

    /// Release 0.3.0 expanded functions here, and not when it lowered them. That decides the text of a step, by which its state is found.
    fn as_released(&self, node: &Expr) -> Result<Option<Expr>> {
        if !self.steps.dialect().is_released() {
            return Ok(None);
        }
        if let Expr::Function(call) = node
            && name_of(call) == "strptime"
            && let Some(all @ [_, format]) = arguments(call).as_deref()
            && let Some(format) = string(format)
            && format
                .split('%')
                .skip(1)
                .all(|part| part.starts_with(['Y', 'm', 'd', 'H', 'M', 'S', 'b', 'B']))
            && format.contains("%Y")
            && format.contains("%d")
            && format.contains("%H") == format.contains("%M")
        {
            let function = if format.contains("%H") { "to_timestamp_micros" } else { "to_date" };
            return template(&format!("CAST({function}($1, $2) AS TIMESTAMP)"), all).map(Some);
        }
        synonyms::of(node, self.text.0)
    }

    fn unsupported(&self, node: &Expr) -> Option<conveyor_expr::ExprError> {
        let (what, help) = match node {
            Expr::AnyOp { .. } | Expr::AllOp { .. } => {
                ("ANY or ALL of a list", "write list_contains(list, x), or IN (…)")
            }
            // Elsewhere in that dialect, it is an exclusive or.
            Expr::BinaryOp { op: BinaryOperator::BitwiseXor, .. } => ("`^`", "write power(x, y)"),
            Expr::Function(call) if matches!(call.args, FunctionArguments::Subquery(_)) => {
                ("a subquery as a list", "write (SELECT array_agg(x ORDER BY y) FROM …)")
            }
            _ => return None,
        };
        Some(refused(what, self.text.place(node), help))
    }

    /// A column, and then members of it.
    pub(super) fn path(&self, path: &[Ident], more: Vec<AccessExpr>, scope: &Scope<'_>) -> Result<Expr> {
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
            Expr::Identifier(name) if !is_bound(name) => vec![name.clone()],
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
