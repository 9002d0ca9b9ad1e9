//! From text to syntax tree, within limits: hostile text gives an error, never a stack overflow.

use std::panic::{AssertUnwindSafe, catch_unwind};

use arrow_schema::Schema;
use datafusion_sql::parser::{DFParserBuilder, Statement};
use datafusion_sql::sqlparser::ast;
use datafusion_sql::sqlparser::dialect::GenericDialect;
use datafusion_sql::sqlparser::keywords::Keyword;
use datafusion_sql::sqlparser::parser::{Parser, ParserError};
use datafusion_sql::sqlparser::tokenizer::{Token, TokenWithSpan, Tokenizer};

use crate::codes;
use crate::dotted_calls::resolved;
use crate::error::ExprError;
use crate::grammar::Grammar;

/// Maximum text length in bytes.
const MAX_TEXT: usize = 64 * 1024;
/// Maximum operators in one text: a chain such as `a + b + c` nests as deeply as it is long.
const MAX_OPERATORS: usize = 256;
/// Maximum parenthesis depth; each costs the parser several levels.
const MAX_PARENTHESES: usize = 48;
/// Maximum number of alternative parses. `CAST(` or `position(` may start a special form or a function call,
/// and after an error further in, the parser backtracks through every combination.
const MAX_WAYS: u64 = 1024;
/// Maximum name length, since unknown names are compared with all known ones for a suggestion.
const MAX_NAME: usize = 128;
/// The same in quotes. The header of a survey has whole questions.
const MAX_QUOTED_NAME: usize = 1024;
/// The parser's recursion limit.
const PARSER_LEVELS: usize = 110;
/// Stack for planning, which recurses over the syntax tree with large frames.
const PLANNING_STACK: usize = 64 * 1024 * 1024;
const PLANNING_THREAD: &str = "expr-planning";

/// Runs planning on a stack that holds the deepest tree that the limits allow, and turns a panic inside a library into
/// an error.
pub fn planning<T: Send>(plan: impl FnOnce() -> Result<T, ExprError> + Send) -> Result<T, ExprError> {
    let guarded = || {
        catch_unwind(AssertUnwindSafe(plan)).unwrap_or_else(|_| {
            Err(ExprError::new(codes::INTERNAL, "the SQL planner crashed on the expression")
                .help("rephrase it"))
        })
    };
    if std::thread::current().name() == Some(PLANNING_THREAD) {
        return guarded();
    }
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new()
            .name(PLANNING_THREAD.to_owned())
            .stack_size(PLANNING_STACK)
            .spawn_scoped(scope, guarded);
        match thread {
            Ok(thread) => thread.join().expect("a panic was caught inside"),
            Err(error) => {
                let why = format!("the thread that plans expressions cannot be started: {error}");
                let help = format!(
                    "it needs {} MiB of address space: raise `ulimit -v`, `ulimit -d` or `ulimit -u`",
                    PLANNING_STACK >> 20
                );
                Err(ExprError::new(codes::THREADS_SHORT, why).help(help))
            }
        }
    })
}

/// Parses one expression and nothing after it.
pub fn expression(sql: &str) -> Result<ast::Expr, ExprError> {
    let tokens = tokens(sql)?;
    if let Some(at) = tokens.iter().find(|t| is_keyword(t, &[Keyword::SELECT, Keyword::WITH])) {
        return Err(ExprError::new(
            codes::SUBQUERY,
            "an expression works on one row and cannot contain a query",
        )
        .at(offset(sql, at))
        .help(crate::hints::advice(sql).unwrap_or_else(|| "use a lookup for other tables".to_owned())));
    }
    let built =
        DFParserBuilder::new(tokens).with_dialect(&Grammar).with_recursion_limit(PARSER_LEVELS).build();
    let parsed = built.and_then(|mut parser| parser.parse_into_expr());
    let parsed = parsed.map_err(|e| ExprError::planning(&e, sql, &Schema::empty()))?;
    match parsed.alias {
        Some(alias) => Err(ExprError::new(
            codes::SYNTAX,
            format!("`AS {}` is not allowed in an expression", alias.value),
        )
        .at(offset_of_word(sql, &alias.value))
        .help("the column name goes before the expression")),
        None => Ok(resolved(parsed.expr)),
    }
}

/// The column `c` of an expression `coalesce(c, …)` or `ifnull(c, …)`.
///
/// ```
/// use conveyor_sql::parse::defaulted_column;
/// assert_eq!(defaulted_column("COALESCE(\"a b\", 1)").as_deref(), Some("a b"));
/// assert_eq!(defaulted_column("coalesce(a, 0) + coalesce(b, 0)"), None);
/// ```
pub fn defaulted_column(sql: &str) -> Option<String> {
    let ast::Expr::Function(call) = expression(sql).ok()? else { return None };
    let ast::FunctionArguments::List(list) = call.args else { return None };
    let name = call.name.to_string().to_lowercase();
    match list.args.into_iter().next()? {
        ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(ast::Expr::Identifier(column))) => {
            ["coalesce", "ifnull", "nvl"].contains(&name.as_str()).then_some(column.value)
        }
        _ => None,
    }
}

/// Parses one SELECT (or another query) and nothing after it.
pub fn select(sql: &str) -> Result<Box<ast::Query>, ExprError> {
    let built =
        DFParserBuilder::new(tokens(sql)?).with_dialect(&Grammar).with_recursion_limit(PARSER_LEVELS).build();
    let parsed = built.and_then(|mut parser| parser.parse_statements());
    let mut parsed = parsed.map_err(|e| ExprError::planning(&e, sql, &Schema::empty()))?;
    let not_one = || {
        ExprError::new(codes::NOT_A_SELECT, "this must be exactly one SELECT")
            .help("write SELECT … FROM input WHERE …")
    };
    match (parsed.pop_front(), parsed.is_empty()) {
        (Some(Statement::Statement(statement)), true) => match *statement {
            ast::Statement::Query(query) => Ok(resolved(query)),
            _ => Err(not_one()),
        },
        _ => Err(not_one()),
    }
}

/// Parses one term of ORDER BY and nothing after it.
pub fn order_term(sql: &str) -> Result<ast::OrderByExpr, ExprError> {
    let mut parser = parser(tokens(sql)?);
    let term = parser.parse_order_by_expr().and_then(|term| parser.expect_token(&Token::EOF).map(|_| term));
    term.map(|term| ast::OrderByExpr { expr: resolved(term.expr), ..term }).map_err(|e| syntax(e, sql))
}

/// Parses an expression that is not in the user's text, so its parts have no places.
pub(crate) fn generated(sql: &str) -> Result<ast::Expr, ExprError> {
    let tokens = tokens(sql)?.into_iter().map(|token| TokenWithSpan::wrap(token.token));
    parser(tokens.collect()).parse_expr().map_err(|e| syntax(e, sql))
}

pub(crate) fn parser(tokens: Vec<TokenWithSpan>) -> Parser<'static> {
    Parser::new(&Grammar).with_recursion_limit(PARSER_LEVELS).with_tokens_with_locations(tokens)
}

pub(crate) fn syntax(error: ParserError, sql: &str) -> ExprError {
    ExprError::planning(
        &datafusion_common::DataFusionError::SQL(Box::new(error), None),
        sql,
        &Schema::empty(),
    )
}

fn tokens(sql: &str) -> Result<Vec<TokenWithSpan>, ExprError> {
    tokens_within(sql, MAX_OPERATORS)
}

/// Splits the text into tokens and checks the limits. That of operators applies to each statement.
pub(crate) fn tokens_within(sql: &str, max_operators: usize) -> Result<Vec<TokenWithSpan>, ExprError> {
    if sql.len() > MAX_TEXT {
        return Err(ExprError::new(
            codes::TOO_LONG,
            format!("the text is {} bytes long, more than {MAX_TEXT}", sql.len()),
        )
        .help("use a lookup table instead of long lists"));
    }
    let tokens = tokenize(sql)?;
    let (mut operators, mut open) = (0usize, 0usize);
    let mut opened: Vec<u64> = Vec::new();
    let mut before = 1;
    for token in &tokens {
        if let Some((sign, word)) = foreign(&token.token) {
            return Err(ExprError::new(codes::SYNTAX, format!("`{sign}` is not an SQL operator"))
                .at(offset(sql, token))
                .help(format!("write {word}")));
        }
        match &token.token {
            Token::LParen | Token::LBracket => opened.push(before),
            Token::RParen | Token::RBracket => drop(opened.pop()),
            Token::Word(word) if is_too_long(&word.value, word.quote_style) => {
                let why = format!("a name is longer than {MAX_NAME} bytes, or {MAX_QUOTED_NAME} in quotes");
                return Err(ExprError::new(codes::TOO_LONG, why).at(offset(sql, token)));
            }
            _ => {}
        }
        if opened.iter().fold(1, |all: u64, ways| all.saturating_mul(*ways)) > MAX_WAYS {
            return Err(ExprError::new(
                codes::TOO_DEEP,
                format!("calls such as CAST(…) are nested too deeply: there are more than {MAX_WAYS} ways to parse them"),
            )
            .at(offset(sql, token))
            .help("split the expression over several columns"));
        }
        if !matches!(token.token, Token::Whitespace(_)) {
            before = ways(token);
        }
        match &token.token {
            Token::SemiColon => operators = 0,
            Token::LParen => open += 1,
            Token::RParen => open = open.saturating_sub(1),
            _ if is_operator(token) => operators += 1,
            _ => {}
        }
        if operators > max_operators {
            let why = format!("more than {max_operators} operators");
            return Err(ExprError::new(codes::TOO_MANY_OPERATORS, why)
                .at(offset(sql, token))
                .help("use IN (…) for many alternatives, or split the step"));
        }
        if open > MAX_PARENTHESES {
            let why = format!("more than {MAX_PARENTHESES} parentheses are open");
            return Err(ExprError::new(codes::TOO_DEEP, why)
                .at(offset(sql, token))
                .help("split the expression over several columns"));
        }
    }
    if tokens.iter().all(|t| matches!(t.token, Token::Whitespace(_) | Token::EOF)) {
        return Err(ExprError::new(codes::SYNTAX, "the expression is empty"));
    }
    Ok(with_whole_filters(tokens))
}

fn is_too_long(name: &str, quote: Option<char>) -> bool {
    name.len() > quote.map_or(MAX_NAME, |_| MAX_QUOTED_NAME)
}

/// Adds `WHERE` to `count(*) FILTER (x > 1)`. The parser has no hook for the clauses of a call.
fn with_whole_filters(mut tokens: Vec<TokenWithSpan>) -> Vec<TokenWithSpan> {
    let places =
        Vec::from_iter((0..tokens.len()).filter(|at| !matches!(tokens[*at].token, Token::Whitespace(_))));
    for near in places.windows(4).rev() {
        let [call, filter, opening, first] = [0, 1, 2, 3].map(|at| &tokens[near[at]]);
        if call.token == Token::RParen
            && is_keyword(filter, &[Keyword::FILTER])
            && opening.token == Token::LParen
            && !is_keyword(first, &[Keyword::WHERE])
        {
            let keyword = TokenWithSpan::new(Token::make_keyword("WHERE"), first.span);
            tokens.insert(near[3], keyword);
        }
    }
    tokens
}

/// An operator of other languages, and its word in SQL.
fn foreign(token: &Token) -> Option<(&'static str, &'static str)> {
    match token {
        Token::Overlap => Some(("&&", "AND")),
        Token::ExclamationMark => Some(("!", "NOT")),
        _ => None,
    }
}

/// How many ways the parser tries to read a word before a parenthesis.
fn ways(token: &TokenWithSpan) -> u64 {
    use Keyword::{
        ARRAY, CAST, CEIL, CONVERT, EXTRACT, FLOOR, INTERVAL, NOT, OVERLAY, POSITION, SAFE_CAST, SUBSTR,
        SUBSTRING, TRIM, TRY_CAST, TRY_CONVERT,
    };
    match &token.token {
        Token::Word(_) if is_keyword(token, &[POSITION]) => 3,
        Token::Word(_)
            if is_keyword(
                token,
                &[
                    ARRAY,
                    CAST,
                    CEIL,
                    CONVERT,
                    EXTRACT,
                    FLOOR,
                    INTERVAL,
                    NOT,
                    OVERLAY,
                    SAFE_CAST,
                    SUBSTR,
                    SUBSTRING,
                    TRIM,
                    TRY_CAST,
                    TRY_CONVERT,
                ],
            ) =>
        {
            2
        }
        _ => 1,
    }
}

pub(crate) fn is_keyword(token: &TokenWithSpan, keywords: &[Keyword]) -> bool {
    matches!(&token.token, Token::Word(w) if w.quote_style.is_none() && keywords.contains(&w.keyword))
}

/// Whether a token can add a level to the tree without a parenthesis.
fn is_operator(token: &TokenWithSpan) -> bool {
    use Keyword::{
        AND, AT, BETWEEN, CASE, COLLATE, DIV, ILIKE, IN, IS, LIKE, NOT, OR, OVERLAPS, RLIKE, SIMILAR, XOR,
    };
    match &token.token {
        Token::Word(_) => is_keyword(
            token,
            &[
                AND, AT, BETWEEN, CASE, COLLATE, DIV, ILIKE, IN, IS, LIKE, NOT, OR, OVERLAPS, RLIKE, SIMILAR,
                XOR,
            ],
        ),
        Token::EOF
        | Token::Number(..)
        | Token::Char(_)
        | Token::SingleQuotedString(_)
        | Token::DoubleQuotedString(_)
        | Token::Whitespace(_)
        | Token::Comma
        | Token::SemiColon => false,
        _ => true,
    }
}

/// Where a token starts in the text.
pub fn offset(sql: &str, token: &TokenWithSpan) -> Option<usize> {
    offset_of(sql, token.span.start.line, token.span.start.column)
}

/// Byte offset of a line and a column in characters, both from 1.
pub fn offset_of(sql: &str, line: u64, column: u64) -> Option<usize> {
    let start = match line {
        0 => return None,
        1 => 0,
        n => sql.match_indices('\n').nth(usize::try_from(n).ok()? - 2)?.0 + 1,
    };
    let skip = usize::try_from(column).ok()?.checked_sub(1)?;
    Some(sql[start..].char_indices().nth(skip).map_or(sql.len(), |(at, _)| start + at))
}

/// Byte offset of the first token that is this name, in any case.
pub fn offset_of_word(sql: &str, name: &str) -> Option<usize> {
    let tokens = Tokenizer::new(&GenericDialect {}, sql).tokenize_with_location().ok()?;
    let is_name = |exact: bool| {
        move |t: &&TokenWithSpan| match &t.token {
            Token::Word(w) if exact => w.value == name,
            Token::Word(w) => w.value.eq_ignore_ascii_case(name),
            _ => false,
        }
    };
    let found = tokens.iter().find(is_name(true)).or_else(|| tokens.iter().find(is_name(false)));
    offset(sql, found?)
}

/// The name that begins at this offset, without its quotes.
pub(crate) fn word_at(sql: &str, offset: usize) -> Option<String> {
    let tokens = Tokenizer::new(&GenericDialect {}, sql.get(offset..)?).tokenize().ok()?;
    match tokens.into_iter().next()? {
        Token::Word(word) => Some(word.value),
        _ => None,
    }
}

/// Whether a name appears in double quotes, as strings do in other languages.
pub(crate) fn is_quoted(sql: &str, name: &str) -> bool {
    sql.contains(&format!("\"{name}\""))
}

fn tokenize(sql: &str) -> Result<Vec<TokenWithSpan>, ExprError> {
    let mut tokens = Tokenizer::new(&Grammar, sql).tokenize_with_location().map_err(|e| {
        let help = crate::hints::advice(sql);
        ExprError { help, ..ExprError::new(codes::SYNTAX, e.message) }.at(offset_of(
            sql,
            e.location.line,
            e.location.column,
        ))
    })?;
    for token in &mut tokens {
        if let Token::Number(digits, _) = &mut token.token {
            digits.retain(|sign| sign != '_');
        }
    }
    refuse_positional_join(&tokens, sql)?;
    Ok(tokens)
}

/// The parser would take the word for an alias, and join all rows with all others.
fn refuse_positional_join(tokens: &[TokenWithSpan], sql: &str) -> Result<(), ExprError> {
    let words = Vec::from_iter(tokens.iter().filter(|one| !matches!(one.token, Token::Whitespace(_))));
    let found = words.windows(3).find(|three| {
        is_keyword(three[2], &[Keyword::JOIN])
            && three[1].to_string().eq_ignore_ascii_case("positional")
            && !is_keyword(three[0], &[Keyword::FROM, Keyword::JOIN, Keyword::AS])
            && !matches!(three[0].token, Token::Period | Token::Comma | Token::Eq)
    });
    found.map_or(Ok(()), |three| {
        Err(ExprError::new(codes::SYNTAX, "POSITIONAL JOIN is not supported")
            .at(offset(sql, three[1]))
            .help("give each table a column `row_number() OVER ()`, and join on that"))
    })
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;
    use std::time::Duration;

    use super::*;

    /// Found by fuzzing: the parser backtracks exponentially through nested special forms.
    #[test]
    fn words_with_several_forms_do_not_multiply_for_ever() {
        let begins =
            ["position(", "substr(s, 1, ", "ARRAY[", "CAST(", "not (", "ceil( ", "extract(year from "];
        for begin in begins {
            for times in [15, 19, 45] {
                let sql = format!("{}a", begin.repeat(times));
                let (send, receive) = channel();
                std::thread::spawn(move || drop(send.send(expression(&sql).map(drop))));
                let answer = receive.recv_timeout(Duration::from_secs(20)).expect("an answer in time");
                let error = answer.expect_err("nothing is closed");
                assert_eq!(error.code, "too-deep", "{begin}: {error:?}");
            }
        }
        let usual = "CAST(substr(trim(CAST(ceil(abs(CAST(a AS DOUBLE))) AS VARCHAR)), 1, 2) AS BIGINT)";
        assert!(expression(usual).is_ok());
        assert!(
            expression(&format!("[{}]", ["CAST(a AS INT)"; 100].join(", "))).is_ok(),
            "beside each other"
        );
    }

    #[test]
    fn lambdas_with_an_index_do_not_multiply_for_ever() {
        let nested =
            |depth| format!("{}l{}", "list_filter(".repeat(depth), ", (x, i) -> x > i)".repeat(depth));
        assert!(planning(|| expression(&nested(2))).is_ok());
        assert_eq!(planning(|| expression(&nested(30))).expect_err("it is too large").code, "syntax");
    }

    #[test]
    fn endless_names_are_refused() {
        let error = expression(&format!("{}(a)", "f".repeat(1000))).expect_err("no such function");
        assert_eq!(error.code, "too-long");
    }
}
