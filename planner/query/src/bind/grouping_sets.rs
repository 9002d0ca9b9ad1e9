//! ROLLUP, CUBE and GROUPING SETS, as a union of one aggregate for each set.

use conveyor_sql::ast::{Expr, Value};
use conveyor_sql::tree::{arguments, name_of, normalized, template};

use super::Binder;
use crate::relation::{Op, Rel, Values};
use crate::trees::{Id, Ids, Result, column, ids, refused, truth};

/// The terms of each grouping.
pub(super) type Sets = Vec<Vec<Expr>>;

/// Each set is a step with its own channels.
const MAX_SETS: usize = 64;

impl Binder<'_> {
    /// The sets of the terms of GROUP BY: every combination of the sets of each term.
    pub(super) fn sets(&self, terms: &[Expr]) -> Result<Sets> {
        let mut factors = terms.iter().flat_map(|term| match term {
            Expr::Rollup(parts) => {
                vec![(0..=parts.len()).rev().map(|count| parts[..count].concat()).collect()]
            }
            Expr::Cube(parts) => parts.iter().map(|part| vec![part.clone(), Vec::new()]).collect(),
            Expr::GroupingSets(sets) => vec![sets.clone()],
            Expr::Tuple(all) => vec![vec![all.clone()]],
            one => vec![vec![vec![one.clone()]]],
        });
        factors.try_fold(vec![Vec::new()], |all: Sets, next: Sets| {
            if all.len() * next.len() > MAX_SETS {
                return Err(refused(
                    &format!("GROUP BY with over {MAX_SETS} sets"),
                    self.text.place(&terms[0]),
                    "list the needed ones with GROUPING SETS",
                ));
            }
            Ok(all.iter().flat_map(|set| next.iter().map(move |more| [&set[..], more].concat())).collect())
        })
    }

    /// Groups a relation by each set. `keys` has the terms of all sets.
    ///
    /// ```text
    /// before: SELECT k, grouping(k), sum(v) FROM t GROUP BY ROLLUP (k)
    /// after:  Union(Project(k, 0, s, Aggregate(by k, s = sum(v), t)), Project(NULL, 1, s, Aggregate(s = sum(v), t)))
    /// ```
    pub(super) fn aggregate(
        &mut self,
        rel: &mut Rel,
        sets: &Sets,
        mut keys: Values,
        mut calls: Values,
    ) -> Result<()> {
        let key_of = |term: &Expr| {
            let found = keys.iter().find(|(_, key)| normalized(key) == normalized(term));
            found.map(|(id, _)| *id).ok_or_else(|| {
                refused("`grouping` of this expression", self.text.place(term), "give it terms of GROUP BY")
            })
        };
        let sets = sets.iter().map(|set| set.iter().map(key_of).collect()).collect::<Result<Vec<Ids>>>()?;
        let mut masks = Vec::<(Id, Vec<Id>)>::new();
        for (id, call) in &calls {
            if let Expr::Function(call) = call
                && ["grouping", "grouping_id"].contains(&name_of(call).as_str())
            {
                masks.push((
                    *id,
                    arguments(call).unwrap_or_default().into_iter().map(key_of).collect::<Result<_>>()?,
                ));
            }
        }
        calls.retain(|(id, _)| masks.iter().all(|(mask, _)| mask != id));
        keys.iter_mut().chain(&mut calls).try_for_each(|(_, tree)| self.attach(rel, tree))?;
        if sets.len() == 1 && masks.is_empty() {
            rel.push(Op::Aggregate { keys, calls });
            return Ok(());
        }
        let used = ids(keys.iter().chain(&calls).map(|(_, tree)| tree));
        let input = self.share(
            std::mem::take(rel).then(Op::Project(used.into_iter().map(|id| (id, column(id))).collect())),
        );
        let (mut parts, constant) = (Vec::new(), self.fresh(""));
        for set in &sets {
            self.count_part()?;
            let mut values =
                Values::from_iter(keys.iter().map(|(id, _)| {
                    (*id, if set.contains(id) { column(*id) } else { Expr::value(Value::Null) })
                }));
            values.extend(calls.iter().map(|(id, _)| (*id, column(*id))));
            for (id, terms) in &masks {
                values.push((
                    *id,
                    template(
                        &terms
                            .iter()
                            .fold(0_u64, |mask, term| mask << 1 | u64::from(!set.contains(term)))
                            .to_string(),
                        &[],
                    )?,
                ));
            }
            values.push((constant, truth(true)));
            let (keys, columns) = (
                keys.iter().filter(|(id, _)| set.contains(id)).cloned().collect(),
                Vec::from_iter(values.iter().map(|(id, _)| *id)),
            );
            parts.push((
                input.clone().then(Op::Aggregate { keys, calls: calls.clone() }).then(Op::Project(values)),
                columns,
            ));
        }
        let columns = parts[0].1.clone();
        *rel = Rel::Union(parts, columns, None);
        Ok(())
    }
}
