//! Rewrites DuckDB's forms of a sample into those that the parser knows.
//!
//! ```text
//! before: FROM t TABLESAMPLE 10% (bernoulli, 7)
//! after:  FROM t TABLESAMPLE (10 PERCENT) REPEATABLE (7)
//!
//! before: FROM t USING SAMPLE reservoir(5 ROWS)
//! after:  FROM t QUALIFY __sample(5, false, 0)
//! ```

use datafusion_sql::sqlparser::keywords::Keyword;
use datafusion_sql::sqlparser::tokenizer::{Token, TokenWithSpan};

use crate::parse::is_keyword;

/// The name of the call that has the size of a `USING SAMPLE`, whether that is a percentage, and the seed.
pub const SAMPLE: &str = "__sample";

struct Sample<'t> {
    size: &'t Token,
    is_percentage: bool,
    seed: Option<&'t Token>,
    /// The number of its tokens.
    length: usize,
}

/// All methods sample single rows here, so they are skipped.
fn read(tokens: &[TokenWithSpan]) -> Option<Sample<'_>> {
    let (mut numbers, mut is_percentage, mut depth, mut length) = (Vec::new(), false, 0, 0);
    for next in tokens {
        match &next.token {
            Token::Number(..) => numbers.push(&next.token),
            Token::LParen => depth += 1,
            Token::RParen if depth > 0 => depth -= 1,
            Token::Comma if depth > 0 => {}
            other => match other.to_string().to_lowercase().as_str() {
                "%" | "percent" => is_percentage = true,
                "rows" | "reservoir" | "bernoulli" | "system" | "repeatable" => {}
                _ => break,
            },
        }
        length += 1;
    }
    let size = numbers.first().filter(|_| depth == 0 && numbers.len() <= 2)?;
    Some(Sample { size, is_percentage, seed: numbers.get(1).copied(), length })
}

pub(super) fn standard(mut tokens: Vec<TokenWithSpan>) -> Vec<TokenWithSpan> {
    use Token::{Comma, LParen, RParen};
    for at in (0..tokens.len()).rev() {
        let is = |at: usize, keyword| tokens.get(at).is_some_and(|token| is_keyword(token, &[keyword]));
        let is_of_query = is(at, Keyword::USING) && is(at + 1, Keyword::SAMPLE);
        let start = at + 1 + usize::from(is_of_query);
        if !is_of_query && !is(at, Keyword::TABLESAMPLE) {
            continue;
        }
        let Some(sample) = read(&tokens[start..]) else { continue };
        let word = Token::make_keyword;
        let size = sample.size.clone();
        let seed = sample.seed.cloned().unwrap_or(Token::Number("0".to_owned(), false));
        let new = if is_of_query {
            let flag = word(if sample.is_percentage { "true" } else { "false" });
            [word("QUALIFY"), word(SAMPLE), LParen, size, Comma, flag, Comma, seed, RParen]
        } else {
            let unit = word(if sample.is_percentage { "PERCENT" } else { "ROWS" });
            [word("TABLESAMPLE"), LParen, size, unit, RParen, word("REPEATABLE"), LParen, seed, RParen]
        };
        let (end, span) = (start + sample.length, tokens[at].span);
        tokens.splice(at..end, new.map(|token| TokenWithSpan::new(token, span)));
    }
    tokens
}
