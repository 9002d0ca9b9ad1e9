//! Monitors the fraction of rows that fail in a sliding one-minute window, so that a schema change cannot
//! silently divert everything to the dead letters.
//!
//! It counts source records: one that fails on two branches, or in three rows that a step expanded it into,
//! has failed once. Results of a step are records of their own, and count in place of those read if they are more.

use std::collections::VecDeque;
use std::sync::LazyLock;

use ahash::RandomState;
use conveyor_model::origin::RowIds;
use conveyor_model::{Origin, RowRef};
use hashbrown::HashMap;
use parking_lot::Mutex;

const WINDOW_SECONDS: u64 = 60;
/// The limit is not enforced below this many rows in the window.
pub(crate) const MIN_ROWS: u64 = 1000;
/// Failed rows are counted exactly up to this number, and estimated by sampling beyond it.
pub const COUNTED_EXACTLY: usize = 65_536;

static HASH: LazyLock<RandomState> = LazyLock::new(|| RandomState::with_seeds(3, 1, 4, 1));

/// Counts rows and those that fail, by second.
#[derive(Debug)]
pub(crate) struct ErrorRatio {
    max: f64,
    window: Mutex<Window>,
}

/// Row counts of the last minute.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct FailureCount {
    /// Those that failed.
    pub(crate) failed: u64,
    /// All.
    pub(crate) rows: u64,
    /// Whether `failed` is an estimate.
    pub(crate) about: bool,
}

/// A record's identity as a number.
pub(crate) type Record = u64;

/// The record that a row was read as.
pub(crate) fn record(row: &RowRef) -> Record {
    HASH.hash_one((split(&row.source, &row.split), row.position))
}

/// The records that rows were read as.
pub(crate) fn records(origin: &Origin) -> impl Iterator<Item = Record> + '_ {
    origin.segments().iter().flat_map(|s| of_split(split(&s.source, &s.split), &s.rows))
}

fn split(source: &str, split: &str) -> u64 {
    HASH.hash_one((source, crate::edge::labels::plain(split)))
}

fn of_split(split: u64, rows: &RowIds) -> impl Iterator<Item = Record> + '_ {
    let place = move |row: usize| match rows {
        RowIds::Range { start, .. } => start + row as u64,
        RowIds::Listed { at, .. } => at[row],
    };
    (0..rows.len()).map(move |row| HASH.hash_one((split, place(row))))
}

impl ErrorRatio {
    /// A monitor that trips above `max` (0 to 1).
    pub(crate) fn new(max: f64) -> Self {
        Self { max, window: Mutex::default() }
    }

    /// Whether the limit is disabled.
    fn is_off(&self) -> bool {
        self.max >= 1.0
    }

    /// Records rows read by a local source.
    pub(crate) fn read(&self, source: &str, of: &str, rows: u64, now_us: u64) {
        if !self.is_off() {
            let mut window = self.window.lock();
            let second = window.advance(now_us);
            window.here.insert(split(source, of), second);
            window.read.add(second, rows);
        }
    }

    /// Records rows received from another process, except those that were read, and so counted, here.
    pub(crate) fn arrived(&self, origin: &Origin, now_us: u64) {
        if !self.is_off() {
            let mut window = self.window.lock();
            let second = window.advance(now_us);
            for segment in origin.segments() {
                let split = split(&segment.source, &segment.split);
                if !window.here.contains_key(&split) {
                    of_split(split, &segment.rows).for_each(|record| window.arrived.add(second, record));
                }
            }
        }
    }

    /// As [`ErrorRatio::arrived`], for partial rows that stand for this many rows.
    pub(crate) fn arrived_combined(&self, origin: &Origin, rows: u64, now_us: u64) {
        let mut window = self.window.lock();
        let second = window.advance(now_us);
        if !origin.segments().iter().any(|s| window.here.contains_key(&split(&s.source, &s.split))) {
            window.read.add(second, rows);
        }
    }

    /// Records rows that a step made from its state, possibly long after their input was read.
    pub(crate) fn produced(&self, rows: u64, now_us: u64) {
        let mut window = self.window.lock();
        let second = window.advance(now_us);
        window.produced.add(second, rows);
    }

    /// Records failed rows. Returns the window's counts if the failure ratio exceeds the limit.
    pub(crate) fn failed(&self, records: impl Iterator<Item = Record>, now_us: u64) -> Option<FailureCount> {
        if self.is_off() {
            return None;
        }
        let mut window = self.window.lock();
        let second = window.advance(now_us);
        for record in records {
            window.failed.add(second, record);
            window.ever_failed.add(second, record);
        }
        let Window { read, produced, arrived, failed, .. } = &*window;
        let about = arrived.thinned > 0 || failed.thinned > 0;
        let share = FailureCount {
            failed: failed.count(),
            rows: produced.sum.max(read.sum + arrived.count()),
            about,
        };
        (share.rows >= MIN_ROWS && share.failed as f64 > self.max * share.rows as f64).then_some(share)
    }
}

impl ErrorRatio {
    /// Rows that have failed since the start; 0 if the limit is disabled.
    pub(crate) fn ever_failed(&self) -> u64 {
        self.window.lock().ever_failed.count()
    }
}

#[derive(Debug, Default)]
struct Window {
    /// Rows read by local sources, or combined elsewhere.
    read: Rows,
    produced: Rows,
    /// Splits that they read, with the second when they last did.
    here: HashMap<u64, u64, RandomState>,
    arrived: Records,
    failed: Records,
    /// Never expires.
    ever_failed: Records,
    second: u64,
}

impl Window {
    /// Expires entries older than the window and returns the current second.
    fn advance(&mut self, now_us: u64) -> u64 {
        let second = now_us / 1_000_000;
        if second > self.second {
            self.second = second;
            let since = (second + 1).saturating_sub(WINDOW_SECONDS);
            self.here.retain(|_, read| *read >= since);
            self.read.forget(since);
            self.produced.forget(since);
            self.arrived.forget(since);
            self.failed.forget(since);
        }
        self.second
    }
}

/// Numbers of rows by second.
#[derive(Debug, Default)]
struct Rows {
    seconds: VecDeque<(u64, u64)>,
    sum: u64,
}

impl Rows {
    fn add(&mut self, second: u64, rows: u64) {
        self.sum += rows;
        match self.seconds.back_mut() {
            Some((last, sum)) if *last == second => *sum += rows,
            _ => self.seconds.push_back((second, rows)),
        }
    }

    fn forget(&mut self, since: u64) {
        while self.seconds.front().is_some_and(|(second, _)| *second < since) {
            self.sum -= self.seconds.pop_front().map_or(0, |(_, rows)| rows);
        }
    }
}

/// Distinct records, with the second when each was first seen. When there are too many, the sampling rate is
/// halved, for later records too. Sampling is by record identity, so it is unbiased.
#[derive(Debug, Default)]
struct Records {
    seen: HashMap<Record, u64, RandomState>,
    /// How many times the sampling rate was halved.
    thinned: u32,
}

impl Records {
    fn add(&mut self, second: u64, record: Record) {
        if record.trailing_zeros() < self.thinned {
            return;
        }
        self.seen.entry(record).or_insert(second);
        while self.seen.len() > COUNTED_EXACTLY {
            self.thinned += 1;
            self.seen.retain(|record, _| record.trailing_zeros() >= self.thinned);
        }
    }

    fn forget(&mut self, since: u64) {
        self.seen.retain(|_, second| *second >= since);
        if self.seen.is_empty() {
            self.thinned = 0;
        }
    }

    fn count(&self) -> u64 {
        (self.seen.len() as u64) << self.thinned
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Rows of a split, which are its first ones.
    fn rows(of: &str, len: usize) -> Origin {
        Origin::new("s".into(), of.into(), RowIds::Range { start: 0, len })
    }

    fn failed(ratio: &ErrorRatio, origin: &Origin, now_us: u64) -> Option<(u64, u64)> {
        ratio.failed(records(origin), now_us).map(|share| (share.failed, share.rows))
    }

    #[test]
    fn combined_rows_and_results_count_among_the_rows_that_could_fail() {
        let counted = |ratio: &ErrorRatio| ratio.failed(records(&rows("a", 900)), 0).map(|count| count.rows);
        let ratio = ErrorRatio::new(0.1);
        ratio.read("s", "a", 1000, 0);
        ratio.arrived_combined(&rows("a", 1), 100, 0);
        ratio.arrived_combined(&rows("elsewhere", 1), 2000, 0);
        ratio.produced(2500, 0);
        assert_eq!(counted(&ratio), Some(3000));
        ratio.produced(7500, 0);
        assert_eq!(counted(&ratio), None);
    }

    #[test]
    fn trips_above_the_share_and_only_with_enough_rows() {
        let ratio = ErrorRatio::new(0.05);
        ratio.read("s", "a", 500, 0);
        assert_eq!(failed(&ratio, &rows("a", 400), 0), None, "too few rows to judge by");
        let ratio = ErrorRatio::new(0.05);
        ratio.read("s", "a", 1000, 0);
        assert_eq!(failed(&ratio, &rows("a", 50), 1), None);
        assert_eq!(failed(&ratio, &rows("a", 51), 2), Some((51, 1000)));
        let ratio = ErrorRatio::new(1.0);
        ratio.read("s", "a", 1000, 0);
        assert_eq!(failed(&ratio, &rows("a", 2000), 1), None, "all may fail");
    }

    #[test]
    fn forgets_what_is_older_than_a_minute() {
        let ratio = ErrorRatio::new(0.05);
        ratio.read("s", "a", 2000, 0);
        assert_eq!(failed(&ratio, &rows("a", 90), 0), None);
        ratio.read("s", "a", 2000, 59_000_000);
        assert_eq!(failed(&ratio, &rows("b", 90), 59_000_000), None);
        ratio.read("s", "a", 1, 60_000_000);
        assert_eq!(
            failed(&ratio, &rows("b", 101), 60_000_000),
            Some((101, 2001)),
            "the first second is gone"
        );
    }

    #[test]
    fn a_record_counts_once_however_often_it_fails_or_arrives() {
        let ratio = ErrorRatio::new(0.05);
        ratio.read("s", "a", 1000, 0);
        let listed = RowIds::Listed { at: vec![7, 7, 7].into(), sub: Some(vec![0, 1, 2].into()) };
        let exploded = Origin::new("s".into(), "a".into(), listed);
        for _ in 0..3 {
            assert_eq!(failed(&ratio, &rows("a", 50), 0), None);
            assert_eq!(failed(&ratio, &exploded, 0), None);
            ratio.arrived(&rows("a", 1000), 0);
            ratio.arrived(&rows("elsewhere", 500), 0);
        }
        assert_eq!(failed(&ratio, &rows("elsewhere", 26), 0), Some((76, 1500)));
        let row = RowRef { source: "s".into(), split: "a".into(), position: 7, sub: 3 };
        assert_eq!(record(&row), records(&exploded).next().unwrap());
    }

    #[test]
    fn many_records_are_counted_about_in_bounded_memory() {
        let ratio = ErrorRatio::new(0.5);
        ratio.arrived(&rows("a", 3_000_000), 0);
        let share = ratio.failed(records(&rows("a", 2_000_000)), 0).unwrap();
        assert!(share.about);
        let near = |count: u64, of: f64| (count as f64 / of - 1.0).abs() < 0.05;
        assert!(near(share.rows, 3e6) && near(share.failed, 2e6), "{share:?}");
        assert!(ratio.window.lock().arrived.seen.len() <= COUNTED_EXACTLY);
        assert_eq!(failed(&ratio, &rows("a", 1), 60_000_000), None);
        assert_eq!(ratio.window.lock().failed.thinned, 0, "exact again");
        assert!(near(ratio.ever_failed(), 2e6));
    }
}
