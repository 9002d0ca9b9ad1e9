//! Functions of DuckDB that are short expressions here.

use conveyor_sql::ast::{BinaryOperator, Expr, Function};
use conveyor_sql::tree::{arguments, bare, integer, name_of, template};

use crate::interval::length;
use crate::trees::{Offset, Result, refused};

/// Those of one argument.
const UNARY: &[(&str, &str)] = &[
    ("epoch", "date_part('epoch', $1)"),
    ("dayofweek", "date_part('dow', $1)"),
    ("dayofyear", "date_part('doy', $1)"),
    ("date", "CAST($1 AS DATE)"),
    ("dayname", "to_char($1, '%A')"),
    ("monthname", "to_char($1, '%B')"),
    ("last_day", "CAST(date_trunc('month', $1) + INTERVAL '1 month' - INTERVAL '1 day' AS DATE)"),
    ("len", "length($1)"),
    ("sign", "CAST(signum($1) AS BIGINT)"),
    ("weekofyear", "week($1)"),
];

/// The expression that a call stands for.
pub(super) fn of(call: &Function, at: Offset) -> Result<Option<Expr>> {
    let (name, Some(arguments)) = (name_of(call), arguments(call)) else { return Ok(None) };
    let form = match (name.as_str(), &arguments[..]) {
        ("year" | "quarter" | "month" | "week" | "day" | "hour" | "minute" | "second", [_]) => {
            &format!("CAST(date_part('{name}', $1) AS BIGINT)")
        }
        // `%f` has other digits here.
        ("strftime", [_, format @ Expr::Value(_)])
            if !format.to_string().contains(['f', 'g', 'n', 'c', 'x', 'z', 'Z']) =>
        {
            "to_char($1, $2)"
        }
        ("strptime", [_, format @ Expr::Value(_)])
            if format
                .to_string()
                .split('%')
                .skip(1)
                .all(|part| part.starts_with(['Y', 'm', 'd', 'H', 'M', 'S', 'b', 'B'])) =>
        {
            if format.to_string().contains("%H") {
                "CAST(to_timestamp_micros($1, $2) AS TIMESTAMP)"
            } else {
                "CAST(to_date($1, $2) AS TIMESTAMP)"
            }
        }
        // Longer buckets have another origin here.
        ("time_bucket", [size, _]) if matches!(length(size), Some((0, ms @ 1..)) if 86_400_000 % ms == 0) => {
            "cast_to_type(date_bin($1, $2), $2)"
        }
        ("string_split" | "str_split" | "split", [_, _]) => "string_to_array($1, $2)",
        ("regexp_extract", [_, _, group @ ..])
            if group.len() < 2
                && let Some(group @ 0..10) = group.first().map_or(Some(0), |group| integer(group)) =>
        {
            // Unlike `regexp_match`, this keeps the numbers of groups that do not take part.
            &format!(
                "CASE WHEN NOT regexp_like($1, $2) THEN '' ELSE regexp_replace($1, '(?s:^.*?)(' || $2 || ')(?s:.*)', chr(92) || '{}') END",
                group + 1
            )
        }
        ("date_diff" | "datediff", [unit, _, _]) if unit.to_string().to_lowercase().starts_with("'week") => {
            "date_diff('day', $2, $3) // 7"
        }
        (name, [_]) if let Some(&(_, form)) = UNARY.iter().find(|(known, _)| *known == name) => form,
        ("if", [_, _, _]) => "CASE WHEN $1 THEN $2 ELSE $3 END",
        ("mod", [_, _]) => "$1 % $2",
        ("regexp_matches", [_, _]) => "regexp_like($1, $2)",
        ("date_diff" | "datediff", [unit, _, _])
            if let Some(count) = boundaries(&unit.to_string().to_lowercase()) =>
        {
            &format!("CAST({} - ({}) AS BIGINT)", count.replace("$1", "$3"), count.replace("$1", "$2"))
        }
        ("date_add", [_, _]) => "$1 + $2",
        ("strftime" | "strptime" | "time_bucket" | "date_diff" | "datediff", _) => {
            return Err(refused(
                &format!("this format or unit of `{name}`"),
                at,
                "write to_char, to_timestamp, date_trunc or date_part",
            ));
        }
        _ => return Ok(None),
    };
    template(form, &arguments).map(Some)
}

/// The expression for `INTERVAL (n) DAY` or `n * INTERVAL '1 day'`.
pub(super) fn computed_interval(node: &Expr) -> Result<Option<Expr>> {
    let (count, factor, unit) = match node {
        Expr::Interval(of) if let (Expr::Nested(count), Some(unit)) = (&*of.value, &of.leading_field) => {
            return template(
                &format!("CAST(CAST(trunc(CAST($1 AS DOUBLE)) AS BIGINT) || ' {unit}' AS INTERVAL)"),
                &[bare(count)],
            )
            .map(Some);
        }
        Expr::BinaryOp { left, op: BinaryOperator::Multiply, right } => {
            match length(left).zip(Some(right)).or(length(right).zip(Some(left))) {
                Some(((months, 0), count)) => (count, months.into(), "months"),
                Some(((0, ms), count)) if ms % 86_400_000 == 0 => (count, ms / 86_400_000, "days"),
                Some(((0, ms), count)) => (count, ms, "milliseconds"),
                _ => return Ok(None),
            }
        }
        _ => return Ok(None),
    };
    template(&format!("CAST(CAST($1 * {factor} AS VARCHAR) || ' {unit}' AS INTERVAL)"), &[count]).map(Some)
}

/// How many boundaries of a unit lie before a time.
fn boundaries(unit: &str) -> Option<&'static str> {
    Some(match unit.trim_matches('\'').trim_end_matches('s') {
        "year" => "date_part('year', $1)",
        "quarter" => "4 * date_part('year', $1) + date_part('quarter', $1)",
        "month" => "12 * date_part('year', $1) + date_part('month', $1)",
        "day" => "floor(date_part('epoch', $1) / 86400)",
        "hour" => "floor(date_part('epoch', $1) / 3600)",
        "minute" => "floor(date_part('epoch', $1) / 60)",
        "second" => "floor(date_part('epoch', $1))",
        _ => return None,
    })
}
