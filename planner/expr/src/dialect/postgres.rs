//! The rules in which PostgreSQL differs from DuckDB.

use arrow_schema::DataType;
use conveyor_sql::ast::{self, BinaryOperator as Operator, ExactNumberInfo, Expr};
use conveyor_sql::tree::{any, arguments, bare, enclosed, name_of, operands, template, wrap};

use super::standard::{decimal_type, mixed_operands};
use super::{Result, Translator};

impl Translator<'_> {
    /// Returns whether the node is done, so that no other rule may change it.
    pub(super) fn as_postgres(&self, node: &mut Expr) -> Result<bool> {
        match node {
            Expr::BinaryOp { left, op: Operator::Divide, right } => {
                return Ok(self.is_integer(left)? && self.is_integer(right)?);
            }
            Expr::BinaryOp { left, op: Operator::Multiply, right } => {
                return self.make_room([left, right]).map(|()| false);
            }
            Expr::BinaryOp {
                left,
                op:
                    Operator::Eq | Operator::NotEq | Operator::Lt | Operator::LtEq | Operator::Gt | Operator::GtEq,
                right,
            } => {
                return [left, right]
                    .into_iter()
                    .try_for_each(|side| self.make_comparable(side))
                    .map(|()| false);
            }
            Expr::Between { expr, low, high, .. } => {
                return [expr, low, high]
                    .into_iter()
                    .try_for_each(|side| self.make_comparable(side))
                    .map(|()| false);
            }
            Expr::InList { expr, .. } => return self.make_comparable(expr).map(|()| false),
            Expr::Function(call) if ["concat", "concat_ws"].contains(&name_of(call).as_str()) => {
                for part in
                    operands(node).into_iter().filter(|part| self.type_of(part) == Ok(DataType::Boolean))
                {
                    wrap(part, "left(CAST($1 AS VARCHAR), 1)")?;
                }
                return Ok(false);
            }
            Expr::Like { .. } | Expr::ILike { .. } | Expr::Substring { .. } => {}
            Expr::SimilarTo { pattern, .. } => {
                wrap(pattern, "replace(replace(replace($1, '.', '[.]'), '%', '(?s:.*)'), '_', '(?s:.)')")?;
                return Ok(false);
            }
            // Without digits, it keeps those of its value.
            Expr::Cast {
                expr,
                data_type:
                    ast::DataType::Numeric(ExactNumberInfo::None) | ast::DataType::Decimal(ExactNumberInfo::None),
                ..
            } => {
                *node = match self.type_of(expr)? {
                    of if of.is_integer() => template("CAST($1 AS DECIMAL(19, 0))", &[expr])?,
                    of if of.is_decimal() || decimal_type(expr).is_some() || self.is_quotient(expr) => {
                        enclosed(expr)
                    }
                    _ => template("CAST($1 AS DECIMAL(38, 12))", &[expr])?,
                }
            }
            Expr::Function(call)
                if name_of(call) == "sum"
                    && matches!(arguments(call).as_deref(), Some([value]) if self.is_bigint(value)) =>
            {
                wrap(operands(node).remove(0), "CAST($1 AS DECIMAL(19, 0))")?
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// A product has the digits after the point of both factors, so a third plain `numeric` would leave two before it.
    /// A factor that is such a product already gives up those that it does not use.
    fn make_room(&self, factors: [&mut Expr; 2]) -> Result<()> {
        let scales = factors.each_ref().map(|factor| match self.type_of(factor) {
            Ok(DataType::Decimal128(_, scale)) => scale,
            _ => 0,
        });
        let products = factors.into_iter().zip(scales).filter(|(_, scale)| *scale >= 24);
        products
            .filter(|_| scales[0] + scales[1] > 30)
            .try_for_each(|(factor, _)| wrap(factor, "exact_decimal($1)"))
    }

    /// Replaces a quotient of decimals with the float that is nearest to its exact value. In floats, `3.30 / 3` is less than 1.1.
    fn make_comparable(&self, side: &mut Expr) -> Result<()> {
        if self.is_quotient(side) {
            let mut nearest = template("round($1, 20)", &[side])?;
            if self.round_exactly(&mut nearest)? {
                *side = nearest;
            }
        }
        Ok(())
    }

    /// A part of a time is no integer in PostgreSQL, and neither is a rounded number.
    fn is_integer(&self, tree: &Expr) -> Result<bool> {
        let is_numeric = |node: &Expr| {
            matches!(node, Expr::Extract { .. } | Expr::Floor { .. } | Expr::Ceil { .. })
                || matches!(node, Expr::Function(call) if ["date_part", "round", "trunc"].contains(&name_of(call).as_str()))
        };
        Ok(self.type_of(tree)?.is_integer()
            && (matches!(bare(tree), Expr::Cast { .. }) || !any(tree, is_numeric)))
    }

    /// Whether PostgreSQL computes it with 64 bits, so that its sum is a `numeric`. Here, literals and arithmetic always have them.
    fn is_bigint(&self, tree: &Expr) -> bool {
        self.type_of(tree) == Ok(DataType::Int64)
            && match &mut bare(tree).clone() {
                Expr::Identifier(_) | Expr::Cast { .. } => true,
                Expr::BinaryOp { left, right, .. } => self.is_bigint(left) || self.is_bigint(right),
                Expr::UnaryOp { expr, .. } => self.is_bigint(expr),
                call @ Expr::Function(_) => operands(call).into_iter().any(|one| self.is_bigint(one)),
                other => mixed_operands(other).into_iter().any(|one| self.is_bigint(one)),
            }
    }
}
