//! Functions with a constant format: `strftime`, `format` and `printf`.

use std::sync::LazyLock;

use conveyor_sql::ast::Expr;
use conveyor_sql::error::refused;
use conveyor_sql::tree::{quoted, template};
use regex::{Captures, Regex};

use super::Result;
use crate::kernels::text::Spec;

/// Translates the fields that have another meaning in chrono.
pub(super) fn strftime(time: &Expr, format: &str) -> Result<Expr> {
    let (mut translated, mut rest) = (String::new(), format.chars());
    while let Some(next) = rest.next() {
        translated.push(next);
        match if next == '%' { rest.next() } else { None } {
            Some('f') => translated += "6f",
            Some('g') => translated += "3f",
            Some('n') => translated += "9f",
            Some('c') => translated += "F %T",
            Some('x') => translated += "F",
            Some('z' | 'Z') => {
                return Err(refused(
                    "a zone in `strftime`",
                    None,
                    "write to_char(t, '%Y-%m-%d %H:%M:%S%:z')",
                ));
            }
            other => translated.extend(other),
        }
    }
    template("to_char($1, $2)", &[time, &quoted(&translated)])
}

/// The concatenation of the format's text and its values.
pub(super) fn format(function: &str, format: &str, values: &[&Expr]) -> Result<Expr> {
    static FIELDS: LazyLock<[Regex; 2]> = LazyLock::new(|| {
        [
            r"\{\{|\}\}|\{(?<index>[0-9]*)(?::(?<spec>[^{}]*))?\}|[{}]",
            r"%%|%(?<left>-)?(?<comma>,)?(?<width>\+?[0-9]*)(?<rest>(?:\.[0-9]+)?[a-zA-Z])|%",
        ]
        .map(|pattern| Regex::new(pattern).expect("a pattern that is written here"))
    });
    let (mut parts, mut end, mut next) = (Vec::new(), 0, 0..);
    for field in FIELDS[usize::from(function == "printf")].captures_iter(format) {
        let whole = field.get_match();
        parts.push(quoted(&format[std::mem::replace(&mut end, whole.end())..whole.start()]));
        if let doubled @ ("{{" | "}}" | "%%") = whole.as_str() {
            parts.push(quoted(&doubled[1..]));
            continue;
        }
        let unusable = |help| {
            refused(&format!("the field `{}` in this call of `{function}`", whole.as_str()), None, help)
        };
        let written = spec(&field);
        let spec = Spec::parse(&written).filter(|_| whole.len() > 1).ok_or_else(|| {
            unusable(
                "write a field such as {}, {:>8} or {:,.2f} in `format`, and %s, %05d or %.2f in `printf`",
            )
        })?;
        let index = field.name("index").and_then(|index| index.as_str().parse().ok()).or_else(|| next.next());
        let value = index
            .and_then(|index: usize| values.get(index))
            .ok_or_else(|| unusable("give a value for each field"))?;
        parts.push(template(
            if spec.is_plain() { "CAST($1 AS VARCHAR)" } else { "format_value($1, $2)" },
            &[value, &quoted(&written)],
        )?);
    }
    parts.push(quoted(&format[end..]));
    template(
        &Vec::from_iter((1..=parts.len()).map(|at| format!("${at}"))).join(" || "),
        &Vec::from_iter(&parts),
    )
}

/// The options of a field, as `format` has them.
fn spec(field: &Captures<'_>) -> String {
    let part = |name| field.name(name).map_or("", |found| found.as_str());
    let align = match (part("left"), part("rest")) {
        ("-", _) => "<",
        (_, rest) if rest.ends_with('s') => ">",
        _ => "",
    };
    [part("spec"), align, part("width"), part("comma"), &part("rest").replace('i', "d")].concat()
}
