//! Adaptive batch sizing, so that a barrier never waits long for the batch ahead of it.

use std::time::Duration;

use conveyor_model::credit::MIN_DRAIN_TIME;
use conveyor_model::plan::{Delivery, Plan};
use conveyor_model::step::Op;
use conveyor_model::transform::RemoteStep;

/// Rows of the first batch, when nothing is known yet.
const FIRST_ROWS: usize = 256;

/// The fewest rows to which a plan's batches are reduced.
///
/// At the shortest drain time, the fixed costs of batches and barriers can exceed it on a busy machine. Smaller batches then look slower
/// still, down to single rows. Those are needed only where each row may wait for another system.
pub(crate) fn least_rows(plan: &Plan) -> usize {
    let sink_waits = plan.sinks().any(|(_, sink)| sink.delivery == Delivery::AtLeastOnce);
    if sink_waits || plan.drain_time() > MIN_DRAIN_TIME {
        return 1;
    }
    let of_steps = plan.nodes.iter().flat_map(|node| &node.steps).map(|step| match &step.op {
        Op::RateLimit { rows_per_second, .. } => {
            (rows_per_second * MIN_DRAIN_TIME.as_secs_f64() / 4.0) as usize
        }
        op if matches!(RemoteStep::of(op), Ok(Some(_))) => 1,
        _ => FIRST_ROWS,
    });
    of_steps.fold(FIRST_ROWS, usize::min).max(1)
}

/// Tracks the processing time per row and derives a batch size.
#[derive(Debug)]
pub(crate) struct BatchSizer {
    /// Target time per batch, in microseconds.
    aim_us: f64,
    rows: usize,
    least: usize,
    most: usize,
    us_per_row: Option<f64>,
}

impl BatchSizer {
    /// Limits batches to `most` rows and targets a quarter of `drain_time` for each.
    pub(crate) fn new(most: usize, drain_time: Duration) -> Self {
        Self {
            aim_us: drain_time.as_micros() as f64 / 4.0,
            rows: FIRST_ROWS.min(most),
            least: 1,
            most,
            us_per_row: None,
        }
    }

    /// Starts with a single row if `small`.
    pub(crate) fn starting_small(self, small: bool) -> Self {
        Self { rows: if small { self.rows.min(1) } else { self.rows }, ..self }
    }

    /// Never goes below `least` rows; see [`least_rows`].
    pub(crate) fn at_least(self, least: usize) -> Self {
        Self { least, ..self }
    }

    /// Rows of the next batch: at most twice as many as before.
    pub(crate) fn rows(&self) -> usize {
        self.rows
    }

    /// Records that `rows` took `us` microseconds. Returns whether the batch size changed.
    pub(crate) fn took(&mut self, rows: usize, us: u64) -> bool {
        if rows == 0 {
            return false;
        }
        let now = us as f64 / rows as f64;
        let each = self.us_per_row.map_or(now, |before| (before + now) / 2.0);
        self.us_per_row = Some(each);
        // A few rows fit into the windows whatever the sink's speed, so they are no reason for larger batches.
        let proven = (4 * rows).clamp(self.rows, 2 * self.rows);
        let rows = (self.aim_us / each).min(proven as f64) as usize;
        let before = std::mem::replace(&mut self.rows, rows.clamp(self.least.min(self.most), self.most));
        before != self.rows
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The batch size after 100 batches with these per-row and per-batch times.
    fn settled(us_per_row: f64, us_per_batch: u64) -> usize {
        let mut batch_size = BatchSizer::new(8192, Duration::from_secs(1));
        for _ in 0..100 {
            let rows = batch_size.rows();
            batch_size.took(rows, us_per_batch + (rows as f64 * us_per_row) as u64);
        }
        batch_size.rows()
    }

    #[test]
    fn batches_are_whole_where_rows_are_fast_and_take_a_moment_where_they_are_slow() {
        assert_eq!(settled(0.0, 0), 8192);
        assert_eq!(settled(1.0, 10_000), 8192);
        assert_eq!(settled(500.0, 0), 500, "2,000 rows a second");
        assert_eq!(settled(10_000_000.0, 0), 1, "a row in ten seconds");
        assert!(settled(1.0, 100_000) > 8000, "what a batch costs by itself is no reason for small ones");
    }

    #[test]
    fn single_rows_that_pass_at_once_do_not_make_batches_large() {
        let mut batch_size = BatchSizer::new(8192, Duration::from_secs(1)).starting_small(true);
        (0..100).for_each(|_| _ = batch_size.took(1, 0));
        assert_eq!(batch_size.rows(), 4);
    }

    #[test]
    fn a_fixed_cost_above_the_aim_does_not_lead_to_single_rows() {
        let mut batch_size = BatchSizer::new(8192, MIN_DRAIN_TIME).at_least(FIRST_ROWS);
        (0..100).for_each(|_| _ = batch_size.took(batch_size.rows(), 40_000));
        assert_eq!(batch_size.rows(), FIRST_ROWS);
    }

    #[test]
    fn one_slow_batch_is_soon_forgotten() {
        let mut batch_size = BatchSizer::new(8192, Duration::from_secs(1));
        (0..10).for_each(|_| _ = batch_size.took(batch_size.rows(), 1000));
        batch_size.took(8192, 5_000_000);
        assert!(batch_size.rows() < 1000);
        (0..10).for_each(|_| _ = batch_size.took(batch_size.rows(), 1000));
        assert_eq!(batch_size.rows(), 8192);
    }
}
