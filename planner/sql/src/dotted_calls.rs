//! Turns `city.trim().upper()` into `upper(trim(city))`.

use datafusion_sql::sqlparser::ast::{
    AccessExpr, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments, ObjectName,
};

use crate::walk::{Walk, change_each};

pub(crate) fn resolved<T: Walk>(mut tree: T) -> T {
    change_each(&mut tree, |node| match node {
        Expr::Function(call)
            if call.name.0.len() > 1 && !call.name.to_string().starts_with("pg_catalog.") =>
        {
            let mut call = call.clone();
            let name = call.name.0.split_off(call.name.0.len() - 1);
            let path = std::mem::replace(&mut call.name, ObjectName(name)).0;
            let path = Vec::from_iter(path.iter().filter_map(|part| part.as_ident().cloned()));
            let first = if let [only] = &path[..] {
                Expr::Identifier(only.clone())
            } else {
                Expr::CompoundIdentifier(path)
            };
            *node = applied(call, first);
        }
        Expr::CompoundFieldAccess { root, access_chain }
            if access_chain.iter().any(|access| matches!(access, AccessExpr::Dot(Expr::Function(_)))) =>
        {
            *node = access_chain.iter().cloned().fold((**root).clone(), |value, access| match access {
                AccessExpr::Dot(Expr::Function(call)) => applied(call, value),
                other => accessed(value, other),
            });
        }
        _ => {}
    });
    tree
}

/// The call with a first argument. `trim` and `substr` get the nodes that their usual syntax has.
fn applied(mut call: Function, first: Expr) -> Expr {
    let name = call.name.to_string().to_lowercase();
    let FunctionArguments::List(list) = &mut call.args else { return Expr::Function(call) };
    let plain = |argument: &FunctionArg| match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) => Some(value.clone()),
        _ => None,
    };
    match (name.as_str(), list.args.iter().map(plain).collect::<Option<Vec<_>>>().as_deref()) {
        ("trim", Some(characters @ ([] | [_]))) => Expr::Trim {
            expr: Box::new(first),
            trim_where: None,
            trim_what: characters.first().cloned().map(Box::new),
            trim_characters: None,
        },
        ("substr" | "substring", Some([start, length @ ..])) if length.len() < 2 => Expr::Substring {
            expr: Box::new(first),
            substring_from: Some(Box::new(start.clone())),
            substring_for: length.first().cloned().map(Box::new),
            special: true,
            shorthand: true,
        },
        _ => {
            list.args.insert(0, FunctionArg::Unnamed(FunctionArgExpr::Expr(first)));
            Expr::Function(call)
        }
    }
}

fn accessed(value: Expr, access: AccessExpr) -> Expr {
    match (value, access) {
        (Expr::Identifier(first), AccessExpr::Dot(Expr::Identifier(name))) => {
            Expr::CompoundIdentifier(vec![first, name])
        }
        (Expr::CompoundIdentifier(path), AccessExpr::Dot(Expr::Identifier(name))) => {
            Expr::CompoundIdentifier([path, vec![name]].concat())
        }
        (root, access) => Expr::CompoundFieldAccess { root: Box::new(root), access_chain: vec![access] },
    }
}
