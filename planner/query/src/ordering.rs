//! Finds the columns that SQL compares by their order.

use std::collections::BTreeSet;

use conveyor_sql::ast::{
    BinaryOperator::{Gt, GtEq, Lt, LtEq},
    Expr as Tree, FunctionArgumentClause, FunctionArguments, WindowType,
};
use conveyor_sql::tree::{arguments, bare, name_of};
use conveyor_sql::{parse, walk};

/// Of a SELECT; none if it does not parse. A column inside a cast or most functions does not count.
pub fn ordered_columns(select: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    _ = parse::planning(|| {
        walk::change_each(&mut parse::select(select)?, |node| {
            operands(node).into_iter().for_each(|value| add(value, &mut found))
        });
        Ok(())
    });
    found
}

fn operands(node: &Tree) -> Vec<&Tree> {
    match node {
        Tree::BinaryOp { left, op: Lt | LtEq | Gt | GtEq, right } => vec![left, right],
        Tree::Between { expr, low, high, .. } => vec![expr, low, high],
        Tree::Function(call) => {
            let mut terms = Vec::from_iter(&call.within_group);
            if let Some(WindowType::WindowSpec(window)) = &call.over {
                terms.extend(&window.order_by);
            }
            if let FunctionArguments::List(list) = &call.args {
                terms.extend(list.clauses.iter().flat_map(|clause| {
                    if let FunctionArgumentClause::OrderBy(own) = clause { &own[..] } else { &[] }
                }));
            }
            let first = match name_of(call).as_str() {
                "min" | "max" | "least" | "greatest" | "median" | "quantile" | "quantile_disc" => 0,
                "arg_min" | "arg_max" | "min_by" | "max_by" => 1,
                _ => usize::MAX,
            };
            terms
                .into_iter()
                .map(|term| &term.expr)
                .chain(arguments(call).into_iter().flatten().skip(first))
                .collect()
        }
        _ => Vec::new(),
    }
}

/// Adds the columns that a value can be.
fn add(value: &Tree, found: &mut BTreeSet<String>) {
    match bare(value) {
        Tree::Identifier(name) => found.extend([name.value.clone()]),
        Tree::CompoundIdentifier(path) => found.extend(path.last().map(|name| name.value.clone())),
        Tree::Case { conditions, else_result, .. } => conditions
            .iter()
            .map(|when| &when.result)
            .chain(else_result.as_deref())
            .for_each(|one| add(one, found)),
        Tree::Function(call) if ["coalesce", "nullif"].contains(&name_of(call).as_str()) => {
            arguments(call).into_iter().flatten().for_each(|one| add(one, found))
        }
        _ => {}
    }
}
