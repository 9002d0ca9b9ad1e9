//! Forgets the keys of a stream whose rows no later frame can reach. That requires that each frame is a range of the event time.

use arrow::array::{RecordBatch, make_comparator};
use arrow::compute::{SortOptions, sort_to_indices};
use conveyor_expr::Expr;
use conveyor_expr::over::{Bound, Over};
use conveyor_model::{Result, credit};

use super::RECENT;
use crate::layout::kernel;
use crate::state::StepState;

/// Growth that is not worth a pass over all keys.
const SLACK_BYTES: u64 = 64 << 10;

pub(super) struct Expiry {
    time: Expr,
    /// Where each frame starts. A later row never has an earlier start.
    starts: Vec<Expr>,
    /// The latest row that has its result.
    latest: Option<RecordBatch>,
    /// The size of the values after the last pass.
    kept_bytes: u64,
}

impl Expiry {
    /// `None` if a result depends on rows of any age.
    pub(super) fn of(typed: &Over) -> Option<Self> {
        let time = typed.order.first()?.0.clone();
        let starts = typed.calls.iter().map(|call| match call.earliest.as_ref().unwrap_or(&call.frame[0]) {
            Bound::Value { limit, trails: true } => Some(limit.clone()),
            Bound::Peers => Some(time.clone()),
            _ => None,
        });
        Some(Self { starts: starts.collect::<Option<_>>()?, time, latest: None, kept_bytes: 0 })
    }

    /// Takes note of rows that the watermark has passed.
    pub(super) fn observe(&mut self, rows: &RecordBatch) -> Result<()> {
        let (times, latest_first) = (self.time.evaluate(rows).values, SortOptions::new(true, false));
        let row = sort_to_indices(&times, Some(latest_first), Some(1)).map_err(kernel)?.value(0) as usize;
        if let Some(latest) = &self.latest
            && make_comparator(&times, &self.time.evaluate(latest).values, latest_first).map_err(kernel)?(
                row, 0,
            )
            .is_ge()
        {
            return Ok(());
        }
        self.latest = Some(credit::detached(rows, row..row + 1).map_err(kernel)?);
        Ok(())
    }

    /// Removes unreachable keys if the values have doubled. All rows before the latest one must have their results.
    pub(super) fn expire(&mut self, state: &mut StepState) -> Result<()> {
        let Some(latest) =
            self.latest.as_ref().filter(|_| state.value_bytes() > 2 * self.kept_bytes + SLACK_BYTES)
        else {
            return Ok(());
        };
        state.retain_values(|state, values| {
            // Such frames need no other kind of value.
            let recent = Vec::from_iter((0..values.len()).filter(|at| values[*at].0.kind == RECENT));
            let times =
                self.time.evaluate(&state.last_rows(RECENT, recent.iter().map(|at| values[*at].1))?).values;
            let mut is_reachable = vec![false; values.len()];
            for start in &self.starts {
                let times = conveyor_expr::cast(&times, start.data_type(), "").values;
                let compare = make_comparator(&times, &start.evaluate(latest).values, SortOptions::default())
                    .map_err(kernel)?;
                recent.iter().enumerate().for_each(|(row, at)| is_reachable[*at] |= compare(row, 0).is_ge());
            }
            Ok(is_reachable)
        })?;
        self.kept_bytes = state.value_bytes();
        Ok(())
    }
}
