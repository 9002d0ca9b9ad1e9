//! Event time at a source: late-row detection and per-split watermarks.
//!
//! A row is late if its event time is before its split's watermark just before the row: the split's running
//! maximum event time minus the allowed lateness. This depends only on the order of rows in the split, not on
//! batches or subtasks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use arrow::array::{Array, RecordBatch};
use conveyor_model::facts::RecordsSplit;
use conveyor_model::origin::NO_MARK;
use conveyor_model::plan::{EventTime, Mode};
use conveyor_model::source::FirstEventTime;
use conveyor_model::{Clock, Positions, Result, SplitState, Watermark, planted};

use crate::operators::time_reader::{TimeReader, times};

/// Finds the first event time that `maxAhead` allows.
pub(crate) fn first_time(
    settings: &EventTime,
    reader: Arc<TimeReader>,
    clock: Arc<dyn Clock>,
) -> FirstEventTime {
    let settings = settings.clone();
    Arc::new(move |rows: &RecordBatch| {
        let latest = latest_allowed(&settings, clock.as_ref()).unwrap_or(i64::MAX);
        times(&reader.read(rows).ok()?, &settings.column).ok()?.iter().flatten().find(|&time| time <= latest)
    })
}

/// The latest event time that `maxAhead` allows now.
pub(crate) fn latest_allowed(settings: &EventTime, clock: &dyn Clock) -> Option<i64> {
    settings.max_ahead_ms.map(|ms| clock.wall_us().saturating_add(micros(ms)))
}

pub(crate) fn micros(ms: u64) -> i64 {
    i64::try_from(ms).unwrap_or(i64::MAX).saturating_mul(1000)
}

/// A split is reported as holding windows once it has had no rows for so long, and other splits are as far ahead of it.
const HOLDS_AFTER_US: u64 = 5_000_000;

/// The steps downstream of a source whose results depend on its watermark.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Downstream {
    /// There are some. Rows need marks, and input that only waits to be read is not idle.
    pub(crate) windows: bool,
    /// One has another input too, so a source without open splits is idle only after `idleTimeout`.
    pub(crate) other_input: bool,
}

/// Running maxima of the splits of one source subtask.
#[derive(Debug)]
pub(crate) struct EventTimes {
    settings: EventTime,
    downstream: Downstream,
    /// The time of the start plus all time spent in reads.
    reading_us: u64,
    splits: BTreeMap<Arc<str>, Split>,
    /// New splits may appear at any time.
    endless: bool,
    /// When any split last had rows.
    last_rows_us: u64,
    /// The source has reported no data at least once in this run, so previously idle splits are still idle.
    looked: bool,
    /// The source has several subtasks, and one of them has had an open split.
    has_split_elsewhere: bool,
    /// The greatest event time of this run, including splits that the positions no longer list.
    newest_us: Option<i64>,
    /// See [`Source::unopened_event_time_us`](conveyor_model::source::Source::unopened_event_time_us).
    unopened_us: Option<i64>,
    watermark: Watermark,
}

#[derive(Debug)]
struct Split {
    max_us: Option<i64>,
    last_rows_us: u64,
    /// It was idle when the run began and has had no rows since.
    rested: bool,
    done: bool,
    /// As of the last check.
    idle: bool,
    /// See [`Source::unconfirmed_for`](conveyor_model::source::Source::unconfirmed_for).
    unconfirmed_us: u64,
}

impl Split {
    fn new(state: &SplitState, now_us: u64) -> Self {
        let (max_us, done) = (state.event_time_max_us, state.done);
        Self { max_us, last_rows_us: now_us, rested: false, done, idle: false, unconfirmed_us: 0 }
    }
}

impl EventTimes {
    /// Starts from restored positions. `idle` lists the splits that were idle; `floor` is the task's
    /// committed watermark.
    pub(crate) fn new(
        settings: EventTime,
        (restored, idle): (&Positions, &BTreeSet<String>),
        floor: Watermark,
        mode: Mode,
        now_us: u64,
    ) -> Self {
        let splits = restored.iter().map(|(id, state)| {
            (Arc::from(id.as_str()), Split { rested: idle.contains(id), ..Split::new(state, now_us) })
        });
        Self {
            settings,
            downstream: Downstream::default(),
            reading_us: now_us,
            splits: splits.collect(),
            endless: mode == Mode::Streaming,
            last_rows_us: now_us,
            looked: false,
            has_split_elsewhere: false,
            newest_us: None,
            unopened_us: None,
            watermark: floor,
        }
    }

    /// Sets what depends on the watermark.
    pub(crate) fn before(self, downstream: Downstream) -> Self {
        Self { downstream, ..self }
    }

    /// Notes that one of the source's several subtasks has an open split. That one waits for `idleTimeout`, so those
    /// without rows need not.
    pub(crate) fn note_open_split(&mut self) {
        self.has_split_elsewhere = true;
    }

    /// Counts time spent in a read.
    pub(crate) fn count_reading(&mut self, us: u64) {
        self.reading_us += us;
    }

    /// The time by which splits become idle. Before windows it passes only during reads, so that backpressure makes
    /// no row late.
    pub(crate) fn now_us(&self, clock: &dyn Clock) -> u64 {
        if self.downstream.windows { self.reading_us } else { clock.monotonic_us() }
    }

    /// Whether late rows that are kept need their marks.
    pub(crate) fn needs_marks(&self) -> bool {
        self.downstream.windows
    }

    /// What happens to late rows.
    pub(crate) fn settings(&self) -> &EventTime {
        &self.settings
    }

    fn lateness_us(&self) -> i64 {
        micros(self.settings.allowed_lateness_ms)
    }

    /// Records rows of one split and returns their marks, which only late rows have; `None` if none is late.
    /// Fails if the event-time column is missing or has another type.
    pub(crate) fn rows(
        &mut self,
        split: &Arc<str>,
        rows: &RecordBatch,
        now_us: u64,
    ) -> Result<Option<Vec<i64>>> {
        let times = times(rows, &self.settings.column)?;
        let lateness = self.lateness_us();
        let state = self.splits.entry(split.clone()).or_insert(Split {
            max_us: None,
            last_rows_us: now_us,
            rested: false,
            done: false,
            idle: false,
            unconfirmed_us: 0,
        });
        (state.last_rows_us, state.rested) = (now_us, false);
        // The split holds back the watermark until the source next reports it as done.
        state.done = false;
        self.last_rows_us = now_us;
        let mut max = state.max_us;
        let mut marks = None;
        for row in 0..times.len() {
            if times.is_null(row) {
                continue;
            }
            let time = times.value(row);
            match max {
                Some(m) if time < m.saturating_sub(lateness) => {
                    marks.get_or_insert_with(|| vec![NO_MARK; times.len()])[row] = m.saturating_sub(lateness);
                }
                Some(m) if time <= m => {}
                _ => max = Some(time),
            }
        }
        state.max_us = max;
        self.newest_us = self.newest_us.max(max);
        Ok(marks)
    }

    /// Updates which splits are done, and drops those that this subtask does not read.
    pub(crate) fn sync(&mut self, positions: &Positions, now_us: u64) {
        self.splits.retain(|id, _| positions.contains_key(id.as_ref()));
        for (id, state) in positions {
            let split =
                self.splits.entry(Arc::from(id.as_str())).or_insert_with(|| Split::new(state, now_us));
            split.done = state.done;
            // A position that covers many files carries their maximum event time from earlier epochs.
            split.max_us = split.max_us.max(state.event_time_max_us);
        }
    }

    /// Marks all splits as done.
    pub(crate) fn end(&mut self) {
        self.splits.values_mut().for_each(|split| split.done = true);
    }

    /// Writes the maximum event times into the positions for a manifest.
    pub(crate) fn fill(&self, positions: &mut Positions) {
        for (id, state) in positions {
            if let Some(split) = self.splits.get(id.as_str()) {
                state.event_time_max_us = split.max_us;
            }
            if RecordsSplit::parse(id).is_some() {
                state.event_time_max_us = state.event_time_max_us.max(self.newest_us);
            }
        }
    }

    /// Keeps the watermark behind the first rows of splits that are not opened yet.
    pub(crate) fn set_unopened(&mut self, first_us: Option<i64>) {
        self.unopened_us = first_us;
    }

    /// Applies a source-provided watermark, which also covers splits without rows.
    pub(crate) fn reach(&mut self, time_us: i64) {
        self.watermark = self.watermark.max(Watermark(time_us.saturating_sub(self.lateness_us())));
    }

    /// Restarts the idle timeout of the open splits that are [behind](conveyor_model::source::Source::is_behind).
    pub(crate) fn keep_active(&mut self, is_behind: impl Fn(&str) -> bool, now_us: u64) {
        if self.downstream.windows && self.settings.idle_timeout_ms.is_some() {
            for (_, split) in self.splits.iter_mut().filter(|(id, split)| !split.done && is_behind(id)) {
                (split.last_rows_us, split.rested) = (now_us, false);
            }
        }
    }

    /// Records for each open split how old the source's knowledge of its end is.
    pub(crate) fn set_unconfirmed(&mut self, unconfirmed_for: impl Fn(&str) -> Duration) {
        if self.settings.idle_timeout_ms.is_some() || self.settings.max_lag_ms.is_some() {
            for (id, split) in &mut self.splits {
                split.unconfirmed_us = if split.done { 0 } else { unconfirmed_for(id).as_micros() as u64 };
            }
        }
    }

    /// Applies `maxLag` after a read that found nothing, unless the source knows of unread rows.
    pub(crate) fn follow_clock(&mut self, is_behind: impl Fn(&str) -> bool, clock: &dyn Clock) {
        if let Some(ms) = self.settings.max_lag_ms
            && self.unopened_us.is_none()
            && !self.splits.iter().any(|(id, split)| !split.done && is_behind(id))
        {
            let unconfirmed_us = self.splits.values().map(|split| split.unconfirmed_us).max().unwrap_or(0);
            let confirmed_us = clock.wall_us().saturating_sub_unsigned(unconfirmed_us);
            self.watermark = self.watermark.max(Watermark(confirmed_us.saturating_sub(micros(ms))));
        }
    }

    /// The watermark over all splits; never decreases. `quiet` means that the source found nothing to read.
    /// The flag says that the subtask is then idle: all open splits are idle, or there is none and one may
    /// never come.
    pub(crate) fn watermark(&mut self, now_us: u64, quiet: bool) -> (Watermark, bool) {
        let lateness = self.lateness_us();
        let idle_after = self.settings.idle_timeout_ms.map(|ms| ms.saturating_mul(1000));
        let idle = |since_us: u64| idle_after.is_some_and(|after| now_us.saturating_sub(since_us) >= after);
        self.looked |= quiet;
        let still = self.looked && idle_after.is_some();
        let silent = |idle: bool| idle && !planted("silence-holds-back");
        let (mut open, mut holds) = (false, false);
        let marks = self.splits.values_mut().map(|split| {
            // A split that is idle stays so during a stall, because the watermark has passed it.
            let since_us =
                split.last_rows_us.saturating_add(if split.idle { 0 } else { split.unconfirmed_us });
            split.idle = silent(!split.done && (idle(since_us) || still && split.rested));
            let holding = !split.done && !split.idle;
            open |= !split.done;
            holds |= holding;
            (Watermark(split.max_us.map_or(i64::MIN, |m| m.saturating_sub(lateness))), holding)
        });
        let behind = |time_us: i64| Watermark(time_us.saturating_sub(lateness));
        let finished = self.newest_us.map(|newest| (behind(newest), false));
        let limit = self.unopened_us.map_or(Watermark::MAX, behind);
        self.watermark = Watermark::of_all(marks.chain(finished)).min(limit).max(self.watermark);
        holds |= self.downstream.windows && self.unopened_us.is_some();
        let is_spare = self.has_split_elsewhere && self.newest_us.is_none();
        let at_once = self.endless && (is_spare || !self.downstream.other_input || idle_after.is_none());
        (self.watermark, quiet && !holds && (open || at_once || idle(self.last_rows_us)))
    }

    /// The greatest event time of this run.
    pub(crate) fn newest_us(&self) -> Option<i64> {
        self.newest_us
    }

    /// The quiet split that keeps windows from closing, although the source has rows up to `newest_us`. There is none if a setting
    /// will let the watermark pass it.
    pub(crate) fn holding_split(
        &self,
        newest_us: i64,
        is_behind: impl Fn(&str) -> bool,
        now_us: u64,
    ) -> Option<&str> {
        if !self.endless || !self.downstream.windows || self.settings.idle_timeout_ms.is_some() {
            return None;
        }
        let is_holding = |(id, split): &(&Arc<str>, &Split)| {
            let own_us =
                split.max_us.unwrap_or(i64::MIN).max(self.watermark.0.saturating_add(self.lateness_us()));
            !split.done
                && now_us.saturating_sub(split.last_rows_us) >= HOLDS_AFTER_US
                && newest_us > own_us.saturating_add_unsigned(HOLDS_AFTER_US)
                && !is_behind(id)
        };
        self.splits.iter().filter(is_holding).min_by_key(|(_, split)| split.max_us).map(|(id, _)| &**id)
    }

    /// Open splits that were idle at the last check.
    pub(crate) fn idle_splits(&self) -> BTreeSet<String> {
        self.splits.iter().filter(|(_, s)| s.idle).map(|(id, _)| id.to_string()).collect()
    }
}

#[cfg(test)]
mod tests;
