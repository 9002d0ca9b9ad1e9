//! Moves a subquery's conditions on the outer query up, until they can be those of a join. That needs no second pass over the outer
//! query, and works in streams. A job makes a dependent join of all other subqueries.

use conveyor_sql::ast::Expr;
use conveyor_sql::tree::{bare, template};

use super::Binder;
use crate::optimize::factored;
use crate::relation::{Kind, Op, Rel, Values};
use crate::trees::{Id, Ids, Result, column, correlated, ids, sides, substituted};

impl Binder<'_> {
    /// The conditions that join a subquery to the outer query. `None` if it needs a dependent join, and then it is unchanged.
    /// `is_used` is false if only the existence of its rows matters.
    pub(super) fn joining_conditions(
        &mut self,
        rel: &mut Rel,
        first: Id,
        is_one_group: bool,
        is_used: bool,
    ) -> Result<Option<Vec<Expr>>> {
        if self.steps.is_stream() || self.outer_columns(rel).is_empty() {
            return self.decorrelate(rel, first, is_one_group).map(Some);
        }
        let mut moved = rel.clone();
        let Ok(on) = self.decorrelate(&mut moved, first, is_one_group) else { return Ok(None) };
        let checked = match &mut moved {
            Rel::Unary(input, Op::Project(_)) if !is_used => input,
            whole => whole,
        };
        Ok(self.outer_columns(checked).is_empty().then(|| {
            *rel = moved;
            on
        }))
    }

    /// Takes out the conditions on columns before `first`, which belong to outer queries. With `is_one_group`, the relation is an
    /// aggregate whose row the caller makes up if no group matches.
    ///
    /// ```text
    /// before: Aggregate(avg(v), Filter(t.k = outer.k, t))
    /// after:  Aggregate(by k, avg(v), t), and it returns k = outer.k
    /// ```
    fn decorrelate(&mut self, rel: &mut Rel, first: Id, is_one_group: bool) -> Result<Vec<Expr>> {
        let take_outer = |from: &mut Vec<Expr>| {
            Vec::from_iter(from.extract_if(.., |tree| ids([&*tree]).first().is_some_and(|id| *id < first)))
        };
        let (input, op) = match rel {
            Rel::Unary(input, op) => (input, op),
            Rel::Join(join) if join.kind != Kind::Full => {
                let mut on = self.decorrelate(&mut join.left, first, false)?;
                if join.kind == Kind::Inner && !join.is_as_of {
                    on.extend(self.decorrelate(&mut join.right, first, false)?);
                }
                return Ok(on);
            }
            _ => return Ok(Vec::new()),
        };
        let (mut on, inner) = (self.decorrelate(input, first, false)?, input.columns());
        match op {
            Op::Filter(conditions) => on.extend(take_outer(conditions)),
            _ if on.is_empty() => {}
            Op::Project(values) => values.extend(ids(&on).intersection(&inner).map(|id| (*id, column(*id)))),
            Op::Aggregate { keys, .. } if is_one_group || !keys.is_empty() => {
                // An equality may be in each branch of an OR.
                let mut own = Vec::from_iter(on.iter().flat_map(|one| {
                    if ids([one]).is_disjoint(&inner) { vec![one.clone()] } else { factored(one) }
                }));
                on = take_outer(&mut own);
                **input = std::mem::take(&mut **input).filter(own);
                keys.extend(self.keys_of(&mut on, &inner)?)
            }
            Op::Over(over) => {
                let keys = self.keys_of(&mut on, &inner)?;
                on = on.iter().map(|condition| substituted(condition, &keys)).collect();
                over.partition.extend(keys.into_iter().map(|(_, key)| key));
            }
            Op::Named(_) | Op::Sort(..) | Op::Unnest(..) | Op::CheckScalar(..) => {}
            Op::Aggregate { .. } | Op::Window(_) => return Err(correlated(self.text.place(&on[0]))),
        }
        Ok(on)
    }

    /// Replaces the `inner` side of each equality with a new column, and returns those.
    pub(super) fn keys_of(&mut self, on: &mut [Expr], inner: &Ids) -> Result<Values> {
        let mut keys = Values::new();
        for condition in on.iter_mut().filter(|condition| !ids([&**condition]).is_disjoint(inner)) {
            let ([ours, theirs], id) = (
                sides(condition, inner).ok_or_else(|| correlated(self.text.place(condition)))?,
                self.fresh(""),
            );
            let form = if matches!(bare(condition), Expr::IsNotDistinctFrom(..)) {
                "$1 IS NOT DISTINCT FROM $2"
            } else {
                "$1 = $2"
            };
            keys.push((id, ours.clone()));
            *condition = template(form, &[&column(id), theirs])?;
        }
        Ok(keys)
    }
}
