//! Turns the subqueries of expressions into joins. Until then, a column stands for each.

use conveyor_sql::ast::{BinaryOperator, Expr, LimitClause, Query, UnaryOperator};
use conveyor_sql::tree::{any, bare, enclosed, integer, template};
use conveyor_sql::walk::try_change;

use super::Binder;
use super::dependent::is_count;
use super::scope::Scope;
use crate::relation::{Kind, Op, Rel};
use crate::trees::{
    Id, Ids, Offset, Result, chain, column, compared, id_of, ids, refused, sides, substituted, truth,
};

/// With whether it is not negated.
#[derive(Clone, Copy)]
pub(super) enum Use {
    Scalar,
    Exists(bool),
    In(bool),
}

#[derive(Clone)]
struct Dependence {
    columns: Ids,
    is_one_group: bool,
}

#[derive(Clone)]
pub(super) struct Subquery {
    usage: Use,
    /// Without the conditions on columns of the outer query, which are in `on`.
    rel: Rel,
    on: Vec<Expr>,
    /// Set until a dependent join has freed `rel` from the outer query.
    dependence: Option<Dependence>,
    /// How IN compares its operand with the rows. ANY and ALL have other operators than `=`.
    comparison: BinaryOperator,
    /// Its items, over the result of the join.
    values: Vec<Expr>,
    /// The column that counts the rows of a scalar subquery that may have several.
    rows: Option<Id>,
    at: Offset,
    /// Its value, once it is joined.
    joined: Option<Expr>,
}

/// Stands for `value IN (subquery)`, so that `value` is bound and grouped like any other operand.
pub(super) fn membership(value: &Expr, subquery: Expr) -> Expr {
    Expr::BinaryOp {
        left: Box::new(value.clone()),
        op: BinaryOperator::Custom("IN".to_owned()),
        right: Box::new(subquery),
    }
}

/// The aggregate without a key that a scalar subquery ends with, and its value over that, also where no group matches.
fn over_one_group(rel: &Rel, value: &Expr) -> Result<Option<(Rel, Expr)>> {
    let Rel::Unary(input, op) = rel else { return Ok(None) };
    match op {
        Op::Project(values) => over_one_group(input, &substituted(value, values)),
        Op::Filter(having) => over_one_group(
            input,
            &template("CASE WHEN $1 THEN $2 END", &[&chain(having, &BinaryOperator::And), value])?,
        ),
        Op::Aggregate { keys, calls } if keys.is_empty() => {
            let zeros = calls
                .iter()
                .filter(|(_, call)| is_count(call))
                .map(|(id, _)| Ok((*id, template("coalesce($1, 0)", &[&column(*id)])?)));
            Ok(Some((rel.clone(), substituted(value, &zeros.collect::<Result<Vec<_>>>()?))))
        }
        _ => Ok(None),
    }
}

impl Binder<'_> {
    /// Binds a subquery, and returns the column that stands for it.
    pub(super) fn set_aside(&mut self, query: &Query, usage: Use, scope: &Scope<'_>) -> Result<Expr> {
        let (mut query, first, mut rows) = (query.clone(), self.names.len(), None);
        if let (Use::Exists(_), Some(LimitClause::LimitOffset { limit, offset: None, .. })) =
            (usage, &mut query.limit_clause)
        {
            limit.take_if(|limit| integer(limit) > Some(0));
        }
        let (found, at) = (self.query(&query, scope)?, self.start_of(&query.body));
        let (mut rel, mut values) =
            (found.rel, Vec::from_iter(found.columns.iter().map(|(_, id)| column(*id))));
        let mut is_one_group = false;
        if let Use::Scalar = usage {
            let [value] = &mut values[..] else {
                return Err(refused("a subquery with several columns as a value", at, "select one column"));
            };
            if let Some(grouped) = over_one_group(&rel, value)? {
                ((rel, *value), is_one_group) = (grouped, true);
            } else if !rel.is_single() {
                let [count, only] = [""; 2].map(|name| self.fresh(name));
                rel.push(Op::Aggregate {
                    keys: Vec::new(),
                    calls: vec![(count, template("count(*)", &[])?), (only, template("min($1)", &[value])?)],
                });
                (rows, *value, is_one_group) = (Some(count), column(only), true);
            }
        }
        let on = self.joining_conditions(&mut rel, first, is_one_group, !matches!(usage, Use::Exists(_)))?;
        let dependence =
            on.is_none().then(|| Dependence { columns: self.outer_columns(&mut rel), is_one_group });
        let (id, rel, on) = (self.fresh(""), self.share(rel), on.unwrap_or_default());
        let comparison = BinaryOperator::Eq;
        self.subqueries
            .insert(id, Subquery { usage, rel, on, dependence, comparison, values, rows, at, joined: None });
        Ok(column(id))
    }

    /// Binds the subquery of `value op ANY (…)`. `value op ALL (…)` is the negation of that with the opposite operator.
    pub(super) fn quantified(
        &mut self,
        query: &Query,
        op: &BinaryOperator,
        is_any: bool,
        scope: &Scope<'_>,
    ) -> Result<Expr> {
        use BinaryOperator::{Eq, Gt, GtEq, Lt, LtEq, NotEq};
        let opposite = [[Eq, NotEq], [NotEq, Eq], [Lt, GtEq], [GtEq, Lt], [Gt, LtEq], [LtEq, Gt]];
        let Some([_, opposite]) = opposite.into_iter().find(|[own, _]| own == op) else {
            return Err(refused(
                &format!("`{op}` with ANY or ALL"),
                self.start_of(&query.body),
                "write EXISTS",
            ));
        };
        let found = self.set_aside(query, Use::In(is_any), scope)?;
        let [key, extreme] = [""; 2].map(|name| self.fresh(name));
        let subquery =
            id_of(&found).and_then(|id| self.subqueries.get_mut(&id)).expect("it was just set aside");
        subquery.comparison = if is_any { op.clone() } else { opposite };
        // Only the extreme value matters, and whether there are nulls.
        if let ([value], [], None) = (&subquery.values[..], &subquery.on[..], &subquery.dependence)
            && !matches!(op, Eq | NotEq)
        {
            let call = template(
                if matches!(subquery.comparison, Gt | GtEq) { "min($1)" } else { "max($1)" },
                &[value],
            )?;
            let keys = vec![(key, template("$1 IS NULL", &[value])?)];
            subquery.rel.push(Op::Aggregate { keys, calls: vec![(extreme, call)] });
            subquery.values = vec![column(extreme)];
        }
        Ok(found)
    }

    /// A subquery in the form in which it can be joined to this relation.
    fn joinable(&mut self, id: Id, rel: &mut Rel) -> Result<Subquery> {
        let mut subquery = self.subqueries[&id].clone();
        if let Some(Dependence { is_one_group, .. }) = subquery.dependence.take() {
            subquery.on = self.make_independent(rel, &mut subquery.rel, is_one_group, subquery.at)?;
            subquery.rel = self.share(subquery.rel);
        }
        Ok(subquery)
    }

    /// The columns of a tree, with those of its subqueries' conditions.
    pub(super) fn reads(&self, tree: &Expr) -> Ids {
        let of_subquery = |subquery: &Subquery| match &subquery.dependence {
            Some(dependence) => dependence.columns.clone(),
            None => ids(&subquery.on),
        };
        ids([tree])
            .into_iter()
            .flat_map(|id| self.subqueries.get(&id).map_or([id].into(), of_subquery))
            .collect()
    }

    /// The subquery that a node stands for, and the operands of IN.
    fn subquery_of(&self, node: &Expr) -> Option<(Id, Vec<Expr>)> {
        let (id, operands) = match bare(node) {
            Expr::BinaryOp { left, op: BinaryOperator::Custom(_), right } => (
                id_of(right)?,
                if let Expr::Tuple(all) = bare(left) { all.clone() } else { vec![(**left).clone()] },
            ),
            other => (id_of(other)?, Vec::new()),
        };
        self.subqueries.contains_key(&id).then_some((id, operands))
    }

    /// Keeps the rows that pass all conditions. IN and EXISTS at their top become semi and anti joins.
    ///
    /// ```text
    /// before: Filter(k IN (SELECT k FROM b) AND NOT EXISTS (FROM c WHERE c.k = a.k), a)
    /// after:  AntiJoin(a.k = c.k, SemiJoin(a.k = b.k, a, b), c)
    /// ```
    pub(super) fn filter(&mut self, rel: &mut Rel, conditions: Vec<Expr>) -> Result<()> {
        let (later, plain): (Vec<_>, _) =
            conditions.into_iter().partition(|tree| any(tree, |node| self.subquery_of(node).is_some()));
        *rel = std::mem::take(rel).filter(plain);
        for mut condition in later {
            let (test, wanted) = match bare(&condition) {
                Expr::UnaryOp { op: UnaryOperator::Not, expr } => (&**expr, false),
                test => (test, true),
            };
            let found =
                self.subquery_of(test).map(|(id, operands)| (id, self.subqueries[&id].usage, operands));
            let Some((id, Use::Exists(holds) | Use::In(holds), mut operands)) = found else {
                self.attach(rel, &mut condition)?;
                rel.push(Op::Filter(vec![condition]));
                continue;
            };
            let subquery = self.joinable(id, rel)?;
            let on = self.matching(rel, &subquery, &mut operands)?;
            rel.join(
                if holds == wanted { Kind::Semi } else { Kind::Anti },
                subquery.rel.clone(),
                on,
                subquery.at,
            );
            if holds != wanted && !operands.is_empty() {
                let is_unknown = self.is_unknown(rel, &subquery, &operands)?;
                rel.push(Op::Filter(vec![template("NOT $1", &[&is_unknown])?]));
            }
        }
        Ok(())
    }

    /// Joins the subqueries of a tree to the relation that the tree is evaluated on.
    ///
    /// ```text
    /// before: (SELECT count(*) FROM b WHERE b.k = a.k) over a
    /// after:  coalesce(n, 0) over LeftJoin(a.k = b.k, a, Aggregate(by k, n = count(*), b))
    /// ```
    pub(super) fn attach(&mut self, rel: &mut Rel, tree: &mut Expr) -> Result<()> {
        try_change(tree, |node| {
            let Some((id, mut operands)) = self.subquery_of(node) else { return Ok(()) };
            let joined = self.subqueries[&id].joined.as_ref();
            if let Some(value) = joined.filter(|value| ids([*value]).is_subset(&rel.columns())) {
                *node = enclosed(value);
                return Ok(());
            }
            let subquery = self.joinable(id, rel)?;
            let value = match subquery.usage {
                Use::Scalar => {
                    rel.join(Kind::Left, subquery.rel, subquery.on, subquery.at);
                    subquery.rows.into_iter().for_each(|rows| rel.push(Op::CheckScalar(rows, subquery.at)));
                    subquery.values[0].clone()
                }
                Use::Exists(holds) | Use::In(holds) => {
                    let on = self.matching(rel, &subquery, &mut operands)?;
                    let mut value = self.has_match(rel, &subquery, on)?;
                    if !operands.is_empty() {
                        value = template(
                            "CASE WHEN $1 THEN true WHEN $2 THEN NULL ELSE false END",
                            &[&value, &self.is_unknown(rel, &subquery, &operands)?],
                        )?;
                    }
                    if holds { value } else { template("NOT $1", &[&value])? }
                }
            };
            *node = enclosed(&value);
            self.subqueries.entry(id).and_modify(|subquery| subquery.joined = Some(value));
            Ok(())
        })
    }

    /// The conditions under which a row of the subquery makes IN or EXISTS true.
    fn matching(&mut self, rel: &mut Rel, subquery: &Subquery, operands: &mut [Expr]) -> Result<Vec<Expr>> {
        if operands.len() > 1 && subquery.comparison != BinaryOperator::Eq {
            return Err(refused(
                "ANY or ALL with several columns",
                subquery.at,
                "write EXISTS or NOT EXISTS",
            ));
        }
        if !operands.is_empty() && operands.len() != subquery.values.len() {
            return Err(refused(
                &format!("comparing {} value(s) with {} columns", operands.len(), subquery.values.len()),
                subquery.at,
                "select as many columns as IN has values",
            ));
        }
        operands.iter_mut().try_for_each(|operand| self.attach(rel, operand))?;
        Ok(operands
            .iter()
            .zip(&subquery.values)
            .map(|(ours, theirs)| compared(ours, subquery.comparison.clone(), theirs))
            .chain(subquery.on.iter().cloned())
            .collect())
    }

    /// Whether an IN without a match is null: the subquery has a row, and either side is null.
    ///
    /// ```text
    /// before: Filter(k NOT IN (SELECT k FROM b), a)
    /// after:  Filter(NOT (has_nulls OR has_rows AND k IS NULL),
    ///                LeftJoin(AntiJoin(a.k = b.k, a, b), Aggregate(has_rows, has_nulls, b)))
    /// ```
    fn is_unknown(&mut self, rel: &mut Rel, subquery: &Subquery, operands: &[Expr]) -> Result<Expr> {
        let ([operand], [value]) = (operands, &subquery.values[..]) else {
            return Err(refused(
                "NOT IN with several columns, or such an IN outside of WHERE … AND,",
                subquery.at,
                "write EXISTS or NOT EXISTS",
            ));
        };
        if !subquery.on.is_empty() {
            return self.has_match(
                rel,
                subquery,
                [subquery.on.clone(), vec![template("$1 IS NULL OR $2 IS NULL", &[operand, value])?]]
                    .concat(),
            );
        }
        let [has_rows, has_nulls] = [""; 2].map(|name| self.fresh(name));
        let calls = vec![
            (has_rows, template("count(*) > 0", &[])?),
            (has_nulls, template("count(*) > count($1)", &[value])?),
        ];
        rel.join(
            Kind::Left,
            subquery.rel.clone().then(Op::Aggregate { keys: Vec::new(), calls }),
            Vec::new(),
            subquery.at,
        );
        template("$1 OR $2 AND $3 IS NULL", &[&column(has_nulls), &column(has_rows), operand])
    }

    /// Whether some row of the subquery passes these conditions.
    /// With other conditions than equalities, it is the union of a semi join that is marked true and an anti join that is marked false.
    ///
    /// ```text
    /// before: EXISTS (FROM b WHERE b.k = a.k) over a
    /// after:  mark IS TRUE over LeftJoin(a.k = b.k, a, Aggregate(by k, mark = count(*) > 0, b))
    /// ```
    fn has_match(&mut self, rel: &mut Rel, subquery: &Subquery, on: Vec<Expr>) -> Result<Expr> {
        let (inner, mark) = (subquery.rel.columns(), self.fresh(""));
        let (own, mut on): (Vec<_>, Vec<_>) =
            on.into_iter().partition(|condition| ids([condition]).is_subset(&inner));
        let right = subquery.rel.clone().filter(own);
        if on
            .iter()
            .all(|condition| sides(condition, &inner).is_some() || ids([condition]).is_disjoint(&inner))
        {
            let keys = self.keys_of(&mut on, &inner)?;
            rel.join(
                Kind::Left,
                right.then(Op::Aggregate { keys, calls: vec![(mark, template("count(*) > 0", &[])?)] }),
                on,
                subquery.at,
            );
            return template("$1 IS TRUE", &[&column(mark)]);
        }
        let (columns, left) =
            (Vec::from_iter(rel.columns().into_iter().chain([mark])), self.share(std::mem::take(rel)));
        let halves = [Kind::Semi, Kind::Anti].map(|kind| {
            let (mut half, values) = (
                left.clone(),
                columns
                    .iter()
                    .map(|id| (*id, if *id == mark { truth(kind == Kind::Semi) } else { column(*id) })),
            );
            half.join(kind, right.clone(), on.clone(), subquery.at);
            (half.then(Op::Project(values.collect())), columns.clone())
        });
        *rel = Rel::Union(halves.into(), columns, subquery.at);
        Ok(column(mark))
    }
}
