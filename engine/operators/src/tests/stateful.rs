//! Dedupe, merge by time and rate limit: state between batches and across restarts.

use std::time::Duration;

use bytes::Bytes;
use conveyor_model::Kind;
use conveyor_model::step::{Dedupe, DedupeByKey};
use proptest::prelude::*;

use super::*;
use crate::state::Changes;

fn keyed() -> SchemaRef {
    schema(&[("k", DataType::Utf8View), ("t", time_type())])
}

fn dedupe(within_ms: u64, max_keys: u64) -> Step {
    let op = Dedupe { keys: vec!["k".into()], event_time: "t".into(), within_ms, max_keys };
    step(Op::Dedupe(op), &keyed(), &keyed())
}

fn merge(max_bytes: u64) -> Step {
    step(Op::MergeByTime { column: "t".into(), max_bytes }, &keyed(), &keyed())
}

fn rows(of: &[(&str, Option<i64>)]) -> Batch {
    batch(&keyed(), vec![texts(of.iter().map(|r| Some(r.0))), times(of.iter().map(|r| r.1))])
}

#[test]
fn a_duplicate_is_near_a_row_that_passed() {
    let step = dedupe(1, 100);
    let given = run_one(
        &step,
        rows(&[
            ("a", Some(5000)),
            ("a", Some(6000)),
            ("b", Some(6000)),
            ("a", Some(6001)),
            ("a", Some(4000)),
            ("a", Some(3999)),
            ("c", None),
        ]),
    )
    .unwrap();
    assert_eq!(given.positions(), [0, 2, 3, 5]);
    assert_eq!((given.filtered, given.codes()), (2, vec![(6, "event-time-null")]));
}

#[test]
fn keys_are_forgotten_behind_the_watermark_and_never_too_early() {
    let mut operator = build_alone(&dedupe(1, 2)).unwrap();
    let mut out = Emitter::default();
    operator.on_batch(rows(&[("a", Some(0)), ("b", Some(500))]), &mut out).unwrap();
    let error = operator.on_batch(rows(&[("c", Some(900))]), &mut out).unwrap_err();
    assert_eq!((error.kind(), error.code()), (Kind::Exhausted, "dedupe-keys"));
    let mut operator = build_alone(&dedupe(1, 2)).unwrap();
    operator.on_batch(rows(&[("a", Some(0)), ("b", Some(500))]), &mut out).unwrap();
    operator.on_watermark(Watermark(1000), &mut out).unwrap();
    operator.on_batch(rows(&[("a", Some(1000))]), &mut out).unwrap();
    assert_eq!(out.take_counts(), (1, 0));
    operator.on_watermark(Watermark(1001), &mut out).unwrap();
    operator.on_batch(rows(&[("c", Some(1001))]), &mut out).unwrap();
    assert_eq!(out.take_counts(), (0, 0));
}

#[test]
fn rows_whose_duplicates_may_be_forgotten_are_counted_also_after_a_restart() {
    let (mut first, mut out) = (build_alone(&dedupe(1, 10)).unwrap(), Emitter::default());
    first.on_batch(rows(&[("a", Some(0)), ("b", Some(900))]), &mut out).unwrap();
    first.on_watermark(Watermark(900), &mut out).unwrap();
    let mut next = build_alone(&dedupe(1, 10)).unwrap();
    next.restore(&[first.snapshot().unwrap().write().unwrap()]).unwrap();
    next.on_batch(rows(&[("c", Some(100)), ("a", Some(0))]), &mut out).unwrap();
    assert_eq!((out.take_counts().0, out.take_unchecked()), (1, 0), "no key has expired yet");
    next.on_watermark(Watermark(1500), &mut out).unwrap();
    let late = [("a", Some(0)), ("b", Some(900)), ("c", Some(1000)), ("d", Some(1500))];
    next.on_batch(rows(&late), &mut out).unwrap();
    assert_eq!((out.take_counts().0, out.take_unchecked()), (1, 2), "`a` and `c` have expired");
}

#[test]
fn by_key_alone_nothing_expires_and_max_keys_stops_the_pipeline() {
    let step = step(DedupeByKey { keys: vec!["k".into()], max_keys: 2 }.into(), &keyed(), &keyed());
    let (mut first, mut out) = (build_alone(&step).unwrap(), Emitter::default());
    first.on_batch(rows(&[("a", Some(0)), ("b", None), ("a", Some(1 << 50))]), &mut out).unwrap();
    first.on_watermark(Watermark(1 << 60), &mut out).unwrap();
    let mut next = build_alone(&step).unwrap();
    next.restore(&[first.snapshot().unwrap().write().unwrap()]).unwrap();
    next.on_batch(rows(&[("b", Some(7)), ("a", None)]), &mut out).unwrap();
    assert_eq!((out.take_counts().0, out.take_unchecked(), out.take_failed().len()), (3, 0, 0));
    assert_eq!(next.on_batch(rows(&[("c", None)]), &mut out).unwrap_err().code(), "dedupe-keys");
}

#[test]
fn keys_of_a_drain_stop_neither_it_nor_the_next_run() {
    let (mut drained, mut out) = (build_alone(&dedupe(1, 1)).unwrap(), Emitter::default());
    drained.on_drain();
    drained.on_batch(rows(&[("a", Some(5000)), ("b", Some(6000)), ("c", Some(7000))]), &mut out).unwrap();
    let mut next = build_alone(&dedupe(1, 1)).unwrap();
    next.restore(&[drained.snapshot().unwrap().write().unwrap()]).unwrap();
    next.on_batch(rows(&[("d", Some(0)), ("a", Some(5000))]), &mut out).unwrap();
    assert_eq!(out.take_counts(), (1, 0));
    next.on_watermark(Watermark(9000), &mut out).unwrap();
    let error = next.on_batch(rows(&[("e", Some(9000)), ("f", Some(9000))]), &mut out).unwrap_err();
    assert_eq!(error.code(), "dedupe-keys", "the limit holds again once they are forgotten");
}

#[test]
fn a_restart_with_more_subtasks_gives_each_its_own_keys() {
    let names: Vec<String> = (0..100).map(|i| format!("key {i}")).collect();
    let all: Vec<_> = names.iter().map(|n| (n.as_str(), Some(1))).collect();
    let mut one = build_alone(&dedupe(1000, 1000)).unwrap();
    one.on_batch(rows(&all), &mut Emitter::default()).unwrap();
    let saved = one.snapshot().unwrap().write().unwrap();
    let mut forgotten = 0;
    for subtask in 0..3 {
        let mut part = build_of(&dedupe(1000, 1000), &LookupTables::default(), subtask, 3).unwrap();
        part.restore(std::slice::from_ref(&saved)).unwrap();
        let mut out = Emitter::default();
        part.on_batch(rows(&all), &mut out).unwrap();
        forgotten += out.take_counts().0;
    }
    assert_eq!(forgotten, 100, "each key is known to one subtask and to no other");
}

#[test]
fn a_state_of_version_1_is_read_for_ever() {
    let mut operator = build_alone(&dedupe(1, 10)).unwrap();
    operator.restore(&[Bytes::from_static(include_bytes!("dedupe-1.golden"))]).unwrap();
    let mut out = Emitter::default();
    operator.on_batch(rows(&[("a", Some(2000)), ("b", Some(2000)), ("c", Some(2000))]), &mut out).unwrap();
    assert_eq!(out.take_counts(), (2, 0), "`a` and `b` are remembered, `c` is not");
    assert_eq!(out.take_batches()[0].origin().get(0).position, 2);

    let mut operator = build_alone(&merge(1 << 20)).unwrap();
    operator.restore(&[Bytes::from_static(include_bytes!("merge-1.golden"))]).unwrap();
    let mut given = Given::default();
    operator.on_end(&mut out).unwrap();
    given.take(&mut out, None);
    assert_eq!(given.lines(), [r#"{"k":"b"}"#, r#"{"k":"a","t":"1970-01-01T00:00:00.001500Z"}"#]);
    assert_eq!(given.rows[1].0.split.as_ref(), "split");
    assert_eq!(given.positions(), [1, 0]);
}

#[test]
fn a_part_of_version_2_is_read_for_ever() {
    let mut operator = build_alone(&dedupe(1000, 10)).unwrap();
    operator.restore(&[Bytes::from_static(include_bytes!("dedupe-2.golden"))]).unwrap();
    let mut out = Emitter::default();
    operator.on_batch(rows(&[("a", Some(2000)), ("b", Some(2000)), ("c", Some(2000))]), &mut out).unwrap();
    assert_eq!(out.take_counts(), (2, 0), "`a` and `b` are remembered, `c` is not");
}

/// The first release distinguished -0.0 from 0.0 and computed from parsed NaNs, so its state holds all four.
#[test]
fn equal_floats_are_one_key_also_those_that_were_stored_as_several() {
    let keyed = schema(&[("k", DataType::Float64), ("t", time_type())]);
    let op = Dedupe { keys: vec!["k".into()], event_time: "t".into(), within_ms: 3_600_000, max_keys: 100 };
    let step = step(Op::Dedupe(op), &keyed, &keyed);
    let computed = f64::from_bits(0xfff8_0000_0000_0000);
    let rows = |of: &[f64]| {
        let columns = vec![floats(of.iter().map(|k| Some(*k))), times(of.iter().map(|_| Some(1_000_000)))];
        batch(&keyed, columns)
    };
    let alike = rows(&[0.0, -0.0, f64::NAN, computed, 7.0, -0.0]);
    assert_eq!(run_one(&step, alike.clone()).unwrap().positions(), [0, 2, 4]);
    let mut passed = Vec::new();
    for subtask in 0..3 {
        let mut part = build_of(&step, &LookupTables::default(), subtask, 3).unwrap();
        part.restore(&[Bytes::from_static(include_bytes!("dedupe-1-floats.golden"))]).unwrap();
        // What the edge sends to this subtask.
        let hashes = crate::partition::hash_rows(alike.rows(), &["k".to_owned()]).unwrap();
        let own = |row: &usize| crate::partition::subtask_of(hashes[*row], 3) == subtask;
        for row in (0..alike.num_rows()).filter(own) {
            let given = run(part.as_mut(), [alike.slice(row, 1)]).unwrap();
            passed.extend(given.positions());
        }
    }
    assert_eq!(passed, [4], "all but 7 had passed before");
}

#[test]
fn a_state_of_another_kind_is_refused_and_damage_is_named() {
    let saved = build_alone(&merge(1000)).unwrap().snapshot().unwrap().write().unwrap();
    let error = build_alone(&dedupe(1, 1)).unwrap().restore(&[saved]).unwrap_err();
    assert_eq!(error.code(), "state-form");
    let error = build_alone(&dedupe(1, 1)).unwrap().restore(&[Bytes::from_static(b"no state")]).unwrap_err();
    assert_eq!((error.kind(), error.code()), (Kind::Corrupt, "state-damaged"));
}

#[test]
fn merged_rows_are_in_order_whichever_source_was_first() {
    let of = |split: &str, at: &[i64]| {
        let columns = vec![texts(at.iter().map(|_| Some(split))), times(at.iter().map(|t| Some(*t)))];
        batch_of(split, &keyed(), columns)
    };
    let (a, b) = (of("a", &[1, 5, 5, 9]), of("b", &[2, 5, 7]));
    let mut orders = Vec::new();
    for batches in [[a.clone(), b.clone()], [b, a]] {
        let mut operator = build_alone(&merge(1 << 20)).unwrap();
        let (mut given, mut out) = (Given::default(), Emitter::default());
        for batch in batches {
            operator.on_batch(batch, &mut out).unwrap();
        }
        operator.on_watermark(Watermark(5), &mut out).unwrap();
        given.take(&mut out, Some(&keyed()));
        assert_eq!(given.rows.len(), 2, "rows of the watermark's own time wait");
        operator.on_end(&mut out).unwrap();
        given.take(&mut out, Some(&keyed()));
        orders.push(given.rows.iter().map(|(at, _)| (at.split.to_string(), at.position)).collect::<Vec<_>>());
    }
    let expected = [("a", 0), ("b", 0), ("a", 1), ("a", 2), ("b", 1), ("b", 2), ("a", 3)];
    assert_eq!(orders[0], expected.map(|(s, p)| (s.to_owned(), p)));
    assert_eq!(orders[0], orders[1]);
}

#[test]
fn merged_rows_keep_their_marks_over_a_restart() {
    let (mut before, mut after) =
        (build_alone(&merge(1 << 20)).unwrap(), build_alone(&merge(1 << 20)).unwrap());
    let mut out = Emitter::default();
    before.on_batch(rows(&[("a", Some(9))]), &mut out).unwrap();
    before.on_batch(rows(&[("a", Some(3))]).with_marks(Some(vec![9].into())), &mut out).unwrap();
    after.restore(&[before.snapshot().unwrap().write().unwrap()]).unwrap();
    after.on_end(&mut out).unwrap();
    assert_eq!(out.take_batches()[0].origin().marks().unwrap()[..], [9, conveyor_model::origin::NO_MARK]);
}

#[test]
fn too_many_bytes_let_the_earliest_rows_go() {
    let mut operator = build_alone(&merge(2000)).unwrap();
    let (mut given, mut out) = (Given::default(), Emitter::default());
    let many: Vec<_> = (0..100).rev().map(|t| ("k", Some(t))).collect();
    operator.on_batch(rows(&many), &mut out).unwrap();
    given.take(&mut out, Some(&keyed()));
    let first = given.rows.len();
    assert!((50..100).contains(&first), "{first}");
    operator.on_end(&mut out).unwrap();
    given.take(&mut out, Some(&keyed()));
    assert_eq!(given.positions(), (0..100).rev().collect::<Vec<_>>());
}

#[test]
fn the_bucket_makes_the_task_wait_for_what_it_owes() {
    let clock = Arc::new(TestClock::default());
    let tables = LookupTables::default();
    let step = step(Op::RateLimit { rows_per_second: 20.0, burst: 4 }, &keyed(), &keyed());
    let context = BuildContext {
        subtask: 0,
        parallelism: 2,
        lookups: &tables,
        secrets: &OneKey,
        clock: clock.clone(),
        room: crate::state::MemoryBudget::default(),
    };
    let mut operator = build(&step, &context).unwrap();
    let mut out = Emitter::default();
    assert_eq!(operator.delay(), None);
    operator.on_batch(rows(&[("a", None); 2]), &mut out).unwrap();
    assert_eq!(operator.delay(), None, "the burst of this subtask is two rows");
    operator.on_batch(rows(&[("a", None); 5]), &mut out).unwrap();
    assert_eq!(operator.delay(), Some(Duration::from_millis(500)));
    clock.0.store(400_000, Ordering::Relaxed);
    assert_eq!(operator.delay(), Some(Duration::from_millis(100)));
    clock.0.store(500_000, Ordering::Relaxed);
    assert_eq!(operator.delay(), None);
    assert_eq!(out.take_batches().iter().map(Batch::num_rows).sum::<usize>(), 7);
}

/// All objects of what has changed.
pub(super) fn objects(mut changes: Changes) -> Vec<Bytes> {
    let mut all = Vec::new();
    loop {
        let (bytes, last) = changes.next_object().unwrap();
        all.push(bytes);
        if last {
            return all;
        }
    }
}

/// The same step after a restart: from its parts where it has some and `in_parts` says so, else from its whole state.
fn restarted(
    step: &Step,
    mut before: Box<dyn Operator>,
    parts: &mut Vec<Bytes>,
    in_parts: bool,
) -> Box<dyn Operator> {
    let mut operator = build_alone(step).unwrap();
    match before.changes().filter(|_| in_parts) {
        Some(changes) => {
            parts.extend(objects(changes));
            let (newest, older) = parts.split_last().unwrap();
            operator.restore(std::slice::from_ref(newest)).unwrap();
            older.iter().rev().for_each(|part| operator.restore_part(part).unwrap());
            operator.mark_clean();
        }
        None => {
            parts.clear();
            operator.restore(&[before.snapshot().unwrap().write().unwrap()]).unwrap();
        }
    }
    operator
}

/// Feeds pieces, each followed by a watermark. Restarts before the listed ones, alternately from parts.
fn feed(step: &Step, pieces: &[(Batch, i64)], restarts: &[usize]) -> Given {
    let mut operator = build_alone(step).unwrap();
    let (mut given, mut out, mut parts) = (Given::default(), Emitter::default(), Vec::new());
    for (i, (batch, watermark)) in pieces.iter().enumerate() {
        if restarts.contains(&i) {
            operator = restarted(step, operator, &mut parts, i % 3 > 0);
        }
        operator.on_batch(batch.clone(), &mut out).unwrap();
        operator.on_watermark(Watermark(*watermark), &mut out).unwrap();
    }
    operator.on_end(&mut out).unwrap();
    given.take(&mut out, Some(&step.output));
    given
}

proptest! {
    #[test]
    fn a_restart_at_any_point_is_as_if_nothing_had_happened(
        of in prop::collection::vec((0u8..5, prop::option::weighted(0.95, 0i64..5000)), 1..60),
        cuts in prop::collection::vec(1usize..6, 60),
        restarts in prop::collection::vec(0usize..60, 0..5),
        lag in 0i64..3000,
    ) {
        let names = ["a", "b", "c", "a key longer than a view", ""];
        let all = rows(&of.iter().map(|(k, t)| (names[usize::from(*k)], *t)).collect::<Vec<_>>());
        let (mut pieces, mut from, mut highest) = (Vec::new(), 0, i64::MIN);
        for cut in cuts {
            let count = cut.min(all.num_rows() - from);
            highest = of[from..from + count].iter().filter_map(|r| r.1).fold(highest, i64::max);
            pieces.push((all.slice(from, count), highest.saturating_sub(lag)));
            from += count;
        }
        for step in [dedupe(1, 1000), merge(1 << 20)] {
            prop_assert_eq!(feed(&step, &pieces, &[]), feed(&step, &pieces, &restarts));
        }
    }
}
