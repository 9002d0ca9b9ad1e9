//! `top` against a naive ranking, and with it the operator on panes and its state.

use std::collections::{BTreeMap, BTreeSet};

use arrow::array::{Array, AsArray};
use arrow::datatypes::{Int64Type, TimestampMicrosecondType};
use bytes::Bytes;
use conveyor_model::step::Properties;
use conveyor_model::windows::{Emit, Grouping, OnLate, Retention, SortKey, TimeColumn, Top, Window};
use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::partition::{hash_rows, subtask_of};
use crate::state::MemoryBudget;

/// Key, score and time.
type Row = (i64, Option<i64>, i64);
/// Window end, key, rank and position.
type Ranked = (i64, i64, i64, u64);

const BUDGET: u64 = 64 << 10;

/// The highest scores in windows that start every 10 µs.
fn settings(size_us: i64, limit: u64, emit: Emit) -> Top {
    let window = Window::Fixed { size_us, every_us: 10, offset_us: 0, zone: None };
    let window = Some((window, TimeColumn { column: "at".into(), is_window_end: false }));
    let retention = Retention { by_watermark: true, on_late: OnLate::Dlq, max_bytes: 1 << 30 };
    let grouping = Grouping { key: vec!["key".into()], window, emit, retention };
    let order_by = vec![SortKey { expr: "score".into(), descending: true }];
    Top { grouping, order_by, limit, ties: false, rank: Some("rank".into()) }
}

/// The step, with a text column of this name.
fn top_step(top: &Top, text: &str) -> Step {
    let int = DataType::Int64;
    let input =
        [("key", int.clone()), ("score", int.clone()), ("at", time_type()), (text, DataType::Utf8View)];
    let added = [("window_start", time_type()), ("window_end", time_type()), ("rank", int)];
    let output = schema(&[&input[..], &added].concat());
    step(Op::extension(Top::KEYWORD, top, Properties::STATELESS), &schema(&input), &output)
}

/// The subtasks of a step, their stored parts (the newest first) and their output.
struct Subtasks {
    step: Step,
    budget: MemoryBudget,
    operators: Vec<Box<dyn Operator>>,
    parts: Vec<Vec<Bytes>>,
    position: u64,
    out: Emitter,
}

impl Subtasks {
    fn new(top: &Top, parallelism: u32) -> Self {
        let (step, budget) = (top_step(top, "text"), MemoryBudget::new(BUDGET, std::env::temp_dir()));
        let (operators, parts, position, out) = Default::default();
        let mut all = Self { step, budget, operators, parts, position, out };
        all.restart(parallelism);
        all
    }

    fn restart(&mut self, parallelism: u32) {
        self.operators.clear();
        let heads: Vec<Bytes> = self.parts.iter().map(|parts| parts[0].clone()).collect();
        let is_same = heads.len() == parallelism as usize;
        for subtask in 0..parallelism {
            let (lookups, clock) = (&LookupTables::default(), Arc::new(TestClock::default()));
            let room = self.budget.clone();
            let context = BuildContext { subtask, parallelism, lookups, secrets: &OneKey, clock, room };
            let mut operator = build(&self.step, &context).unwrap();
            operator.restore(&heads).unwrap();
            for (parts, _) in self.parts.iter().zip(0..).filter(|(_, of)| !is_same || *of == subtask) {
                parts[1..].iter().for_each(|part| operator.restore_part(part).unwrap());
            }
            if is_same {
                operator.mark_clean();
            }
            self.operators.push(operator);
        }
        if !is_same {
            self.parts = vec![Vec::new(); parallelism as usize];
        }
    }

    fn each(&mut self, call: impl Fn(u32, &mut dyn Operator, &mut Emitter) -> Result<()>) -> Result<()> {
        for (operator, subtask) in self.operators.iter_mut().zip(0..) {
            call(subtask, operator.as_mut(), &mut self.out)?;
            while operator.has_more() {
                operator.next_part(&mut self.out)?;
            }
        }
        Ok(())
    }

    fn add(&mut self, rows: &[Row]) -> Result<()> {
        // Longer than a view holds.
        let positions: Vec<_> = (self.position..).take(rows.len()).map(|at| format!("{at:033}")).collect();
        let columns = vec![
            ints(rows.iter().map(|row| Some(row.0))),
            ints(rows.iter().map(|row| row.1)),
            times(rows.iter().map(|row| Some(row.2))),
            texts(positions.iter().map(|text| Some(text.as_str()))),
        ];
        let ids = RowIds::Range { start: self.position, len: rows.len() };
        let origin = Origin::new("source".into(), format!("{:09}", self.position).into(), ids);
        self.position += rows.len() as u64;
        let batch = Batch::new(RecordBatch::try_new(self.step.input.clone(), columns).unwrap(), origin);
        let (hashes, of) = (hash_rows(batch.rows(), &["key".into()])?, self.operators.len() as u32);
        self.each(|subtask, operator, out| {
            let own = hashes.iter().map(|hash| Some(subtask_of(*hash, of) == subtask)).collect();
            operator.on_batch(batch.filter(&own).unwrap(), out)
        })
    }

    fn watermark(&mut self, at: i64) {
        self.each(|_, operator, out| operator.on_watermark(Watermark(at), out)).unwrap();
    }

    /// Returns the size of the changes.
    fn checkpoint(&mut self) -> u64 {
        self.each(|_, operator, out| operator.on_barrier(out)).unwrap();
        let save = |(operator, parts): (&mut Box<dyn Operator>, &mut Vec<Bytes>)| {
            let mut changes = operator.changes().unwrap();
            parts.retain(|_| !changes.replaces);
            let mut is_last = false;
            while !is_last {
                let object;
                (object, is_last) = changes.next_object().unwrap();
                parts.insert(0, object);
            }
            changes.size()
        };
        self.operators.iter_mut().zip(&mut self.parts).map(save).sum()
    }

    fn bytes(&self) -> u64 {
        self.operators.iter().map(|operator| operator.status().unwrap().bytes).sum()
    }

    /// The sorted output; of updates, the last one of each rank.
    fn results(&mut self, emit: Emit) -> Vec<Ranked> {
        let (mut all, mut identities) = (Vec::new(), BTreeSet::new());
        for batch in self.out.take_batches() {
            let int = |column, row| batch.rows().column(column).as_primitive::<Int64Type>().value(row);
            let ends = batch.rows().column(5).as_primitive::<TimestampMicrosecondType>();
            let position = |row| batch.rows().column(3).as_string_view().value(row).parse::<u64>().unwrap();
            let ranked = |row| (ends.value(row), int(0, row), int(6, row), position(row));
            assert!(
                (0..batch.num_rows()).all(|row| identities.insert(batch.origin().get(row))),
                "an identity repeats"
            );
            all.extend((0..batch.num_rows()).map(ranked));
        }
        if emit == Emit::Updates {
            all = BTreeMap::from_iter(all.into_iter().map(|r| ((r.0, r.1, r.2), r))).into_values().collect();
        }
        all.sort_unstable();
        all
    }
}

fn naive(rows: impl IntoIterator<Item = (Row, u64)>, size: i64, top: &Top) -> Vec<Ranked> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for ((key, score, time), position) in rows {
        for end in (time + 1..=time + size).filter(|end| end % 10 == 0) {
            groups.entry((end, key)).or_default().push((std::cmp::Reverse(score), position));
        }
    }
    let mut all = Vec::new();
    for ((end, key), mut rows) in groups {
        rows.sort_unstable();
        for row in &rows {
            let before = rows.partition_point(|other| if top.ties { other.0 < row.0 } else { other < row });
            all.extend((before < top.limit as usize).then_some((end, key, before as i64 + 1, row.1)));
        }
    }
    all
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn ranks_do_not_depend_on_checkpoints_restarts_and_parallelism(
        (panes, limit, mode) in (1..4_i64, 1..5_u64, 0..3),
        turns in vec((vec((0..5_i64, prop::option::of(0..9_i64), -5..25_i64), 0..200), 0..8_u32), 1..14),
    ) {
        let emit = if mode == 0 { Emit::Updates } else { Emit::Final };
        let top = Top { ties: mode == 1, ..settings(10 * panes, limit, emit) };
        let (mut all, mut on_time, mut now) = (Subtasks::new(&top, 1), Vec::new(), -20);
        for (mut rows, action) in turns {
            now += 3;
            all.watermark(now);
            rows.iter_mut().for_each(|row| row.2 += now);
            let is_on_time = |(row, _): &(Row, u64)| row.2.div_euclid(10) >= now.div_euclid(10);
            on_time.extend(rows.iter().copied().zip(all.position..).filter(is_on_time));
            all.add(&rows).unwrap();
            if action < 5 {
                all.checkpoint();
            }
            if action < 3 {
                all.restart(action + 1);
            }
        }
        all.each(|_, operator, out| operator.on_final(out)).unwrap();
        let counters = all.out.take_counters();
        prop_assert_eq!((counters.folded, counters.folded + counters.late), (on_time.len() as u64, all.position));
        prop_assert_eq!(all.results(emit), naive(on_time, 10 * panes, &top));
        prop_assert_eq!(all.bytes(), 0);
    }
}

#[test]
fn candidates_are_pruned_while_rows_arrive() {
    for (limit, ties) in [(1, false), (1, true), (7, false), (7, true)] {
        let top = Top { ties, ..settings(10, limit, Emit::Final) };
        let mut all =
            Subtasks { budget: MemoryBudget::default(), parts: Vec::new(), ..Subtasks::new(&top, 1) };
        all.restart(1);
        let rows: Vec<Row> = (0..20_000).map(|n| (n % 13, Some(n / 50 + n * 7919 % 11), 0)).collect();
        rows.chunks(100).for_each(|rows| all.add(rows).unwrap());
        assert!(all.bytes() < 200_000, "{}", all.bytes());
        all.watermark(10);
        assert_eq!(all.results(Emit::Final), naive(rows.into_iter().zip(0..), 10, &top));
    }
}

#[test]
fn a_state_of_many_budgets_spills_is_rescaled_and_costs_nothing_when_idle() {
    for emit in [Emit::Final, Emit::Updates] {
        let top = settings(20, 2, emit);
        let mut all = Subtasks::new(&top, 1);
        // Chunks are packed, so it takes more of their rows.
        let keys = if emit == Emit::Final { 15_000 } else { 5000 };
        let rows: Vec<Row> = (0..3 * keys).map(|n| (n % keys * 0x1_0000_0001, Some(n % 7), n % 19)).collect();
        for (rows, parallelism) in rows.chunks(keys as usize).zip([1, 2, 2]) {
            rows.chunks(500).for_each(|rows| all.add(rows).unwrap());
            all.checkpoint();
            all.restart(parallelism);
        }
        assert!(
            all.bytes() > 10 * BUDGET && all.budget.spilled_bytes() > all.bytes(),
            "{} of {}",
            all.budget.spilled_bytes(),
            all.bytes()
        );
        assert_eq!(all.checkpoint(), 0);
        all.watermark(i64::MAX);
        assert_eq!(all.results(emit), naive(rows.into_iter().zip(0..), 20, &top));
    }
}

#[test]
fn state_stops_growing_with_keys_that_never_return_and_with_a_window_that_stays_open() {
    for (emit, speed) in [(Emit::Final, 10), (Emit::Updates, 10), (Emit::Final, 0), (Emit::Updates, 0)] {
        let mut all = Subtasks::new(&settings(30, 1, emit), 1);
        let epoch = |n: i64| {
            all.watermark(n * speed);
            all.add(&Vec::from_iter((0..10).map(|key| (n * speed + key, Some(n), n * speed)))).unwrap();
            all.checkpoint();
            all.bytes()
        };
        let sizes: Vec<u64> = (0..120).map(epoch).collect();
        assert!(sizes[40..].iter().max() <= sizes[..40].iter().max(), "{emit:?} {speed}: {sizes:?}");
    }
}

#[test]
fn subtasks_with_different_watermarks_write_each_window_once() {
    for parallelism in 1..=3 {
        let top = settings(30, 1, Emit::Final);
        let mut all = Subtasks::new(&top, 2);
        let rows: Vec<Row> = (0..20).map(|key| (key, Some(1), 5)).collect();
        all.add(&rows).unwrap();
        all.each(|subtask, operator, out| operator.on_watermark(Watermark(20 * i64::from(subtask)), out))
            .unwrap();
        all.checkpoint();
        all.restart(parallelism);
        all.add(&rows).unwrap();
        assert_eq!(all.out.take_counters().late, 20);
        all.watermark(30);
        assert_eq!(all.results(Emit::Final), naive(rows.into_iter().zip(0..), 30, &top));
    }
}

#[test]
fn empty_windows_are_skipped_and_extreme_times_fail() {
    let mut all = Subtasks::new(&settings(20, 1, Emit::Final), 1);
    all.add(&[i64::MIN, i64::MIN / 2, i64::MAX / 2, i64::MAX].map(|time| (0, None, time))).unwrap();
    assert_eq!(all.operators[0].status().unwrap().open_windows, 4);
    all.watermark(i64::MAX);
    let mut given = Given::default();
    assert_eq!(all.results(Emit::Final).len(), 4);
    given.take(&mut all.out, None);
    assert_eq!(given.codes(), [(0, "event-time-range"), (3, "event-time-range")]);
}

#[test]
fn a_state_beyond_max_bytes_stops_the_run() {
    let mut top = settings(10, 1, Emit::Final);
    top.grouping.retention.max_bytes = 10_000;
    let mut all = Subtasks::new(&top, 1);
    all.add(&[(0, None, 0); 1000]).unwrap();
    assert_eq!(
        all.add(&Vec::from_iter((0..1000).map(|key| (key, None, 0)))).unwrap_err().code(),
        "state-full"
    );
}

/// Each golden file has one row, with key 7 and score 1 at the time 5. A column that an edit removed stays null
/// when it returns.
#[test]
fn golden_states_are_read_and_their_columns_matched_by_name() {
    for (emit, name) in [(Emit::Final, "top-1-chunks"), (Emit::Updates, "top-1-values")] {
        let path = format!("{}/src/tests/{name}.golden", env!("CARGO_MANIFEST_DIR"));
        for (edited, nulls) in [("text", 0), ("other", 1)] {
            let top = settings(10, 2, emit);
            let parts = vec![vec![std::fs::read(&path).unwrap().into()]];
            let mut all = Subtasks { parts, position: 1, ..Subtasks::new(&top, 1) };
            for text in [edited, "text"] {
                all.step = top_step(&top, text);
                all.restart(1);
                all.checkpoint();
            }
            all.add(&[(7, Some(2), 6)]).unwrap();
            all.watermark(10);
            let batch = all.out.take_batches().remove(0);
            assert_eq!(batch.rows().column(1), &ints([Some(2), Some(1)]));
            assert_eq!(batch.rows().column(3).null_count(), nulls);
            assert_eq!(
                batch.origin().get(1).split.as_ref(),
                if emit == Emit::Final { "000000000" } else { "results" }
            );
        }
    }
}
