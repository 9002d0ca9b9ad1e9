//! The parameters of a script: `$day`, `${params.day}` or `getvariable('day')`. Inside a path, only the second form counts.

use std::ops::Range;
use std::sync::LazyLock;

use conveyor_expr::ExprError;
use conveyor_model::advice::literal;
use conveyor_query::Outline;
use regex::Regex;

use crate::codes;
use crate::sql_tokens::{Token, inside};

pub(super) struct Reference<'t> {
    pub(super) name: &'t str,
    bytes: Range<usize>,
    is_in_string: bool,
}

pub(super) fn all(text: &str) -> Vec<Reference<'_>> {
    static PATTERN: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r"(?-u)\$\{params\.(\w+)\}|\B\$([a-zA-Z_]\w*)|\b(?i:getvariable)\(\s*'(\w+)'\s*\)")
            .expect("a pattern that is written here")
    });
    if !text.contains('$') && !text.to_ascii_lowercase().contains("getvariable") {
        return Vec::new();
    }
    PATTERN
        .captures_iter(text)
        .filter_map(|found| {
            let ((whole, [name]), bytes) = (found.extract(), found.get_match().range());
            match inside(&text[..bytes.start]) {
                // `$tag$` starts a string.
                None if !text[bytes.end..].starts_with('$') && !text[..bytes.start].ends_with('$') => {
                    Some(Reference { name, bytes, is_in_string: false })
                }
                Some(Token::String) if whole.starts_with("${") => {
                    Some(Reference { name, bytes, is_in_string: true })
                }
                _ => None,
            }
        })
        .collect()
}

/// The text with a literal for each reference outside its paths. A value is text, unless it is a plain number, `true` or `false`.
pub(crate) fn filled<'v>(text: &str, value_of: impl Fn(&str) -> &'v str) -> String {
    static PLAIN: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r"^(-?(0|[1-9][0-9]{0,17})(\.[0-9]{1,18})?|true|false)$")
            .expect("a pattern that is written here")
    });
    let mut filled = text.to_owned();
    for Reference { name, bytes, .. } in all(text).into_iter().rev().filter(|one| !one.is_in_string) {
        let value = value_of(name);
        let constant = match value.find("${") {
            _ if PLAIN.is_match(value) => value.to_owned(),
            // It must not look like a reference.
            Some(_) => format!("({})", literal(value).replace("${", "$' || '{")),
            None => literal(value),
        };
        // The spaces keep a minus or a quote from joining the next one.
        filled.replace_range(bytes, &format!(" {constant} "));
    }
    filled
}

/// Refuses a reference in a string other than a path.
pub(super) fn check_paths(text: &str, outline: &Outline) -> Result<(), ExprError> {
    let written =
        outline.outputs.iter().filter_map(|output| Some(output.path.as_ref()?.1?..output.statement.end));
    let paths = Vec::from_iter(outline.files.iter().map(|(_, bytes)| bytes.clone()).chain(written));
    let Some(Reference { name, bytes, .. }) =
        all(text).into_iter().find(|one| !paths.iter().any(|path| path.contains(&one.bytes.start)))
    else {
        return Ok(());
    };
    Err(ExprError::new(codes::MISPLACED_PARAM, format!("the parameter `{name}` is inside an SQL string"))
        .at(Some(bytes.start))
        .help(format!("write `${name}` without quotes, and join text with `'a' || ${name}`")))
}
