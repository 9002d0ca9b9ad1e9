//! Binds UNPIVOT.

use conveyor_sql::ast::{Array, Expr, ExprWithAlias, Ident, NullInclusion, TableFactor};
use conveyor_sql::tree::{bare, name_of, quoted, string, template};

use super::Binder;
use super::expression::member_of;
use super::scope::Scope;
use crate::relation::{Named, Op};
use crate::trees::{Result, column, ids, refused};

const HELP: &str = "write UNPIVOT t ON a, b INTO NAME n VALUE v; after ON, COLUMNS(* EXCLUDE (id)) and COLUMNS('pattern') work too";

impl Binder<'_> {
    /// The columns that the clause does not use are repeated.
    ///
    /// ```text
    /// before: t UNPIVOT (v FOR n IN (a, b))
    /// after:  Project(k, n = pair.1, v = pair.2, Filter(pair.2 IS NOT NULL, Unnest(pair = arrays_zip(['a', 'b'], [a, b]), t)))
    /// ```
    pub(super) fn unpivot(&mut self, unpivot: &TableFactor, outer: &Scope<'_>) -> Result<Named> {
        let TableFactor::Unpivot {
            table,
            value: Expr::Identifier(value),
            name,
            columns: entries,
            null_inclusion,
            ..
        } = unpivot
        else {
            return Err(self.text.refuse("UNPIVOT into several values", HELP));
        };
        let (mut rel, columns) = self.factor(table, outer)?;
        let (scope, mut names, mut values) = (Scope::new(columns, outer), Vec::new(), Vec::new());
        for ExprWithAlias { expr, alias } in entries {
            for (own, tree) in self.unpivoted(expr, &scope)? {
                names.push(quoted(alias.as_ref().map_or(&own, |alias| &alias.value)));
                values.push(tree);
            }
        }
        let (used, pair) = (ids(&values), self.fresh(&value.value));
        let [names, values] = [names, values].map(|elem| Expr::Array(Array { elem, named: false }));
        rel.push(Op::Unnest(pair, Box::new(template("arrays_zip($1, $2)", &[&names, &values])?)));
        let [first, second] = ["1", "2"].map(|field| member_of(&column(pair), &Ident::new(field)));
        if *null_inclusion != Some(NullInclusion::IncludeNulls) {
            rel.push(Op::Filter(vec![template("$1 IS NOT NULL", &[&second])?]));
        }
        let kept =
            scope.columns.into_iter().filter(|one| !one.is_hidden && ids([&one.value]).is_disjoint(&used));
        let added = [(name.value.clone(), first), (value.value.clone(), second)];
        Ok(self.project(rel, kept.map(|one| (one.name, one.value)).chain(added).collect()))
    }

    /// The names and values of one entry of the list of columns.
    fn unpivoted(&mut self, entry: &Expr, scope: &Scope<'_>) -> Result<Vec<(String, Expr)>> {
        let unclear = refused("this entry of UNPIVOT", self.text.place(entry), HELP);
        if let Expr::Function(call) = bare(entry)
            && name_of(call) == "columns"
        {
            return Ok(self.chosen(call, scope)?.columns);
        }
        let as_name = string(entry).map(|name| Expr::Identifier(Ident::new(name)));
        let value = self.expression(as_name.as_ref().unwrap_or(entry), scope)?;
        let source = scope.columns.iter().find(|one| ids([&one.value]) == ids([&value])).ok_or(unclear)?;
        Ok(vec![(source.name.clone(), value)])
    }
}
