//! Workarounds that rewrite expressions which DataFusion would evaluate wrongly.
//! `docs/adr/0017-results-mended.md` lists each with the affected version.

use arrow_schema::DataType;
use conveyor_model::floats;
use datafusion_common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion_common::{DFSchema, Result};
use datafusion_expr::expr::ScalarFunction;
use datafusion_expr::{Expr as Logical, ExprSchemable, Operator, lit, when};
use datafusion_optimizer::simplify_expressions::ExprSimplifier;

use crate::exact::{always, loses};
use crate::numbers::compares;
use crate::order::{canonical, choosing};
use crate::{days, digits, fence, lists, maps, narrow, pattern, substr, times};

/// Functions that compare the elements of lists.
const OVER_ELEMENTS: &[&str] = &[
    "array_distinct",
    "array_except",
    "array_has",
    "array_has_all",
    "array_has_any",
    "array_intersect",
    "array_max",
    "array_min",
    "array_position",
    "array_positions",
    "array_remove",
    "array_remove_all",
    "array_remove_n",
    "array_replace",
    "array_replace_all",
    "array_replace_n",
    "array_sort",
    "array_union",
];

/// Applies the workarounds to a typed expression, before simplification.
pub(crate) fn rewrite(logical: Logical, schema: &DFSchema) -> Result<Logical> {
    let one = |node| {
        let node = substr::backwards(days::as_in_sql(node, schema)?);
        let node = cast(ordered(sets_apart(maps::keyed(node, schema)?), schema)?, schema)?;
        let node = crate::coalesce::nested(padded(days::comparable(node, schema)?)?);
        Ok(Transformed::yes(lists::by_row(digits::checked(days::checked(node, schema), schema))))
    };
    logical.transform_up(one).data()
}

/// Replaces each `SIMILAR TO`, before types are coerced.
pub(crate) fn similar_to(logical: Logical) -> Result<Logical> {
    let one = |node: Logical| match &node {
        Logical::SimilarTo(like) if let Some(matched) = pattern::similar_to(like) => {
            Ok(Transformed::yes(matched))
        }
        _ => Ok(Transformed::no(node)),
    };
    logical.transform_up(one).data()
}

/// Two lists of one value that have nothing in common are simplified to true or false, also for null. A chain of `=` or `<>` becomes a list.
fn sets_apart(node: Logical) -> Logical {
    fn may_be_list(expr: &Logical, within: Operator) -> bool {
        match expr {
            Logical::InList(_) | Logical::Not(_) => true,
            Logical::BinaryExpr(binary) => binary.op.is_logic_operator() && binary.op != within,
            _ => false,
        }
    }
    let Logical::BinaryExpr(mut binary) = node else { return node };
    if binary.op.is_logic_operator()
        && may_be_list(&binary.right, binary.op)
        && !binary.left.column_refs().is_disjoint(&binary.right.column_refs())
    {
        binary.right = Box::new(fence::around(*binary.right));
    }
    Logical::BinaryExpr(binary)
}

/// `lpad` and `rpad` panic if a length that is no constant is negative.
fn padded(node: Logical) -> Result<Logical> {
    let Logical::ScalarFunction(mut call) = node else { return Ok(node) };
    if let ("lpad" | "rpad", [_, length, ..]) = (call.func.name(), &mut call.args[..])
        && !matches!(length, Logical::Literal(..))
    {
        *length = when(length.clone().lt(lit(0_i64)), lit(0_i64)).otherwise(length.clone())?;
    }
    Ok(Logical::ScalarFunction(call))
}

/// Floats are compared by their bits: see [`crate::order`].
fn ordered(node: Logical, schema: &DFSchema) -> Result<Logical> {
    let floating = |expr: &Logical| expr.get_type(schema).is_ok_and(|found| floats::within(&found));
    let form = |expr: Box<Logical>| if floating(&expr) { Box::new(canonical(*expr)) } else { expr };
    Ok(match node {
        Logical::BinaryExpr(mut binary) if compares(binary.op) => {
            (binary.left, binary.right) = (form(binary.left), form(binary.right));
            Logical::BinaryExpr(binary)
        }
        Logical::Between(mut between) => {
            between.expr = form(between.expr);
            (between.low, between.high) = (form(between.low), form(between.high));
            Logical::Between(between)
        }
        Logical::InList(mut list) if floating(&list.expr) => {
            list.expr = form(list.expr);
            list.list = list.list.into_iter().map(canonical).collect();
            Logical::InList(list)
        }
        Logical::Case(mut case) if case.expr.as_deref().is_some_and(floating) => {
            case.expr = case.expr.map(form);
            let branches = case.when_then_expr.into_iter();
            case.when_then_expr = branches.map(|(when, then)| (form(when), then)).collect();
            Logical::Case(case)
        }
        Logical::ScalarFunction(ScalarFunction { func, args }) => {
            let plain = args.iter().all(|arg| arg.get_type(schema).is_ok_and(|found| found.is_floating()));
            match choosing(&func) {
                Some(func) if plain => Logical::ScalarFunction(ScalarFunction { func, args }),
                chooses if chooses.is_some() || OVER_ELEMENTS.contains(&func.name()) => {
                    let args = args.into_iter().map(|arg| *form(Box::new(arg))).collect();
                    Logical::ScalarFunction(ScalarFunction { func, args })
                }
                _ => {
                    let args = times::shown(&func, args, schema);
                    Logical::ScalarFunction(ScalarFunction { func, args })
                }
            }
        }
        other => other,
    })
}

/// `CAST(d AS BIGINT) = 2` is simplified to `d = 2`, also where the cast loses something or fails. And a number that is too large for
/// a float becomes infinite.
fn cast(node: Logical, schema: &DFSchema) -> Result<Logical> {
    let (expr, to, safe) = match &node {
        Logical::Cast(cast) => (&cast.expr, cast.field.data_type(), false),
        Logical::TryCast(cast) => (&cast.expr, cast.field.data_type(), true),
        _ => return Ok(node),
    };
    let from = expr.get_type(schema)?;
    if narrow::is_needed(&from, to) {
        return Ok(narrow::call(expr.as_ref().clone(), to, safe));
    }
    let day = |data_type: &DataType| matches!(data_type, DataType::Date32 | DataType::Date64);
    let loss = loses(&from, to) || from.is_integer() && day(to);
    Ok(if loss { fence::around(node) } else { node })
}

/// `regexp_like(s, '.*')` is simplified to `s IS NOT NULL`, which is false for null and not null.
pub(crate) fn patterns(logical: Logical, simplifier: &ExprSimplifier) -> Result<Logical> {
    let anything = |pattern: &Logical| {
        let constant = simplifier.simplify(pattern.clone())?;
        Ok::<_, datafusion_common::DataFusionError>(text(&constant) == Some(".*"))
    };
    let rewrite = |node: Logical| {
        let (matched, pattern) = match &node {
            Logical::BinaryExpr(binary)
                if matches!(binary.op, Operator::RegexMatch | Operator::RegexIMatch) =>
            {
                (binary.left.as_ref(), binary.right.as_ref())
            }
            Logical::ScalarFunction(call) if call.func.name() == "regexp_like" => {
                match call.args.as_slice() {
                    [matched, pattern] => (matched, pattern),
                    [matched, pattern, flags] if matches!(text(flags), Some("" | "i")) => (matched, pattern),
                    _ => return Ok(Transformed::no(node)),
                }
            }
            _ => return Ok(Transformed::no(node)),
        };
        if !anything(pattern)? {
            return Ok(Transformed::no(node));
        }
        Ok(Transformed::yes(always(matched.clone())))
    };
    logical.transform_up(rewrite).data()
}

/// The text of a constant.
fn text(expr: &Logical) -> Option<&str> {
    match expr {
        Logical::Literal(value, _) => value.try_as_str().flatten(),
        _ => None,
    }
}
