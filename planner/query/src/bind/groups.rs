//! Moves aggregates and window functions out of expressions, into the operators that compute them.

use conveyor_expr::ExprError;
use conveyor_sql::ast::{Expr, FunctionArgumentClause, FunctionArguments, WindowFrameUnits, WindowType};
use conveyor_sql::codes;
use conveyor_sql::functions::OVER_ROWS;
use conveyor_sql::tree::{any, name_of, normalized};
use conveyor_sql::walk::try_change;

use super::Binder;
use super::grouping_sets::Sets;
use crate::relation::{Op, Over, Rel, Values};
use crate::trees::{Id, Ids, Result, column, id_of, ids, refused, replace};

pub(super) fn is_aggregate(node: &Expr) -> bool {
    matches!(node, Expr::Function(call) if call.over.is_none() && OVER_ROWS.contains(&name_of(call)))
}

pub(super) fn is_over(node: &Expr) -> bool {
    matches!(node, Expr::Function(call) if call.over.is_some())
}

/// The bounds of the windows in a FROM.
fn window_bounds(rel: &Rel) -> Option<[Id; 2]> {
    match rel {
        Rel::Unary(_, Op::Window(window)) => Some(window.bounds),
        Rel::Unary(input, Op::Filter(_) | Op::Unnest(..)) => window_bounds(input),
        Rel::Join(join) => window_bounds(&join.left),
        _ => None,
    }
}

impl Binder<'_> {
    /// The column of this expression among `values`, to which it is added if it is new. A column keeps its number.
    pub(super) fn column_among(&mut self, values: &mut Values, tree: &Expr) -> Expr {
        let normal = normalized(tree);
        column(
            values.iter().find(|(_, known)| normalized(known) == normal).map(|(id, _)| *id).unwrap_or_else(
                || {
                    let id = id_of(tree)
                        .filter(|id| !self.subqueries.contains_key(id))
                        .unwrap_or_else(|| self.fresh(""));
                    if id_of(tree).is_none() {
                        self.definitions.insert(id, tree.clone());
                    }
                    values.push((id, tree.clone()));
                    id
                },
            ),
        )
    }

    /// Refuses a call that relies on the order of a subquery, which DuckDB and PostgreSQL keep in practice.
    fn check_order(&self, rel: &Rel, node: &Expr) -> Result<()> {
        let Expr::Function(call) = node else { return Ok(()) };
        let name = name_of(call);
        let window = call
            .over
            .as_ref()
            .and_then(|over| if let WindowType::WindowSpec(own) = over { Some(own) } else { None });
        let counts_rows = window
            .and_then(|own| own.window_frame.as_ref())
            .is_some_and(|frame| frame.units == WindowFrameUnits::Rows);
        let has_order = window.is_some_and(|own| !own.order_by.is_empty())
            || !call.within_group.is_empty()
            || matches!(&call.args, FunctionArguments::List(list) if list.clauses.iter().any(|one| matches!(one, FunctionArgumentClause::OrderBy(_))));
        let by_order = ["row_number", "ntile", "lag", "lead", "list", "group_concat"]
            .contains(&name.as_str())
            || name.ends_with("agg")
            || name.ends_with("_value");
        match rel {
            Rel::Shared(at, ..) => self.check_order(&self.shared[*at], node),
            Rel::Unary(input, Op::Project(_) | Op::Filter(_) | Op::Named(_)) => self.check_order(input, node),
            Rel::Unary(_, Op::Sort(..)) if (by_order || counts_rows) && !has_order => Err(refused(
                "relying on the order of a subquery",
                self.text.place(node),
                "write ORDER BY inside this call, or its OVER",
            )),
            _ => Ok(()),
        }
    }

    fn check_aggregate(&self, rel: &Rel, node: &Expr, input: &Ids) -> Result<()> {
        self.check_order(rel, node)?;
        let used = self.reads(node);
        if !used.is_empty() && used.is_disjoint(input) && ids([node]) == used {
            return Err(refused(
                "an aggregate of only the outer query's columns",
                self.text.place(node),
                "compute it in a WITH query",
            ));
        }
        Ok(())
    }

    /// Whether each group has one value of a column, because the key of its table is among the terms.
    fn is_determined(&self, column: Id, sets: &Sets) -> bool {
        let is_grouped =
            |key: &Ids| sets.iter().all(|set| key.is_subset(&set.iter().filter_map(id_of).collect()));
        self.keyed.iter().any(|(key, all)| all.contains(&column) && is_grouped(key))
    }

    /// Groups the relation, and rewrites the trees over the groups. They begin with the `items` of the SELECT.
    pub(super) fn group(
        &mut self,
        rel: &mut Rel,
        mut sets: Sets,
        trees: Vec<&mut Expr>,
        items: &[(String, Expr)],
    ) -> Result<()> {
        let mut terms = sets.concat();
        // One bound of a window determines the other.
        let bounds = window_bounds(rel).map(|bounds| bounds.map(column));
        terms.extend(
            bounds.filter(|bounds| bounds.iter().any(|bound| terms.contains(bound))).into_iter().flatten(),
        );
        let (input, mut keys, mut calls, mut done) =
            (rel.columns(), Values::new(), Values::new(), Vec::new());
        terms.iter().for_each(|term| drop(self.column_among(&mut keys, term)));
        // A function may need a constant as such, even if it is also a key.
        let known = Vec::from_iter(
            keys.iter().filter(|(_, tree)| !ids([tree]).is_empty()).map(|(id, tree)| (normalized(tree), *id)),
        );
        // As a whole item, a constant key is null in the sets that lack it.
        let constants =
            Vec::from_iter(keys.iter().filter(|(_, key)| sets.len() > 1 && ids([key]).is_empty()).cloned());
        for tree in trees {
            if let Some((id, _)) = constants.iter().find(|(_, key)| key == tree) {
                *tree = column(*id);
                done.push(tree.clone());
                continue;
            }
            try_change(tree, |node| {
                let normal = normalized(node);
                if let Some((_, id)) = known.iter().find(|(key, _)| *key == normal) {
                    replace(node, &column(*id));
                } else if is_aggregate(node) {
                    self.check_aggregate(rel, node, &input)?;
                    *node = self.column_among(&mut calls, node);
                } else if id_of(node).is_some_and(|id| self.is_determined(id, &sets)) && !items.is_empty() {
                    self.column_among(&mut keys, node);
                    sets.iter_mut().for_each(|set| set.push(node.clone()));
                } else if let Some(name) =
                    id_of(node).filter(|id| input.contains(id)).map(|id| &self.names[id])
                {
                    let item =
                        items.iter().zip(&done).find(|((alias, _), _)| alias.eq_ignore_ascii_case(name));
                    let why = format!(
                        "`{name}` is neither in GROUP BY nor inside an aggregate, so a group has many values of it"
                    );
                    let ungrouped = ExprError::new(codes::AGGREGATE, why).at(self.text.place(node));
                    replace(
                        node,
                        item.ok_or_else(|| {
                            ungrouped
                                .help(format!("add it to GROUP BY, or choose a value, as with max({name})"))
                        })?
                        .1,
                    );
                }
                Ok(())
            })?;
            done.push(tree.clone());
        }
        self.aggregate(rel, &sets, keys, calls)
    }

    /// Adds an operator for each different partition and order of the window functions in these trees.
    pub(super) fn windows(&mut self, rel: &mut Rel, trees: Vec<&mut Expr>) -> Result<()> {
        let mut all = Vec::<Over>::new();
        for tree in trees {
            try_change(tree, |node| {
                if !is_over(node) {
                    return Ok(());
                }
                let (at, own) = (self.text.place(node), node.clone());
                if any(&own, |inner| is_over(inner) && *inner != own) {
                    return Err(refused(
                        "a window function inside another",
                        at,
                        "compute the inner one in a WITH query",
                    ));
                }
                self.check_order(rel, node)?;
                self.attach(rel, node)?;
                let Expr::Function(call) = node else { return Ok(()) };
                let (partition, order) = match &mut call.over {
                    Some(WindowType::WindowSpec(of)) if of.window_name.is_none() => {
                        (std::mem::take(&mut of.partition_by), std::mem::take(&mut of.order_by))
                    }
                    _ => {
                        return Err(ExprError::new(codes::AGGREGATE, "its window is not defined")
                            .at(at)
                            .help("add WINDOW name AS (…)"));
                    }
                };
                let at = all
                    .iter()
                    .position(|over| over.partition == partition && over.order == order)
                    .unwrap_or_else(|| {
                        all.push(Over { partition, order, calls: Vec::new(), limit: None });
                        all.len() - 1
                    });
                *node = self.column_among(&mut all[at].calls, node);
                Ok(())
            })?;
        }
        all.into_iter().for_each(|over| rel.push(Op::Over(over)));
        Ok(())
    }
}
