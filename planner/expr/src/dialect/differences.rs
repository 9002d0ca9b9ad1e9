//! Finds the places where a manifest of edition 1 gives another value than a script.

use arrow_schema::DataType;
use conveyor_sql::ast::{BinaryOperator as Operator, Expr};
use conveyor_sql::tree::{any, arguments, bare, integer, name_of};

use super::Translator;
use crate::{ExprError, codes};

impl Translator<'_> {
    /// The warning for a node, before any rule applies to it. Its advice has the present value in both dialects.
    pub(super) fn difference(&self, node: &Expr, sql: &str) -> Option<ExprError> {
        let is = |tree: &Expr, kind: fn(&DataType) -> bool| self.type_of(tree).is_ok_and(|of| kind(&of));
        let is_time = |tree: &Expr| {
            !matches!(bare(tree), Expr::Value(_) | Expr::BinaryOp { op: Operator::StringConcat, .. })
                && is(tree, |of| matches!(of, DataType::Timestamp(..)))
        };
        let is_span = |part: String, tree: &Expr| {
            !self.in_query
                && !["epoch", "day"].contains(&part.as_str())
                && is(tree, |of| matches!(of, DataType::Duration(_)))
        };
        let as_text = (
            "a time as text has a `T` here, and a space in DuckDB",
            "write to_char(t, '%Y-%m-%dT%H:%M:%S%.f'), with a Z at the end for an instant",
        );
        let of_span = (
            "this gives the whole length of the span here, and one field of it in DuckDB",
            "write date_sub('hour', a, b) with your unit",
        );
        let (why, instead) = match node {
            Expr::BinaryOp { left, op: Operator::Divide, right }
                if is(right, DataType::is_integer) && is(left, DataType::is_integer) =>
            {
                ("dividing integers drops the fraction here: 7 / 2 is 3, and 3.5 in DuckDB", "write `//`")
            }
            Expr::BinaryOp { left, op: Operator::StringConcat, right } if is_time(left) || is_time(right) => {
                as_text
            }
            Expr::Cast { expr, data_type, .. } => match self.target(data_type).ok()? {
                to if to.is_integer()
                    && !any(&**expr, is_whole)
                    && is(expr, |of| of.is_floating() || matches!(of, DataType::Decimal128(_, 1..))) =>
                {
                    (
                        "a cast to an integer drops the fraction here: 2.7 becomes 2, and 3 in DuckDB",
                        "cast trunc(x)",
                    )
                }
                to if to.is_string() && is_time(expr) => as_text,
                DataType::List(_) if is(expr, DataType::is_string) => (
                    "a cast of text to a list gives one element here, and all of them in DuckDB",
                    "write [x]",
                ),
                _ => return None,
            },
            Expr::Substring { substring_from: Some(start), .. } if integer(start)? < 0 => (
                "a negative start counts from before the text here, and from its end in DuckDB",
                "start at 1",
            ),
            Expr::Extract { field, expr, .. } if is_span(crate::synonyms::unit(field), expr) => of_span,
            Expr::Function(call) => match (name_of(call).as_str(), &arguments(call)?[..]) {
                ("date_part", [part, span]) if is_span(crate::synonyms::unit(part), span) => of_span,
                ("concat" | "concat_ws", all) if all.iter().any(|one| is_time(one)) => as_text,
                ("sha256", _) if !sql.to_lowercase().contains("encode(sha256") => {
                    ("`sha256` gives bytes here, and hex digits in DuckDB", "write digest(x, 'sha256')")
                }
                _ => return None,
            },
            _ => return None,
        };
        Some(ExprError::new(codes::DIALECT_DIFFERS, why).help(format!("`edition: 2` or `dialect: duckdb` gives DuckDB's value. To keep this one, {instead}, or set `dialect: datafusion`")))
    }
}

fn is_whole(node: &Expr) -> bool {
    matches!(node, Expr::Floor { .. } | Expr::Ceil { .. })
        || matches!(node, Expr::Function(call) if ["round", "trunc", "signum"].contains(&name_of(call).as_str()))
}
