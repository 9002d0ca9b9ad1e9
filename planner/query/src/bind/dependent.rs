//! The dependent join: a relation that uses columns of an outer query is computed once for each distinct row of their values.
//!
//! Those rows are the *domain*. It is joined in where the relation no longer depends on it, and each operator above keeps its rows
//! apart. The caller joins the result back, with nulls equal. See Neumann and Kemper, "Unnesting Arbitrary Queries" (2015).
//!
//! ```text
//! before: Aggregate(sum(v), Filter(t.day <= outer.day, t))
//! after:  Aggregate(by d, sum(v), Filter(t.day <= d, Join(t, Aggregate(by d = day, outer)))), and it returns outer.day = d
//! ```

use conveyor_sql::ast::Expr;
use conveyor_sql::tree::{name_of, template};

use super::Binder;
use crate::relation::{Join, Kind, Op, Rel, Values};
use crate::trees::{Id, Ids, Offset, Result, column, correlated, ids, substituted};

/// The distinct values of some outer columns.
struct Domain {
    outer: Vec<Id>,
    rel: Rel,
    /// In the order of `outer`.
    columns: Vec<Id>,
    at: Offset,
}

/// A relation, and its columns that hold the values of the domain.
type Extended = (Rel, Vec<Id>);

/// Whether an aggregate is 0, and not null, without rows.
pub(super) fn is_count(call: &Expr) -> bool {
    matches!(call, Expr::Function(call) if name_of(call).contains("count") || name_of(call) == "approx_distinct")
}

fn are_same(left: &[Id], right: &[Id]) -> Result<Vec<Expr>> {
    left.iter()
        .zip(right)
        .map(|(a, b)| template("$1 IS NOT DISTINCT FROM $2", &[&column(*a), &column(*b)]))
        .collect()
}

fn unchanged(columns: impl IntoIterator<Item = Id>) -> Values {
    columns.into_iter().map(|id| (id, column(id))).collect()
}

impl Domain {
    fn substitute<'t>(&self, trees: impl IntoIterator<Item = &'t mut Expr>, columns: &[Id]) {
        let values = Values::from_iter(self.outer.iter().copied().zip(columns.iter().copied().map(column)));
        trees.into_iter().for_each(|tree| *tree = substituted(tree, &values));
    }
}

impl Binder<'_> {
    /// The columns that a relation uses and does not have.
    pub(super) fn outer_columns(&self, rel: &mut Rel) -> Ids {
        let own = match rel {
            Rel::Shared(at, ..) => return self.outer_of_shared[*at].clone(),
            Rel::Unary(input, op) => &ids(op.trees().into_iter().map(|tree| &*tree)) - &input.columns(),
            Rel::Join(join) => &(&ids(&join.on) - &join.left.columns()) - &join.right.columns(),
            Rel::Scan(..) | Rel::Union(..) => Ids::new(),
        };
        rel.inputs().into_iter().fold(own, |all, input| &all | &self.outer_columns(input))
    }

    /// Frees `inner` from the columns of `outer`, and returns the conditions that join the two. With `is_one_group`, `inner` is an
    /// aggregate whose row the caller makes up if no group matches.
    pub(super) fn make_independent(
        &mut self,
        outer: &mut Rel,
        inner: &mut Rel,
        is_one_group: bool,
        at: Offset,
    ) -> Result<Vec<Expr>> {
        let used = Vec::from_iter(&self.outer_columns(inner) & &outer.columns());
        if used.is_empty() {
            return Ok(Vec::new());
        }
        *outer = self.share(std::mem::take(outer));
        let columns = self.fresh_columns(used.len());
        let keys = columns.iter().copied().zip(used.iter().copied().map(column)).collect();
        let rel = self.share(outer.clone().then(Op::Aggregate { keys, calls: Vec::new() }));
        let domain = Domain { outer: used, rel, columns, at };
        let (extended, columns) = self.extend(std::mem::take(inner), &domain, is_one_group)?;
        *inner = extended;
        are_same(&domain.outer, &columns)
    }

    fn fresh_columns(&mut self, count: usize) -> Vec<Id> {
        (0..count).map(|_| self.fresh("")).collect()
    }

    fn copy_of(&mut self, domain: &Domain) -> Extended {
        let columns = self.fresh_columns(domain.columns.len());
        let values = columns.iter().copied().zip(domain.columns.iter().copied().map(column)).collect();
        (domain.rel.clone().then(Op::Project(values)), columns)
    }

    fn depends(&self, rel: &mut Rel, domain: &Domain) -> bool {
        self.outer_columns(rel).iter().any(|id| domain.outer.contains(id))
    }

    /// The rows that a relation has for each row of the domain.
    fn extend(&mut self, mut rel: Rel, domain: &Domain, is_one_group: bool) -> Result<Extended> {
        if !self.depends(&mut rel, domain) {
            let (values, columns) = self.copy_of(domain);
            rel.join(Kind::Inner, values, Vec::new(), domain.at);
            return Ok((rel, columns));
        }
        match rel {
            Rel::Unary(input, op) => self.extend_unary(*input, op, domain, is_one_group),
            Rel::Join(join) => self.extend_join(*join, domain),
            Rel::Union(inputs, columns, at) => {
                let mut parts = Vec::new();
                for (input, own) in inputs {
                    let (input, added) = self.extend(input, domain, false)?;
                    parts.push((input, [added, own].concat()));
                }
                let added = self.fresh_columns(domain.columns.len());
                Ok((Rel::Union(parts, [added.clone(), columns].concat(), at), added))
            }
            Rel::Shared(at, ..) => {
                self.count_part()?;
                self.extend(self.shared[at].clone(), domain, is_one_group)
            }
            Rel::Scan(..) => unreachable!("a table depends on nothing"),
        }
    }

    fn extend_unary(
        &mut self,
        input: Rel,
        mut op: Op,
        domain: &Domain,
        is_one_group: bool,
    ) -> Result<Extended> {
        let (input, columns) = self.extend(input, domain, false)?;
        domain.substitute(op.trees(), &columns);
        match &mut op {
            Op::Aggregate { keys, calls } if keys.is_empty() && !is_one_group => {
                return self.with_empty_groups((input, columns), std::mem::take(calls), domain);
            }
            Op::Project(values) | Op::Aggregate { keys: values, .. } => {
                values.extend(unchanged(columns.clone()))
            }
            Op::Over(over) => over.partition.extend(columns.iter().copied().map(column)),
            Op::Window(_) => return Err(correlated(domain.at)),
            Op::Filter(_) | Op::Named(_) | Op::Sort(..) | Op::Unnest(..) | Op::CheckScalar(..) => {}
        }
        Ok((input.then(op), columns))
    }

    /// An aggregate without a key has a row also for the values of the domain that match nothing.
    fn with_empty_groups(
        &mut self,
        (input, keys): Extended,
        calls: Values,
        domain: &Domain,
    ) -> Result<Extended> {
        let (mut all, columns) = self.copy_of(domain);
        let (mut values, mut renamed) = (unchanged(columns.clone()), Values::new());
        for (id, call) in calls {
            let own = self.fresh("");
            values.push((
                id,
                template(if is_count(&call) { "coalesce($1, 0)" } else { "$1" }, &[&column(own)])?,
            ));
            renamed.push((own, call));
        }
        let on = are_same(&columns, &keys)?;
        all.join(
            Kind::Left,
            input.then(Op::Aggregate { keys: unchanged(keys), calls: renamed }),
            on,
            domain.at,
        );
        Ok((all.then(Op::Project(values)), columns))
    }

    fn extend_join(&mut self, mut join: Join, domain: &Domain) -> Result<Extended> {
        let needs_right = join.kind == Kind::Full || self.depends(&mut join.right, domain);
        let needs_left =
            !needs_right || join.kind != Kind::Inner || join.is_as_of || self.depends(&mut join.left, domain);
        let mut added = Vec::new();
        for (input, is_needed) in [(&mut join.left, needs_left), (&mut join.right, needs_right)] {
            if is_needed {
                let (extended, columns) = self.extend(std::mem::take(input), domain, false)?;
                *input = extended;
                added.push(columns);
            }
        }
        domain.substitute(&mut join.on, &added[0]);
        if let [left, right] = &added[..] {
            join.on.extend(are_same(left, right)?);
        }
        let kind = join.kind;
        let rel = Rel::Join(Box::new(join));
        if kind != Kind::Full {
            return Ok((rel, added.swap_remove(0)));
        }
        let (mut values, merged) = (unchanged(rel.columns()), self.fresh_columns(domain.columns.len()));
        for (at, id) in merged.iter().enumerate() {
            values
                .push((*id, template("coalesce($1, $2)", &[&column(added[0][at]), &column(added[1][at])])?));
        }
        Ok((rel.then(Op::Project(values)), merged))
    }
}
