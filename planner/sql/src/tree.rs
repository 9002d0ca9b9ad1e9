//! Reads, builds and prints the syntax trees of expressions.

use std::fmt::Display;
use std::ops::ControlFlow;

use crate::ast::{
    self, BinaryOperator, Expr as Tree, FunctionArg, FunctionArgExpr, FunctionArguments, Ident, ObjectName,
    UnaryOperator, Value,
};
use crate::error::ExprError;
use crate::walk::{self, Walk, change_each};

/// Whether any expression in the tree passes the test.
pub fn any(tree: &impl Walk, test: impl Fn(&Tree) -> bool) -> bool {
    walk::find(tree, |node| if test(node) { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        .is_break()
}

/// A form for comparison: without parentheses, quotes around names, and capitals in the names of functions.
pub fn normalized(tree: &Tree) -> Tree {
    let mut tree = tree.clone();
    change_each(&mut tree, |node| match node {
        Tree::Nested(inner) => *node = inner.as_ref().clone(),
        Tree::Identifier(name) => name.quote_style = None,
        Tree::CompoundIdentifier(path) => path.iter_mut().for_each(|name| name.quote_style = None),
        Tree::Function(call) => {
            call.name = ObjectName::from(vec![Ident::new(call.name.to_string().to_lowercase())])
        }
        _ => {}
    });
    tree
}

/// SQL that parses to the same tree. The parser's own output takes adjacent quotes as escaped, and makes a comment of `- -1`.
pub fn text<T: Walk + Clone + Display>(tree: &T) -> String {
    let mut tree = tree.clone();
    change_each(&mut tree, |node| match node {
        Tree::Value(ast::ValueWithSpan { value: Value::SingleQuotedString(value), .. }) => {
            *value = value.replace('\'', "''")
        }
        Tree::Identifier(name) if name.quote_style == Some('"') => {
            name.value = name.value.replace('"', "\"\"")
        }
        Tree::UnaryOp { expr, .. } if matches!(**expr, Tree::UnaryOp { .. }) => {
            **expr = Tree::Nested(expr.clone())
        }
        _ => {}
    });
    tree.to_string()
}

/// Whether a word may mean something other than a column.
pub fn is_keyword(word: &str) -> bool {
    datafusion_sql::sqlparser::keywords::ALL_KEYWORDS.binary_search(&word.to_uppercase().as_str()).is_ok()
}

/// The name of a called function, in lower case.
pub fn name_of(call: &ast::Function) -> String {
    call.name.to_string().to_lowercase()
}

/// The arguments of a call, if all are expressions without a name.
pub fn arguments(call: &ast::Function) -> Option<Vec<&Tree>> {
    let FunctionArguments::List(list) = &call.args else { return None };
    unnamed(&list.args)
}

/// As [`arguments`].
pub fn unnamed(arguments: &[FunctionArg]) -> Option<Vec<&Tree>> {
    arguments
        .iter()
        .map(
            |argument| {
                if let FunctionArg::Unnamed(FunctionArgExpr::Expr(tree)) = argument {
                    Some(tree)
                } else {
                    None
                }
            },
        )
        .collect()
}

/// The expression inside any parentheses.
pub fn bare(tree: &Tree) -> &Tree {
    if let Tree::Nested(inner) = tree { bare(inner) } else { tree }
}

/// The expression with parentheses, if an operator beside it could split it.
pub fn enclosed(tree: &Tree) -> Tree {
    match bare(tree) {
        atom @ (Tree::Identifier(_)
        | Tree::Value(_)
        | Tree::Function(_)
        | Tree::Case { .. }
        | Tree::Cast { .. }) => atom.clone(),
        other => Tree::Nested(Box::new(other.clone())),
    }
}

/// The value of an integer literal.
pub fn integer(tree: &Tree) -> Option<i64> {
    match bare(tree) {
        Tree::Value(ast::ValueWithSpan { value: Value::Number(digits, _), .. }) => digits.parse().ok(),
        Tree::UnaryOp { op: UnaryOperator::Minus, expr } => integer(expr)?.checked_neg(),
        _ => None,
    }
}

/// Parses `form`, and puts the parts in place of `$1`, `$2` and so on.
pub fn template(form: &str, parts: &[&Tree]) -> Result<Tree, ExprError> {
    let mut tree = crate::parse::generated(form)?;
    change_each(&mut tree, |node| {
        if let Tree::Value(ast::ValueWithSpan { value: Value::Placeholder(name), .. }) = node
            && let Some(part) = name[1..].parse().ok().and_then(|number: usize| parts.get(number - 1))
        {
            *node = enclosed(part);
        }
    });
    Ok(tree)
}

/// Corrects the parser, which reads `a IS DISTINCT FROM b AND c` as `a IS DISTINCT FROM (b AND c)`. Inner nodes come first.
pub(crate) fn correct_precedence(node: &mut Tree) {
    let (last, is_conjunction) = match node {
        Tree::IsDistinctFrom(_, last)
        | Tree::IsNotDistinctFrom(_, last)
        | Tree::UnaryOp { op: UnaryOperator::Not, expr: last } => (last, false),
        Tree::BinaryOp { op: BinaryOperator::And, right, .. } => (right, true),
        _ => return,
    };
    if let Tree::BinaryOp { left, op, right } = &**last
        && (*op == BinaryOperator::Or || (*op == BinaryOperator::And && !is_conjunction))
    {
        let (op, right) = (op.clone(), right.clone());
        *last = left.clone();
        correct_precedence(node);
        *node = Tree::BinaryOp { left: Box::new(node.clone()), op, right };
    }
}
