//! Bound expressions: syntax trees whose columns are numbers that are unique in the whole text.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use conveyor_expr::ExprError;
use conveyor_sql::ast::{BinaryOperator, Expr, Ident, LambdaFunction, OneOrManyWithParens, Value};
use conveyor_sql::functions::CLOCKS;
use conveyor_sql::parse;
use conveyor_sql::tree::{any, bare, enclosed, name_of};
use conveyor_sql::walk::{change_each, find};

pub(crate) use conveyor_sql::error::refused;
pub(crate) use conveyor_sql::tree::split;

pub(crate) type Result<T> = std::result::Result<T, ExprError>;
pub(crate) type Id = usize;
pub(crate) type Ids = BTreeSet<Id>;
/// An offset in the text.
pub(crate) type Offset = Option<usize>;

/// The dialect has no names in brackets, so these cannot come from the text.
const BOUND: char = '[';

/// Finds the places of a text's parts.
#[derive(Clone, Copy)]
pub(crate) struct Text<'a>(pub(crate) &'a str);

impl Text<'_> {
    pub(crate) fn of(self, name: &Ident) -> Offset {
        parse::offset_of(self.0, name.span.start.line, name.span.start.column)
    }

    /// Of its first name or literal.
    pub(crate) fn place(self, tree: &Expr) -> Offset {
        let own = |node: &Expr| match node {
            Expr::Identifier(name) => self.of(name),
            Expr::CompoundIdentifier(path) => self.of(&path[0]),
            Expr::Function(call) => self.of(call.name.0[0].as_ident()?),
            Expr::Value(literal) => {
                parse::offset_of(self.0, literal.span.start.line, literal.span.start.column)
            }
            _ => None,
        };
        find(tree, |node| own(node).map_or(ControlFlow::Continue(()), ControlFlow::Break)).break_value()
    }

    /// The error for a clause that is known by its first word.
    pub(crate) fn refuse(self, clause: &str, help: &str) -> ExprError {
        refused(clause, parse::offset_of_word(self.0, clause.split(' ').next().unwrap_or(clause)), help)
    }
}

pub(crate) fn column(id: Id) -> Expr {
    Expr::Identifier(Ident::with_quote(BOUND, id.to_string()))
}

/// The column that a node is.
pub(crate) fn id_of(tree: &Expr) -> Option<Id> {
    let Expr::Identifier(Ident { value, quote_style: Some(BOUND), .. }) = bare(tree) else { return None };
    value.parse().ok()
}

/// The parameter of a bound lambda. Its prefix keeps it from hiding a column, whatever name that gets in a step.
pub(crate) fn parameter(name: &Ident) -> Ident {
    Ident::with_quote_and_span(BOUND, name.span, format!("__{}", name.value))
}

/// Whether a name is a column or a parameter that is bound already.
pub(crate) fn is_bound(name: &Ident) -> bool {
    name.quote_style == Some(BOUND)
}

/// Gives the parameter that a node declares or uses the quotes of SQL.
pub(crate) fn name_parameters(node: &mut Expr) {
    let is_column = id_of(node).is_some();
    match node {
        Expr::Lambda(LambdaFunction { params: OneOrManyWithParens::One(only), .. }) => {
            only.name.quote_style = Some('"')
        }
        Expr::Identifier(name) if is_bound(name) && !is_column => name.quote_style = Some('"'),
        _ => {}
    }
}

/// The columns in these trees.
pub(crate) fn ids<'t>(trees: impl IntoIterator<Item = &'t Expr>) -> Ids {
    let mut all = Ids::new();
    trees.into_iter().for_each(|tree| each(tree, |node| all.extend(id_of(node))));
    all
}

/// Whether a tree reads no column, but is not known to be a constant until it is compiled, as with `random()`.
pub(crate) fn is_call_without_columns(tree: &Expr) -> bool {
    ids([tree]).is_empty()
        && any(tree, |node| matches!(node, Expr::Function(call) if !CLOCKS.contains(&name_of(call).as_str())))
}

/// Visits each node, the outer ones first.
pub(crate) fn each(tree: &Expr, mut visit: impl FnMut(&Expr)) {
    _ = find::<()>(tree, |node| {
        visit(node);
        ControlFlow::Continue(())
    });
}

/// Whether a tree is small enough to be copied into others. Copies of copies would grow exponentially.
pub(crate) fn is_small(tree: &Expr) -> bool {
    let mut nodes = 0;
    each(tree, |_| nodes += 1);
    nodes <= 300
}

/// Puts a tree in place of a node. A column gets the node's place in the text.
pub(crate) fn replace(node: &mut Expr, with: &Expr) {
    let mut new = enclosed(with);
    if let (Expr::Identifier(new), Expr::Identifier(old)) = (&mut new, &*node) {
        new.span = old.span;
    }
    *node = new;
}

pub(crate) fn substituted(tree: &Expr, values: &[(Id, Expr)]) -> Expr {
    let mut tree = tree.clone();
    change_each(&mut tree, |node| {
        let id = id_of(node).filter(|_| matches!(node, Expr::Identifier(_)));
        values.iter().find(|(of, _)| Some(*of) == id).into_iter().for_each(|(_, value)| replace(node, value));
    });
    tree
}

pub(crate) fn truth(value: bool) -> Expr {
    Expr::value(Value::Boolean(value))
}

pub(crate) fn equal(left: &Expr, right: &Expr) -> Expr {
    compared(left, BinaryOperator::Eq, right)
}

pub(crate) fn compared(left: &Expr, op: BinaryOperator, right: &Expr) -> Expr {
    Expr::BinaryOp { left: Box::new(enclosed(left)), op, right: Box::new(enclosed(right)) }
}

/// The inverse of [`split`].
pub(crate) fn chain(operands: &[Expr], by: &BinaryOperator) -> Expr {
    let operand = |tree: &Expr| match tree {
        Expr::BinaryOp { op: BinaryOperator::Or | BinaryOperator::Xor, .. } if operands.len() > 1 => {
            enclosed(tree)
        }
        _ => tree.clone(),
    };
    let all = operands.iter().map(operand).reduce(|left, right| Expr::BinaryOp {
        left: Box::new(left),
        op: by.clone(),
        right: Box::new(right),
    });
    all.unwrap_or_else(|| truth(*by == BinaryOperator::And))
}

/// The sides of an equality, if one has only `own` columns and the other none of them. That of `own` is first.
pub(crate) fn sides<'t>(condition: &'t Expr, own: &Ids) -> Option<[&'t Expr; 2]> {
    let (Expr::BinaryOp { left, op: BinaryOperator::Eq, right } | Expr::IsNotDistinctFrom(left, right)) =
        bare(condition)
    else {
        return None;
    };
    [[&**left, right], [right, left]].into_iter().find(|both| {
        let [ours, theirs] = both.map(|side| ids([side]));
        !ours.is_empty() && !theirs.is_empty() && ours.is_subset(own) && theirs.is_disjoint(own)
    })
}

pub(crate) fn correlated(at: Offset) -> ExprError {
    let help = "compare it with `=` in the WHERE of the subquery directly inside it; or write a join, or a window function";
    refused("this use of an outer query's column in a subquery", at, help)
}
