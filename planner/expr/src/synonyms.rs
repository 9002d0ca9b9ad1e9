//! Functions of DuckDB and PostgreSQL that stand for short expressions of others.
//!
//! The state of a released query is found by the text of its steps, so an expansion that gives right results must keep its text.

mod formats;

use conveyor_sql::ast::{BinaryOperator, Expr, Function};
use conveyor_sql::error::refused;
use conveyor_sql::tree::{arguments, bare, call_of, integer, name_of, string, template};
use conveyor_sql::walk::{Walk, try_change};
use conveyor_sql::{codes, parse};

use crate::ExprError;
use crate::interval::length;

type Result<T> = std::result::Result<T, ExprError>;

/// Some expansions repeat an argument, so nested calls multiply.
const MAX_EXPANSIONS: usize = 1000;

/// Names, the number of arguments, and the expression.
const FORMS: &[(&str, usize, &str)] = &[
    ("epoch", 1, "date_part('epoch', $1)"),
    ("epoch_us", 1, "arrow_cast(arrow_cast($1, 'Timestamp(Microsecond, None)'), 'Int64')"),
    ("dayofweek weekday", 1, "date_part('dow', $1)"),
    ("isodow", 1, "(date_part('dow', $1) + 6) % 7 + 1"),
    ("dayofyear", 1, "date_part('doy', $1)"),
    ("dayofmonth", 1, "day($1)"),
    ("weekofyear", 1, "week($1)"),
    ("yearweek", 1, "isoyear($1) * 100 + week($1)"),
    ("decade", 1, "year($1) // 10"),
    ("century", 1, "(year($1) + 99) // 100"),
    ("millennium", 1, "(year($1) + 999) // 1000"),
    ("date", 1, "CAST($1 AS DATE)"),
    ("dayname", 1, "to_char($1, '%A')"),
    ("monthname", 1, "to_char($1, '%B')"),
    ("last_day", 1, "CAST(date_trunc('month', $1) + INTERVAL '1 month' - INTERVAL '1 day' AS DATE)"),
    ("date_add", 2, "$1 + $2"),
    ("timezone", 2, "$2 AT TIME ZONE $1"),
    ("len", 1, "length($1)"),
    ("strlen", 1, "octet_length($1)"),
    ("lcase", 1, "lower($1)"),
    ("ucase", 1, "upper($1)"),
    ("prefix", 2, "starts_with($1, $2)"),
    ("suffix", 2, "ends_with($1, $2)"),
    ("string_split str_split split", 2, "string_to_array($1, $2)"),
    ("regexp_matches", 2, "regexp_like($1, $2)"),
    ("regexp_matches", 3, "regexp_like($1, $2, $3)"),
    ("regexp_full_match", 2, "regexp_like($1, '^(?:' || $2 || ')$')"),
    ("string_split_regex str_split_regex", 2, "regexp_split_to_array($1, $2)"),
    ("parse_filename", 1, r"regexp_replace($1, '(?s)^.*[/\x5c]', '')"),
    (
        "parse_filename",
        2,
        "CASE WHEN $2 THEN regexp_replace(parse_filename($1), '[.][^.]*$', '') ELSE parse_filename($1) END",
    ),
    ("sign", 1, "CAST(signum($1) AS BIGINT)"),
    ("ceiling", 1, "ceil($1)"),
    ("isinf", 1, "abs(CAST($1 AS DOUBLE)) = CAST('inf' AS DOUBLE)"),
    ("isfinite", 1, "abs(CAST($1 AS DOUBLE)) < CAST('inf' AS DOUBLE)"),
    ("mod", 2, "$1 % $2"),
    ("xor", 2, "($1 | $2) - ($1 & $2)"),
    ("if", 3, "CASE WHEN $1 THEN $2 ELSE $3 END"),
    ("list_min", 1, "array_min($1)"),
    ("list_count", 1, "CAST(array_length(array_compact($1)) AS BIGINT)"),
    ("list_first", 1, "array_element($1, 1)"),
    ("list_last", 1, "array_element($1, -1)"),
    ("list_unique", 1, "array_length(array_distinct(array_compact($1)))"),
    ("struct_extract", 2, "get_field($1, $2)"),
];
/// Units of `date_part` that are functions too.
const PARTS: &str = "year quarter month week day hour minute second millisecond microsecond isoyear";
/// Functions of [`FORMS`] that are units of `date_part` too.
const UNITS: &str = "dayofweek weekday dayofyear dayofmonth weekofyear yearweek decade century millennium";
const INTERVALS: &str = "to_years to_months to_weeks to_days to_hours to_minutes to_seconds to_milliseconds";
const OTHERS: &str = "date_diff datediff date_sub datesub format list_aggr list_aggregate list_value printf regexp_extract strftime time_bucket";

fn has(names: &str, name: &str) -> bool {
    names.split(' ').any(|one| one == name)
}

/// All their names.
pub(crate) fn names() -> impl Iterator<Item = &'static str> {
    FORMS
        .iter()
        .map(|(names, ..)| *names)
        .chain([PARTS, INTERVALS, OTHERS])
        .flat_map(|names| names.split(' '))
}

/// Replaces all calls in a tree of this text, and `//`, which is DataFusion's `/`.
pub(crate) fn resolve(tree: &mut impl Walk, sql: &str) -> Result<()> {
    expand(tree, sql, |node| {
        if let Expr::BinaryOp { op: op @ BinaryOperator::DuckIntegerDivide, .. } = node {
            *op = BinaryOperator::Divide;
        }
        Ok(())
    })
}

/// Replaces all calls, the outer ones first. `before` gets each node first, including those of the expansions.
pub(crate) fn expand(
    tree: &mut impl Walk,
    sql: &str,
    mut before: impl FnMut(&mut Expr) -> Result<()>,
) -> Result<()> {
    let mut count = 0;
    try_change(tree, |node| {
        before(node)?;
        if let Some(same) = of(node, sql)? {
            (*node, count) = (Expr::Nested(Box::new(same)), count + 1);
        }
        if count > MAX_EXPANSIONS {
            return Err(ExprError::new(codes::TOO_DEEP, "functions are nested too deeply")
                .help("split the expression over several columns"));
        }
        Ok(())
    })
}

/// The expression that a node of this text stands for.
pub fn of(node: &Expr, sql: &str) -> Result<Option<Expr>> {
    match node {
        Expr::Extract { field, expr, .. } if has(UNITS, &unit(field)) => {
            call_of(&unit(field), &[expr]).map(Some)
        }
        Expr::Function(call) if call.over.is_none() && call.filter.is_none() => {
            of_call(call).map_err(|error| {
                error.at(call.name.0[0]
                    .as_ident()
                    .and_then(|name| parse::offset_of(sql, name.span.start.line, name.span.start.column)))
            })
        }
        _ => Ok(None),
    }
}

/// A unit of time in lower case, in the singular and without quotes.
pub(crate) fn unit(written: &impl ToString) -> String {
    written.to_string().to_lowercase().trim_matches('\'').trim_end_matches('s').to_owned()
}

fn of_call(call: &Function) -> Result<Option<Expr>> {
    let (name, Some(arguments)) = (name_of(call), arguments(call)) else { return Ok(None) };
    let form = match (name.as_str(), &arguments[..]) {
        (name, all)
            if let Some((.., form)) =
                FORMS.iter().find(|(names, count, _)| *count == all.len() && has(names, name)) =>
        {
            *form
        }
        (name, [_]) if has(PARTS, name) => &format!("CAST(date_part('{name}', $1) AS BIGINT)"),
        (name, [_]) if has(INTERVALS, name) => {
            &format!("CAST(CAST($1 AS VARCHAR) || ' {}' AS INTERVAL)", &name[3..])
        }
        ("date_part" | "datepart", [part @ Expr::Value(_), _]) if has(UNITS, &unit(part)) => {
            &format!("{}($2)", unit(part))
        }
        ("list_aggregate" | "list_aggr", [list, function]) if let Some(function) = string(function) => {
            let is_known = has("avg count first last max min sum", &function.to_lowercase());
            let help = "use avg, count, first, last, max, min or sum, or aggregate the unnested list";
            let other = || Err(refused(&format!("`{function}` of a list"), None, help));
            return if is_known { call_of(&format!("list_{function}"), &[list]).map(Some) } else { other() };
        }
        ("list_value", all) => return call_of("make_array", all).map(Some),
        ("strftime", [time, format] | [format, time]) if let Some(format) = string(format) => {
            return formats::strftime(time, format).map(Some);
        }
        ("strptime" | "try_strptime", [text, Expr::Array(formats)]) => {
            return call_of(&name, &Vec::from_iter([*text].into_iter().chain(&formats.elem))).map(Some);
        }
        ("format" | "printf", [format, values @ ..]) if let Some(format) = string(format) => {
            return formats::format(&name, format, values).map(Some);
        }
        ("time_bucket", [size, _, zone])
            if string(zone).is_some_and(|zone| zone.starts_with(char::is_alphabetic))
                && length(size).is_some_and(|(_, ms)| ms % 86_400_000 == 0) =>
        {
            "time_bucket($1, $2 AT TIME ZONE $3) AT TIME ZONE $3"
        }
        ("time_bucket", [size, _, origin @ ..])
            if origin.len() < 2
                && let Some(size) = length(size) =>
        {
            &time_bucket(size, origin.first())?
        }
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
        ("date_diff" | "datediff", [part, _, _]) if unit(part) == "week" => "date_diff('day', $2, $3) // 7",
        ("date_diff" | "datediff", [part, _, _]) if let Some(count) = boundaries(&unit(part)) => {
            &format!("CAST({} - ({}) AS BIGINT)", count.replace("$1", "$3"), count.replace("$1", "$2"))
        }
        ("date_sub" | "datesub", [part, _, _]) if let Some(form) = whole_units(&unit(part)) => &form.clone(),
        (name, _) if names().any(|known| known == name) => {
            return Err(refused(
                &format!("this call of `{name}`"),
                None,
                "formats and units must be constants; docs/reference/functions.md has an example of each function",
            ));
        }
        _ => return Ok(None),
    };
    template(form, &arguments).map(Some)
}

/// By default, weeks start on Monday, 3 January 2000, and months in that January.
fn time_bucket(size: (i32, i64), origin: Option<&&Expr>) -> Result<String> {
    let origin = match (size, origin) {
        ((0, ms @ 1..), None) if 86_400_000 % ms == 0 => {
            return Ok("cast_to_type(date_bin($1, $2), $2)".to_owned());
        }
        ((0, 1..), None) => "DATE '2000-01-03'",
        ((1.., 0), None) => "DATE '2000-01-01'",
        ((0, 1..), Some(Expr::TypedString(_) | Expr::Cast { .. })) => "$3",
        _ => {
            return Err(refused(
                "this call of `time_bucket`",
                None,
                "give a width in months, or a width in days or less with an optional DATE or TIMESTAMP as its origin. A zone needs a width in whole days or months",
            ));
        }
    };
    Ok(format!(
        "cast_to_type(date_bin($1, arrow_cast($2, 'Timestamp(Nanosecond, None)'), arrow_cast({origin}, 'Timestamp(Nanosecond, None)')), $2)"
    ))
}

/// The number of complete units from `$2` to `$3`.
fn whole_units(unit: &str) -> Option<String> {
    let months = [("year", 12), ("quarter", 3), ("month", 1)];
    let millis = [
        ("week", 604_800_000),
        ("day", 86_400_000),
        ("hour", 3_600_000),
        ("minute", 60_000),
        ("second", 1000),
        ("millisecond", 1),
    ];
    let size = |all: &[(&str, i64)]| all.iter().find(|(name, _)| *name == unit).map(|(_, size)| *size);
    size(&months)
        .map(|size| format!("whole_months($2, $3) // {size}"))
        .or(size(&millis).map(|size| format!("(epoch_us($3) - epoch_us($2)) // {size}000")))
}

/// The expression for `INTERVAL (n) DAY` or `n * INTERVAL '1 day'`.
pub fn computed_interval(node: &Expr) -> Result<Option<Expr>> {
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
    Some(match unit {
        "year" => "date_part('year', $1)",
        "quarter" => "4 * date_part('year', $1) + date_part('quarter', $1)",
        "month" => "12 * date_part('year', $1) + date_part('month', $1)",
        "day" => "floor(date_part('epoch', $1) / 86400)",
        "hour" => "floor(date_part('epoch', $1) / 3600)",
        "minute" => "floor(date_part('epoch', $1) / 60)",
        "second" => "floor(date_part('epoch', $1))",
        "millisecond" => "epoch_us(date_trunc('millisecond', $1)) // 1000",
        "microsecond" => "epoch_us($1)",
        _ => return None,
    })
}
