//! The operators `->` and `->>`.
//!
//! The parser binds them less tightly than `=`, and would read `a ->> 'b' = 'c'` as `a ->> ('b' = 'c')`. So each is parsed as a cast
//! to a type that is named after the operator and its path, and restored in the syntax tree.

use datafusion_sql::sqlparser::ast::{self, BinaryOperator};
use datafusion_sql::sqlparser::tokenizer::{Token, TokenWithSpan};

use crate::codes;
use crate::error::ExprError;
use crate::parse::offset;
use crate::walk::{Walk, change_each};

/// Replaces each operator and its path with a cast.
pub(crate) fn as_casts(tokens: Vec<TokenWithSpan>, sql: &str) -> Result<Vec<TokenWithSpan>, ExprError> {
    let (mut all, mut rest) = (Vec::with_capacity(tokens.len()), tokens.into_iter());
    while let Some(operator) = rest.next() {
        if !matches!(operator.token, Token::Arrow | Token::LongArrow) {
            all.push(operator);
            continue;
        }
        let mut next = || rest.by_ref().map(|one| one.token).find(|one| !matches!(one, Token::Whitespace(_)));
        let path = match next() {
            Some(Token::SingleQuotedString(path)) => path,
            Some(Token::Number(index, _)) => format!("$[{index}]"),
            Some(Token::Minus) => format!("$[-{}]", next().unwrap_or(Token::EOF)),
            _ => {
                let why = format!(
                    "`{}` reads JSON, and needs a key in single quotes or an index after it",
                    operator.token
                );
                return Err(ExprError::new(codes::SYNTAX, why).at(offset(sql, &operator)).help(
                    "for a computed path, write json_extract(json, path) or json_extract_string(json, path)",
                ));
            }
        };
        let name = Token::make_word(&format!("{} {path}", operator.token), Some('"'));
        all.extend([Token::DoubleColon, name].map(|token| TokenWithSpan::new(token, operator.span)));
    }
    Ok(all)
}

/// Turns those casts into operators again.
pub(crate) fn restored<T: Walk>(mut tree: T) -> T {
    change_each(&mut tree, |node| {
        if let Some(operator) = operator(node) {
            *node = operator;
        }
        crate::tree::correct_precedence(node);
    });
    tree
}

fn operator(node: &ast::Expr) -> Option<ast::Expr> {
    let ast::Expr::Cast { expr, data_type: ast::DataType::Custom(name, _), .. } = node else { return None };
    let [name] = name.0.as_slice() else { return None };
    let (op, path) = match name.as_ident()?.value.split_once(' ')? {
        ("->", path) => (BinaryOperator::Arrow, path),
        ("->>", path) => (BinaryOperator::LongArrow, path),
        _ => return None,
    };
    let right = Box::new(ast::Expr::value(ast::Value::SingleQuotedString(path.to_owned())));
    Some(ast::Expr::BinaryOp { left: expr.clone(), op, right })
}
