//! Parses a script: queries, `CREATE VIEW`, `DROP VIEW`, `DESCRIBE`, `SUMMARIZE`, `SET TimeZone` and `COPY … TO`.

pub mod pivot;
pub mod sample;

use std::ops::Range;

use datafusion_sql::sqlparser::keywords::Keyword;
use datafusion_sql::sqlparser::parser::{IsOptional, Parser, ParserError, ParserOptions};
use datafusion_sql::sqlparser::tokenizer::{Token, TokenWithSpan};

use crate::ast::{Ident, Query};
use crate::codes;
use crate::dotted_calls::resolved;
use crate::error::ExprError;
use crate::parse::{self, is_keyword};

/// Most operators of a statement, which bounds the depth of its tree.
const MAX_OPERATORS: usize = 1500;
const DESCRIBE: [Keyword; 2] = [Keyword::DESCRIBE, Keyword::DESC];
const SUMMARIZE: &str = "SUMMARIZE";

/// A statement of a script.
#[derive(Debug, Clone)]
pub enum Statement {
    /// Names a query, and its columns if there are any. The flag is `IF NOT EXISTS`.
    CreateView(Ident, Vec<Ident>, bool, Box<Query>),
    /// Removes that name.
    DropView(Ident),
    /// A query, and where `COPY` writes it.
    Query(Box<Query>, Option<Target>),
    /// Lists the columns of a query, with their statistics if [`is_summary`] holds.
    Describe(Box<Query>),
    /// Sets the time zone of the whole script.
    SetTimeZone(Ident),
}

impl Statement {
    /// Its query, if it has one.
    pub fn query(&self) -> Option<&Query> {
        match self {
            Self::CreateView(.., query) | Self::Query(query, _) | Self::Describe(query) => Some(query),
            Self::DropView(_) | Self::SetTimeZone(_) => None,
        }
    }
}

/// The file of a `COPY`.
#[derive(Debug, Clone)]
pub struct Target {
    /// Its path.
    pub path: Ident,
    /// Each option with its values.
    pub options: Vec<(Ident, Vec<String>)>,
}

impl Target {
    /// Whether its option or else its extension names CSV or JSON.
    pub fn is_text(&self) -> bool {
        let option = self
            .options
            .iter()
            .find(|(name, _)| name.value.eq_ignore_ascii_case("FORMAT"))
            .and_then(|(_, values)| values.first());
        option
            .unwrap_or(&self.path.value)
            .to_lowercase()
            .rsplit('.')
            .take(2)
            .any(|end| ["csv", "tsv", "json", "ndjson", "jsonl"].contains(&end))
    }
}

/// The statements, each with its bytes in the text. A join with `ASOF` has the flag `global`, and its whole condition in `ON`.
pub fn parse(sql: &str) -> Result<Vec<(Statement, Range<usize>)>, ExprError> {
    let mut tokens = parse::tokens_within(sql, MAX_OPERATORS)?;
    tokens.retain(|token| !matches!(token.token, Token::Whitespace(_)));
    let mut all = Vec::new();
    for tokens in tokens.split(|token| token.token == Token::SemiColon) {
        let Some((first, last)) = tokens.first().zip(tokens.last()) else { continue };
        let (start, end) =
            (parse::offset(sql, first), parse::offset_of(sql, last.span.end.line, last.span.end.column));
        let mut parser = parse::parser(with_select(&pivot::standard(
            pivot::standard_unpivot(sample::standard(in_generic_dialect(tokens))),
            sql,
        )?))
        .with_options(ParserOptions::new().with_trailing_commas(true));
        let found = statement(&mut parser).map_err(|error| {
            let error = parse::syntax(error, sql);
            ExprError {
                offset: error.offset.filter(|at| Some(*at) < end).or(parse::offset(sql, last)),
                // The usual hints are for a single expression.
                help: Some(syntax_help(sql).to_owned()),
                ..error
            }
        })?;
        let refused = || {
            ExprError::new(codes::NOT_A_SELECT, format!("this `{}` statement is not supported", first.token))
                .at(start)
                .help(match first.token.to_string().to_uppercase().as_str() {
                    "ATTACH" => "a script writes only files: use a sink in a manifest, or see docs/python.md#other-databases for SQLite and MySQL",
                    _ => "write SELECT or CREATE VIEW name AS SELECT …; a script writes files with COPY (SELECT …) TO 'path'",
                })
        };
        all.push((found.ok_or_else(refused)?, start.unwrap_or(0)..end.unwrap_or(sql.len())));
    }
    Ok(all)
}

/// Parses the query of a database's view. It is not in the user's text, so its parts have no places.
pub fn view(sql: &str) -> Result<Box<Query>, ExprError> {
    let tokens = parse::tokens_within(sql, MAX_OPERATORS).map_err(|error| error.at(None))?;
    let mut parser =
        parse::parser(tokens.into_iter().map(|token| TokenWithSpan::wrap(token.token)).collect());
    let query = parser.parse_query().and_then(|query| parser.expect_token(&Token::SemiColon).map(|_| query));
    query.map(resolved).map_err(|error| ExprError::new(codes::SYNTAX, error.to_string()))
}

/// Whether the text of a [`Statement::Describe`] asks for statistics.
pub fn is_summary(statement: &str) -> bool {
    statement.get(..SUMMARIZE.len()).is_some_and(|word| word.eq_ignore_ascii_case(SUMMARIZE))
}

/// Rewrites what the parser lacks: both forms of `ASOF JOIN`, `MATERIALIZED`, and `COPY` or `DESCRIBE` of a table.
fn in_generic_dialect(tokens: &[TokenWithSpan]) -> Vec<TokenWithSpan> {
    let (mut all, mut has_match_condition) = (Vec::new(), false);
    let describes =
        is_keyword(&tokens[0], &DESCRIBE) || tokens[0].to_string().eq_ignore_ascii_case(SUMMARIZE);
    for (at, token) in tokens.iter().enumerate() {
        let starts_join = tokens.get(at + 1).is_some_and(|next| {
            is_keyword(
                next,
                &[
                    Keyword::JOIN,
                    Keyword::LEFT,
                    Keyword::INNER,
                    Keyword::RIGHT,
                    Keyword::FULL,
                    Keyword::SEMI,
                    Keyword::ANTI,
                ],
            )
        });
        let (is, word) = (|keyword| is_keyword(token, &[keyword]), Token::make_keyword);
        let replaced = if starts_join && is(Keyword::GLOBAL) || is_materialized(tokens, at) {
            Vec::new()
        } else if starts_join && is(Keyword::ASOF) {
            vec![word("GLOBAL")]
        } else if is(Keyword::TRIM) && tokens.get(at + 1).is_some_and(|next| next.token == Token::Eq) {
            // An option of `read_csv`.
            vec![Token::make_word("trim", Some('"'))]
        } else if is(Keyword::MATCH_CONDITION) {
            has_match_condition = true;
            vec![word("ON")]
        } else if (is(Keyword::ON) || is(Keyword::JOIN))
            && std::mem::take(&mut has_match_condition)
            && is(Keyword::ON)
        {
            vec![word("AND")]
        } else if at == 0 && describes {
            vec![word("DESCRIBE")]
        } else if at == 1 && describes && (is(Keyword::FROM) || !starts_query(token)) {
            let table = (!is(Keyword::FROM) && !is(Keyword::TABLE)).then(|| token.token.clone());
            [word("FROM")].into_iter().chain(table).collect()
        } else if at == 1 && is_keyword(&tokens[0], &[Keyword::COPY]) && token.token != Token::LParen {
            vec![Token::LParen, word("FROM"), token.token.clone(), Token::RParen]
        } else {
            vec![token.token.clone()]
        };
        all.extend(replaced.into_iter().map(|new| TokenWithSpan::new(new, token.span)));
    }
    all
}

/// Whether a token is part of the hint in `name AS [NOT] MATERIALIZED (…)`.
fn is_materialized(tokens: &[TokenWithSpan], at: usize) -> bool {
    let rest = &tokens[at + usize::from(is_keyword(&tokens[at], &[Keyword::NOT]))..];
    tokens[..at].last().is_some_and(|before| is_keyword(before, &[Keyword::AS, Keyword::NOT]))
        && matches!(rest, [hint, next, ..] if is_keyword(hint, &[Keyword::MATERIALIZED]) && next.token == Token::LParen)
}

fn starts_query(first: &TokenWithSpan) -> bool {
    first.token == Token::LParen
        || is_keyword(first, &[Keyword::SELECT, Keyword::WITH, Keyword::FROM, Keyword::VALUES])
}

/// Adds `SELECT *` to each query that starts with FROM and has no SELECT, since the parser would take no clauses there.
fn with_select(tokens: &[TokenWithSpan]) -> Vec<TokenWithSpan> {
    /// The SELECT, FROM or set operator that is nearest within the same parentheses.
    fn nearest<'t>(
        tokens: impl Iterator<Item = &'t TokenWithSpan>,
        opening: &Token,
    ) -> Option<&'t TokenWithSpan> {
        let depths = tokens.scan(0, |depth, token| {
            if matches!(token.token, Token::LParen | Token::RParen) {
                *depth += if token.token == *opening { 1 } else { -1 };
            }
            (*depth >= 0).then_some((*depth, token))
        });
        let words = [
            Keyword::SELECT,
            Keyword::FROM,
            Keyword::WITH,
            Keyword::UNION,
            Keyword::INTERSECT,
            Keyword::EXCEPT,
        ];
        depths
            .filter(|(depth, _)| *depth == 0)
            .map(|(_, token)| token)
            .find(|token| is_keyword(token, &words))
    }
    let mut all = Vec::new();
    for (at, token) in tokens.iter().enumerate() {
        let starts_query = || match tokens[..at].last() {
            Some(last) if last.token == Token::RParen => nearest(tokens[..at].iter().rev(), &Token::RParen)
                .is_some_and(|word| is_keyword(word, &[Keyword::WITH])),
            last => last.is_none_or(|last| {
                last.token == Token::LParen
                    || at == 1 && is_keyword(last, &DESCRIBE)
                    || is_keyword(
                        last,
                        &[Keyword::AS, Keyword::ALL, Keyword::UNION, Keyword::INTERSECT, Keyword::EXCEPT],
                    )
            }),
        };
        if is_keyword(token, &[Keyword::FROM])
            && starts_query()
            && !nearest(tokens[at + 1..].iter(), &Token::LParen)
                .is_some_and(|word| is_keyword(word, &[Keyword::SELECT]))
        {
            all.extend(
                [Token::make_keyword("SELECT"), Token::Mul].map(|new| TokenWithSpan::new(new, token.span)),
            );
        }
        all.push(token.clone());
    }
    all
}

/// `None` for another kind of statement.
fn statement(parser: &mut Parser<'_>) -> Result<Option<Statement>, ParserError> {
    let first = parser.peek_token();
    let found = if parser.parse_keyword(Keyword::CREATE) {
        _ = parser.parse_keywords(&[Keyword::OR, Keyword::REPLACE]);
        _ = parser.parse_one_of_keywords(&[Keyword::TEMP, Keyword::TEMPORARY]);
        if parser.parse_one_of_keywords(&[Keyword::VIEW, Keyword::TABLE]).is_none() {
            return Ok(None);
        }
        let if_absent = parser.parse_keywords(&[Keyword::IF, Keyword::NOT, Keyword::EXISTS]);
        let (name, columns) = (
            parser.parse_identifier()?,
            parser.parse_parenthesized_column_list(IsOptional::Optional, false)?,
        );
        parser.expect_keyword_is(Keyword::AS)?;
        Statement::CreateView(name, columns, if_absent, resolved(parser.parse_query()?))
    } else if [Keyword::VIEW, Keyword::TABLE]
        .into_iter()
        .any(|kind| parser.parse_keywords(&[Keyword::DROP, kind]))
    {
        _ = parser.parse_keywords(&[Keyword::IF, Keyword::EXISTS]);
        Statement::DropView(parser.parse_identifier()?)
    } else if parser.parse_keyword(Keyword::COPY) {
        parser.expect_token(&Token::LParen)?;
        let query = resolved(parser.parse_query()?);
        parser.expect_token(&Token::RParen)?;
        parser.expect_keyword_is(Keyword::TO)?;
        Statement::Query(query, Some(target(parser)?))
    } else if parser.parse_one_of_keywords(&DESCRIBE).is_some() {
        Statement::Describe(resolved(parser.parse_query()?))
    } else if parser.parse_keywords(&[Keyword::SET, Keyword::TIMEZONE])
        || parser.parse_keywords(&[Keyword::SET, Keyword::TIME, Keyword::ZONE])
    {
        _ = parser.consume_token(&Token::Eq) || parser.parse_keyword(Keyword::TO);
        Statement::SetTimeZone(parser.parse_identifier()?)
    } else if starts_query(&first) {
        Statement::Query(resolved(parser.parse_query()?), None)
    } else {
        return Ok(None);
    };
    match parser.peek_token() {
        end if end.token == Token::EOF => Ok(Some(found)),
        more => parser.expected("end of statement", more),
    }
}

fn target(parser: &mut Parser<'_>) -> Result<Target, ParserError> {
    let path = parser.next_token();
    let Token::SingleQuotedString(text) = &path.token else {
        return parser.expected("a path in single quotes", path);
    };
    let mut target = Target { path: Ident::with_span(path.span, text), options: Vec::new() };
    _ = parser.parse_keyword(Keyword::WITH);
    if parser.consume_token(&Token::LParen) {
        loop {
            let name = parser.parse_identifier()?;
            let values = match parser.peek_token().token {
                Token::Comma | Token::RParen => Vec::new(),
                Token::Number(..) => vec![Ident::new(parser.next_token().token.to_string())],
                Token::LParen => parser.parse_parenthesized_column_list(IsOptional::Mandatory, false)?,
                _ => vec![parser.parse_identifier()?],
            };
            target.options.push((name, values.into_iter().map(|value| value.value).collect()));
            if !parser.consume_token(&Token::Comma) {
                break;
            }
        }
        parser.expect_token(&Token::RParen)?;
    }
    Ok(target)
}

/// The end of the path or the call of a table function that starts at this offset.
pub fn end_of_table(sql: &str, start: usize) -> Option<usize> {
    let (rest, mut depth) = (sql.get(start..)?, 0);
    let last = parse::tokens_within(rest, usize::MAX).ok()?.into_iter().find(|next| {
        depth += i32::from(next.token == Token::LParen) - i32::from(next.token == Token::RParen);
        depth == 0 && matches!(next.token, Token::RParen | Token::SingleQuotedString(_))
    })?;
    Some(start + parse::offset_of(rest, last.span.end.line, last.span.end.column)?)
}

fn syntax_help(sql: &str) -> &'static str {
    if let Some(help) = crate::hints::for_flink(sql) {
        return help;
    }
    let has = |wanted: &str| {
        sql.split(|c: char| !c.is_alphanumeric() && c != '_').any(|word| word.eq_ignore_ascii_case(wanted))
    };
    if has("columns") && (has("lambda") || sql.contains("->")) {
        return "COLUMNS takes no lambda: write a regular expression, as in COLUMNS('_id$')";
    }
    if has("lambda") || has("list_reduce") {
        return "only list_transform and list_filter take a lambda; for other functions, use UNNEST";
    }
    if has(SUMMARIZE) {
        return "SUMMARIZE is a whole statement, as in SUMMARIZE 'orders.csv' or SUMMARIZE SELECT …";
    }
    if has("unpivot") {
        return "write UNPIVOT t ON a, b INTO NAME n VALUE v; a keyword as a name needs double quotes";
    }
    "look for a missing comma, parenthesis or semicolon before this; a keyword as a name needs double quotes; EXCLUDE in frames is not supported"
}
