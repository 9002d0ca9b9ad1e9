//! Gives a frame such as `RANGE INTERVAL 7 DAYS PRECEDING` over instants the days of the pipeline's zone. A step has days of 24 hours.

use arrow::datatypes::DataType;
use conveyor_expr::dialect::{Zone, counts_hours};
use conveyor_sql::ast::{Expr, OrderByExpr, WindowFrameBound, WindowType};
use conveyor_sql::tree::template;

use super::{Lowering, Rows};
use crate::relation::{Op, Over, Rel};
use crate::steps::Table;
use crate::trees::Result;

fn counts_days(call: &Expr) -> bool {
    let Expr::Function(call) = call else { return false };
    let Some(WindowType::WindowSpec(window)) = &call.over else { return false };
    let mut bounds =
        window.window_frame.iter().flat_map(|frame| frame.end_bound.iter().chain([&frame.start_bound]));
    bounds.any(|bound| {
        matches!(bound, WindowFrameBound::Preceding(Some(length)) | WindowFrameBound::Following(Some(length)) if !counts_hours(length))
    })
}

impl Lowering<'_> {
    /// The same calls over these rows, of which those with such a frame are ordered by local time. `None` if there are none.
    /// A stream must keep the order of its event time.
    pub(super) fn with_local_frames(&self, rows: &Rows, over: &Over) -> Result<Option<Rel>> {
        let (local, others): (Vec<_>, Vec<_>) =
            over.calls.iter().cloned().partition(|(_, call)| counts_days(call));
        let [term] = &over.order[..] else { return Ok(None) };
        if local.is_empty()
            || self.steps.is_stream()
            || self.steps.dialect().zone == Zone::Utc
            || !matches!(self.typed(rows, &term.expr)?.1, DataType::Timestamp(_, Some(_)))
        {
            return Ok(None);
        }
        let order =
            vec![OrderByExpr { expr: template("CAST($1 AS TIMESTAMP)", &[&term.expr])?, ..term.clone() }];
        let input = Rel::Scan(Table::Rows(rows.step), rows.names.clone().into_iter().collect(), None);
        let input = input.then(Op::Over(Over { calls: others, ..over.clone() }));
        Ok(Some(input.then(Op::Over(Over { order, calls: local, ..over.clone() }))))
    }
}
