//! Finds what the conditions of a join say about the times of its inputs.

use conveyor_expr::dialect::Zone;
use conveyor_sql::ast::{BinaryOperator as Operator, Expr};
use conveyor_sql::tree::{bare, template};
use serde_json::{Value, json};

use super::{Lowering, Rows};
use crate::relation::{Join, Kind};
use crate::trees::{Result, id_of, ids, refused};
use conveyor_expr::interval::length;

const HOUR_MS: i64 = 3_600_000;

/// The pairs of which a condition says that the first is at most the second.
pub(super) fn inequalities(condition: &Expr) -> Vec<[&Expr; 2]> {
    match bare(condition) {
        Expr::Between { expr, negated: false, low, high } => vec![[low, expr], [expr, high]],
        Expr::BinaryOp { left, op: Operator::Lt | Operator::LtEq, right } => vec![[left, right]],
        Expr::BinaryOp { left, op: Operator::Gt | Operator::GtEq, right } => vec![[right, left]],
        Expr::BinaryOp { left, op: Operator::Eq, right } => vec![[left, right], [right, left]],
        _ => Vec::new(),
    }
}

impl Lowering<'_> {
    /// The settings `within` or `asOf`. `rest` has the conditions that are not the key.
    pub(super) fn times(
        &mut self,
        join: &Join,
        [left, right]: [&mut Rows; 2],
        rest: &mut Vec<Expr>,
    ) -> Result<Value> {
        if join.is_as_of {
            return self.as_of(join, [left, right], &std::mem::take(rest));
        }
        // A local day can have 25 hours.
        let has_zone = self.steps.dialect().zone != Zone::Utc;
        // How much earlier the second input's time can be than the first's. The conditions stay, so this may be generous.
        let lead = |first: &Rows, second: &Rows| {
            let all = join.on.iter().flat_map(inequalities);
            all.filter_map(|[less, greater]| Some(self.shift(second, greater)? - self.shift(first, less)?))
                .min()
                .map(|ms| {
                    format!("{}ms", ms.max(0) + if has_zone && ms >= 24 * HOUR_MS { HOUR_MS } else { 0 })
                })
        };
        Ok(
            json!({"within": lead(left, right).zip(lead(right, left)).map(|(before, after)| json!({"before": before, "after": after}))}),
        )
    }

    /// The milliseconds that a tree adds to the event time of these rows.
    fn shift(&self, rows: &Rows, tree: &Expr) -> Option<i64> {
        if let Expr::BinaryOp { left, op: op @ (Operator::Plus | Operator::Minus), right } = bare(tree) {
            let (0, ms) = length(right)? else { return None };
            return Some(self.shift(rows, left)? + if *op == Operator::Plus { ms } else { -ms });
        }
        let name = rows.names.get(&id_of(tree)?)?;
        self.steps
            .event_times(rows.step)
            .iter()
            .any(|time| time.column == *name && !time.is_window_end)
            .then_some(0)
    }

    fn as_of(&mut self, join: &Join, [left, right]: [&mut Rows; 2], conditions: &[Expr]) -> Result<Value> {
        let found = match conditions {
            [only] if matches!(bare(only), Expr::BinaryOp { op: Operator::LtEq | Operator::GtEq, .. }) => {
                inequalities(only).pop()
            }
            _ => None,
        };
        let Some([older, newer]) = found.filter(|[older, newer]| {
            ids([*older]).is_subset(&join.right.columns()) && ids([*newer]).is_subset(&join.left.columns())
        }) else {
            return Err(refused(
                "this condition of an ASOF join",
                join.at,
                "write equalities, and one comparison left.time >= right.time",
            ));
        };
        let mut column = |rows: &mut Rows, time: &Expr, keeps_nulls: bool| {
            if !keeps_nulls {
                self.filter(rows, &[template("$1 IS NOT NULL", &[time])?])?;
            }
            Result::Ok(self.columns(rows, std::slice::from_ref(time))?.remove(0))
        };
        let (ours, theirs) = (column(left, newer, join.kind == Kind::Left)?, column(right, older, false)?);
        Ok(json!({"asOf": true, "eventTime": {ours: theirs}}))
    }
}
