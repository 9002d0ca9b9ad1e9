//! Parses the calls that take a lambda, and list comprehensions. Elsewhere, `x -> y` reads JSON.

use datafusion_sql::sqlparser::ast::{
    Expr, Function, FunctionArg, FunctionArgExpr, FunctionArgumentList, FunctionArguments, Ident,
    LambdaFunction, LambdaFunctionParameter, LambdaSyntax, ObjectName, OneOrManyWithParens, Value,
};
use datafusion_sql::sqlparser::keywords::Keyword;
use datafusion_sql::sqlparser::parser::{Parser, ParserError};
use datafusion_sql::sqlparser::tokenizer::Token;

type Parsed = Result<Expr, ParserError>;

/// The longest list expression, in bytes, for a lambda with an index. It is repeated, so nested calls would grow exponentially.
const MAX_REPEATED: usize = 4096;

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
        let (parameter, index) = parameters(parser)?;
        let function = lambda(parameter, parser.parse_expr()?);
        parser.expect_token(&Token::RParen)?;
        match (index, &arguments[..], name.value.as_str()) {
            (None, ..) => Ok(called(name.clone(), arguments.into_iter().chain([function]).collect())),
            (Some(index), [list], "array_transform" | "array_filter")
                if list.to_string().len() <= MAX_REPEATED =>
            {
                Ok(over_indices(&name, list, index, function))
            }
            _ => parser.expected_ref("a lambda with one parameter in this call", parser.peek_token_ref()),
        }
    };
    Some(parse())
}

/// `lambda x:`, `lambda x, i:`, `x ->` or `(x, i) ->`. The second parameter is the index of the element, from 1.
fn parameters(parser: &mut Parser<'_>) -> Result<(Ident, Option<Ident>), ParserError> {
    let sign = if parser.parse_keyword(Keyword::LAMBDA) { Token::Colon } else { Token::Arrow };
    let is_enclosed = parser.consume_token(&Token::LParen);
    let element = parser.parse_identifier()?;
    let index = parser.consume_token(&Token::Comma).then(|| parser.parse_identifier()).transpose()?;
    if is_enclosed {
        parser.expect_token(&Token::RParen)?;
    }
    if !parser.consume_token(&sign) {
        return parser.expected_ref("a lambda, such as `lambda x: x + 1`", parser.peek_token_ref());
    }
    Ok((element, index))
}

/// Applies a function whose lambda also uses the index to the indices of the list, since DataFusion passes only an element.
///
/// ```text
/// before: list_transform(l, lambda x, i: x * i)
/// after:  array_transform(generate_series(1, len(l)), lambda i: array_transform([l[i]], lambda x: x * i)[1])
/// ```
fn over_indices(name: &Ident, list: &Expr, index: Ident, function: Expr) -> Expr {
    let call = |name: &str, arguments| called(Ident::new(name), arguments);
    let one = || Expr::value(Value::Number("1".to_owned(), false));
    let element = call("array_element", vec![list.clone(), Expr::Identifier(index.clone())]);
    let values = call("array_transform", vec![call("make_array", vec![element.clone()]), function]);
    let indices = call("generate_series", vec![one(), call("array_length", vec![list.clone()])]);
    let result = called(
        name.clone(),
        vec![indices, lambda(index.clone(), call("array_element", vec![values, one()]))],
    );
    if name.value == "array_filter" {
        call("array_transform", vec![result, lambda(index, element)])
    } else {
        result
    }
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

pub(super) fn called(name: Ident, arguments: Vec<Expr>) -> Expr {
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
