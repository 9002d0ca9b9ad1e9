//! Rewrites expressions for which DataFusion would give another value than the dialect of the query, or none.

use arrow::datatypes::{DataType, SchemaRef};
use conveyor_sql::ast::{
    self, BinaryOperator as Operator, CastKind, ExactNumberInfo, Expr, FunctionArg, FunctionArgExpr,
    FunctionArguments,
};
use conveyor_sql::tree::{arguments, bare, integer, name_of, template};

use super::expression::{cast, compile};
use crate::interval::length;
use crate::steps::Dialect;
use crate::trees::Result;

/// Rewrites a node whose operands are done. A mistake in it is found again when it is compiled.
pub(super) fn adapt(node: &mut Expr, schema: &SchemaRef, dialect: Dialect) -> Result<()> {
    exact_operands(node, schema)?;
    if dialect == Dialect::DuckDb {
        as_duckdb(node, schema)?;
    }
    let midnight = if dialect == Dialect::DuckDb {
        "to_local_time(CAST($1 AS TIMESTAMP))"
    } else {
        "CAST($1 AS TIMESTAMP)"
    };
    let type_of = |tree: &Expr| compile(tree, schema);
    match node {
        Expr::BinaryOp { op: op @ Operator::DuckIntegerDivide, .. } => *op = Operator::Divide,
        Expr::BinaryOp { left, op: Operator::Divide, right } => {
            let types = [type_of(left)?, type_of(right)?];
            let is_float = types.iter().any(DataType::is_decimal)
                || (dialect == Dialect::DuckDb && types.iter().all(DataType::is_integer));
            if is_float && types.iter().all(DataType::is_numeric) {
                *node = template("CAST($1 AS DOUBLE) / CAST($2 AS DOUBLE)", &[left, right])?;
            }
        }
        Expr::BinaryOp { left, op: Operator::Plus | Operator::Minus, right }
            if has_hours(right)
                && type_of(left)? == DataType::Date32
                && matches!(type_of(right)?, DataType::Interval(_)) =>
        {
            wrap(left, midnight)?
        }
        Expr::Floor { expr, .. } | Expr::Ceil { expr, .. } if type_of(expr)?.is_decimal() => {
            wrap(node, "CAST($1 AS DECIMAL(38, 0))")?
        }
        Expr::Extract { field, expr, .. } if matches!(type_of(expr)?, DataType::Duration(_)) => {
            *node = part_of_duration(&field.to_string(), expr)?
        }
        Expr::Function(call) => match (name_of(call).as_str(), &arguments(call).unwrap_or_default()[..]) {
            ("date_part" | "datepart", [unit, of]) if matches!(type_of(of)?, DataType::Duration(_)) => {
                *node = part_of_duration(&unit.to_string(), of)?
            }
            ("date_trunc" | "datetrunc", [_, day]) if type_of(day)? == DataType::Date32 => {
                wrap(operands(node).remove(1), midnight)?
            }
            ("power" | "pow" | "log" | "sqrt", _) => {
                operands(node).into_iter().try_for_each(|number| wrap(number, "CAST($1 AS DOUBLE)"))?
            }
            ("sum", [flag]) if type_of(flag)? == DataType::Boolean => {
                operands(node).into_iter().try_for_each(|flag| wrap(flag, "CAST($1 AS BIGINT)"))?
            }
            ("regexp_replace", [_, _, _, ..]) => wrap(operands(node).remove(2), "replace($1, '$', '$$')")?,
            ("coalesce" | "ifnull", [first, .., Expr::Value(_)])
                if let time @ (DataType::Date32 | DataType::Timestamp(..)) = type_of(first)? =>
            {
                operands(node)
                    .pop()
                    .into_iter()
                    .try_for_each(|last| cast(Some(last), &time).map(|typed| *last = typed))?;
            }
            _ => {}
        },
        _ => {}
    }
    Ok(())
}

/// Makes a number with a point a decimal, as in SQL. In other steps it is a float once it leaves its expression.
pub(super) fn make_exact(value: &mut Expr) -> Result<()> {
    decimal_type(value).map_or(Ok(()), |(digits, scale)| {
        template(&format!("CAST($1 AS DECIMAL({digits}, {scale}))"), &[bare(value)])
            .map(|exact| *value = exact)
    })
}

fn decimal_type(value: &Expr) -> Option<(usize, usize)> {
    match bare(value) {
        Expr::UnaryOp { expr, .. } => decimal_type(expr),
        Expr::Value(ast::ValueWithSpan { value: ast::Value::Number(text, _), .. })
            if text.len() <= 39 && !text.contains(['e', 'E', '_']) =>
        {
            Some((text.len() - 1, text.split_once('.')?.1.len()))
        }
        _ => None,
    }
}

/// The operands that decide a node's type together.
fn mixed_operands(node: &mut Expr) -> Vec<&mut Expr> {
    match node {
        Expr::BinaryOp {
            left,
            op: Operator::Plus | Operator::Minus | Operator::Multiply | Operator::Modulo,
            right,
        } => vec![&mut **left, right],
        Expr::Array(list) => list.elem.iter_mut().collect(),
        Expr::Case { conditions, else_result, .. } => {
            conditions.iter_mut().map(|when| &mut when.result).chain(else_result.as_deref_mut()).collect()
        }
        Expr::Function(call)
            if ["coalesce", "ifnull", "greatest", "least", "round", "sum"]
                .contains(&name_of(call).as_str()) =>
        {
            operands(node)
        }
        _ => Vec::new(),
    }
}

/// DuckDB mixes a 32-bit float with decimals as 32-bit floats.
fn narrow_operands(node: &mut Expr, schema: &SchemaRef) -> Result<()> {
    let all = match node {
        Expr::BinaryOp { op: Operator::StringConcat | Operator::And | Operator::Or, .. } => return Ok(()),
        Expr::BinaryOp { left, right, .. } => vec![&mut **left, right],
        Expr::Between { expr, low, high, .. } => vec![&mut **expr, low, high],
        other => mixed_operands(other),
    };
    let type_of = |one: &Expr| {
        decimal_type(one).map_or_else(|| compile(one, schema).ok(), |_| Some(DataType::Decimal128(38, 0)))
    };
    let types = Vec::from_iter(all.iter().map(|one| type_of(one).unwrap_or(DataType::Null)));
    let is_narrow = types.contains(&DataType::Float32) && !types.contains(&DataType::Float64);
    all.into_iter()
        .zip(types)
        .filter(|(_, of)| is_narrow && of.is_decimal())
        .try_for_each(|(one, _)| wrap(one, "CAST($1 AS REAL)"))
}

/// Makes the numbers among the mixed operands exact, unless another is a float.
fn exact_operands(node: &mut Expr, schema: &SchemaRef) -> Result<()> {
    let all = mixed_operands(node);
    let (numbers, others): (Vec<_>, Vec<_>) = all.into_iter().partition(|one| decimal_type(one).is_some());
    if numbers.is_empty()
        || others.iter().any(|other| compile(other, schema).is_ok_and(|of| of.is_floating()))
    {
        return Ok(());
    }
    numbers.into_iter().try_for_each(make_exact)
}

fn as_duckdb(node: &mut Expr, schema: &SchemaRef) -> Result<()> {
    let has_cast = ["FLOAT", "REAL"].iter().any(|name| node.to_string().contains(name));
    if has_cast || schema.fields().iter().any(|field| *field.data_type() == DataType::Float32) {
        narrow_operands(node, schema)?;
    }
    let target = matches!(node, Expr::Cast { .. })
        .then(|| compile(node, schema))
        .transpose()?
        .unwrap_or(DataType::Null);
    match node {
        Expr::Cast {
            data_type:
                ast::DataType::Numeric(digits @ ExactNumberInfo::None)
                | ast::DataType::Decimal(digits @ ExactNumberInfo::None),
            ..
        } => {
            *digits = ExactNumberInfo::PrecisionAndScale(18, 3);
        }
        // In other steps, such a time is in UTC.
        Expr::Cast { data_type, .. } | Expr::TypedString(ast::TypedString { data_type, .. })
            if ["TIMESTAMP", "TIMESTAMP WITHOUT TIME ZONE", "DATETIME"]
                .contains(&data_type.to_string().as_str()) =>
        {
            wrap(node, "to_local_time($1)")?
        }
        Expr::Cast { expr, .. } if target.is_string() => print_time(expr, schema)?,
        Expr::Cast { expr, kind, .. } if target.is_integer() => match compile(expr, schema)? {
            of if of.is_decimal() || (of.is_floating() && matches!(bare(expr), Expr::Value(_))) => {
                wrap(expr, "round($1)")?
            }
            // Halves of floats go to the even neighbour.
            of if of.is_floating() => {
                wrap(expr, "CASE WHEN abs($1 % 2) = 0.5 THEN trunc($1) ELSE round($1) END")?
            }
            of if of.is_string() && *kind == CastKind::TryCast => {
                wrap(expr, "round(TRY_CAST(nullif(trim($1), '') AS DECIMAL(38, 12)))")?
            }
            _ => {}
        },
        Expr::BinaryOp { left, op: Operator::StringConcat, right } => {
            [left, right].into_iter().try_for_each(|side| print_time(side, schema))?
        }
        Expr::Substring { expr, substring_from: Some(start), .. } if integer(start) < Some(0) => {
            **start = template("CASE WHEN $2 < 0 THEN length($1) + $2 + 1 ELSE $2 END", &[expr, start])?;
        }
        Expr::SimilarTo { .. } | Expr::Like { .. } | Expr::ILike { .. } => duckdb_pattern(node)?,
        Expr::Function(call) => match (
            name_of(call).replace("array_", "list_").as_str(),
            &arguments(call).unwrap_or_default()[..],
        ) {
            ("sha256", _) => wrap(node, "encode($1, 'hex')")?,
            ("list_distinct", _) => wrap(node, "array_compact($1)")?,
            ("list_sort", all @ [_]) => *node = template("array_sort($1, 'ASC', 'NULLS LAST')", all)?,
            ("list_sort", all @ [_, _]) => *node = template("array_sort($1, $2, 'NULLS LAST')", all)?,
            ("string_to_array", all @ [_, empty]) if empty.to_string() == "''" => {
                *node = template("string_to_array($1, NULL)", all)?
            }
            ("concat" | "concat_ws" | "string_agg", _) => {
                operands(node).into_iter().try_for_each(|part| print_time(part, schema))?
            }
            _ => {}
        },
        _ => {}
    }
    Ok(())
}

/// In DuckDB, `SIMILAR TO` takes a regular expression, and `LIKE` has no escape character by default.
fn duckdb_pattern(node: &mut Expr) -> Result<()> {
    match node {
        Expr::SimilarTo { negated, expr, pattern, .. } => {
            let not = if *negated { "NOT " } else { "" };
            *node = template(&format!("({not}regexp_like($1, '^(?:' || $2 || ')$'))"), &[expr, pattern])?;
        }
        Expr::Like { pattern, escape_char: None, .. } | Expr::ILike { pattern, escape_char: None, .. }
            if !matches!(**pattern, Expr::Value(_)) || pattern.to_string().contains('\\') =>
        {
            wrap(pattern, "replace($1, chr(92), repeat(chr(92), 2))")?
        }
        _ => {}
    }
    Ok(())
}

/// Whether an interval may have a part of a day.
fn has_hours(interval: &Expr) -> bool {
    let has_unit =
        || ["hour", "minute", "second"].iter().any(|unit| interval.to_string().to_lowercase().contains(unit));
    length(interval).map_or_else(has_unit, |(_, ms)| ms % 86_400_000 != 0)
}

fn wrap(tree: &mut Expr, form: &str) -> Result<()> {
    template(form, &[tree]).map(|wrapped| *tree = wrapped)
}

fn operands(call: &mut Expr) -> Vec<&mut Expr> {
    let Expr::Function(ast::Function { args: FunctionArguments::List(list), .. }) = call else {
        return Vec::new();
    };
    list.args
        .iter_mut()
        .filter_map(|one| {
            if let FunctionArg::Unnamed(FunctionArgExpr::Expr(tree)) = one { Some(tree) } else { None }
        })
        .collect()
}

/// Turns a timestamp into text with a space, and without trailing zeros.
fn print_time(value: &mut Expr, schema: &SchemaRef) -> Result<()> {
    let DataType::Timestamp(_, zone) = compile(value, schema)? else { return Ok(()) };
    wrap(
        value,
        &format!(
            "regexp_replace(to_char($1, '%Y-%m-%d %H:%M:%S%.9f'), '[.]?0*$', '{}')",
            zone.map_or("", |_| "+00")
        ),
    )
}

/// A field of the difference of two times. DataFusion gives the whole length in that unit.
fn part_of_duration(unit: &str, duration: &Expr) -> Result<Expr> {
    let form = match unit.trim_matches('\'').to_lowercase().trim_end_matches('s') {
        "epoch" => "(CAST($1 AS DOUBLE) / 1e6)",
        "day" => "($1 / 86400000000)",
        "hour" => "($1 / 3600000000 % 24)",
        "minute" => "($1 / 60000000 % 60)",
        "second" => "($1 / 1000000 % 60)",
        "millisecond" => "($1 / 1000 % 60000)",
        "microsecond" => "($1 % 60000000)",
        _ => return Err(crate::trees::refused(unit, None, "use `epoch`")),
    };
    template(form, &[&template("arrow_cast(arrow_cast($1, 'Duration(Microsecond)'), 'Int64')", &[duration])?])
}
