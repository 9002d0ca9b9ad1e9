//! Answers the planner's questions about stored SQL that need no types.

use datafusion_sql::sqlparser::dialect::GenericDialect;
use datafusion_sql::sqlparser::tokenizer::{Token, Tokenizer};

use crate::ast::{BinaryOperator as Operator, Expr};
use crate::parse;
use crate::tree::{enclosed, normalized, split, text};
use crate::walk::change_each;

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_in_a_literal_is_no_call() {
        assert_eq!(called_functions("To_Json (a) || 'lower(b)' || upper_case"), ["to_json"]);
    }
}
