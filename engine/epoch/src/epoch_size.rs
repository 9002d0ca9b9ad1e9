//! How many rows an epoch may have, from the time that earlier epochs took to publish.

use std::time::Duration;

use conveyor_model::progress::FIRST_EPOCH_ROWS;

/// Epochs are never made smaller to publish faster than this.
const LEAST_AIM: Duration = Duration::from_millis(500);
/// An epoch has at most this many times the rows of the one before it: a quota lets a first burst pass at once.
const GROWTH: u64 = 2;
/// Epochs that sources may have read before a new limit reaches them.
const READ_AHEAD: u32 = 2;

/// The limit on the rows that one source task reads for an epoch.
#[derive(Debug)]
pub struct EpochSize {
    aim_us: u64,
    rows: u64,
    /// What publishing takes however few rows there are; `None` until a short or minimal epoch has shown it.
    fixed_us: Option<u64>,
    /// How many times in a row the limit was one row.
    minimal: u32,
    /// An epoch that took about as long as the aim, or longer. Smaller ones are compared with it.
    slow: Option<Sample>,
    /// A fixed cost that showed when a smaller epoch had under half of its rows per second, or 0. `fixed_us` misses such a
    /// cost: a commit to 20 tables takes as long for 20 rows as for 20,000, although one row is fast.
    overhead_us: u64,
    /// The size at which a smaller epoch was last tried for comparison.
    probed_rows: u64,
}

/// The rows of an epoch, and the time that it took to publish.
#[derive(Debug, Clone, Copy)]
struct Sample {
    rows: u64,
    us: u64,
}

impl Sample {
    /// The rows that are published in `us` at this rate.
    fn rows_in(self, us: u64) -> u64 {
        self.rows.saturating_mul(us) / self.us.max(1)
    }
}

impl EpochSize {
    /// Aims at half an interval, because a drain has two epochs to publish.
    pub fn new(interval: Duration) -> Self {
        let aim_us = (interval / 2).max(LEAST_AIM).as_micros() as u64;
        Self {
            aim_us,
            rows: FIRST_EPOCH_ROWS,
            fixed_us: None,
            minimal: 0,
            slow: None,
            overhead_us: 0,
            probed_rows: 0,
        }
    }

    /// Begins with one row, for a target that may take seconds for each.
    #[must_use]
    pub fn starting_small(self) -> Self {
        Self { rows: 1, ..self }
    }

    /// Records that an epoch took `us` to publish whose busiest source task had read `rows`. Returns the limit.
    pub fn published(&mut self, rows: u64, us: u64) -> u64 {
        if rows == 0 {
            return self.rows;
        }
        self.fixed_us = match self.fixed_us {
            _ if self.minimal >= READ_AHEAD => Some(us),
            Some(fixed_us) => Some(fixed_us.min(us)),
            None => (us <= self.aim_us).then_some(us),
        };
        let epoch = Sample { rows, us };
        let better = self.compare_with_slow(epoch);
        // Where small epochs are slow too, smaller ones would only lower the throughput.
        let aim_us =
            self.fixed_us.map_or(0, |fixed_us| self.aim_us.max(2 * fixed_us)).max(2 * self.overhead_us);
        let fit = epoch.rows_in(aim_us);
        // The next epoch is already being read under the current limit, so the new one applies to the epoch after it.
        let next = self.rows.clamp(rows, GROWTH * rows);
        let has_settled =
            rows >= FIRST_EPOCH_ROWS && fit.abs_diff(rows) < rows / 4 && self.rows < GROWTH * rows;
        self.rows = match better.filter(|slow| slow.us <= aim_us) {
            Some(slow) => self.rows.max(slow.rows_in(aim_us)),
            // A fixed cost near the aim keeps the size constant, and only an epoch of another size shows that.
            None if has_settled && rows.abs_diff(self.probed_rows) > rows / 2 => {
                (self.slow, self.probed_rows) = (Some(epoch), rows);
                rows * 2 / 5
            }
            None if us <= aim_us => self.rows.max(fit.min(GROWTH * next)),
            // So few rows do not show whether the time is spent for each row or for each table.
            None if rows < FIRST_EPOCH_ROWS && FIRST_EPOCH_ROWS <= self.rows => FIRST_EPOCH_ROWS,
            None => fit.max(1),
        };
        self.minimal = if self.rows == 1 { self.minimal + 1 } else { 0 };
        self.rows
    }

    /// Returns the earlier slow epoch if it had over twice the throughput because it was larger.
    fn compare_with_slow(&mut self, epoch: Sample) -> Option<Sample> {
        self.overhead_us = self.overhead_us.min(epoch.us);
        if epoch.us <= self.aim_us / 2 {
            return None;
        }
        match self.slow {
            Some(slow) if slow.rows_in(epoch.us) > 2 * epoch.rows => {
                if epoch.us <= slow.us + slow.us / 2 {
                    self.overhead_us = epoch.us;
                    return Some(slow);
                }
                // The target has become slower.
                (self.slow, self.overhead_us) = (Some(epoch), 0);
            }
            slow if epoch.us > self.aim_us
                && slow.is_none_or(|slow| slow.rows_in(epoch.us) <= epoch.rows) =>
            {
                self.slow = Some(epoch)
            }
            _ => {}
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The limit after 80 full epochs, each read while the one before it was published.
    fn settled(size: &mut EpochSize, us_per_epoch: u64, us_per_row: u64) -> u64 {
        let mut read = [size.rows; 2];
        for _ in 0..80 {
            read = [read[1], size.published(read[0], us_per_epoch + read[0] * us_per_row)];
        }
        size.rows
    }

    fn size() -> EpochSize {
        EpochSize::new(Duration::from_secs(2))
    }

    #[test]
    fn an_epoch_has_what_the_target_takes_in_half_an_interval() {
        assert_eq!(settled(&mut size(), 0, 1), 1_000_000);
        assert_eq!(settled(&mut size(), 0, 100_000), 10);
        let mut size = size();
        settled(&mut size, 0, 1);
        assert_eq!(settled(&mut size, 0, 1000), 1000, "the target has become slower");
        assert_eq!(size.published(3, 3000), 1000, "few rows say nothing against many");
    }

    #[test]
    fn the_limit_doubles_with_each_full_epoch_of_a_fast_target() {
        let (mut size, mut read) = (size(), vec![FIRST_EPOCH_ROWS; 2]);
        for at in 0..4 {
            read.push(size.published(read[at], 1000));
        }
        assert_eq!(read, [512, 512, 1024, 2048, 4096, 8192]);
        assert_eq!(size.published(100, 1000), 8192, "few rows do not raise it");
    }

    #[test]
    fn a_target_whose_every_commit_is_slow_keeps_half_of_its_throughput() {
        assert!((2_000_000..4_000_000).contains(&settled(&mut size(), 3_000_000, 1)));
        let mut size = size();
        settled(&mut size, 1000, 1);
        settled(&mut size, 3_000_000, 1);
        assert!((2_000_000..4_000_000).contains(&settled(&mut size, 3_000_000, 1)), "it was fast at first");
    }

    #[test]
    fn a_cost_for_each_table_is_not_taken_for_a_cost_for_each_row() {
        for tables in (4..30).chain([60, 200]) {
            let us = |rows: u64| 200_000 * rows.min(tables) + 10 * rows;
            for quiet in [&[][..], &[1, 1], &[1, 8, 20, 3]] {
                let mut size = size();
                quiet.iter().for_each(|rows| _ = size.published(*rows, us(*rows)));
                let mut read = [size.rows; 2];
                for _ in 0..80 {
                    read = [read[1], size.published(read[0], us(read[0]))];
                }
                // The rows themselves then take about a third of the time, or more.
                assert!(size.rows > 9000 * tables, "{tables} tables after {quiet:?}: {size:?}");
            }
        }
    }

    #[test]
    fn an_outage_is_soon_forgotten() {
        let mut size = size();
        let before = settled(&mut size, 0, 100);
        size.published(before, 900_000_000);
        assert_eq!(settled(&mut size, 0, 100), before);
    }
}
