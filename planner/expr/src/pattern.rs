//! Validates constant regex patterns at planning time.

use datafusion_expr::{Expr as Logical, Operator};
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

/// Rejects a constant that is not a valid pattern.
pub(crate) fn check(node: &Logical, sql: &str) -> Result<(), ExprError> {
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
