//! Event time at a source: late-row detection and per-split watermarks.
//!
//! A row is late if its event time is before its split's watermark just before the row: the split's running
//! maximum event time minus the allowed lateness. This depends only on the order of rows in the split, not on
//! batches or subtasks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arrow::array::{Array, AsArray, BooleanArray, BooleanBufferBuilder, RecordBatch};
use arrow::compute::cast;
use arrow::datatypes::{DataType, TimeUnit, TimestampMicrosecondType};
use conveyor_model::plan::{EventTime, Mode};
use conveyor_model::source::{FirstEventTime, RECORDS_POSITION};
use conveyor_model::{Error, Positions, Result, SplitState, Watermark, planted};

use crate::codes;

/// Event times of a column, in microseconds since 1970; null where there is none.
///
/// # Errors
/// If the column is missing or holds neither timestamps nor dates.
pub(crate) fn times(rows: &RecordBatch, column: &str) -> Result<arrow::array::TimestampMicrosecondArray> {
    let values = rows.column_by_name(column).ok_or_else(|| {
        Error::bad_input(codes::EVENT_TIME_COLUMN, format!("there is no event-time column {column}"))
    })?;
    match values.data_type() {
        DataType::Timestamp(TimeUnit::Microsecond, _) => {
            Ok(values.as_primitive::<TimestampMicrosecondType>().clone().with_timezone_opt(None::<Arc<str>>))
        }
        DataType::Timestamp(..) | DataType::Date32 | DataType::Date64 => {
            let cast = cast(values, &DataType::Timestamp(TimeUnit::Microsecond, None)).map_err(|e| {
                Error::bad_input(
                    codes::EVENT_TIME_COLUMN,
                    format!("event times of {column} are out of range"),
                )
                .because(e)
            })?;
            Ok(cast.as_primitive::<TimestampMicrosecondType>().clone())
        }
        other => Err(Error::bad_input(
            codes::EVENT_TIME_COLUMN,
            format!("event-time column {column} has type {other}, not a timestamp or a date"),
        )),
    }
}

/// Finds the first event time in a column.
pub(crate) fn first_time(column: &str) -> FirstEventTime {
    let column = column.to_owned();
    Arc::new(move |rows: &RecordBatch| {
        let times = times(rows, &column).ok()?;
        times.iter().flatten().next()
    })
}

/// Running maxima of the splits of one source subtask.
#[derive(Debug)]
pub(crate) struct EventTimes {
    settings: EventTime,
    splits: BTreeMap<Arc<str>, Split>,
    /// New splits may appear at any time.
    endless: bool,
    /// When any split last had rows.
    last_rows_us: u64,
    /// The source has reported no data at least once in this run, so previously idle splits are still idle.
    looked: bool,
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
}

impl Split {
    fn new(state: &SplitState, now_us: u64) -> Self {
        let (max_us, done) = (state.event_time_max_us, state.done);
        Self { max_us, last_rows_us: now_us, rested: false, done, idle: false }
    }
}

impl EventTimes {
    /// Starts from restored positions. `idle` lists the splits that were idle; `floor` is the task's
    /// committed watermark.
    pub(crate) fn new(
        settings: EventTime,
        (restored, idle): (&Positions, &BTreeSet<String>),
        floor: Watermark,
        (mode, now_us): (Mode, u64),
    ) -> Self {
        let splits = restored.iter().map(|(id, state)| {
            (Arc::from(id.as_str()), Split { rested: idle.contains(id), ..Split::new(state, now_us) })
        });
        Self {
            settings,
            splits: splits.collect(),
            endless: mode == Mode::Streaming,
            last_rows_us: now_us,
            looked: false,
            newest_us: None,
            unopened_us: None,
            watermark: floor,
        }
    }

    /// What happens to late rows.
    pub(crate) fn settings(&self) -> &EventTime {
        &self.settings
    }

    fn lateness_us(&self) -> i64 {
        i64::try_from(self.settings.allowed_lateness_ms).unwrap_or(i64::MAX).saturating_mul(1000)
    }

    /// Records rows of one split and returns which are late, or `None` if none is.
    ///
    /// # Errors
    /// If the event-time column is missing or has another type.
    pub(crate) fn rows(
        &mut self,
        split: &Arc<str>,
        rows: &RecordBatch,
        now_us: u64,
    ) -> Result<Option<BooleanArray>> {
        let times = times(rows, &self.settings.column)?;
        let lateness = self.lateness_us();
        let state = self.splits.entry(split.clone()).or_insert(Split {
            max_us: None,
            last_rows_us: now_us,
            rested: false,
            done: false,
            idle: false,
        });
        (state.last_rows_us, state.rested) = (now_us, false);
        // The split holds back the watermark until the source next reports it as done.
        state.done = false;
        self.last_rows_us = now_us;
        let mut max = state.max_us;
        let mut late: Option<BooleanBufferBuilder> = None;
        for row in 0..times.len() {
            if times.is_null(row) {
                continue;
            }
            let time = times.value(row);
            match max {
                Some(m) if time < m.saturating_sub(lateness) => {
                    late.get_or_insert_with(|| {
                        let mut bits = BooleanBufferBuilder::new(times.len());
                        bits.append_n(times.len(), false);
                        bits
                    })
                    .set_bit(row, true);
                }
                Some(m) if time <= m => {}
                _ => max = Some(time),
            }
        }
        state.max_us = max;
        self.newest_us = self.newest_us.max(max);
        Ok(late.map(|mut bits| BooleanArray::new(bits.finish(), None)))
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
            if id.starts_with(RECORDS_POSITION) {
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
            split.idle = silent(!split.done && (idle(split.last_rows_us) || still && split.rested));
            let holding = !split.done && !split.idle;
            open |= !split.done;
            holds |= holding;
            (Watermark(split.max_us.map_or(i64::MIN, |m| m.saturating_sub(lateness))), holding)
        });
        let behind = |time_us: i64| Watermark(time_us.saturating_sub(lateness));
        let finished = self.newest_us.map(|newest| (behind(newest), false));
        let limit = self.unopened_us.map_or(Watermark::MAX, behind);
        self.watermark = Watermark::of_all(marks.chain(finished)).min(limit).max(self.watermark);
        (self.watermark, quiet && !holds && (open || self.endless || idle(self.last_rows_us)))
    }

    /// Open splits that were idle at the last check.
    pub(crate) fn idle_splits(&self) -> BTreeSet<String> {
        self.splits.iter().filter(|(_, s)| s.idle).map(|(id, _)| id.to_string()).collect()
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::TimestampMicrosecondArray;
    use arrow::datatypes::{Field, Schema};
    use conveyor_model::Position;
    use conveyor_model::plan::Late;
    use proptest::prelude::*;

    use super::*;

    fn settings(lateness_ms: u64, idle_ms: Option<u64>) -> EventTime {
        EventTime {
            column: "t".into(),
            allowed_lateness_ms: lateness_ms,
            idle_timeout_ms: idle_ms,
            late: Late::Drop,
        }
    }

    fn rows(times: &[Option<i64>]) -> RecordBatch {
        let kind = DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into()));
        let schema = Arc::new(Schema::new(vec![Field::new("t", kind, true)]));
        let array = TimestampMicrosecondArray::from(times.to_vec()).with_timezone("UTC");
        RecordBatch::try_new(schema, vec![Arc::new(array)]).unwrap()
    }

    fn state(done: bool, max: Option<i64>) -> SplitState {
        SplitState { position: Position(0.into()), done, event_time_max_us: max }
    }

    /// A subtask at its start, with these positions restored.
    fn begun(settings: EventTime, restored: &Positions, floor: Watermark) -> EventTimes {
        EventTimes::new(settings, (restored, &BTreeSet::new()), floor, (Mode::Streaming, 0))
    }

    #[test]
    fn late_is_before_the_splits_own_watermark() {
        let mut times = begun(settings(1, None), &Positions::new(), Watermark::MIN);
        let split: Arc<str> = "a".into();
        let late =
            times.rows(&split, &rows(&[Some(5000), None, Some(4000), Some(3999), Some(9000)]), 0).unwrap();
        assert_eq!(late.unwrap(), BooleanArray::from(vec![false, false, false, true, false]));
        assert_eq!(times.watermark(0, false), (Watermark(8000), false));
    }

    #[test]
    fn the_watermark_is_the_minimum_over_open_splits_and_never_goes_back() {
        let mut times = begun(settings(0, Some(10)), &Positions::new(), Watermark(50));
        let (a, b): (Arc<str>, Arc<str>) = ("a".into(), "b".into());
        times.rows(&a, &rows(&[Some(100)]), 0).unwrap();
        assert_eq!(times.watermark(0, false).0, Watermark(100));
        times.rows(&b, &rows(&[Some(70)]), 0).unwrap();
        assert_eq!(times.watermark(0, false).0, Watermark(100), "no step back for a new split");
        times.rows(&a, &rows(&[Some(300)]), 5000).unwrap();
        times.rows(&b, &rows(&[Some(200)]), 5000).unwrap();
        assert_eq!(times.watermark(5000, false).0, Watermark(200));
        let done = Positions::from([("a".into(), state(false, None)), ("b".into(), state(true, None))]);
        times.sync(&done, 5000);
        assert_eq!(times.watermark(5000, false).0, Watermark(300), "a finished split holds nothing back");
        assert_eq!(times.watermark(15_000, false), (Watermark(300), false), "others may have rows");
        assert_eq!(times.watermark(15_000, true), (Watermark(300), true), "all idle");
    }

    #[test]
    fn a_source_that_knows_its_event_time_moves_the_watermark_past_splits_without_rows() {
        let mut times = begun(settings(1, None), &Positions::new(), Watermark::MIN);
        let both = Positions::from([("a".into(), state(false, None)), ("b".into(), state(false, None))]);
        times.sync(&both, 0);
        times.rows(&"a".into(), &rows(&[Some(9000)]), 0).unwrap();
        assert_eq!(times.watermark(0, false).0, Watermark::MIN);
        times.reach(8000);
        assert_eq!(times.watermark(0, false).0, Watermark(7000));
        let late = times.rows(&"b".into(), &rows(&[Some(1)]), 0).unwrap();
        assert_eq!(late, None, "what is late depends on the split alone");
    }

    #[test]
    fn a_subtask_without_open_splits_is_idle_at_once_and_not_when_it_gets_one() {
        let mut times = begun(settings(0, None), &Positions::new(), Watermark(5));
        assert_eq!(times.watermark(0, false), (Watermark(5), false), "nobody has looked");
        assert_eq!(times.watermark(0, true), (Watermark(5), true));
        times.rows(&"a".into(), &rows(&[Some(70)]), 0).unwrap();
        assert_eq!(times.watermark(0, true), (Watermark(70), false));
        times.sync(&Positions::from([("a".into(), state(true, None))]), 0);
        assert_eq!(times.watermark(0, true), (Watermark(70), true));
    }

    #[test]
    fn a_job_has_more_to_come_until_it_ends() {
        let none = (&Positions::new(), &BTreeSet::new());
        let mut times = EventTimes::new(settings(0, Some(10)), none, Watermark(5), (Mode::Job, 0));
        assert_eq!(times.watermark(9_999, true), (Watermark(5), false));
        assert_eq!(times.watermark(10_000, true), (Watermark(5), true));
    }

    #[test]
    fn where_all_splits_rest_the_greatest_counts_whichever_rested_first() {
        let (a, b): (Arc<str>, Arc<str>) = ("a".into(), "b".into());
        for order in [[&a, &b], [&b, &a]] {
            let mut times = begun(settings(0, Some(10)), &Positions::new(), Watermark::MIN);
            for (split, now_us) in order.into_iter().zip([0, 5_000]) {
                let time = if *split == a { 100 } else { 50 };
                times.rows(split, &rows(&[Some(time)]), now_us).unwrap();
            }
            times.watermark(12_000, true);
            assert_eq!(times.watermark(15_000, true), (Watermark(100), true));
        }
    }

    #[test]
    fn what_was_idle_stays_so_over_a_restart_until_it_has_rows() {
        let restored =
            Positions::from([("a".into(), state(false, Some(10))), ("b".into(), state(false, Some(70)))]);
        let idle = BTreeSet::from(["a".to_owned()]);
        let begin =
            |settings| EventTimes::new(settings, (&restored, &idle), Watermark(70), (Mode::Streaming, 0));
        let mut times = begin(settings(0, Some(10)));
        times.rows(&"b".into(), &rows(&[Some(90)]), 0).unwrap();
        assert_eq!(times.watermark(0, false).0, Watermark(70), "it may have rows by now");
        assert_eq!(times.watermark(0, true), (Watermark(90), false));
        assert_eq!(times.idle_splits(), idle);
        times.rows(&"a".into(), &rows(&[Some(95)]), 0).unwrap();
        times.rows(&"b".into(), &rows(&[Some(99)]), 0).unwrap();
        assert_eq!(
            (times.watermark(0, true), times.idle_splits()),
            ((Watermark(95), false), BTreeSet::new())
        );
        let mut patient = begin(settings(0, None));
        patient.rows(&"b".into(), &rows(&[Some(90)]), 0).unwrap();
        assert_eq!(patient.watermark(0, true).0, Watermark(70), "there is no idle timeout any more");
    }

    #[test]
    fn unopened_splits_hold_the_watermark_and_unlisted_ones_still_count() {
        let mut times = begun(settings(1, None), &Positions::new(), Watermark::MIN);
        times.rows(&"a".into(), &rows(&[Some(9000)]), 0).unwrap();
        for (first, wanted) in [(i64::MIN, Watermark::MIN), (3000, Watermark(2000))] {
            times.set_unopened(Some(first));
            assert_eq!(times.watermark(0, false).0, wanted);
        }
        let mut positions = Positions::from([(format!("{RECORDS_POSITION}0"), state(true, None))]);
        times.sync(&positions, 0);
        times.set_unopened(None);
        assert_eq!(times.watermark(0, true).0, Watermark(8000));
        times.fill(&mut positions);
        assert!(positions.values().all(|state| state.event_time_max_us == Some(9000)));
    }

    #[test]
    fn restores_the_maximum_of_a_split() {
        let restored = Positions::from([("a".into(), state(false, Some(1000)))]);
        let mut times = begun(settings(0, None), &restored, Watermark(900));
        let late = times.rows(&"a".into(), &rows(&[Some(999)]), 0).unwrap();
        assert_eq!(late, Some(BooleanArray::from(vec![true])));
        let mut positions = Positions::from([("a".into(), state(false, None))]);
        times.fill(&mut positions);
        assert_eq!(positions["a"].event_time_max_us, Some(1000));
    }

    proptest! {
        #[test]
        fn lateness_does_not_depend_on_batches(
            times in prop::collection::vec(prop::option::of(0i64..100_000), 1..60),
            cut in 0usize..60,
            lateness in 0u64..20,
        ) {
            let split: Arc<str> = "a".into();
            let cut = cut.min(times.len());
            let flags = |parts: &[&[Option<i64>]]| {
                let mut state = begun(settings(lateness, None), &Positions::new(), Watermark::MIN);
                let mut all = Vec::new();
                for part in parts {
                    let late = state.rows(&split, &rows(part), 0).unwrap();
                    all.extend((0..part.len()).map(|i| late.as_ref().is_some_and(|l| l.value(i))));
                }
                (all, state.watermark(0, false))
            };
            prop_assert_eq!(flags(&[&times]), flags(&[&times[..cut], &times[cut..]]));
        }
    }
}
