//! Validates constant patterns at planning time, and turns those of `SIMILAR TO` into regular expressions.

use datafusion_common::ScalarValue;
use datafusion_expr::{Expr as Logical, Like, Operator, binary_expr, lit};
use regex::Regex;

use crate::codes;
use crate::error::ExprError;

/// The pattern that a node of an expression matches with.
fn pattern(node: &Logical) -> Option<&Logical> {
    use Operator::{RegexIMatch, RegexMatch, RegexNotIMatch, RegexNotMatch};
    match node {
        Logical::ScalarFunction(call) if call.func.name().starts_with("regexp_") => call.args.get(1),
        Logical::BinaryExpr(binary)
            if matches!(binary.op, RegexMatch | RegexIMatch | RegexNotMatch | RegexNotIMatch) =>
        {
            Some(&binary.right)
        }
        _ => None,
    }
}

/// DataFusion takes the pattern of `SIMILAR TO` for a regular expression that may match anywhere. `None` if it is no constant.
pub(crate) fn similar_to(like: &Like) -> Option<Logical> {
    let Logical::Literal(value, _) = &*like.pattern else { return None };
    let Some(text) = value.try_as_str().flatten() else { return Some(lit(ScalarValue::Boolean(None))) };
    let (mut regex, mut letters, mut in_brackets) = (String::new(), text.chars(), false);
    while let Some(letter) = letters.next() {
        match letter {
            _ if letter == like.escape_char.unwrap_or('\\') => match letters.next() {
                Some(class) if class.is_ascii_alphanumeric() => regex.extend(['\\', class]),
                other => regex.push_str(&regex::escape(&String::from_iter(other))),
            },
            '%' if !in_brackets => regex.push_str(".*"),
            '_' if !in_brackets => regex.push('.'),
            '.' | '^' | '$' if !in_brackets => regex.extend(['\\', letter]),
            '\\' | '&' | '~' => regex.extend(['\\', letter]),
            _ => {
                in_brackets = letter == '[' || in_brackets && (letter != ']' || regex.ends_with(':'));
                regex.push(letter);
            }
        }
    }
    let operator = if like.negated { Operator::RegexNotMatch } else { Operator::RegexMatch };
    Some(binary_expr((*like.expr).clone(), operator, lit(format!("(?s)^(?:{regex})$"))))
}

/// Rejects a constant that is not a valid pattern.
pub(crate) fn check(node: &Logical, sql: &str) -> Result<(), ExprError> {
    if let Logical::SimilarTo(like) = node {
        let variable = || {
            ExprError::new(codes::INVALID_PATTERN, "the pattern of SIMILAR TO must be a constant")
                .help("use LIKE, or `~` with a regular expression")
        };
        return check(&similar_to(like).ok_or_else(variable)?, sql);
    }
    let Some(Logical::Literal(value, _)) = pattern(node) else { return Ok(()) };
    let Some(text) = value.try_as_str().flatten() else { return Ok(()) };
    let Err(error) = Regex::new(text) else { return Ok(()) };
    // With the flag `x` a pattern may hold comments.
    if Regex::new(&format!("(?x){text}")).is_ok() {
        return Ok(());
    }
    let why = error.to_string();
    let why = why.lines().last().unwrap_or_default().trim_start_matches("error: ");
    Err(ExprError::new(codes::INVALID_PATTERN, format!("'{text}' is not a valid regular expression: {why}"))
        .at(sql.find(&format!("'{}'", text.replace('\'', "''"))))
        .help("escape special characters with a backslash: `\\(`"))
}
