//! Reads `^` as a power. The parser gives it the low precedence of an exclusive or, which it is in stored plans.

use crate::ast::{BinaryOperator, Expr};
use crate::error::ExprError;
use crate::tree::template;

/// The same expression with calls of `power`, if its outermost operator is `^`.
///
/// ```
/// use conveyor_sql::{parse, powers};
/// let tree = parse::expression("2 * x ^ 3 + 1").unwrap();
/// assert_eq!(powers::regrouped(&tree).unwrap().unwrap().to_string(), "2 * power(x, 3) + 1");
/// ```
pub fn regrouped(tree: &Expr) -> Result<Option<Expr>, ExprError> {
    if !matches!(tree, Expr::BinaryOp { op: BinaryOperator::BitwiseXor, .. }) {
        return Ok(None);
    }
    let (mut operands, mut operators) = (Vec::new(), Vec::new());
    flatten(tree, &mut operands, &mut operators);
    let (mut form, mut last) = (String::new(), "$1".to_owned());
    for (operator, number) in operators.into_iter().zip(2..) {
        if *operator == BinaryOperator::BitwiseXor {
            last = format!("power({last}, ${number})");
        } else {
            form += &format!("{last} {operator} ");
            last = format!("${number}");
        }
    }
    template(&(form + &last), &operands).map(Some)
}

/// Lists the operands and the operators between them, in the order of the text.
fn flatten<'t>(tree: &'t Expr, operands: &mut Vec<&'t Expr>, operators: &mut Vec<&'t BinaryOperator>) {
    match tree {
        Expr::BinaryOp { left, op, right }
            if !matches!(op, BinaryOperator::Arrow | BinaryOperator::LongArrow) =>
        {
            flatten(left, operands, operators);
            operators.push(op);
            flatten(right, operands, operators);
        }
        operand => operands.push(operand),
    }
}
