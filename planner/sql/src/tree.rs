//! Reads, builds and prints the syntax trees of expressions.

use std::fmt::Display;
use std::ops::ControlFlow;

use crate::ast::{
    self, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, Ident, ObjectName, UnaryOperator, Value,
};
use crate::error::ExprError;
use crate::walk::{self, Walk, change_each};

/// Whether any expression in the tree passes the test.
pub fn any(tree: &impl Walk, test: impl Fn(&Expr) -> bool) -> bool {
    walk::find(tree, |node| if test(node) { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        .is_break()
}

/// A form for comparison: without parentheses, quotes around names, and capitals in the names of functions.
pub fn normalized(tree: &Expr) -> Expr {
    let mut tree = tree.clone();
    change_each(&mut tree, |node| match node {
        Expr::Nested(inner) => *node = inner.as_ref().clone(),
        Expr::Identifier(name) => name.quote_style = None,
        Expr::CompoundIdentifier(path) => path.iter_mut().for_each(|name| name.quote_style = None),
        Expr::Function(call) => {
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
        Expr::Value(ast::ValueWithSpan { value: Value::SingleQuotedString(value), .. }) => {
            *value = value.replace('\'', "''")
        }
        Expr::Identifier(name) if name.quote_style == Some('"') => {
            name.value = name.value.replace('"', "\"\"")
        }
        // In `x::INT[][1]`, the index would be part of the type.
        Expr::CompoundFieldAccess { root, .. }
            if matches!(**root, Expr::Cast { kind: ast::CastKind::DoubleColon, .. }) =>
        {
            **root = Expr::Nested(root.clone())
        }
        Expr::UnaryOp { expr, .. } if matches!(**expr, Expr::UnaryOp { .. }) => {
            **expr = Expr::Nested(expr.clone())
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
pub fn arguments(call: &ast::Function) -> Option<Vec<&Expr>> {
    let FunctionArguments::List(list) = &call.args else { return None };
    unnamed(&list.args)
}

/// As [`arguments`].
pub fn unnamed(arguments: &[FunctionArg]) -> Option<Vec<&Expr>> {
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

/// The arguments without a name, if it is a call.
pub fn operands(call: &mut Expr) -> Vec<&mut Expr> {
    let Expr::Function(ast::Function { args: FunctionArguments::List(list), .. }) = call else {
        return Vec::new();
    };
    list.args
        .iter_mut()
        .filter_map(|one| {
            if let FunctionArg::Unnamed(FunctionArgExpr::Expr(tree)) = one { Some(tree) } else { None }
        })
        .collect()
}

/// The text of a literal in single quotes.
pub fn string(tree: &Expr) -> Option<&str> {
    if let Expr::Value(ast::ValueWithSpan { value: Value::SingleQuotedString(text), .. }) = bare(tree) {
        Some(text)
    } else {
        None
    }
}

/// A literal with this text.
pub fn quoted(text: &str) -> Expr {
    Expr::value(Value::SingleQuotedString(text.to_owned()))
}

/// A call of a function.
pub fn call_of(name: &str, arguments: &[&Expr]) -> Result<Expr, ExprError> {
    template(
        &format!("{name}({})", Vec::from_iter((1..=arguments.len()).map(|at| format!("${at}"))).join(", ")),
        arguments,
    )
}

/// Replaces a tree with a [`template`] of it.
pub fn wrap(tree: &mut Expr, form: &str) -> Result<(), ExprError> {
    template(form, &[tree]).map(|wrapped| *tree = wrapped)
}

/// The expression inside any parentheses.
pub fn bare(tree: &Expr) -> &Expr {
    if let Expr::Nested(inner) = tree { bare(inner) } else { tree }
}

/// The expression with parentheses, if an operator beside it could split it.
pub fn enclosed(tree: &Expr) -> Expr {
    match bare(tree) {
        atom @ (Expr::Identifier(_)
        | Expr::Value(_)
        | Expr::Function(_)
        | Expr::Lambda(_)
        | Expr::Case { .. }
        | Expr::Cast { .. }) => atom.clone(),
        other => Expr::Nested(Box::new(other.clone())),
    }
}

/// The operands of a chain of AND or of OR.
pub fn split(tree: &Expr, by: &ast::BinaryOperator) -> Vec<Expr> {
    let (mut all, mut rest) = (Vec::new(), vec![tree]);
    while let Some(next) = rest.pop() {
        match bare(next) {
            Expr::BinaryOp { left, op, right } if op == by => rest.extend([&**right, left]),
            operand => all.push(operand.clone()),
        }
    }
    all
}

/// The value of an integer literal.
pub fn integer(tree: &Expr) -> Option<i64> {
    match bare(tree) {
        Expr::Value(ast::ValueWithSpan { value: Value::Number(digits, _), .. }) => digits.parse().ok(),
        Expr::UnaryOp { op: UnaryOperator::Minus, expr } => integer(expr)?.checked_neg(),
        _ => None,
    }
}

/// Parses `form`, and puts the parts in place of `$1`, `$2` and so on.
pub fn template(form: &str, parts: &[&Expr]) -> Result<Expr, ExprError> {
    let mut tree = crate::parse::generated(form)?;
    change_each(&mut tree, |node| {
        if let Expr::Value(ast::ValueWithSpan { value: Value::Placeholder(name), .. }) = node
            && let Some(part) = name[1..].parse().ok().and_then(|number: usize| parts.get(number - 1))
        {
            *node = enclosed(part);
        }
    });
    Ok(tree)
}
