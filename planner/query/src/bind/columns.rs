//! Expands `COLUMNS(…)`: the expression around it is repeated for each column that it chooses.

use conveyor_expr::ExprError;
use conveyor_sql::ast::{
    Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments, Ident, WildcardAdditionalOptions,
};
use conveyor_sql::codes;
use conveyor_sql::tree::string;
use regex::Regex;

use super::Binder;
use super::scope::Scope;
use crate::trees::{Offset, Result, column, ids, refused, substituted};

const HELP: &str = "write COLUMNS(*), COLUMNS(* EXCLUDE (id)), COLUMNS('pattern') or COLUMNS(['a', 'b']), in SELECT or WHERE";

/// The columns of one call.
pub(super) struct Chosen {
    pub(super) columns: Vec<(String, Expr)>,
    pattern: Option<Regex>,
    at: Offset,
}

impl Chosen {
    /// The error for a call that no clause has expanded.
    pub(super) fn misplaced(&self) -> ExprError {
        refused("COLUMNS in this clause", self.at, HELP)
    }

    /// In an alias, `\0` stands for the column's name, and `\1` for the first group of the pattern.
    fn name(&self, column: &str, alias: Option<&str>) -> String {
        let Some(alias) = alias else { return column.to_owned() };
        let groups = self.pattern.as_ref().and_then(|pattern| pattern.captures(column));
        (1..10).fold(alias.replace("\\0", column), |name, number| {
            let group = groups.as_ref().and_then(|groups| groups.get(number));
            name.replace(&format!("\\{number}"), group.map_or("", |group| group.as_str()))
        })
    }
}

impl Binder<'_> {
    pub(super) fn chosen(&mut self, call: &Function, scope: &Scope<'_>) -> Result<Chosen> {
        let at = call.name.0[0].as_ident().and_then(|name| self.text.of(name));
        let unclear = || refused("this call of COLUMNS", at, HELP);
        let FunctionArguments::List(list) = &call.args else { return Err(unclear()) };
        let [FunctionArg::Unnamed(which)] = &list.args[..] else { return Err(unclear()) };
        let mut chosen = Chosen {
            columns: self.wildcard(&[], &WildcardAdditionalOptions::default(), scope)?,
            pattern: None,
            at,
        };
        match which {
            FunctionArgExpr::Wildcard => {}
            FunctionArgExpr::WildcardWithOptions(options) => {
                chosen.columns = self.wildcard(&[], options, scope)?
            }
            FunctionArgExpr::QualifiedWildcard(table) => {
                let path = Vec::from_iter(table.0.iter().filter_map(|part| part.as_ident().cloned()));
                chosen.columns = self.wildcard(&path, &WildcardAdditionalOptions::default(), scope)?;
            }
            FunctionArgExpr::Expr(Expr::Array(names)) => {
                let names = names.elem.iter().map(string).collect::<Option<Vec<_>>>().ok_or_else(unclear)?;
                for name in &names {
                    self.path(&[Ident::new(*name)], Vec::new(), scope).map_err(|error| error.at(at))?;
                }
                chosen.columns.retain(|(own, _)| names.iter().any(|name| name.eq_ignore_ascii_case(own)));
            }
            FunctionArgExpr::Expr(pattern) => {
                let pattern = string(pattern).and_then(|text| Regex::new(text).ok()).ok_or_else(unclear)?;
                chosen.columns.retain(|(name, _)| pattern.is_match(name));
                chosen.pattern = Some(pattern);
            }
        }
        if chosen.columns.is_empty() {
            let error = ExprError::new(codes::UNKNOWN_COLUMN, "this call of COLUMNS matches no column");
            return Err(error.at(at).help("DESCRIBE lists the columns of the table"));
        }
        Ok(chosen)
    }

    /// Returns the column that stands for the call until [`Self::expanded`] replaces it.
    pub(super) fn set_columns_aside(&mut self, call: &Function, scope: &Scope<'_>) -> Result<Expr> {
        let (chosen, id) = (self.chosen(call, scope)?, self.fresh(""));
        self.unexpanded.insert(id, chosen);
        Ok(column(id))
    }

    /// The copies of a bound tree with their names; `None` if it has no `COLUMNS`.
    pub(super) fn expanded(
        &mut self,
        tree: &Expr,
        alias: Option<&str>,
    ) -> Result<Option<Vec<(String, Expr)>>> {
        let used = ids([tree]);
        let calls = Vec::from_iter(used.iter().filter_map(|id| self.unexpanded.remove_entry(id)));
        let Some((_, first)) = calls.first() else { return Ok(None) };
        if calls.iter().any(|(_, other)| other.columns != first.columns)
            || used.iter().any(|id| self.subqueries.contains_key(id))
        {
            return Err(refused(
                "COLUMNS with a subquery or another choice of columns",
                first.at,
                "list the columns",
            ));
        }
        let copy = |(name, value): &(String, Expr)| {
            let values = Vec::from_iter(calls.iter().map(|(id, _)| (*id, value.clone())));
            (first.name(name, alias), substituted(tree, &values))
        };
        Ok(Some(first.columns.iter().map(copy).collect()))
    }

    /// A condition with `COLUMNS` must hold for each of them.
    pub(super) fn expanded_conditions(&mut self, conditions: Vec<Expr>) -> Result<Vec<Expr>> {
        let mut all = Vec::new();
        for condition in conditions {
            match self.expanded(&condition, None)? {
                Some(copies) => all.extend(copies.into_iter().map(|(_, copy)| copy)),
                None => all.push(condition),
            }
        }
        Ok(all)
    }
}
