//! A streaming pipeline: two sources with long-idle splits, merged in event-time order, and deduplication
//! state that must expire.
//!
//! Rows arrive in bursts, each after the previous one is committed. The pipeline thus paces its input, and
//! the expected output does not depend on the faults.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use conveyor_model::connector::ConnectorSpec;
use conveyor_model::plan::{EventTime, Late, Mode, NodeInput, NodeOutput, Partition, Plan};
use conveyor_model::simulation::{below, happens};
use conveyor_model::source::{
    DiscoverRequest, Discovered, Pushdown, Read, SavedRecords, Source, SourceConnector, SourceContext,
    SourceRows,
};
use conveyor_model::step::{Dedupe, Op};
use conveyor_model::{Epoch, Position, Positions, Result, SplitState, Watermark};

use crate::plan::{NodeDraft, parallelism, plan, source, step, table};
use crate::source::{rows, schema};
use crate::tale::Tale;
use crate::target::Row;
use crate::watch::{Watch, compare};
use crate::world::{violation, with};

/// Name of the connector.
pub(crate) const NAME: &str = "bursts";
/// Splits of each of the two sources.
const SPLITS: i64 = 2;
/// Event time from one burst to the next, which is also how late rows may be.
const BURST_MS: i64 = 1_000;
/// Rows of a split in a burst. The last one repeats the key of the one before it.
const ROWS: i64 = 8;
/// Interval between heartbeat rows, which only advance event time.
const BEAT: Duration = Duration::from_millis(200);

static SPEC: ConnectorSpec =
    ConnectorSpec { name: NAME, doc: "Rows of a simulation that come by and by.", fields: &[] };

/// The input so far: event times in milliseconds, by split.
pub(crate) type Feed = BTreeMap<i64, Vec<i64>>;

/// The pipeline.
#[derive(Debug)]
pub(crate) struct Streams {
    /// Bursts that are to come, each with the splits that have rows in it.
    bursts: Vec<Vec<i64>>,
    begun: usize,
    /// A source that is idle this long does not hold back the others.
    idle_timeout_ms: Option<u64>,
    /// Whether rows are merged in order, or passed on as they arrive.
    merges: bool,
    /// When the next burst may arrive.
    next: Duration,
    /// The last epoch before the pipeline was deleted.
    forgotten: Epoch,
}

impl Streams {
    /// A pipeline whose idle periods are chosen by the seed.
    pub(crate) fn any() -> Self {
        let all: Vec<i64> = (0..2 * SPLITS).collect();
        // Without an idle timeout, every split must have rows.
        let idle_timeout_ms = happens(800).then(|| 100 + below(150));
        let silent = below(2 * SPLITS as u64) as i64;
        let speaks = |split: &i64| idle_timeout_ms.is_none() || (*split != silent && happens(700));
        let bursts = (0..10 + below(4)).map(|_| all.iter().copied().filter(speaks).collect()).collect();
        Self {
            bursts,
            begun: 0,
            idle_timeout_ms,
            merges: happens(600),
            next: Duration::ZERO,
            forgotten: Epoch(0),
        }
    }

    fn end_ms(&self) -> i64 {
        (self.bursts.len() as i64 + 1) * BURST_MS
    }

    /// A split's row count, excluding heartbeats.
    fn rows_of(&self, split: i64) -> i64 {
        self.bursts.iter().filter(|splits| splits.contains(&split)).count() as i64 * ROWS
    }

    /// The expected output rows, in order.
    fn expected(&self) -> Vec<Row> {
        let mut all = Vec::new();
        let mut next: BTreeMap<i64, i64> = BTreeMap::new();
        for (burst, splits) in (0..).zip(&self.bursts) {
            for split in splits {
                let first = next.entry(*split).or_default();
                all.extend((0..ROWS - 1).map(|row| (time_ms(burst, row, *split), (*split, *first + row))));
                *first += ROWS;
            }
        }
        all.sort_unstable();
        all.into_iter().map(|(_, row)| row).collect()
    }
}

fn time_ms(burst: i64, row: i64, split: i64) -> i64 {
    burst * BURST_MS + row * 50 + split
}

/// Whether all input so far is in a committed epoch.
fn is_read(watch: &Watch) -> bool {
    let read =
        |split: &i64| watch.positions().get(&name(*split)).and_then(|s| s.position.0.as_u64()).unwrap_or(0);
    with(|world| world.feed.iter().all(|(split, times)| read(split) >= times.len() as u64))
}

impl Tale for Streams {
    fn plan(&self) -> Plan {
        let time = EventTime {
            column: "t".into(),
            allowed_lateness_ms: BURST_MS as u64,
            idle_timeout_ms: self.idle_timeout_ms,
            late: Late::Keep,
            ..EventTime::default()
        };
        let reads = |name: &'static str, first: i64| NodeDraft {
            name,
            parallelism: parallelism(3),
            input: source(name, NAME, first.into(), &schema(), Some(time.clone())),
            steps: Vec::new(),
            output: NodeOutput::Edges,
        };
        let once = Dedupe {
            keys: vec!["key".into()],
            event_time: "t".into(),
            within_ms: BURST_MS as u64,
            // Four bursts' worth, which is less than the total.
            max_keys: (4 * 2 * SPLITS * (ROWS - 1)) as u64,
        };
        let merge = Op::MergeByTime { column: "t".into(), max_bytes: 1 << 26 };
        let merge = self.merges.then(|| step("merge", merge, &schema()));
        let steps = merge.into_iter().chain([step("once", Op::Dedupe(once), &schema())]).collect();
        let parts = vec![
            reads("a", 0),
            reads("b", SPLITS),
            NodeDraft {
                name: "merge",
                parallelism: 1,
                input: NodeInput::Edges,
                steps,
                output: NodeOutput::Edges,
            },
            NodeDraft {
                name: "out",
                parallelism: 1,
                input: NodeInput::Edges,
                steps: Vec::new(),
                output: table(),
            },
        ];
        let edges =
            vec![(0, 2, Partition::RoundRobin), (1, 2, Partition::RoundRobin), (2, 3, Partition::RoundRobin)];
        plan("streams", Mode::Streaming, &schema(), parts, edges)
    }

    fn scale(&self, plan: &mut Plan) {
        plan.nodes.iter_mut().take(2).for_each(|node| node.parallelism = parallelism(3));
    }

    fn go_on(&mut self, now: Duration, watch: &Watch) {
        if watch.forgotten() > self.forgotten {
            // A recreated pipeline starts from the first burst, not with all at once.
            self.forgotten = watch.forgotten();
            self.begun = 0;
            with(|world| world.feed.clear());
        }
        if now < self.next {
            return;
        }
        if self.begun == self.bursts.len() {
            self.next = now + BEAT;
            // Without an idle timeout, every split must send heartbeats.
            let speak = if self.idle_timeout_ms.is_some() { 1 } else { 2 * SPLITS };
            with(|world| {
                (0..speak).for_each(|split| world.feed.entry(split).or_default().push(self.end_ms()))
            });
        } else if is_read(watch) {
            // By then, silent splits are known to be idle.
            self.next = now + Duration::from_millis(2 * self.idle_timeout_ms.unwrap_or(100));
            with(|world| {
                for split in &self.bursts[self.begun] {
                    let times = (0..ROWS).map(|row| time_ms(self.begun as i64, row, *split));
                    world.feed.entry(*split).or_default().extend(times);
                }
            });
            self.begun += 1;
        }
    }

    fn is_done(&self, watch: &Watch) -> bool {
        let time = Watermark((self.end_ms() - BURST_MS) * 1_000);
        watch.watermark() == Some(time) && watch.table().len() >= self.expected().len()
    }

    fn judge(&self, watch: &Watch) {
        let (mut found, wanted) = (watch.table(), self.expected());
        // Heartbeat rows may or may not be output.
        found.retain(|(split, id)| *id < self.rows_of(*split));
        compare("the output of the streams", &found, &wanted);
        if !self.merges {
            return;
        }
        // A drain flushes held rows, so the order restarts after it.
        for run in watch.runs() {
            let places: Vec<usize> =
                run.iter().filter_map(|row| wanted.iter().position(|one| one == row)).collect();
            if let Some(pair) = places.windows(2).find(|pair| pair[0] > pair[1]) {
                violation(format!(
                    "the merged output is out of order: {:?} before {:?}",
                    wanted[pair[0]], wanted[pair[1]]
                ));
            }
        }
    }
}

/// Opens the source.
pub(crate) struct Bursts;

#[async_trait]
impl SourceConnector for Bursts {
    fn spec(&self) -> &'static ConnectorSpec {
        &SPEC
    }

    async fn discover(&self, _request: &DiscoverRequest) -> Result<Discovered> {
        Ok(Discovered { schema: schema(), projection: false, predicate: Pushdown::No, notes: Vec::new() })
    }

    async fn open(&self, context: SourceContext, _: Option<SavedRecords>) -> Result<Box<dyn Source>> {
        let first = context.config.as_i64().unwrap_or(0);
        let mine = |s: &i64| s.rem_euclid(i64::from(context.parallelism)) == i64::from(context.subtask);
        let splits = (first..first + SPLITS).filter(mine).map(|split| {
            let state = context.restore.get(&name(split)).cloned();
            (
                split,
                state.unwrap_or(SplitState {
                    position: Position(0.into()),
                    done: false,
                    event_time_max_us: None,
                }),
            )
        });
        Ok(Box::new(Reader { splits: splits.collect(), name: context.name, next: 0, draining: false }))
    }
}

fn name(split: i64) -> String {
    format!("split-{split}")
}

struct Reader {
    name: std::sync::Arc<str>,
    splits: BTreeMap<i64, SplitState>,
    next: usize,
    draining: bool,
}

#[async_trait]
impl Source for Reader {
    fn schema(&self) -> arrow::datatypes::SchemaRef {
        schema()
    }

    async fn read(&mut self) -> Result<Read> {
        tokio::time::sleep(Duration::from_millis(1 + below(40))).await;
        if self.draining {
            return Ok(Read::End);
        }
        for _ in 0..self.splits.len() {
            self.next = (self.next + 1) % self.splits.len();
            let (split, state) = self.splits.iter_mut().nth(self.next).expect("there are so many");
            let from = state.position.0.as_u64().unwrap_or(0) as usize;
            let times: Vec<i64> = with(|world| {
                world.feed.get(split).and_then(|times| times.get(from..)).unwrap_or_default().to_vec()
            });
            if times.is_empty() {
                continue;
            }
            state.position = Position((from + times.len()).into());
            let text: std::sync::Arc<str> = name(*split).into();
            let feed = with(|world| world.feed[split].clone());
            let key = |id: i64| {
                // Heartbeats share a time and a key, so any number of them stays within `max_keys`.
                let id = feed.partition_point(|time| *time < feed[id as usize]) as i64;
                // The last row of a burst repeats the key of the one before it.
                split * 1_000_000 + if id % ROWS == ROWS - 1 { id - 1 } else { id }
            };
            let batch = rows(&self.name, &text, *split, from as i64, &times, &key)?;
            let bytes = 32 * times.len() as u64;
            return Ok(Read::Rows(SourceRows { batch, split: text, rejected: Vec::new(), pruned: 0, bytes }));
        }
        Ok(Read::Idle)
    }

    fn positions(&self) -> Positions {
        self.splits.iter().map(|(split, state)| (name(*split), state.clone())).collect()
    }

    fn drain(&mut self) {
        self.draining = true;
    }
}
