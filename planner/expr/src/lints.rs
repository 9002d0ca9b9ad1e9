//! Lints for suspicious comparisons: `order_date >= 2026-02-01` is a subtraction that gives 2023.
//!
//! [`check`] rejects meaningless comparisons. [`lint`] finds valid but suspicious ones, such as text with a
//! number. These still run, because stored plans contain them, but the planner rejects them in manifests.

use arrow::compute::can_cast_types;
use arrow_schema::{DataType, TimeUnit};
use conveyor_model::advice::identifier;
use datafusion_common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion_common::{DFSchema, ScalarValue};
use datafusion_expr::{Expr as Logical, ExprSchemable, Operator};

use crate::codes;
use crate::days::DAY;
use crate::error::ExprError;
use crate::numbers::compares;
use crate::parse::offset_of_word;

/// The operands that a node compares; empty if it is not a comparison.
fn sides(node: &Logical) -> Vec<&Logical> {
    match node {
        Logical::BinaryExpr(binary) if compares(binary.op) => vec![&binary.left, &binary.right],
        Logical::Between(between) => vec![&between.expr, &between.low, &between.high],
        Logical::InList(list) => std::iter::once(list.expr.as_ref()).chain(&list.list).collect(),
        Logical::Case(case) if let Some(value) = &case.expr => std::iter::once(value.as_ref())
            .chain(case.when_then_expr.iter().map(|(when, _)| when.as_ref()))
            .collect(),
        Logical::ScalarFunction(call) if matches!(call.name(), "nullif" | "least" | "greatest") => {
            call.args.iter().collect()
        }
        _ => Vec::new(),
    }
}

fn is_time(data_type: &DataType) -> bool {
    matches!(data_type, DataType::Date32 | DataType::Date64 | DataType::Timestamp(..))
}

/// Refuses a date or time that is compared with a date without quotes.
pub(crate) fn check(node: &Logical, schema: &DFSchema) -> Result<(), ExprError> {
    let sides = sides(node);
    let time = |side: &&Logical| side.get_type(schema).is_ok_and(|found| is_time(&found));
    let Some((time, date)) =
        sides.iter().find(|side| time(side)).zip(sides.iter().find_map(|side| bare_date(side)))
    else {
        return Ok(());
    };
    Err(ExprError::new(
        codes::TYPE_MISMATCH,
        format!(
            "{} is compared with {date}, which is a subtraction unless it is quoted",
            called(time, "a time")
        ),
    )
    .help(format!("write '{date}'")))
}

/// `2026 - 2 - 1` as a date, if it may be one.
fn bare_date(expr: &Logical) -> Option<String> {
    let minus = |expr: &Logical| match expr {
        Logical::BinaryExpr(binary) if binary.op == Operator::Minus => {
            Some((binary.left.as_ref().clone(), binary.right.as_ref().clone()))
        }
        _ => None,
    };
    let number = |expr: &Logical| match expr {
        Logical::Literal(ScalarValue::Int64(Some(number)), _) => Some(*number),
        _ => None,
    };
    let (month_and_year, day) = minus(expr)?;
    let (year, month) = minus(&month_and_year)?;
    let (year, month, day) = (number(&year)?, number(&month)?, number(&day)?);
    let date = (1000..=9999).contains(&year) && (1..=12).contains(&month) && (1..=31).contains(&day);
    date.then(|| format!("{year:04}-{month:02}-{day:02}"))
}

/// The first comparison of text with a number, a time with a number or a non-time, or anything with null; or
/// the first cast of a number to a time, or of a union to null.
pub(crate) fn lint(logical: &Logical, schema: &DFSchema, sql: &str) -> Option<ExprError> {
    let mut found = None;
    // Nothing in here fails.
    let _ = logical.apply(|node| {
        found = one(node, schema, sql).or_else(|| hours_of_a_date(node, schema, sql));
        found = found
            .take()
            .or_else(|| cast_to_time(node, schema, sql))
            .or_else(|| cast_of_union(node, schema, sql))
            .or_else(|| format_without_fields(node, sql));
        Ok(if found.is_some() { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
    });
    found
}

/// If a cast would turn a number into a date or time without knowing its unit: the SQL that converts the usual form
/// of `number` instead, and a description of that form and of the alternatives.
pub fn number_as_time(number: &str, from: &DataType, to: &DataType) -> Option<(String, String)> {
    let integer =
        if *from == DataType::Int64 { number.to_owned() } else { format!("CAST({number} AS BIGINT)") };
    Some(match to {
        _ if !from.is_numeric() => return None,
        DataType::Timestamp(..) => (
            match from.is_integer() {
                true => format!("to_timestamp_seconds({integer})"),
                false => format!("to_timestamp(CAST({number} AS DOUBLE))"),
            },
            "for Unix seconds; other units have to_timestamp_millis and to_timestamp_micros".to_owned(),
        ),
        DataType::Date32 | DataType::Date64 => (
            format!("to_date(CAST({integer} AS VARCHAR), '%Y%m%d')"),
            format!("for a number such as 20240131; for days since 1970, to_date({integer})"),
        ),
        DataType::Time32(_) | DataType::Time64(_) => {
            (format!("make_time({integer} / 100, {integer} % 100, 0)"), "for a number such as 930".to_owned())
        }
        _ => return None,
    })
}

/// `to_char(t, 'YYYY-MM')` gives its format, since chrono finds no field in it.
fn format_without_fields(node: &Logical, sql: &str) -> Option<ExprError> {
    let Logical::ScalarFunction(call) = node else { return None };
    let [_, Logical::Literal(format, _)] = &call.args[..] else { return None };
    let format = format.try_as_str()?.filter(|text| call.name() == "to_char" && !text.contains('%'))?;
    let error = ExprError::new(
        codes::INVALID_PATTERN,
        format!("the format '{format}' has no field, so it is the result for every time"),
    );
    Some(error.at(offset_of_word(sql, "to_char")).help("write fields with `%`, as in '%Y-%m-%d %H:%M:%S'"))
}

/// The value and the target type of a cast.
fn cast_parts(node: &Logical) -> Option<(&Logical, &DataType)> {
    match node {
        Logical::Cast(cast) => Some((cast.expr.as_ref(), cast.field.data_type())),
        Logical::TryCast(cast) => Some((cast.expr.as_ref(), cast.field.data_type())),
        _ => None,
    }
}

/// Arrow casts one branch of a union: one of the target's kind, or else the first that it can, which may be `null`.
fn cast_of_union(node: &Logical, schema: &DFSchema, sql: &str) -> Option<ExprError> {
    const KINDS: [fn(&DataType) -> bool; 5] = [
        DataType::is_string,
        DataType::is_binary,
        DataType::is_signed_integer,
        DataType::is_unsigned_integer,
        DataType::is_floating,
    ];
    let (value, to) = cast_parts(node)?;
    let DataType::Union(branches, _) = value.get_type(schema).ok()? else { return None };
    let kinds = || branches.iter().map(|(_, branch)| branch.data_type());
    let has_alike = kinds().any(|kind| kind == to || KINDS.iter().any(|is| is(kind) && is(to)));
    if has_alike || to.is_nested() || !kinds().find(|kind| can_cast_types(kind, to))?.is_null() {
        return None;
    }
    let (_, branch) = branches.iter().find(|(_, branch)| !branch.data_type().is_null())?;
    let union = if let Logical::Column(column) = value { identifier(&column.name) } else { "…".to_owned() };
    let message = format!("{} is a union, and this cast gives null for every row", called(value, "a value"));
    Some(ExprError::new(codes::TYPE_MISMATCH, message).at(place(value, sql)).help(format!(
        "write union_extract({union}, '{}') for one branch, or declare the column as `string` under the source's `schema` to get JSON",
        branch.name()
    )))
}

/// A cast counts a number as microseconds or days, which it rarely is.
fn cast_to_time(node: &Logical, schema: &DFSchema, sql: &str) -> Option<ExprError> {
    let (value, to) = cast_parts(node)?;
    // These units were asked for, as by `to_timestamp`.
    if matches!(to, DataType::Timestamp(TimeUnit::Second | TimeUnit::Millisecond, _)) {
        return None;
    }
    let number = match value {
        Logical::Column(column) => identifier(&column.name),
        other => constant_text(other).unwrap_or_else(|| "…".to_owned()),
    };
    let (instead, form) = number_as_time(&number, &value.get_type(schema).ok()?, to)?;
    let message = format!("{} is cast to a date or time, but a number has no unit", called(value, "a value"));
    Some(
        ExprError::new(codes::TYPE_MISMATCH, message)
            .at(place(value, sql))
            .help(format!("write {instead} {form}")),
    )
}

/// Adding hours to a date gives a date, which drops the hours.
fn hours_of_a_date(node: &Logical, schema: &DFSchema, sql: &str) -> Option<ExprError> {
    let Logical::BinaryExpr(binary) = node else { return None };
    let sides = [binary.left.as_ref(), binary.right.as_ref()];
    let day = sides.into_iter().find(|side| side.get_type(schema).is_ok_and(|of| of == DataType::Date32))?;
    sides.into_iter().find(|side| {
        matches!(side, Logical::Literal(ScalarValue::IntervalMonthDayNano(Some(span)), _) if span.nanoseconds % DAY != 0)
    })?;
    let message =
        format!("{} has no time of day, so a part of the interval would be lost", called(day, "a date"));
    Some(
        ExprError::new(codes::TYPE_MISMATCH, message)
            .at(place(day, sql))
            .help("write CAST(… AS TIMESTAMP) around the date"),
    )
}

fn one(node: &Logical, schema: &DFSchema, sql: &str) -> Option<ExprError> {
    let sides = sides(node);
    let null = |side: &&&Logical| matches!(side, Logical::Literal(constant, _) if constant.is_null());
    if let Logical::BinaryExpr(binary) = node
        && !matches!(binary.op, Operator::IsDistinctFrom | Operator::IsNotDistinctFrom)
        && sides.iter().any(|side| null(&side))
        && let Some(value) = sides.iter().find(|side| !null(side))
    {
        let not = if binary.op == Operator::NotEq { "NOT " } else { "" };
        let (name, place) = (called(value, "a value"), place(value, sql));
        let error =
            ExprError::new(codes::NEVER_TRUE, format!("{name} is compared with NULL, which is never true"));
        return Some(error.at(place).help(format!("write IS {not}NULL")));
    }
    let typed = sides.iter().filter_map(|side| Some((*side, side.get_type(schema).ok()?)));
    let typed: Vec<(&Logical, DataType)> = typed.collect();
    if let Some(error) = no_date(&typed, sql) {
        return Some(error);
    }
    let (number, _) = typed.iter().find(|(_, found)| found.is_numeric())?;
    let constant = |side: &Logical| matches!(side, Logical::Literal(..));
    let other = typed.iter().find(|(side, found)| is_time(found) || found.is_string() && !constant(side));
    let (value, of) = other?;
    let shown = constant_text(number);
    let with =
        shown.as_ref().map_or_else(|| called(number, "a number"), |shown| format!("the number {shown}"));
    let (kind, help) = if of.is_string() {
        ("text", beside_text(value, shown.as_deref()))
    } else if matches!(of, DataType::Timestamp(..)) {
        ("a time", beside_time(shown.as_deref()))
    } else {
        ("a date", beside_time(shown.as_deref()))
    };
    let message = match value {
        Logical::Column(_) => format!("{} is {kind} and is compared with {with}", called(value, kind)),
        _ => format!("{kind} is compared with {with}"),
    };
    Some(ExprError::new(codes::TYPE_MISMATCH, message).at(place(value, sql)).help(help))
}

/// A quoted date that is not in SQL format: `'01.05.2026'`.
fn no_date(sides: &[(&Logical, DataType)], sql: &str) -> Option<ExprError> {
    let (time, of) = sides.iter().find(|(_, found)| is_time(found))?;
    let texts = sides.iter().filter_map(|(side, _)| quoted(side));
    let wrong = texts.into_iter().find(|text| ScalarValue::from(*text).cast_to(of).is_err())?;
    let kind = if matches!(of, DataType::Timestamp(..)) { "a time" } else { "a date" };
    let message = format!(
        "{} is {kind} and is compared with '{wrong}', which SQL does not read as one",
        called(time, "a value")
    );
    let help = match dates(wrong).as_slice() {
        [] => "write the year, the month and the day: '2026-01-31'".to_owned(),
        [one] => format!("write '{one}'"),
        both => {
            format!("write '{}', with the year, the month and the day in this order", both.join("' or '"))
        }
    };
    let at = sql.find(&format!("'{wrong}'")).or_else(|| place(time, sql));
    Some(ExprError::new(codes::TYPE_MISMATCH, message).at(at).help(help))
}

/// A text in quotes, also where it was given the type of a time next to it.
fn quoted(expr: &Logical) -> Option<&str> {
    match expr {
        Logical::Literal(value, _) => value.try_as_str().flatten(),
        Logical::Cast(cast) if is_time(cast.field.data_type()) => quoted(&cast.expr),
        _ => None,
    }
}

/// The SQL dates that `01.05.2026` or `5/31/2026` may mean; two if the order of day and month is ambiguous.
fn dates(text: &str) -> Vec<String> {
    let (date, time) =
        text.split_once(' ').map_or((text, String::new()), |(date, time)| (date, format!(" {time}")));
    // SQL needs the seconds.
    let time = if time.matches(':').count() == 1 { time + ":00" } else { time };
    let numbers: Vec<u32> = date.split(['.', '/', '-']).filter_map(|part| part.parse().ok()).collect();
    let (year, one, two) = match numbers.as_slice() {
        [one, two, year @ 1000..=9999] => (*year, *one, *two),
        // `2026/5/1`, or a day that its month does not have.
        [year @ 1000..=9999, month, day] => (*year, *day, *month),
        _ => return Vec::new(),
    };
    let sure = date.contains('.') || numbers[0] == year;
    let orders = [(one, two), (two, one)].into_iter().take(if sure || one == two { 1 } else { 2 });
    let written = orders.map(|(day, month)| format!("{year:04}-{month:02}-{day:02}"));
    let there = |date: &String| ScalarValue::from(date.as_str()).cast_to(&DataType::Date32).is_ok();
    written.filter(there).map(|date| date + &time).collect()
}

fn beside_text(value: &Logical, number: Option<&str>) -> String {
    let quoted = number.map_or(String::new(), |number| format!(", or compare it with the text '{number}'"));
    match value {
        Logical::Column(column) => format!(
            "if it holds numbers, give it a type in the source (`schema: {{{0}: float64}}`) or write CAST({0} AS DOUBLE){quoted}",
            column.name
        ),
        _ => format!("if it holds numbers, write CAST(… AS DOUBLE) around it{quoted}"),
    }
}

/// Guesses what a number compared with a time was meant as: a year, a day, or a Unix timestamp.
fn beside_time(number: Option<&str>) -> String {
    let Some(number) = number else {
        return "write to_timestamp_seconds(…) around the number, or compare with a date such as '2026-01-31'".to_owned();
    };
    let value: f64 = number.parse().unwrap_or_default();
    let day = (number.len() == 8).then(|| (&number[..4], &number[4..6], &number[6..]));
    match (day, value) {
        (Some((year, month, day)), _) if ("01"..="12").contains(&month) && ("01"..="31").contains(&day) => {
            format!("write '{year}-{month}-{day}'")
        }
        (_, 1000.0..=9999.0) => {
            format!("write date_part('year', …) for the year, or a date such as '{number}-01-31'")
        }
        (_, 1e8..1e11) => format!("write to_timestamp_seconds({number})"),
        (_, 1e11..1e14) => format!("write to_timestamp_millis({number})"),
        (_, 1e14..1e17) => format!("write to_timestamp_micros({number})"),
        _ => "write a date in quotes, such as '2026-01-31'".to_owned(),
    }
}

/// A column by its name, anything else by what it is.
fn called(expr: &Logical, otherwise: &str) -> String {
    match expr {
        Logical::Column(column) => format!("`{}`", column.name),
        _ => otherwise.to_owned(),
    }
}

fn place(expr: &Logical, sql: &str) -> Option<usize> {
    match expr {
        Logical::Column(column) => offset_of_word(sql, &column.name),
        _ => None,
    }
}

/// A constant number as people write it.
fn constant_text(expr: &Logical) -> Option<String> {
    match expr {
        Logical::Literal(ScalarValue::Float64(Some(number)), _) => Some(number.to_string()),
        Logical::Literal(ScalarValue::Float32(Some(number)), _) => Some(number.to_string()),
        Logical::Literal(value, _) if !value.is_null() => Some(value.to_string()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow_schema::{DataType, Field, Schema, UnionFields, UnionMode};

    use super::dates;
    use crate::Expr;

    #[test]
    fn a_cast_that_takes_the_null_branch_of_a_union_is_linted() {
        let union = |name: &str, kind: DataType| {
            let branches =
                vec![Field::new("null", DataType::Null, true), Field::new("shop_Placed", kind, true)];
            Field::new(name, DataType::Union(UnionFields::from_fields(branches), UnionMode::Dense), true)
        };
        let record = DataType::Struct(vec![Field::new("id", DataType::Int64, true)].into());
        let input = Arc::new(Schema::new(vec![union("body", record), union("note", DataType::Utf8View)]));
        let help = |sql: &str| Expr::compile(sql, &input).unwrap().lint().and_then(|lint| lint.help.clone());
        let advice = "union_extract(\"body\", 'shop_Placed')";
        assert!(help("CAST(body AS VARCHAR)").unwrap().contains(advice));
        assert_eq!((help(advice), help("CAST(note AS VARCHAR)")), (None, None));
    }

    #[test]
    fn dates_of_other_orders_are_understood() {
        assert_eq!(dates("01.05.2026"), ["2026-05-01"]);
        assert_eq!(dates("1.5.2026 12:30"), ["2026-05-01 12:30:00"]);
        assert_eq!(dates("5/31/2026"), ["2026-05-31"]);
        assert_eq!(dates("05/01/2026"), ["2026-01-05", "2026-05-01"]);
        assert_eq!(dates("2026/5/1"), ["2026-05-01"]);
        assert!(dates("31.02.2026").is_empty() && dates("yesterday").is_empty() && dates("1.2").is_empty());
    }
}
