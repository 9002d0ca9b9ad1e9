//! Joins without an equality between their sides. In general, they get a constant key and test every pair. Bands and alternatives of equalities do better.

use arrow::datatypes::DataType;
use conveyor_expr::dialect::common_type;
use conveyor_sql::ast::{BinaryOperator, Expr, Value};
use conveyor_sql::tree::template;

use super::join_times::inequalities;
use super::{Lowering, Rows};
use crate::relation::{Join, Kind, Op, Rel};
use crate::trees::{Id, Ids, Result, chain, column, ids, refused, sides, split, truth};

/// Columns that no query has: the lower and the upper bound of each input, and the constant of a union.
const LEFT_BOUNDS: [Id; 2] = [Id::MAX, Id::MAX - 1];
pub(super) const RIGHT_BOUNDS: [Id; 2] = [Id::MAX - 2, Id::MAX - 3];
const CONSTANT: Id = Id::MAX - 4;

impl Lowering<'_> {
    /// If the conditions bound one side from both directions, it puts comparisons of plain columns first, for which the operator builds an index.
    ///
    /// ```text
    /// before: Join(a.x BETWEEN b.y - 1 AND b.y + 1, a, b)
    /// after:  Join(x <= high AND low <= x AND the same condition, a, Project(low = y - 1, high = y + 1, b))
    /// ```
    pub(super) fn without_key(
        &mut self,
        join: &Join,
        inputs: [&mut Rows; 2],
        rest: &mut Vec<Expr>,
    ) -> Result<()> {
        if self.steps.is_stream() || inputs.iter().any(|rows| self.steps.has_changes(rows.step)) {
            let help = "add a condition such as a.key = b.key, unless one side is an aggregate of one row; for an OR, write a UNION of two joins";
            return Err(refused("a join without an equality, in a stream or over changes,", join.at, help));
        }
        let columns = [join.left.columns(), join.right.columns()];
        let is_of = |tree: &Expr, side: usize| {
            Some(ids([tree])).is_some_and(|used| !used.is_empty() && used.is_subset(&columns[side]))
        };
        let lesser_on = |side: usize| {
            let mut all = rest
                .iter()
                .flat_map(inequalities)
                .filter(|[less, greater]| is_of(less, side) && is_of(greater, 1 - side));
            all.find_map(|both| self.in_one_type([inputs[side], inputs[1 - side]], both))
        };
        let Some(([left_low, right_high], [right_low, left_high])) = lesser_on(0).zip(lesser_on(1)) else {
            return Ok(());
        };
        for (rows, (bounds, trees)) in inputs
            .into_iter()
            .zip([(LEFT_BOUNDS, [left_low, left_high]), (RIGHT_BOUNDS, [right_low, right_high])])
        {
            let names = self.columns(rows, &trees)?;
            rows.names.extend(bounds.into_iter().zip(names));
        }
        let bounds = [LEFT_BOUNDS[0], RIGHT_BOUNDS[1], RIGHT_BOUNDS[0], LEFT_BOUNDS[1]].map(column);
        rest.insert(0, template("$1 <= $2 AND $3 <= $4", &bounds.each_ref())?);
        Ok(())
    }

    /// The sides of a comparison in one type; `None` if they might compare differently in it.
    fn in_one_type(&self, inputs: [&Rows; 2], both: [&Expr; 2]) -> Option<[Expr; 2]> {
        let types = [self.typed(inputs[0], both[0]).ok()?.1, self.typed(inputs[1], both[1]).ok()?.1];
        let common = common_type(&types[0], &types[1])
            .ok()
            .filter(|_| types[0] == types[1] || !types.contains(&DataType::Float32))?;
        let [first, second] = [0, 1].map(|side| match &common {
            _ if types[side] == common => Ok(both[side].clone()),
            // The columns of released plans are named after this text.
            DataType::Timestamp(_, Some(_)) => template("CAST($1 AS TIMESTAMPTZ)", &[both[side]]),
            _ => self.steps.dialect().converted(both[side], &types[side], &common),
        });
        Some([first.ok()?, second.ok()?])
    }

    /// A join on an OR as joins on the equalities of its branches; `None` for other joins.
    ///
    /// ```text
    /// before: Join(a.x = b.x OR a.y = b.y, a, b)
    /// after:  Union(Join(a.x = b.x, a, b), Join(a.y = b.y AND (a.x = b.x) IS NOT TRUE, a, b))
    /// ```
    pub(super) fn by_branches(&mut self, join: &Join, needed: &Ids) -> Result<Option<Rel>> {
        let own = join.left.columns();
        let has_key = |conditions: &[Expr]| conditions.iter().any(|one| sides(one, &own).is_some());
        let is_plain = join.kind != Kind::Full
            && !join.is_as_of
            && !join.right.is_lookup()
            && !join.left.is_single()
            && !join.right.is_single();
        let mut alternatives = join
            .on
            .iter()
            .map(|one| split(one, &BinaryOperator::Or))
            .enumerate()
            .filter(|_| is_plain && !has_key(&join.on) && !self.steps.is_stream());
        let Some((place, branches)) =
            alternatives.find(|(_, all)| all.iter().all(|one| has_key(&split(one, &BinaryOperator::And))))
        else {
            return Ok(None);
        };
        let [left, right] = [&join.left, &join.right].map(|rel| {
            self.shared.push(rel.clone());
            Rel::Shared(self.shared.len() - 1, &rel.columns() & &(needed | &ids(&join.on)), false)
        });
        let joined = |mut left: Rel, kind, on| {
            left.join(kind, right.clone(), on, join.at);
            left
        };
        let (mut parts, mut unmatched) = (Vec::new(), left.clone());
        for (number, branch) in branches.iter().enumerate() {
            let on =
                [&join.on[..place], &split(branch, &BinaryOperator::And), &join.on[place + 1..]].concat();
            let is_first = template("$1 IS NOT TRUE", &[&chain(&branches[..number], &BinaryOperator::Or)])?;
            match join.kind {
                Kind::Semi => parts.push(joined(unmatched.clone(), Kind::Semi, on.clone())),
                Kind::Anti => {}
                _ => parts.push(joined(
                    left.clone(),
                    Kind::Inner,
                    on.iter().cloned().chain((number > 0).then_some(is_first)).collect(),
                )),
            }
            self.shared.push(joined(unmatched, Kind::Anti, on));
            unmatched = Rel::Shared(self.shared.len() - 1, left.columns(), false);
        }
        parts.extend(matches!(join.kind, Kind::Left | Kind::Anti).then_some(unmatched));
        let columns = Vec::from_iter((&parts[0].columns() & needed).into_iter().chain([CONSTANT]));
        let padded = parts.into_iter().map(|part| {
            let present = part.columns();
            let value = |id: Id| match id {
                CONSTANT => truth(true),
                _ if present.contains(&id) => column(id),
                _ => Expr::value(Value::Null),
            };
            (part.then(Op::Project(columns.iter().map(|id| (*id, value(*id))).collect())), columns.clone())
        });
        Ok(Some(Rel::Union(padded.collect(), columns, join.at)))
    }
}
