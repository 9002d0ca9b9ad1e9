//! Binds PIVOT with listed values.

use conveyor_sql::ast::{Expr, ExprWithAlias, PivotValueSource, TableFactor};
use conveyor_sql::script::pivot::GROUP_BY;
use conveyor_sql::tree::{arguments, name_of, string, template};

use super::Binder;
use super::groups::is_aggregate;
use super::scope::Scope;
use crate::relation::Named;
use crate::trees::{Result, equal, ids, refused};

impl Binder<'_> {
    /// Without GROUP BY, the keys are all columns that the clause does not use.
    ///
    /// ```text
    /// before: t PIVOT (sum(v) FOR y IN (1, 2))
    /// after:  Aggregate(by k, "1" = sum(v) FILTER (WHERE y = 1), "2" = sum(v) FILTER (WHERE y = 2), t)
    /// ```
    pub(super) fn pivot(&mut self, pivot: &TableFactor, outer: &Scope<'_>) -> Result<Named> {
        let (table, calls, by, values) =
            match pivot {
                TableFactor::Pivot {
                    table,
                    aggregate_functions,
                    value_column,
                    value_source: PivotValueSource::List(values),
                    default_on_null: None,
                    ..
                } if value_column.len() == 1 => (table, aggregate_functions, &value_column[0], values),
                _ => return Err(self.text.refuse(
                    "PIVOT in this form",
                    "write PIVOT t ON year IN (2025, 2026) USING sum(amount), with one column and its values",
                )),
            };
        let (mut rel, columns) = self.factor(table, outer)?;
        let (scope, mut bound, mut items) = (Scope::new(columns, outer), Vec::new(), Vec::new());
        let by = self.expression(by, &scope)?;
        for ExprWithAlias { expr, alias } in calls {
            match (expr, self.expression(expr, &scope)?) {
                (Expr::Function(written), Expr::Function(keys)) if name_of(written) == GROUP_BY => {
                    let both =
                        arguments(written).into_iter().flatten().zip(arguments(&keys).into_iter().flatten());
                    items.extend(both.map(|(name, key)| (label(name), key.clone())));
                }
                (_, call) if is_aggregate(&call) => {
                    bound.push((alias.as_ref().map(|alias| alias.value.clone()), expr, call))
                }
                _ => {
                    return Err(refused(
                        "this value of PIVOT",
                        self.text.place(expr),
                        "write an aggregate, such as sum(amount)",
                    ));
                }
            }
        }
        if items.is_empty() {
            let used = ids(bound.iter().map(|(.., call)| call).chain([&by]));
            let others = scope
                .columns
                .iter()
                .filter(|column| !column.is_hidden && ids([&column.value]).is_disjoint(&used));
            items.extend(others.map(|column| (column.name.clone(), column.value.clone())));
        }
        let keys = items.iter().map(|(_, key)| key.clone()).collect();
        for ExprWithAlias { expr: value, alias } in values {
            let name = alias.as_ref().map_or_else(|| label(value), |alias| alias.value.clone());
            let test = if value.to_string() == "NULL" {
                template("$1 IS NULL", &[&by])?
            } else {
                equal(&by, &self.expression(value, outer)?)
            };
            for (alias, written, call) in &bound {
                let Expr::Function(mut call) = call.clone() else { continue };
                call.filter = Some(Box::new(
                    call.filter
                        .map_or_else(|| Ok(test.clone()), |own| template("$1 AND $2", &[&test, &own]))?,
                ));
                let suffix = alias.clone().or((bound.len() > 1).then(|| written.to_string()));
                items.push((
                    suffix.map_or(name.clone(), |suffix| format!("{name}_{suffix}")),
                    Expr::Function(call),
                ));
            }
        }
        self.group(&mut rel, vec![keys], items.iter_mut().map(|(_, tree)| tree).collect(), &[])?;
        Ok(self.project(rel, items))
    }
}

/// A name or a value without its quotes.
fn label(tree: &Expr) -> String {
    if let Expr::Identifier(name) = tree {
        name.value.clone()
    } else {
        string(tree).map_or_else(|| tree.to_string(), str::to_owned)
    }
}
