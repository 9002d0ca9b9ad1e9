//! Functions of DuckDB that are short expressions here.

use conveyor_sql::ast::{Expr as Tree, Function};
use conveyor_sql::tree::{arguments, name_of, template};

use crate::trees::Result;

/// The expression that a call stands for.
pub(super) fn of(call: &Function) -> Result<Option<Tree>> {
    let (name, Some(arguments)) = (name_of(call), arguments(call)) else { return Ok(None) };
    let form = match (name.as_str(), &arguments[..]) {
        ("year" | "quarter" | "month" | "week" | "day" | "hour" | "minute" | "second", [_]) => {
            &format!("CAST(date_part('{name}', $1) AS BIGINT)")
        }
        ("epoch", [_]) => "date_part('epoch', $1)",
        ("dayofweek", [_]) => "date_part('dow', $1)",
        ("dayofyear", [_]) => "date_part('doy', $1)",
        ("date", [_]) => "CAST($1 AS DATE)",
        // `%f` has other digits here.
        ("strftime", [_, format @ Tree::Value(_)])
            if !format.to_string().contains(['f', 'g', 'n', 'c', 'x', 'z', 'Z']) =>
        {
            "to_char($1, $2)"
        }
        ("if", [_, _, _]) => "CASE WHEN $1 THEN $2 ELSE $3 END",
        ("mod", [_, _]) => "$1 % $2",
        ("regexp_matches", [_, _]) => "regexp_like($1, $2)",
        ("date_diff" | "datediff", [unit, _, _])
            if let Some(count) = boundaries(&unit.to_string().to_lowercase()) =>
        {
            &format!("CAST({} - ({}) AS BIGINT)", count.replace("$1", "$3"), count.replace("$1", "$2"))
        }
        _ => return Ok(None),
    };
    template(form, &arguments).map(Some)
}

/// How many boundaries of a unit lie before a time.
fn boundaries(unit: &str) -> Option<&'static str> {
    Some(match unit.trim_matches('\'').trim_end_matches('s') {
        "year" => "date_part('year', $1)",
        "month" => "12 * date_part('year', $1) + date_part('month', $1)",
        "day" => "floor(date_part('epoch', $1) / 86400)",
        "hour" => "floor(date_part('epoch', $1) / 3600)",
        "minute" => "floor(date_part('epoch', $1) / 60)",
        "second" => "floor(date_part('epoch', $1))",
        _ => return None,
    })
}
