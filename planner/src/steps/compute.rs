//! `compute`: adds or replaces columns.

use conveyor_expr::{Expr, ExprError};
use conveyor_model::step::NamedExpr;

use super::prelude::*;
use crate::codes;

pub(super) const KIND: StepKind = StepKind::fixed::<Written>(key(
    "compute",
    EXPRESSIONS,
    "Adds or replaces columns: `{column: SQL}`. Expressions see the step's input, not each other's results.",
));

/// `{column: SQL}`, or a list of such mappings.
pub(super) const EXPRESSIONS: Shape = Shape::Either(Forms {
    scalar: None,
    list: Some(&Shape::List(&Shape::Map(&Shape::Sql))),
    map: Some(&Shape::Map(&Shape::Sql)),
});

/// Reads [`EXPRESSIONS`].
pub(super) fn expressions(node: &Node) -> Vec<(Located<String>, Located<String>)> {
    node.pairs().filter_map(|e| Some((key_of(e), located(&e.node)?))).collect()
}

#[derive(Debug)]
pub(super) struct Written(pub(super) Vec<(Located<String>, Located<String>)>);

impl Written {
    /// Corrects the advice if the column that `user` lacks is one that this step computes.
    fn explained(&self, user: &str, sql: &str, mut error: ExprError) -> ExprError {
        if error.code == codes::UNKNOWN_COLUMN
            && let Some(name) = error.name_in(sql)
            && name != user
            && self.0.iter().any(|(computed, _)| computed.value == name)
        {
            error.help = Some(format!(
                "`{name}` is computed in this step, whose expressions see only its input: move `{user}` to a second `compute` step"
            ));
        }
        error
    }
}

impl Definition for Written {
    fn read(_: &mut Checker<'_>, node: &Node) -> Option<Self> {
        Some(Self(expressions(node)))
    }

    fn identity(&self) -> Vec<&str> {
        self.0.iter().flat_map(|(a, b)| [a.value.as_str(), b.value.as_str()]).collect()
    }

    fn check(&self, cx: &mut Context<'_>) -> Option<Op> {
        let mut good = Vec::new();
        for (name, sql) in &self.0 {
            let sql = &cx.translated(sql);
            let expr = Expr::compile(&sql.value, &cx.rows.schema)
                .map_err(|e| self.explained(&name.value, &sql.value, e));
            match cx.rows.report_lints(expr, Expr::lint, sql, cx.diags) {
                Some(_) => {
                    cx.after.untyped.remove(&name.value);
                    good.push(NamedExpr { name: name.value.clone(), expr: sql.value.clone() });
                }
                None => {
                    cx.after.untyped.insert(name.value.clone());
                }
            }
        }
        Some(Op::Compute { columns: good })
    }
}

pub(super) struct Compute<'a>(pub(super) &'a [NamedExpr]);

impl Operation for Compute<'_> {
    fn output(&self, input: &Input<'_>) -> Result<SchemaRef, TypeError> {
        let mut fields = input.fields();
        for named in self.0 {
            let expr = Expr::compile(&named.expr, input.schema)?;
            fields.put(column(&named.name, expr.data_type().clone()));
        }
        fields.finish()
    }

    fn needs(&self, columns: &mut BTreeSet<String>, input: &SchemaRef) {
        for made in self.0 {
            columns.remove(&made.name);
        }
        // All expressions run, needed or not, because a failure in any makes the row a dead letter.
        columns.extend(self.0.iter().flat_map(|made| columns_of(&made.expr, input)));
    }

    fn describe(&self) -> String {
        list(self.0.iter().map(|c| format!("{} = {}", c.name, short(&c.expr))))
    }
}
