//! `join` against a nested loop, with restores, rescales and little memory.

mod cases;

use std::collections::BTreeSet;

use arrow::array::{Array, AsArray, BooleanArray, Int32Array};
use arrow::datatypes::Int64Type;
use bytes::Bytes;
use conveyor_model::origin::NO_MARK;
use conveyor_model::plan::Port;
use conveyor_model::step::{LookupResult, Properties};
use conveyor_model::step_status::StepStatus;
use conveyor_model::windows::{Join, JoinTimes, JoinType, OnLate, Retention, TimeColumn, TimeCondition};

use super::*;
use crate::partition::{hash_key, hash_rows, subtask_of};
use crate::state::MemoryBudget;

const SMALL: u64 = 64 << 10;
const LARGE: u64 = 1 << 30;
/// Fails, holds and does not hold for a sum that leaves 0, at most 5, and more.
const WHERE: &str = "10 / ((id + other) % 11) >= 2";

#[derive(Debug, Clone, Copy)]
struct Row {
    id: i64,
    key: Option<i64>,
    time: i64,
    mark: i64,
}

/// Key, left id and right id.
type Pair = [Option<i64>; 3];

fn input(key: DataType) -> SchemaRef {
    schema(&[("k", key), ("id", DataType::Int64), ("t", time_type()), ("text", DataType::Utf8View)])
}

fn settings(join_type: JoinType, condition: Option<TimeCondition>) -> Join {
    let time = TimeColumn { column: "t".into(), is_window_end: false };
    Join {
        right: input(DataType::Int32),
        on: vec![("k".into(), "k".into())],
        select: vec![("other".into(), "id".into())],
        result: LookupResult::Merge,
        join_type,
        filter: None,
        times: condition.map(|condition| JoinTimes { left: time.clone(), right: time, condition }),
        retention: Retention { by_watermark: condition.is_some(), on_late: OnLate::Dlq, max_bytes: u64::MAX },
    }
}

fn interval(before_us: i64, after_us: i64) -> TimeCondition {
    TimeCondition::Interval { before_us, after_us }
}

/// The subtasks of a join, and what they have saved and emitted.
struct Subtasks {
    join: Join,
    budget: MemoryBudget,
    operators: Vec<Box<dyn Operator>>,
    /// For each subtask, the oldest first.
    parts: Vec<Vec<Bytes>>,
    /// The output watermark of all together.
    watermark: Watermark,
    batches: Vec<Batch>,
    late: usize,
    failed: Vec<Pair>,
}

impl Subtasks {
    fn new(join: Join, memory: u64) -> Self {
        let budget = MemoryBudget::new(memory, std::env::temp_dir());
        let (operators, parts, batches, late, failed) = Default::default();
        let mut new =
            Self { join, budget, operators, parts, watermark: Watermark::MIN, batches, late, failed };
        new.restart(1);
        new
    }

    /// Takes a checkpoint, and goes on from it with the current settings.
    fn restart(&mut self, parallelism: u32) {
        self.checkpoint();
        self.operators.clear();
        let left = input(DataType::Int64);
        let added = self
            .join
            .select
            .iter()
            .map(|(name, of)| Arc::new(left.field_with_name(of).unwrap().clone().with_name(name)));
        let output = Arc::new(Schema::new(left.fields().iter().cloned().chain(added).collect::<Vec<_>>()));
        let step = step(Op::extension(Join::KEYWORD, &self.join, Properties::STATELESS), &left, &output);
        let heads: Vec<Bytes> = self.parts.iter().filter_map(|parts| parts.last().cloned()).collect();
        let is_same = self.parts.len() == parallelism as usize;
        for subtask in 0..parallelism {
            let (lookups, clock, room) =
                (&LookupTables::default(), Arc::new(TestClock::default()), self.budget.clone());
            let mut operator =
                build(&step, &BuildContext { subtask, parallelism, lookups, secrets: &OneKey, clock, room })
                    .unwrap();
            operator.restore(&heads).unwrap();
            for (parts, _) in self.parts.iter().zip(0..).filter(|(_, of)| !is_same || *of == subtask) {
                parts.iter().rev().skip(1).for_each(|part| operator.restore_part(part).unwrap());
            }
            if is_same {
                operator.mark_clean();
            }
            operator.on_restored().unwrap();
            self.operators.push(operator);
        }
        if !is_same {
            self.parts = vec![Vec::new(); parallelism as usize];
        }
    }

    /// Calls each subtask and takes all parts. `call` returns how many rows it gave.
    fn each(&mut self, call: impl Fn(u32, &mut dyn Operator, &mut Emitter) -> Result<usize>) {
        for (operator, subtask) in self.operators.iter_mut().zip(0..) {
            let mut out = Emitter::default();
            let (rows_in, mut rows_out) = (call(subtask, operator.as_mut(), &mut out).unwrap(), 0);
            while operator.has_more() {
                operator.next_part(&mut out).unwrap();
                let part = out.take_batches();
                let rows: usize = part.iter().map(Batch::num_rows).sum();
                assert!(rows <= 8192, "a part has {rows} rows");
                for batch in &part {
                    let times = crate::event_time::micros(batch.rows().column(2)).unwrap();
                    assert!(
                        times.iter().flatten().all(|time| time >= self.watermark.0),
                        "behind the watermark"
                    );
                }
                rows_out += rows;
                self.batches.extend(part);
            }
            for failed in out.take_failed() {
                rows_out += failed.errors.len();
                if failed.errors[0].code == "late" {
                    self.late += failed.errors.len()
                } else {
                    self.failed.extend(pairs(&failed.rows))
                }
            }
            let counts = out.take_counters();
            assert_eq!(rows_in as u64 + counts.produced, rows_out as u64 + counts.filtered + counts.folded);
        }
        let least = self.operators.iter().map(|operator| operator.output_watermark(Watermark::MIN)).min();
        self.watermark = self.watermark.max(least.unwrap_or(Watermark::MIN));
    }

    fn send(&mut self, port: Port, rows: &[Row]) {
        let mut columns = vec![
            ints(rows.iter().map(|row| row.key)),
            ints(rows.iter().map(|row| Some(row.id))),
            times(rows.iter().map(|row| Some(row.time))),
            texts(rows.iter().map(|_| Some("a text that is longer than a view"))),
        ];
        let hashes =
            hash_rows(batch(&input(DataType::Int64), columns.clone()).rows(), &["k".into()]).unwrap();
        if port == Port::Right && self.join.right == input(DataType::Int32) {
            columns[0] =
                Arc::new(rows.iter().map(|row| row.key.map(|key| key as i32)).collect::<Int32Array>());
        }
        let ids = RowIds::Listed { at: rows.iter().map(|row| row.id as u64).collect(), sub: None };
        let all = RecordBatch::try_new(input(columns[0].data_type().clone()), columns).unwrap();
        let all = Batch::new(all, Origin::new("source".into(), "split".into(), ids))
            .with_marks(Some(rows.iter().map(|row| row.mark).collect()));
        let parallelism = self.operators.len() as u32;
        self.each(|subtask, operator, out| {
            let own: BooleanArray =
                hashes.iter().map(|&hash| Some(subtask_of(hash, parallelism) == subtask)).collect();
            operator.on_input(port, all.filter(&own).unwrap(), out).map(|()| own.true_count())
        });
    }

    fn advance(&mut self, to: i64) {
        self.each(|_, operator, out| operator.on_watermark(Watermark(to), out).map(|()| 0));
    }

    fn close(&mut self) {
        self.each(|_, operator, out| operator.on_final(out).map(|()| 0));
    }

    /// Returns the size of the changes.
    fn checkpoint(&mut self) -> u64 {
        self.each(|_, operator, out| operator.on_barrier(out).map(|()| 0));
        let mut size = 0;
        for (operator, parts) in self.operators.iter_mut().zip(&mut self.parts) {
            let mut changes = operator.changes().unwrap();
            size += changes.size();
            parts.retain(|_| !changes.replaces);
            let mut is_last = false;
            while !is_last {
                let part;
                (part, is_last) = changes.next_object().unwrap();
                parts.push(part);
            }
        }
        size
    }

    fn status(&self) -> StepStatus {
        self.operators
            .iter()
            .filter_map(|operator| operator.status())
            .reduce(|a, b| a.plus(b, false))
            .unwrap()
    }

    fn take(&mut self) -> Vec<Pair> {
        sorted(std::mem::take(&mut self.batches).iter().flat_map(pairs).collect())
    }
}

fn pairs(batch: &Batch) -> Vec<Pair> {
    let columns = ["k", "id", "other"].map(|name| batch.rows()[name].as_primitive::<Int64Type>());
    (0..batch.num_rows())
        .map(|row| columns.map(|column| column.is_valid(row).then(|| column.value(row))))
        .collect()
}

fn sorted(mut pairs: Vec<Pair>) -> Vec<Pair> {
    pairs.sort_unstable();
    pairs
}

/// The output, the failed pairs and the number of late rows.
fn nested_loop(join: &Join, [left, right]: &[Vec<Row>; 2]) -> (Vec<Pair>, Vec<Pair>, usize) {
    let condition = join.times.as_ref().map(|times| times.condition);
    let is_as_of = matches!(condition, Some(TimeCondition::AsOf { .. }));
    let is_late = |time: i64, mark: i64| join.retention.by_watermark && time < mark;
    let all = left.len() + right.len();
    let left: Vec<_> = left.iter().filter(|row| !is_late(row.time, row.mark)).collect();
    let right: Vec<_> = right.iter().filter(|row| is_as_of || !is_late(row.time, row.mark)).collect();
    let (mut output, mut failed, mut matched) = (Vec::new(), Vec::new(), BTreeSet::new());
    for l in &left {
        let fits = |r: &Row| match condition {
            Some(TimeCondition::Interval { before_us, after_us }) => {
                (-before_us..=after_us).contains(&(r.time - l.time))
            }
            Some(TimeCondition::AsOf { within_us }) => {
                (0..=within_us.unwrap_or(i64::MAX)).contains(&(l.time - r.time)) && !is_late(l.time, r.mark)
            }
            Some(TimeCondition::Window) => l.time == r.time,
            None => true,
        };
        let mut found: Vec<_> =
            right.iter().filter(|r| l.key == r.key && l.key.is_some() && fits(r)).collect();
        if is_as_of {
            found = found.into_iter().max_by_key(|r| (r.time, r.id)).into_iter().collect();
        }
        if join.filter.is_some() {
            failed.extend(
                found.iter().filter(|r| (l.id + r.id) % 11 == 0).map(|r| [l.key, Some(l.id), Some(r.id)]),
            );
            found.retain(|r| (1..=5).contains(&((l.id + r.id) % 11)));
        }
        output.extend(found.iter().map(|r| [l.key, Some(l.id), Some(r.id)]));
        output.extend((found.is_empty() && join.join_type != JoinType::Inner).then_some([
            l.key,
            Some(l.id),
            None,
        ]));
        matched.extend(found.iter().map(|r| r.id));
    }
    if join.join_type == JoinType::Full {
        output.extend(right.iter().filter(|r| !matched.contains(&r.id)).map(|r| [r.key, None, Some(r.id)]));
    }
    (sorted(output), sorted(failed), all - left.len() - right.len())
}

struct Random(u64);

impl Random {
    fn below(&mut self, end: i64) -> i64 {
        self.0 = hash_key(&self.0.to_le_bytes());
        (self.0 % end as u64) as i64
    }

    fn pick<T: Copy>(&mut self, of: &[T]) -> T {
        of[self.below(of.len() as i64) as usize]
    }

    fn join(&mut self) -> Join {
        let [before, after] = [(); 2].map(|()| self.pick(&[0, 3, 20, 200]));
        let as_of = |within_us| Some(TimeCondition::AsOf { within_us });
        let interval = Some(interval(before, after));
        let condition = self.pick(&[
            None,
            Some(TimeCondition::Window),
            interval,
            interval,
            interval,
            as_of(None),
            as_of(Some(before)),
        ]);
        let is_as_of = matches!(condition, Some(TimeCondition::AsOf { .. }));
        let types = [JoinType::Full, JoinType::Inner, JoinType::Left];
        let mut join = settings(self.pick(&types[usize::from(is_as_of)..]), condition);
        join.filter = (!is_as_of && self.below(3) == 0).then(|| WHERE.into());
        join.retention.by_watermark &= self.below(4) > 0;
        join
    }

    /// Rows of one split around 1970, some of them late. One key is frequent.
    fn rows(&mut self, keys: i64) -> Vec<Row> {
        let (count, disorder, mut watermark) =
            (self.pick(&[30, 500, 1000]), self.pick(&[1, 12, 100]), NO_MARK);
        let row = |id| {
            let (time, mark) = (id * 400 / count - 200 - self.below(disorder), watermark);
            watermark = watermark.max(time - disorder * 2 / 3);
            Row { id, key: (self.below(20) > 0).then(|| self.below(keys).max(keys / 12)), time, mark }
        };
        (0..count).map(row).collect()
    }

    /// Sends all rows in random batches, between random checkpoints and restarts.
    fn feed(&mut self, subtasks: &mut Subtasks, rows: &[Vec<Row>; 2]) {
        let (mut rest, bias) = ([&rows[0][..], &rows[1][..]], self.pick(&[0, 5, 5, 10]));
        while rest.iter().any(|rows| !rows.is_empty()) {
            let side = usize::from(rest[0].is_empty() || (!rest[1].is_empty() && self.below(10) < bias));
            let count = self.pick(&[1, 7, 40, 200]).min(rest[side].len());
            subtasks.send([Port::Main, Port::Right][side], rest[side].split_off(..count).unwrap());
            if let Some(watermark) = rest.iter().filter_map(|rows| rows.first()).map(|row| row.mark).min() {
                subtasks.advance(watermark);
            }
            match self.below(8) {
                0 => subtasks.restart(self.pick(&[1, 2, 3])),
                1 => _ = subtasks.checkpoint(),
                _ => {}
            }
        }
    }
}

fn identities(subtasks: &Subtasks) -> BTreeSet<RowRef> {
    subtasks
        .batches
        .iter()
        .flat_map(|batch| (0..batch.num_rows()).map(|row| batch.origin().get(row)))
        .collect()
}

#[test]
fn the_output_is_that_of_a_nested_loop() {
    let mut spilled = 0;
    for seed in 0..std::env::var("JOIN_SEEDS").map_or(50, |seeds| seeds.parse().unwrap()) {
        let mut random = Random(seed);
        let (join, keys) = (random.join(), random.pick(&[24, 300]));
        let rows = [random.rows(keys), random.rows(keys)];
        let mut subtasks = Subtasks::new(join.clone(), random.pick(&[SMALL, SMALL, LARGE]));
        random.feed(&mut subtasks, &rows);
        if random.below(2) == 0 {
            subtasks.close()
        } else {
            subtasks.advance(i64::MAX)
        }
        subtasks.restart(2);
        assert_eq!(subtasks.status().open_windows, 0, "seed {seed}");
        subtasks.close();
        spilled += subtasks.budget.spilled_bytes();

        let mut plain = Subtasks::new(join.clone(), LARGE);
        plain.send(Port::Right, &rows[1]);
        plain.send(Port::Main, &rows[0]);
        plain.advance(i64::MAX);
        assert_eq!(plain.status().rows_held, 0, "seed {seed}");

        let (ids, expected) = (identities(&subtasks), nested_loop(&join, &rows));
        assert!(
            (subtasks.take(), sorted(subtasks.failed), subtasks.late) == expected,
            "seed {seed}: {join:?}"
        );
        assert!(ids == identities(&plain) && ids.len() == expected.0.len(), "seed {seed}: identities");
    }
    assert!(spilled > 0);
}

#[test]
fn the_hash_join_equals_the_merge_join_and_continues_its_state() {
    for seed in 0..std::env::var("JOIN_SEEDS").map_or(24, |seeds| seeds.parse().unwrap()) {
        let mut random = Random(seed);
        let mut join = settings(random.pick(&[JoinType::Full, JoinType::Inner, JoinType::Left]), None);
        join.filter = (random.below(3) == 0).then(|| WHERE.into());
        // Keys that lie far apart get a hash index instead of a bitmap.
        let (keys, spread) = (random.pick(&[60, 3000]), random.pick(&[1, -100_003]));
        let spread = |row: Row| Row { key: row.key.map(|key| key * spread), ..row };
        let rows = [(); 2].map(|()| Vec::from_iter(random.rows(keys).into_iter().map(spread)));
        let cuts = rows.each_ref().map(|rows| rows.split_at(rows.len() * random.pick(&[0, 1, 2]) / 2));
        let [merged, hashed] = [true, false].map(|merges_last| {
            let mut subtasks = Subtasks::new(join.clone(), random.pick(&[SMALL, LARGE]));
            (subtasks.operators, subtasks.parts) = Default::default();
            for (merges, rows) in
                [(true, cuts.map(|cut| cut.0.to_vec())), (merges_last, cuts.map(|cut| cut.1.to_vec()))]
            {
                subtasks.budget = subtasks.budget.clone().with_merge_join(merges);
                subtasks.restart(random.pick(&[1, 2]));
                random.feed(&mut subtasks, &rows);
            }
            subtasks.close();
            (identities(&subtasks), subtasks.take(), sorted(subtasks.failed))
        });
        assert!(merged == hashed && hashed.1 == nested_loop(&join, &rows).0, "seed {seed}: {join:?}");
    }
}

#[test]
fn keys_with_the_same_hash_do_not_match() {
    let keys = [-4_374_729_774_117_076_866, 1_995_112_368_676_252_662];
    let both = RecordBatch::try_from_iter([("k", ints(keys.map(Some)))]).unwrap();
    let hashes = hash_rows(&both, &["k".into()]).unwrap();
    assert_eq!(hashes[0], hashes[1]);
    for seed in 0..8 {
        let mut random = Random(seed);
        let condition = [interval(1, 1), TimeCondition::AsOf { within_us: None }][seed as usize % 2];
        let join = Join { right: input(DataType::Int64), ..settings(JoinType::Left, Some(condition)) };
        // The second key is so rare on the right that whole chunks lack it.
        let rows = [2, 450].map(|every| {
            let with_key = |row: Row| Row { key: Some(keys[usize::from(row.id % every == 0)]), ..row };
            random.rows(1).into_iter().map(with_key).collect()
        });
        let mut subtasks = Subtasks::new(join.clone(), SMALL);
        random.feed(&mut subtasks, &rows);
        subtasks.close();
        assert!(subtasks.take() == nested_loop(&join, &rows).0, "seed {seed}");
    }
}
