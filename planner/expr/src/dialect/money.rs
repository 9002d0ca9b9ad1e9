//! Rounds and casts quotients and means of decimals exactly, as PostgreSQL does. As a float, `18.99 / 2` is just below 9.495, and would become 9.49.
//!
//! The quotient itself stays a float, as in DuckDB, and so does the result of `round`.

use arrow_schema::DataType;
use conveyor_model::facts::SqlDialect;
use conveyor_sql::ast::{self, BinaryOperator as Operator, ExactNumberInfo, Expr};
use conveyor_sql::tree::{any, arguments, bare, call_of, integer, name_of, quoted, template};

use super::standard::make_exact;
use super::{Result, Translator};

/// The arguments of `exact_round`.
#[derive(Default)]
struct Formula {
    postfix: String,
    operands: Vec<Expr>,
}

impl Translator<'_> {
    /// Whether an expression divides or averages decimals, and has no other float among its columns.
    pub fn is_quotient(&self, tree: &Expr) -> bool {
        let is_known =
            |node: &Expr| matches!(node, Expr::Identifier(name) if self.quotients.contains(&name.value));
        let is_column = |node: &Expr| {
            matches!(
                node,
                Expr::Identifier(_) | Expr::CompoundIdentifier(_) | Expr::CompoundFieldAccess { .. }
            )
        };
        let is = |node: &Expr, kind: fn(&DataType) -> bool| {
            is_column(node) && self.type_of(node).is_ok_and(|of| kind(&of))
        };
        let is_decimal = |node: &Expr| {
            is(node, DataType::is_decimal)
                || self.dialect.sql() == SqlDialect::Postgres && is(node, DataType::is_integer)
                || is_decimal_cast(node) && any(node, is_column)
        };
        let has_float = || {
            let mut rest = tree.clone();
            conveyor_sql::walk::change_each(&mut rest, |node| {
                if is_decimal_cast(node) {
                    *node = quoted("");
                }
            });
            any(&rest, |node| !is_known(node) && is(node, DataType::is_floating))
        };
        (any(tree, is_known) || any(tree, divides) && any(tree, is_decimal)) && !has_float()
    }

    /// Returns whether it has rewritten the node.
    pub(super) fn round_exactly(&self, node: &mut Expr) -> Result<bool> {
        let (function, value, digits) = match &*node {
            Expr::Cast { expr, data_type, .. } if self.is_quotient(expr) => match self.target(data_type)? {
                DataType::Decimal128(_, scale) => {
                    ("round", &**expr, if has_no_digits(data_type) { 3 } else { scale.into() })
                }
                to if to.is_integer() => ("round", &**expr, 0),
                _ => return Ok(false),
            },
            Expr::Floor { expr, .. } => ("floor", &**expr, 0),
            Expr::Ceil { expr, .. } => ("ceil", &**expr, 0),
            Expr::Function(call)
                if let Some(name) = ["round", "trunc"].into_iter().find(|name| *name == name_of(call)) =>
            {
                match arguments(call).as_deref() {
                    Some([value]) => (name, *value, 0),
                    Some([value, digits]) if let Some(digits @ 0..=38) = integer(digits) => {
                        (name, *value, digits)
                    }
                    _ => return Ok(false),
                }
            }
            _ => return Ok(false),
        };
        let mut formula = Formula::default();
        if !self.is_quotient(value)
            || self.type_of(value)? != DataType::Float64
            || !self.add(value, &mut formula)?
        {
            return Ok(false);
        }
        let first = [quoted(&formula.postfix), quoted(function), template(&digits.to_string(), &[])?];
        let rounded = call_of("exact_round", &Vec::from_iter(first.iter().chain(&formula.operands)))?;
        match node {
            Expr::Cast { expr, data_type, .. } if !has_no_digits(data_type) => **expr = rounded,
            Expr::Cast { expr, data_type, .. } => {
                (**expr, *data_type) =
                    (rounded, ast::DataType::Decimal(ExactNumberInfo::PrecisionAndScale(18, 3)))
            }
            _ => *node = template("CAST($1 AS DOUBLE)", &[&rounded])?,
        }
        Ok(true)
    }

    /// Adds a part of a formula, and returns whether all its operands are exact.
    fn add(&self, tree: &Expr, formula: &mut Formula) -> Result<bool> {
        let mut tree = bare(tree).clone();
        make_exact(&mut tree)?;
        let of = self.type_of(&tree)?;
        if let Expr::BinaryOp {
            left,
            op: op @ (Operator::Plus | Operator::Minus | Operator::Multiply | Operator::Divide),
            right,
        } = &tree
            && of.is_floating()
        {
            // The rule for `/` has put these casts there.
            let (left, right) = without_cast(left)
                .zip(without_cast(right))
                .filter(|_| *op == Operator::Divide)
                .unwrap_or((left, right));
            let is_exact = self.add(left, formula)? && self.add(right, formula)?;
            formula.postfix += &op.to_string();
            return Ok(is_exact);
        }
        let is_exact = of.is_integer()
            || matches!(of, DataType::Decimal128(..))
            || of.is_floating() && self.is_quotient(&tree);
        formula.postfix.push('#');
        formula.operands.push(tree);
        Ok(is_exact)
    }
}

fn divides(node: &Expr) -> bool {
    matches!(node, Expr::BinaryOp { op: Operator::Divide, .. })
        || matches!(node, Expr::Function(call) if ["avg", "mean", "exact_round"].contains(&name_of(call).as_str()))
}

fn is_decimal_cast(node: &Expr) -> bool {
    matches!(node, Expr::Cast { data_type: ast::DataType::Numeric(_) | ast::DataType::Decimal(_), .. })
}

fn has_no_digits(to: &ast::DataType) -> bool {
    matches!(
        to,
        ast::DataType::Numeric(ExactNumberInfo::None) | ast::DataType::Decimal(ExactNumberInfo::None)
    )
}

fn without_cast(tree: &Expr) -> Option<&Expr> {
    if let Expr::Cast { expr, data_type: ast::DataType::Double(_), .. } = bare(tree) {
        Some(expr)
    } else {
        None
    }
}
