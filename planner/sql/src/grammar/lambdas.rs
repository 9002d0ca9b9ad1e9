//! Parses the calls that take a lambda, and list comprehensions. Elsewhere, `x -> y` reads JSON.

use datafusion_sql::sqlparser::ast::{
    Expr, Function, FunctionArg, FunctionArgExpr, FunctionArgumentList, FunctionArguments, Ident,
    LambdaFunction, LambdaFunctionParameter, LambdaSyntax, ObjectName, OneOrManyWithParens,
};
use datafusion_sql::sqlparser::keywords::Keyword;
use datafusion_sql::sqlparser::parser::{Parser, ParserError};
use datafusion_sql::sqlparser::tokenizer::Token;

type Parsed = Result<Expr, ParserError>;

/// The names of each function that takes a lambda. The first one is DataFusion's.
const LAMBDA_NAMES: [&[&str]; 4] = [
    &["array_transform", "list_transform", "array_apply", "list_apply"],
    &["array_filter", "list_filter"],
    &["array_any_match", "list_any_match"],
    &["array_first"],
];

/// The function that a name stands for, if it takes a lambda.
pub(super) fn function(name: &str) -> Option<&'static str> {
    let found = LAMBDA_NAMES.iter().find(|names| names.iter().any(|known| known.eq_ignore_ascii_case(name)));
    found.map(|names| names[0])
}

/// `list_filter(list, lambda x: x > 1)`, or the same with `x -> x > 1`. After a dot, the list is left out.
pub(super) fn call(parser: &mut Parser<'_>, name: &Ident, is_dotted: bool) -> Option<Parsed> {
    let name = Ident::with_span(name.span, function(&name.value)?);
    let mut parse = || {
        parser.advance_token();
        parser.expect_token(&Token::LParen)?;
        let mut arguments = Vec::new();
        if !is_dotted {
            arguments.push(parser.parse_expr()?);
            parser.expect_token(&Token::Comma)?;
        }
        let sign = if parser.parse_keyword(Keyword::LAMBDA) { Token::Colon } else { Token::Arrow };
        let parameter = parser.parse_identifier()?;
        if !parser.consume_token(&sign) {
            return parser.expected_ref(
                "a lambda with one parameter, such as `lambda x: x + 1`",
                parser.peek_token_ref(),
            );
        }
        arguments.push(lambda(parameter, parser.parse_expr()?));
        parser.expect_token(&Token::RParen)?;
        Ok(called(name.clone(), arguments))
    };
    Some(parse())
}

/// `[x * 2 FOR x IN list IF x > 1]`; `None` for another list.
pub(super) fn comprehension(parser: &mut Parser<'_>) -> Option<Parsed> {
    let mut depth = 0;
    for ahead in 0.. {
        match &parser.peek_nth_token_ref(ahead).token {
            Token::LBracket | Token::LParen | Token::LBrace => depth += 1,
            Token::RBracket | Token::RParen | Token::RBrace if depth > 1 => depth -= 1,
            Token::Word(word) if depth == 1 && word.keyword == Keyword::FOR => break,
            Token::RBracket | Token::RParen | Token::RBrace | Token::EOF => return None,
            Token::Comma if depth == 1 => return None,
            _ => {}
        }
    }
    Some(parts_of_comprehension(parser))
}

fn parts_of_comprehension(parser: &mut Parser<'_>) -> Parsed {
    parser.expect_token(&Token::LBracket)?;
    let value = parser.parse_expr()?;
    parser.expect_keyword_is(Keyword::FOR)?;
    let parameter = parser.parse_identifier()?;
    parser.expect_keyword_is(Keyword::IN)?;
    let mut list = parser.parse_expr()?;
    if parser.parse_keyword(Keyword::IF) {
        list =
            called(Ident::new("array_filter"), vec![list, lambda(parameter.clone(), parser.parse_expr()?)]);
    }
    parser.expect_token(&Token::RBracket)?;
    Ok(called(Ident::new("array_transform"), vec![list, lambda(parameter, value)]))
}

fn lambda(name: Ident, body: Expr) -> Expr {
    Expr::Lambda(LambdaFunction {
        params: OneOrManyWithParens::One(LambdaFunctionParameter { name, data_type: None }),
        body: Box::new(body),
        syntax: LambdaSyntax::LambdaKeyword,
    })
}

fn called(name: Ident, arguments: Vec<Expr>) -> Expr {
    let args = arguments.into_iter().map(|one| FunctionArg::Unnamed(FunctionArgExpr::Expr(one))).collect();
    Expr::Function(Function {
        name: ObjectName::from(vec![name]),
        uses_odbc_syntax: false,
        parameters: FunctionArguments::None,
        args: FunctionArguments::List(FunctionArgumentList {
            duplicate_treatment: None,
            args,
            clauses: Vec::new(),
        }),
        filter: None,
        null_treatment: None,
        over: None,
        within_group: Vec::new(),
    })
}
