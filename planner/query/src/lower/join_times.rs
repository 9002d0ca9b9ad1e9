//! Finds what the conditions of a join say about the times of its inputs.

use conveyor_expr::dialect::Zone;
use conveyor_sql::ast::{BinaryOperator as Operator, Expr};
use conveyor_sql::tree::bare;
use serde_json::{Value, json};

use super::{Lowering, Rows};
use crate::relation::Join;
use crate::trees::id_of;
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
    /// The setting `within`, which is null unless the conditions bound the times from both sides.
    pub(super) fn within(&self, join: &Join, [left, right]: [&Rows; 2]) -> Value {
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
        json!({"within": lead(left, right).zip(lead(right, left)).map(|(before, after)| json!({"before": before, "after": after}))})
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
}
