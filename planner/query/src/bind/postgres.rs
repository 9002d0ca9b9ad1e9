//! PostgreSQL's spellings, as people write them and as `pg_get_viewdef` prints them. Most have no other meaning, so any dialect takes them.

use conveyor_expr::dialect::Dialect;
use conveyor_model::facts::SqlDialect;
use conveyor_sql::ast::{
    self, BinaryOperator as Operator, Expr, FunctionArgumentClause, FunctionArguments, Ident, OrderByExpr,
    TableFactor, WindowType,
};
use conveyor_sql::tree::{arguments, bare, call_of, name_of, operands, quoted, string, template, wrap};

use crate::trees::{Result, refused};

/// The patterns of `to_char` with their fields in `strftime`. A longer pattern comes before its start.
const PATTERNS: [(&str, &str); 23] = [
    ("YYYY", "%Y"),
    ("IYYY", "%G"),
    ("YY", "%y"),
    ("FMMonth", "%B"),
    ("FMDay", "%A"),
    ("FMMM", "%-m"),
    ("FMDD", "%-d"),
    ("Mon", "%b"),
    ("Dy", "%a"),
    ("MM", "%m"),
    ("DDD", "%j"),
    ("DD", "%d"),
    ("IW", "%V"),
    ("ID", "%u"),
    ("HH24", "%H"),
    ("HH12", "%I"),
    ("HH", "%I"),
    ("MI", "%M"),
    ("SS", "%S"),
    ("MS", "%3f"),
    ("US", "%6f"),
    ("AM", "%p"),
    ("Q", "%q"),
];

/// Rewrites one node, before its operands. It changes nothing the second time.
pub(super) fn rewrite(node: &mut Expr, dialect: &Dialect) -> Result<()> {
    *node = match &*node {
        Expr::AnyOp { left, compare_op: Operator::Eq, right, .. }
            if !matches!(bare(right), Expr::Subquery(_)) =>
        {
            membership(left, right, false)?
        }
        Expr::AllOp { left, compare_op: Operator::NotEq, right }
            if !matches!(bare(right), Expr::Subquery(_)) =>
        {
            membership(left, right, true)?
        }
        Expr::Function(_) => return call(node, dialect),
        _ if dialect.sql() != SqlDialect::Postgres => return Ok(()),
        Expr::BinaryOp { left, op, right } => match op {
            Operator::PGLikeMatch => template("$1 LIKE $2", &[left, right])?,
            Operator::PGILikeMatch => template("$1 ILIKE $2", &[left, right])?,
            Operator::PGNotLikeMatch => template("$1 NOT LIKE $2", &[left, right])?,
            Operator::PGNotILikeMatch => template("$1 NOT ILIKE $2", &[left, right])?,
            _ => return Ok(()),
        },
        Expr::AtTimeZone { time_zone, .. } if text(time_zone).is_none() => {
            return Err(refused(
                "a time zone that is not constant",
                None,
                "write a CASE with one branch for each zone",
            ));
        }
        Expr::Cast { .. } if let Some(text) = text(node) => quoted(text),
        Expr::Cast { expr, data_type: ast::DataType::Interval { fields: None, .. }, .. }
            if string(expr).is_some() =>
        {
            template(&format!("INTERVAL {expr}"), &[])?
        }
        Expr::Cast {
            expr, data_type: ast::DataType::Timestamp(_, ast::TimezoneInfo::WithTimeZone), ..
        } => template("CAST($1 AS TIMESTAMPTZ)", &[expr])?,
        Expr::Cast { expr, data_type: ast::DataType::CharacterVarying(None), .. } => {
            template("CAST($1 AS VARCHAR)", &[expr])?
        }
        _ => return Ok(()),
    };
    Ok(())
}

/// The text of a literal, which may be cast to a type that is read as text.
fn text(node: &Expr) -> Option<&str> {
    use ast::DataType::{CharacterVarying, Custom, Text, Uuid};
    match bare(node) {
        Expr::Cast { expr, data_type: Text | CharacterVarying(None) | Uuid | Custom(..), .. } => text(expr),
        other => string(other),
    }
}

/// `value = ANY (list)`, or its negation.
fn membership(value: &Expr, list: &Expr, negated: bool) -> Result<Expr> {
    let not = if negated { "NOT " } else { "" };
    let items = match bare(list) {
        Expr::Cast { expr, data_type: ast::DataType::Array(_), .. }
            if matches!(bare(expr), Expr::Array(_) | Expr::Value(_)) =>
        {
            return membership(value, expr, negated);
        }
        Expr::Array(all) if !all.elem.is_empty() => all.elem.clone(),
        Expr::Value(_) => {
            return Err(refused("an array in quotes", None, "write ARRAY['a', 'b'], or IN ('a', 'b')"));
        }
        _ => {
            let form = "CASE WHEN array_has($2, $1) THEN true WHEN cardinality($2) = 0 OR $1 IS NOT NULL AND cardinality(array_compact($2)) = cardinality($2) THEN false END";
            return template(&format!("({not}{form})"), &[value, list]);
        }
    };
    Ok(Expr::InList { expr: Box::new(value.clone()), list: items, negated })
}

fn call(node: &mut Expr, dialect: &Dialect) -> Result<()> {
    let Expr::Function(call) = node else { return Ok(()) };
    if let Some(WindowType::WindowSpec(window)) = &mut call.over {
        window.order_by.iter_mut().for_each(|term| order_nulls(term, dialect));
    }
    if let FunctionArguments::List(list) = &mut call.args {
        for clause in &mut list.clauses {
            if let FunctionArgumentClause::OrderBy(terms) = clause {
                terms.iter_mut().for_each(|term| order_nulls(term, dialect));
            }
        }
    }
    if !call.within_group.is_empty() {
        // `pg_get_viewdef` casts the fraction of a percentile, which must be a literal here.
        for fraction in operands(node).into_iter().take(1) {
            if let Expr::Cast { expr, .. } = bare(fraction)
                && let literal @ Expr::Value(_) = bare(expr)
            {
                *fraction = literal.clone();
            }
        }
    } else if name_of(call) == "to_char"
        && let Some([time, format]) = arguments(call).as_deref()
        && let Some(format) = text(format).filter(|format| !format.contains('%'))
    {
        *node = template("to_char($1, $2)", &[time, &quoted(&time_format(format)?)])?;
    } else if dialect.sql() == SqlDialect::Postgres
        && name_of(call) == "format"
        && let Some([format, values @ ..]) = arguments(call).as_deref()
    {
        let help = "write one %s for each value in a constant format, or use ||";
        let parts =
            formatted(format, values).ok_or_else(|| refused("this format of `format`", None, help))?;
        *node = call_of("concat", &Vec::from_iter(&parts))?;
    } else if as_nested(node) {
        wrap(node, "to_json($1)")?;
    }
    Ok(())
}

/// A column of built JSON stays a list or a struct, so that an outer query can nest it and a sink stores it as JSON.
pub(super) fn as_column(tree: &Expr) -> Expr {
    let mut tree = tree.clone();
    as_nested(&mut tree);
    tree
}

/// Turns a call that builds JSON into one that builds a list or a struct. Returns whether it was one.
fn as_nested(node: &mut Expr) -> bool {
    let Expr::Function(call) = node else { return false };
    let name = match name_of(call).replace("jsonb", "json").as_str() {
        "json_agg" => "array_agg",
        "json_build_object" => "named_struct",
        "coalesce" => {
            let [list, other] = &mut operands(node)[..] else { return false };
            let literal = if let Expr::Cast { expr, .. } = &**other { string(expr) } else { string(other) };
            let is_list = literal == Some("[]") && as_nested(list);
            if is_list {
                **other = Expr::Array(ast::Array { elem: Vec::new(), named: false });
            }
            return is_list;
        }
        _ => return false,
    };
    call.name = vec![Ident::new(name)].into();
    let FunctionArguments::List(list) = &mut call.args else { return true };
    // With `DISTINCT` the values are checked as keys, and must stay equal to the terms of `ORDER BY`.
    let is_distinct = list.duplicate_treatment.is_some();
    for value in list.args.iter_mut().rev().step_by(2) {
        if let ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(value)) = value
            && !as_nested(value)
            && !is_distinct
            && let Ok(marked) = call_of("to_json_member", &[value])
        {
            *value = marked;
        }
    }
    true
}

/// The text and the values of a call of `format`, in order.
fn formatted(format: &Expr, values: &[&Expr]) -> Option<Vec<Expr>> {
    let (mut rest, mut values, mut parts) = (text(format)?, values.iter(), Vec::new());
    while let Some((before, after)) = rest.split_once('%') {
        let value = match after.get(..1)? {
            "s" => (*values.next()?).clone(),
            "%" => quoted("%"),
            _ => return None,
        };
        parts.extend([quoted(before), value]);
        rest = &after[1..];
    }
    parts.push(quoted(rest));
    Some(parts)
}

fn time_format(mut rest: &str) -> Result<String> {
    let mut format = String::new();
    while let Some(letter) = rest.chars().next() {
        // The case of a name of a month or day decides that of the result.
        let matches = |(pattern, field): &&(&str, &str)| {
            rest.starts_with(pattern)
                || !field.ends_with(['a', 'A', 'b', 'B', 'p']) && rest.starts_with(&pattern.to_lowercase())
        };
        let (part, length) = match PATTERNS.iter().find(matches).filter(|_| !rest.starts_with("SSSS")) {
            Some((pattern, field)) => (*field, pattern.len()),
            None if letter == '"'
                && let Some((text, _)) = rest[1..].split_once('"') =>
            {
                (text, text.len() + 2)
            }
            None if " -/:.,_".contains(letter) => (&rest[..1], 1),
            None => {
                let help = format!(
                    "format a time with these patterns, or with those of strftime: {}",
                    PATTERNS.map(|(pattern, _)| pattern).join(" ")
                );
                return Err(refused(&format!("`{rest}` in a format of `to_char`"), None, &help));
            }
        };
        format += part;
        rest = &rest[length..];
    }
    Ok(format)
}

/// In PostgreSQL, null is greater than any value.
pub(super) fn order_nulls(term: &mut OrderByExpr, dialect: &Dialect) {
    if dialect.sql() == SqlDialect::Postgres && term.options.asc == Some(false) {
        term.options.nulls_first.get_or_insert(true);
    }
}

/// The name of a column without an alias.
pub(super) fn column_name(tree: &Expr) -> String {
    match bare(tree) {
        Expr::Function(call) => name_of(call),
        Expr::Cast { expr, .. } => column_name(expr),
        Expr::Identifier(name) => name.value.clone(),
        Expr::CompoundIdentifier(path) => path[path.len() - 1].value.clone(),
        Expr::Case { .. } => "case".to_owned(),
        Expr::Extract { .. } => "extract".to_owned(),
        _ => "?column?".to_owned(),
    }
}

/// `LATERAL unnest(list)` as `UNNEST(list)`, which means the same.
pub(super) fn without_lateral(table: &mut TableFactor) {
    if let TableFactor::Function { name, args, alias, with_ordinality, .. } = table
        && name.to_string().eq_ignore_ascii_case("unnest")
        && let [ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(list))] = &args[..]
    {
        *table = TableFactor::UNNEST {
            alias: alias.take(),
            array_exprs: vec![list.clone()],
            with_offset: false,
            with_offset_alias: None,
            with_ordinality: *with_ordinality,
        };
    }
}
