//! Answers the planner's questions about stored SQL that need no types.

use datafusion_sql::sqlparser::dialect::GenericDialect;
use datafusion_sql::sqlparser::tokenizer::{Token, Tokenizer};

use crate::ast::{BinaryOperator as Operator, Expr};
use crate::tree::{any, enclosed, normalized, split, text};
use crate::walk::change_each;
use crate::{grammar, parse};

/// The depth of parentheses that processes before format level 6 accept.
const RELEASED_PARENTHESES: i32 = 20;

fn tokens(sql: &str) -> Vec<Token> {
    let mut tokens = Tokenizer::new(&GenericDialect {}, sql).tokenize().unwrap_or_default();
    tokens.retain(|token| !matches!(token, Token::Whitespace(_)));
    tokens
}

/// The words before a parenthesis in an expression or a query, in lower case. They include the names of all called functions.
pub fn called_functions(sql: &str) -> Vec<String> {
    let name = |pair: &[Token]| match pair {
        [Token::Word(word), Token::LParen] => Some(word.value.to_lowercase()),
        _ => None,
    };
    tokens(sql).windows(2).filter_map(name).collect()
}

/// The operands of a condition's outermost `AND`s, in a form for comparison. Text that cannot be parsed is one operand.
///
/// ```
/// use conveyor_sql::analysis::conjuncts;
/// assert_eq!(conjuncts("(a > 1 and (\"s\" = 'x AND y'))"), conjuncts("a > 1 AND s = 'x AND y'"));
/// assert_eq!(conjuncts("a BETWEEN 1 AND 2 AND (b OR c AND d)").len(), 2);
/// assert_ne!(conjuncts("(a + b) * c > 1"), conjuncts("a + b * c > 1"));
/// ```
pub fn conjuncts(sql: &str) -> Vec<String> {
    let parts = || {
        let parts = split(&parse::expression(sql)?, &Operator::And);
        Ok(Vec::from_iter(parts.iter().map(|part| parenthesized(&normalized(part)))))
    };
    parse::planning(parts).unwrap_or_else(|_| vec![sql.to_owned()])
}

/// The text of a tree without parentheses, with a pair around each operator.
fn parenthesized(tree: &Expr) -> String {
    let mut tree = tree.clone();
    change_each(&mut tree, |node| *node = enclosed(node));
    text(&tree)
}

/// Whether SQL has a form that processes before format level 6 cannot parse, such as a lambda, or that they group differently.
pub fn has_new_form(sql: &str) -> bool {
    let tokens = tokens(sql);
    let mut depths = tokens.iter().scan(0, |depth, token| {
        *depth += i32::from(*token == Token::LParen) - i32::from(*token == Token::RParen);
        Some(*depth)
    });
    let regroups = || match parse::expression(sql) {
        Ok(tree) => Ok(any(&tree, concatenates_last)),
        Err(_) => Ok(any(&parse::select(sql)?, concatenates_last)),
    };
    grammar::has_new_form(&tokens)
        || depths.any(|depth| depth > RELEASED_PARENTHESES)
        || tokens.contains(&Token::StringConcat) && parse::planning(regroups).unwrap_or(false)
}

/// Whether a node is a `||` that earlier processes would apply before an arithmetic operator next to it.
fn concatenates_last(node: &Expr) -> bool {
    let Expr::BinaryOp { left, op: Operator::StringConcat, right } = node else { return false };
    matches!(**left, Expr::BinaryOp { op: Operator::Plus | Operator::Minus, .. })
        || matches!(&**right, Expr::BinaryOp { op, .. } if !matches!(op, Operator::Arrow | Operator::LongArrow))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forms_that_earlier_processes_misread_are_new() {
        let deep = format!("{}a{}", "(".repeat(21), ")".repeat(21));
        for sql in ["'Q' || n + 1", "n - 1 || 'x'", "SELECT 'x' || n * 2 FROM input", &deep] {
            assert!(has_new_form(sql), "{sql}");
        }
        for sql in ["'Q' || (n + 1)", "a || b || c", "n * 2 || 'x'", "'a || b + 1'", &deep[1..deep.len() - 1]]
        {
            assert!(!has_new_form(sql), "{sql}");
        }
    }

    #[test]
    fn a_name_in_a_literal_is_no_call() {
        assert_eq!(called_functions("To_Json (a) || 'lower(b)' || upper_case"), ["to_json"]);
    }
}
