//! Lists of `column = expression`, as after `UPDATE … SET`.

use datafusion_sql::sqlparser::dialect::GenericDialect;
use datafusion_sql::sqlparser::tokenizer::{Token, Tokenizer};

use crate::error::ExprError;
use crate::{codes, parse};

/// Each column with the text of its expression.
///
/// # Errors
/// One of syntax.
pub fn assignments(sql: &str) -> Result<Vec<(String, String)>, ExprError> {
    let wrong = |why: &str| {
        ExprError::new(codes::SYNTAX, why).help("write `column = expression`, with commas between several")
    };
    let mut tokens =
        Tokenizer::new(&GenericDialect {}, sql).tokenize_with_location().map_err(|e| wrong(&e.message))?;
    tokens.retain(|token| !matches!(token.token, Token::Whitespace(_)));
    let mut depth = 0;
    let parts = tokens.split(|token| {
        depth += i32::from(matches!(token.token, Token::LParen | Token::LBracket | Token::LBrace));
        depth -= i32::from(matches!(token.token, Token::RParen | Token::RBracket | Token::RBrace));
        depth == 0 && token.token == Token::Comma
    });
    let assignment = |part: &[_]| match part {
        [name, sign, first, ..]
            if let (Some(start), Some(last)) = (parse::offset(sql, first), part.last())
                && let (Token::Word(name), Token::Eq) = (&name.token, &sign.token) =>
        {
            let text = &sql
                [start..parse::offset_of(sql, last.span.end.line, last.span.end.column).unwrap_or(sql.len())];
            parse::planning(|| parse::expression(text).map(drop))?;
            Ok((name.value.clone(), text.to_owned()))
        }
        [_, dot, ..] if dot.token == Token::Period => Err(wrong("a member cannot be assigned")
            .help("assign the whole field, as in `o = named_struct('x', 4, 'y', o.y)`")),
        _ => Err(wrong("this is not an assignment")),
    };
    parts.map(assignment).collect()
}

/// Whether two expressions differ only in spacing, comments and the case of unquoted words.
pub fn is_same_expression(a: &str, b: &str) -> bool {
    let words = |sql| {
        let tokens = Tokenizer::new(&GenericDialect {}, sql).tokenize().unwrap_or_default();
        tokens.into_iter().filter_map(|token| match token {
            Token::Whitespace(_) => None,
            Token::Word(word) if word.quote_style.is_none() => Some(word.value.to_lowercase()),
            other => Some(other.to_string()),
        })
    };
    words(a).eq(words(b))
}

#[cfg(test)]
mod tests {
    use super::assignments;

    #[test]
    fn only_outer_commas_separate() {
        let found = assignments("\"ä, b\" = replace(x, ',', 'é'),\n c=[1, 2] -- why").unwrap();
        assert_eq!(found, [("ä, b".into(), "replace(x, ',', 'é')".into()), ("c".into(), "[1, 2]".into())]);
        for wrong in ["", "a", "a =", "a = 1,", "a.b = 1", "a = (1", "a = 1 WHERE b"] {
            assert!(assignments(wrong).is_err(), "{wrong}");
        }
    }
}
