//! The operators `->` and `->>`.
//!
//! The parser binds them less tightly than `=`, and would read `a ->> 'b' = 'c'` as `a ->> ('b' = 'c')`. So each is parsed as a cast
//! to a type that is named after the operator and its path, and restored in the syntax tree.

use std::ops::ControlFlow;

use datafusion_common::{DFSchema, Result};
use datafusion_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion_sql::sqlparser::ast::{self, BinaryOperator, VisitMut};
use datafusion_sql::sqlparser::tokenizer::{Token, TokenWithSpan};

use super::Kind;
use crate::codes;
use crate::error::ExprError;
use crate::parse::offset;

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
pub(crate) fn restored<T: VisitMut>(mut tree: T) -> T {
    let ControlFlow::Continue(()) = ast::visit_expressions_mut(&mut tree, |node| {
        if let Some(operator) = operator(node) {
            *node = operator;
        }
        ControlFlow::<std::convert::Infallible>::Continue(())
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

/// Plans the operators as function calls.
#[derive(Debug)]
pub(crate) struct Planner;

impl ExprPlanner for Planner {
    fn plan_binary_op(&self, expr: RawBinaryExpr, _: &DFSchema) -> Result<PlannerResult<RawBinaryExpr>> {
        let function = match expr.op {
            BinaryOperator::Arrow => super::function("json_extract", Kind::Json),
            BinaryOperator::LongArrow => super::function("json_extract_string", Kind::Text),
            _ => return Ok(PlannerResult::Original(expr)),
        };
        Ok(PlannerResult::Planned(function.call(vec![expr.left, expr.right])))
    }
}
