//! Late rows, marks and watermarks of one source subtask.

use arrow::array::TimestampMicrosecondArray;
use arrow::datatypes::{DataType, Field, Schema, TimeUnit};
use conveyor_model::Position;
use conveyor_model::plan::Late;
use proptest::prelude::*;

use super::*;
use crate::testing::ManualClock;

fn settings(lateness_ms: u64, idle_ms: Option<u64>) -> EventTime {
    EventTime {
        column: "t".into(),
        allowed_lateness_ms: lateness_ms,
        idle_timeout_ms: idle_ms,
        late: Late::Drop,
        ..EventTime::default()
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
    EventTimes::new(settings, (restored, &BTreeSet::new()), floor, Mode::Streaming, 0)
}

#[test]
fn late_is_before_the_splits_own_watermark() {
    let mut times = begun(settings(1, None), &Positions::new(), Watermark::MIN);
    let split: Arc<str> = "a".into();
    let late = times.rows(&split, &rows(&[Some(5000), None, Some(4000), Some(3999), Some(9000)]), 0).unwrap();
    assert_eq!(late.unwrap(), [NO_MARK, NO_MARK, NO_MARK, 4000, NO_MARK]);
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
    let mut times = EventTimes::new(settings(0, Some(10)), none, Watermark(5), Mode::Job, 0);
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
    let begin = |settings| EventTimes::new(settings, (&restored, &idle), Watermark(70), Mode::Streaming, 0);
    let mut times = begin(settings(0, Some(10)));
    times.rows(&"b".into(), &rows(&[Some(90)]), 0).unwrap();
    assert_eq!(times.watermark(0, false).0, Watermark(70), "it may have rows by now");
    assert_eq!(times.watermark(0, true), (Watermark(90), false));
    assert_eq!(times.idle_splits(), idle);
    times.rows(&"a".into(), &rows(&[Some(95)]), 0).unwrap();
    times.rows(&"b".into(), &rows(&[Some(99)]), 0).unwrap();
    assert_eq!((times.watermark(0, true), times.idle_splits()), ((Watermark(95), false), BTreeSet::new()));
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
    let mut positions = Positions::from([(RecordsSplit::new(0).to_string(), state(true, None))]);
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
    assert_eq!(late, Some(vec![1000]));
    let mut positions = Positions::from([("a".into(), state(false, None))]);
    times.fill(&mut positions);
    assert_eq!(positions["a"].event_time_max_us, Some(1000));
}

#[test]
fn neither_timeout_nor_clock_passes_unread_rows() {
    let restored =
        Positions::from([("a".into(), state(false, Some(10))), ("b".into(), state(false, Some(70)))]);
    let settings = EventTime { max_lag_ms: Some(5), ..settings(0, Some(10)) };
    let mut times =
        begun(settings, &restored, Watermark::MIN).before(Downstream { windows: true, other_input: false });
    let clock = ManualClock::default();
    clock.advance(50_000);
    assert_eq!(times.watermark(times.now_us(&clock), false).0, Watermark(10), "no time was spent reading");
    times.count_reading(50_000);
    times.keep_active(|split| split == "a", 50_000);
    times.follow_clock(|split| split == "a", &clock);
    assert_eq!(times.watermark(times.now_us(&clock), true), (Watermark(10), false));
    times.set_unopened(Some(20));
    times.follow_clock(|_| false, &clock);
    assert_eq!(times.watermark(60_000, true), (Watermark(20), false));
    times.set_unopened(None);
    times.follow_clock(|_| false, &clock);
    assert_eq!(times.watermark(60_000, true), (Watermark(45_000), true));
}

#[test]
fn neither_timeout_nor_clock_counts_the_time_of_a_stall() {
    let restored = Positions::from([("a".into(), state(false, Some(10)))]);
    let mut times =
        begun(EventTime { max_lag_ms: Some(5), ..settings(0, Some(10)) }, &restored, Watermark::MIN);
    let clock = ManualClock::default();
    clock.advance(50_000);
    for (stalled_ms, expected) in [(44, (Watermark(1_000), false)), (1, (Watermark(44_000), true))] {
        times.set_unconfirmed(|_| Duration::from_millis(stalled_ms));
        times.follow_clock(|_| false, &clock);
        assert_eq!(times.watermark(50_000, true), expected);
    }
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
                all.extend((0..part.len()).map(|i| late.as_ref().map_or(NO_MARK, |marks| marks[i])));
            }
            (all, state.watermark(0, false))
        };
        prop_assert_eq!(flags(&[&times]), flags(&[&times[..cut], &times[cut..]]));
    }
}
