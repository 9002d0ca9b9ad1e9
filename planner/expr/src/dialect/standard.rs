//! The rules on which DuckDB and PostgreSQL mostly agree, and for which DataFusion gives another value or none.

use arrow_schema::DataType;
use conveyor_sql::ast::{self, BinaryOperator as Operator, Expr};
use conveyor_sql::error::refused;
use conveyor_sql::tree::{arguments, bare, name_of, operands, template, wrap};

use super::{Result, Translator, cast};
use crate::interval::Units;

impl Translator<'_> {
    pub(super) fn as_standard(&self, node: &mut Expr) -> Result<()> {
        let midnight = if !self.dialect.is_released() {
            "to_local_time(CAST($1 AS TIMESTAMP))"
        } else {
            "CAST($1 AS TIMESTAMP)"
        };
        let type_of = |tree: &Expr| self.type_of(tree);
        match node {
            Expr::BinaryOp { left, op: Operator::Divide, right } => {
                let types = [type_of(left)?, type_of(right)?];
                let is_float = types.iter().any(DataType::is_decimal)
                    || (self.dialect.sql().has_duckdb_rules() && types.iter().all(DataType::is_integer));
                if is_float && types.iter().all(DataType::is_numeric) {
                    *node = template("CAST($1 AS DOUBLE) / CAST($2 AS DOUBLE)", &[left, right])?;
                }
            }
            Expr::BinaryOp { left, op: Operator::Plus | Operator::Minus, right }
                if Units::of(right).has_hours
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
            Expr::Function(call) => {
                match (name_of(call).as_str(), &arguments(call).unwrap_or_default()[..]) {
                    ("date_part" | "datepart", [unit, of])
                        if matches!(type_of(of)?, DataType::Duration(_)) =>
                    {
                        *node = part_of_duration(&unit.to_string(), of)?
                    }
                    ("date_trunc" | "datetrunc", [_, day]) if type_of(day)? == DataType::Date32 => {
                        wrap(operands(node).remove(1), midnight)?
                    }
                    ("power" | "pow" | "log" | "sqrt", _) => operands(node)
                        .into_iter()
                        .try_for_each(|number| wrap(number, "CAST($1 AS DOUBLE)"))?,
                    ("avg" | "mean" | "median", [time])
                        if let Some([to, from]) = as_number(&type_of(time)?) =>
                    {
                        wrap(operands(node).remove(0), to)?;
                        wrap(node, from)?
                    }
                    // The length of a list is unsigned, so a sum with it is a decimal.
                    ("range" | "generate_series", _) => {
                        for bound in operands(node) {
                            if matches!(type_of(bound)?, DataType::Decimal128(_, 0)) {
                                wrap(bound, "CAST($1 AS BIGINT)")?;
                            }
                        }
                    }
                    ("sum", [flag]) if type_of(flag)? == DataType::Boolean => {
                        operands(node).into_iter().try_for_each(|flag| wrap(flag, "CAST($1 AS BIGINT)"))?
                    }
                    ("regexp_replace", [_, _, _, ..]) => {
                        wrap(operands(node).remove(2), "replace($1, '$', '$$')")?
                    }
                    ("coalesce" | "ifnull", [first, .., Expr::Value(_)])
                        if let time @ (DataType::Date32 | DataType::Timestamp(..)) = type_of(first)? =>
                    {
                        operands(node)
                            .pop()
                            .into_iter()
                            .try_for_each(|last| cast(Some(last), &time).map(|typed| *last = typed))?;
                    }
                    _ => {}
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Makes the numbers among the mixed operands exact, unless another is a float.
    pub(super) fn exact_operands(&self, node: &mut Expr) -> Result<()> {
        let all = mixed_operands(node);
        let (numbers, others): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|one| decimal_type(one).is_some());
        if numbers.is_empty()
            || others.iter().any(|other| self.type_of(other).is_ok_and(|of| of.is_floating()))
        {
            return Ok(());
        }
        numbers.into_iter().try_for_each(make_exact)
    }
}

/// Makes a number with a point a decimal, as in SQL. In other steps it is a float once it leaves its expression.
pub(super) fn make_exact(value: &mut Expr) -> Result<()> {
    decimal_type(value).map_or(Ok(()), |(digits, scale)| {
        template(&format!("CAST($1 AS DECIMAL({digits}, {scale}))"), &[bare(value)])
            .map(|exact| *value = exact)
    })
}

pub(super) fn decimal_type(value: &Expr) -> Option<(usize, usize)> {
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
pub(super) fn mixed_operands(node: &mut Expr) -> Vec<&mut Expr> {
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

/// The forms that turn a time or a duration into microseconds, and their mean back.
fn as_number(of: &DataType) -> Option<[&'static str; 2]> {
    let of_time = "arrow_cast(arrow_cast($1, 'Timestamp(Microsecond, None)'), 'Int64')";
    Some(match of {
        DataType::Duration(_) => [
            "arrow_cast(arrow_cast($1, 'Duration(Microsecond)'), 'Int64')",
            "arrow_cast(CAST($1 AS BIGINT), 'Duration(Microsecond)')",
        ],
        DataType::Timestamp(_, Some(_)) => [of_time, "to_timestamp_micros(CAST(round($1) AS BIGINT))"],
        DataType::Timestamp(..) | DataType::Date32 => {
            [of_time, "to_local_time(to_timestamp_micros(CAST(round($1) AS BIGINT)))"]
        }
        _ => return None,
    })
}

/// A field of the difference of two times. DataFusion gives the whole length in that unit.
fn part_of_duration(unit: &str, duration: &Expr) -> Result<Expr> {
    let form = match unit.trim_matches('\'').to_lowercase().trim_end_matches('s') {
        "epoch" => "(CAST($1 AS DOUBLE) / 1e6)",
        "year" | "month" => "($1 * 0)",
        "day" => "($1 / 86400000000)",
        "hour" => "($1 / 3600000000 % 24)",
        "minute" => "($1 / 60000000 % 60)",
        "second" => "($1 / 1000000 % 60)",
        "millisecond" => "($1 / 1000 % 60000)",
        "microsecond" => "($1 % 60000000)",
        _ => return Err(refused(unit, None, "use `epoch`")),
    };
    template(form, &[&template("arrow_cast(arrow_cast($1, 'Duration(Microsecond)'), 'Int64')", &[duration])?])
}
