//! Finds out from an expression's typed tree whether a null in any of its columns makes it null.

use arrow_schema::SchemaRef;
use datafusion_common::tree_node::{Transformed, TransformedResult as _, TreeNode as _, TreeNodeRecursion};
use datafusion_common::{DFSchema, Result, ScalarValue};
use datafusion_expr::{Expr as Logical, ExprSchemable as _, Operator, lit};

use crate::compile::logical;
use crate::kernels::EXACT_ROUND;
use crate::{Expr, parse};

/// Whether the expression is null whenever one of its columns is. False if that cannot be shown.
pub fn propagates_null(sql: &str, input: &SchemaRef) -> bool {
    let check = || {
        let tree = logical(parse::expression(sql)?, sql, input)?;
        Ok(tree.exists(|node| Ok(!is_strict(node, input)?)).is_ok_and(|has_other| !has_other))
    };
    parse::planning(check).unwrap_or(false)
}

/// Whether a node is null if one of its operands that are no constants is.
fn is_strict(node: &Logical, input: &SchemaRef) -> Result<bool> {
    let mut variables = 0;
    node.apply_children(|operand| {
        variables += usize::from(operand.any_column_refs());
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(match node {
        _ if variables == 0 => true,
        Logical::BinaryExpr(binary) => !matches!(
            binary.op,
            Operator::And | Operator::Or | Operator::IsDistinctFrom | Operator::IsNotDistinctFrom
        ),
        Logical::ScalarFunction(call) if call.func.is_strict() || call.name() == EXACT_ROUND => true,
        _ => variables == 1 && is_null_of_null(node, input)?,
    })
}

/// Evaluates a node with null in place of its only variable operand.
fn is_null_of_null(node: &Logical, input: &SchemaRef) -> Result<bool> {
    let schema = DFSchema::try_from(input.clone())?;
    let constant = node.clone().map_children(|operand| match operand.any_column_refs() {
        true => Ok(Transformed::yes(lit(ScalarValue::try_new_null(&operand.get_type(&schema)?)?))),
        false => Ok(Transformed::no(operand)),
    });
    let folded = Expr::typed(constant.data()?, "", input, false);
    Ok(folded.is_ok_and(|folded| matches!(folded.logical(), Logical::Literal(value, _) if value.is_null())))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow_schema::{DataType, Field, Schema};

    use super::*;

    #[test]
    fn only_expressions_that_cannot_hide_a_null_propagate_it() {
        let types = [("a", DataType::Int64), ("case", DataType::Float64), ("s", DataType::Utf8View)];
        let input = Arc::new(Schema::new(types.map(|(name, of)| Field::new(name, of, true)).to_vec()));
        let strict = [
            "a",
            "a + \"case\" * 2",
            "round(a / \"case\", 2)",
            "CAST(a AS DOUBLE) / nullif(\"case\", 0)",
            "upper(s) || ' is case'",
            "a BETWEEN 1 AND 2",
            "s LIKE 'x%'",
        ];
        let others = [
            "coalesce(a, 0) + 1",
            "a IS NULL",
            "a > 1 OR \"case\" > 1",
            "greatest(a, \"case\")",
            "concat(s, '!')",
            "CASE WHEN a > 1 THEN 1 ELSE 0 END",
            "make_array(a)",
            "named_struct('a', a)",
            "unknown(a)",
        ];
        assert_eq!(Vec::from_iter(strict.iter().filter(|sql| !propagates_null(sql, &input))), [&""; 0]);
        assert_eq!(Vec::from_iter(others.iter().filter(|sql| propagates_null(sql, &input))), [&""; 0]);
    }
}
