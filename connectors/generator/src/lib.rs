//! The `generator` source: synthetic rows, each a function of only the seed and its row number, so that they
//! do not depend on parallelism, batch size or restarts.
//!
//! Blocks of rows go round-robin to a fixed number of lanes, and lanes to subtasks. Each lane is a split,
//! which bounds the number of positions. With a rate, each row has a fixed due time whichever subtask
//! generates it, so that event time advances evenly.

mod codes;
mod nexmark;
mod random;
mod records;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use arrow::array::ArrayRef;
use arrow::datatypes::{Schema, SchemaRef};
use async_trait::async_trait;
use conveyor_connector_sdk::settings::Settings;
use conveyor_connector_sdk::typed::TypedSource;
use conveyor_model::batch::record_batch;
use conveyor_model::connector::{Abilities, Registry};
use conveyor_model::credit::cost;
use conveyor_model::origin::RowIds;
use conveyor_model::plan::Mode;
use conveyor_model::source::{
    Backlog, BacklogGauge, DiscoverRequest, Examined, Read, Source, SourceCheckpoint, SourceContext,
    SourceRows, Survival,
};
use conveyor_model::{Batch, Error, Origin, Position, Positions, Result, SplitState};

/// Adds this connector to a registry.
pub fn register(registry: &mut Registry) {
    registry.add_source(Generator);
}

/// Consecutive rows per block of a lane.
const BLOCK: u64 = 8192;
/// Number of lanes, which is also the maximum useful parallelism.
const LANES: u64 = 16;
/// Longest wait before [`Read::Idle`].
const IDLE_US: u64 = 100_000;
/// With a rate, rows become due at this interval. Otherwise a high rate keeps a core busy with batches of a few rows.
const TICK_US: u64 = 20_000;

const KINDS: &[&str] = &["records", "nexmark", "nexmark-person", "nexmark-auction", "nexmark-bid"];

/// Reproducible test data: web shop events, or the persons, auctions and bids of the Nexmark benchmark.
#[derive(Debug, Settings)]
#[setting(connector = "generator", since = 1)]
pub struct Config {
    /// The data set.
    #[setting(kind = OneOf(KINDS), default = "records")]
    kind: String,
    /// Number of rows. Required in job mode.
    rows: Option<u64>,
    /// The same seed gives the same rows.
    #[setting(default = 1)]
    seed: u64,
    /// Rate of all subtasks together. Unlimited by default.
    #[setting(operational)]
    rows_per_second: Option<f64>,
}

impl Config {
    fn schema(&self) -> Result<SchemaRef> {
        match self.kind.as_str() {
            "records" => Ok(records::schema()),
            "nexmark" => Ok(nexmark::all_schema()),
            "nexmark-person" => Ok(nexmark::schema(nexmark::Kind::Person)),
            "nexmark-auction" => Ok(nexmark::schema(nexmark::Kind::Auction)),
            "nexmark-bid" => Ok(nexmark::schema(nexmark::Kind::Bid)),
            other => Err(Error::bad_input(codes::GENERATOR_KIND, format!("the generator has no `{other}`"))
                .help(format!("use one of {}", KINDS.join(", ")))),
        }
    }

    /// A row's event time. Its other timestamps are later.
    fn time_us(&self, row: u64) -> i64 {
        match self.kind.as_str() {
            "nexmark" => nexmark::time_of(row),
            "nexmark-person" => nexmark::time_of(nexmark::event_of(nexmark::Kind::Person, row)),
            "nexmark-auction" => nexmark::time_of(nexmark::event_of(nexmark::Kind::Auction, row)),
            "nexmark-bid" => nexmark::time_of(nexmark::event_of(nexmark::Kind::Bid, row)),
            _ => records::time_of(row),
        }
    }

    /// One column of `len` rows from row `start` on.
    fn column(&self, name: &str, start: u64, len: usize) -> ArrayRef {
        let rows = start..start + len as u64;
        match self.kind.as_str() {
            "nexmark" => nexmark::all_column(self.seed, name, rows),
            "nexmark-person" => nexmark::column(self.seed, nexmark::Kind::Person, name, rows),
            "nexmark-auction" => nexmark::column(self.seed, nexmark::Kind::Auction, name, rows),
            "nexmark-bid" => nexmark::column(self.seed, nexmark::Kind::Bid, name, rows),
            _ => records::column(self.seed, name, rows),
        }
    }
}

/// Generates synthetic rows.
#[derive(Debug, Default)]
pub struct Generator;

#[async_trait]
impl TypedSource for Generator {
    type Settings = Config;

    fn declare_abilities(&self, abilities: &mut Abilities) {
        abilities.one_row = Some(serde_json::json!({"rows": 1}));
        abilities.finds_all_missing_input = |_| true;
    }

    async fn find_missing_since(
        &self,
        _: Config,
        _: &SourceCheckpoint,
        _: &SourceCheckpoint,
    ) -> Result<Option<String>> {
        Ok(None)
    }

    fn positions_after_edit(&self, before: &serde_json::Value, after: &serde_json::Value) -> Survival {
        match ["kind", "seed"].iter().any(|setting| before[setting] != after[setting]) {
            true => {
                Survival::Partly("rows generated so far stay; later rows use the new kind or seed".to_owned())
            }
            false => Survival::Whole,
        }
    }

    async fn discover(&self, config: &Config, request: &DiscoverRequest, _: &Positions) -> Result<Examined> {
        let schema = config.schema().map_err(|e| e.at(&request.name))?;
        if request.mode == Mode::Job && config.rows.is_none() {
            return Err(Error::bad_input(codes::ROWS_MISSING, "a generator without `rows` never ends")
                .at(&request.name)
                .help("set `rows`, or `mode: streaming`"));
        }
        for declared in &request.declared {
            let same =
                schema.field_with_name(declared.name()).is_ok_and(|f| f.data_type() == declared.data_type());
            if !same {
                return Err(Error::bad_input(
                    codes::COLUMN_TYPE,
                    format!(
                        "the generator has no column `{}` of type {}",
                        declared.name(),
                        declared.data_type()
                    ),
                )
                .at(&request.name)
                .help("remove it from `schema`, and add a cast step"));
            }
        }
        let notes = vec![format!("{} with seed {}", config.kind, config.seed)];
        Ok(Examined::new(request, schema, notes))
    }

    async fn open_read_only(&self, config: Config, context: SourceContext) -> Result<Box<dyn Source>> {
        TypedSource::open(self, config, context).await
    }

    async fn open(&self, config: Config, context: SourceContext) -> Result<Box<dyn Source>> {
        let full = config.schema()?;
        let fields = context.projection.iter().map(|name| match full.field_with_name(name) {
            Ok(field) => Ok(Arc::new(field.clone())),
            Err(_) => {
                Err(Error::bad_input(codes::COLUMN_UNKNOWN, format!("the generator has no column `{name}`")))
            }
        });
        let schema = Arc::new(Schema::new(fields.collect::<Result<Vec<_>>>()?));
        let parallelism = u64::from(context.parallelism.max(1));
        let end = config.rows.unwrap_or(u64::MAX);
        let mut lanes = Vec::new();
        let mut first = u64::MAX;
        for lane in 0..LANES {
            let id: Arc<str> = format!("lane-{lane}").into();
            let next = match context.restore.get(&*id) {
                Some(state) => state.position.0.as_u64().ok_or_else(|| unreadable(&id))?,
                None => lane * BLOCK,
            };
            first = first.min(next);
            if lane % parallelism == u64::from(context.subtask) {
                lanes.push(Lane { id, next });
            }
        }
        let total: u64 = lanes.iter().map(|l| left(l.next, end)).sum();
        let started_us = context.clock.monotonic_us();
        Ok(Box::new(GeneratorSource {
            context,
            config,
            schema,
            lanes,
            end,
            first,
            started_us,
            made: Arc::default(),
            total,
            draining: false,
        }))
    }
}

fn unreadable(id: &str) -> Error {
    Error::corrupt(codes::POSITION_UNREADABLE, "a restored position cannot be read").in_split(id)
}

/// Rows of a lane from `next` on.
fn left(next: u64, end: u64) -> u64 {
    if next >= end {
        return 0;
    }
    let stride = BLOCK * LANES;
    let first = (BLOCK - next % BLOCK).min(end - next);
    let block = next / BLOCK * BLOCK;
    let whole = (end - block - 1) / stride;
    let last = (end - block) - whole * stride;
    match whole {
        0 => first,
        _ => first + (whole - 1) * BLOCK + last.min(BLOCK),
    }
}

/// The first row that is not due yet, at `pace` rows a second from `first` on.
fn due_end(first: u64, pace: f64, elapsed_us: u64) -> u64 {
    let last_tick_us = elapsed_us - elapsed_us % TICK_US;
    first.saturating_add((last_tick_us as f64 * pace / 1e6) as u64)
}

struct Lane {
    id: Arc<str>,
    next: u64,
}

struct GeneratorSource {
    context: SourceContext,
    config: Config,
    schema: SchemaRef,
    lanes: Vec<Lane>,
    /// End row, exclusive.
    end: u64,
    /// The first row not yet generated at the start, in any lane. It was due at that time.
    first: u64,
    started_us: u64,
    made: Arc<AtomicU64>,
    total: u64,
    draining: bool,
}

impl GeneratorSource {
    /// How many rows from `next` are due, and how long to wait if none are.
    fn due(&self, next: u64) -> (u64, Duration) {
        let Some(pace) = self.config.rows_per_second else { return (u64::MAX, Duration::ZERO) };
        let elapsed_us = self.context.clock.monotonic_us() - self.started_us;
        let due = due_end(self.first, pace, elapsed_us);
        if due > next {
            return (due - next, Duration::ZERO);
        }
        let next_us = ((next - self.first + 1) as f64 / pace.max(1e-9) * 1e6) as u64;
        let next_us = next_us.div_ceil(TICK_US).saturating_mul(TICK_US);
        (0, Duration::from_micros(next_us.saturating_sub(elapsed_us).clamp(1000, IDLE_US)))
    }

    fn make(&mut self, lane: usize, rows: usize) -> Result<Read> {
        let start = self.lanes[lane].next;
        let columns =
            self.schema.fields().iter().map(|f| self.config.column(f.name(), start, rows)).collect();
        let batch = record_batch(self.schema.clone(), columns, rows).map_err(|e| {
            Error::runtime(codes::GENERATOR_FAILED, "the generated columns do not form a batch").because(e)
        })?;
        let behind = start + rows as u64;
        let lane = &mut self.lanes[lane];
        // The lane's next block comes after those of all other lanes.
        lane.next =
            if behind.is_multiple_of(BLOCK) { behind.saturating_add(BLOCK * (LANES - 1)) } else { behind };
        self.made.fetch_add(rows as u64, Relaxed);
        let source = self.context.name.clone();
        let origin = Origin::new(source, "generator".into(), RowIds::Range { start, len: rows });
        // Count only the bytes used: buffers have spare capacity.
        let bytes = cost(&batch);
        let split = lane.id.clone();
        Ok(Read::Rows(SourceRows {
            batch: Batch::new(batch, origin),
            split,
            rejected: Vec::new(),
            pruned: 0,
            bytes,
        }))
    }
}

#[async_trait]
impl Source for GeneratorSource {
    fn schema(&self) -> SchemaRef {
        self.schema.clone()
    }

    async fn read(&mut self) -> Result<Read> {
        // With more subtasks than lanes, one without rows must not hold back the watermark.
        if self.draining || self.lanes.is_empty() {
            return Ok(Read::End);
        }
        // Pick the lane that is furthest behind, so that a single subtask generates rows in order.
        let lane = (0..self.lanes.len()).min_by_key(|&l| self.lanes[l].next);
        let Some(lane) = lane.filter(|&l| self.lanes[l].next < self.end) else {
            if self.context.mode == Mode::Job {
                return Ok(Read::End);
            }
            tokio::time::sleep(Duration::from_micros(IDLE_US)).await;
            return Ok(Read::Idle);
        };
        let next = self.lanes[lane].next;
        let (due, wait) = self.due(next);
        if due == 0 {
            tokio::time::sleep(wait).await;
            return Ok(Read::Idle);
        }
        let rows =
            (BLOCK - next % BLOCK).min(self.end - next).min(due).min(self.context.batch_rows.max(1) as u64);
        self.make(lane, usize::try_from(rows).unwrap_or(1))
    }

    fn positions_are_whole(&self) -> bool {
        true
    }

    fn positions(&self) -> Positions {
        let state = |lane: &Lane| SplitState {
            position: Position(lane.next.into()),
            done: lane.next >= self.end,
            event_time_max_us: None,
        };
        self.lanes.iter().map(|lane| (lane.id.to_string(), state(lane))).collect()
    }

    fn event_time_us(&self) -> Option<i64> {
        // Event time follows the row number, and no lane has an earlier row left.
        let next = self.lanes.iter().map(|lane| lane.next.min(self.end)).min()?;
        next.checked_sub(1).map(|last| self.config.time_us(last))
    }

    fn progress(&self) -> Option<(u64, u64)> {
        // Progress is measured in rows, since the size of future rows is unknown.
        self.config.rows.map(|_| (self.total, self.made.load(Relaxed)))
    }

    fn backlog(&mut self) -> Option<BacklogGauge> {
        // Up to the row limit or, without one, the rows that are due.
        let pace = if self.config.rows.is_some() { None } else { Some(self.config.rows_per_second?) };
        let Self { first, end, started_us, .. } = *self;
        let (clock, made) = (self.context.clock.clone(), self.made.clone());
        let starts: Vec<u64> = self.lanes.iter().map(|lane| lane.next).collect();
        Some(Arc::new(move || {
            let end = pace.map_or(end, |pace| due_end(first, pace, clock.monotonic_us() - started_us));
            let total: u64 = starts.iter().map(|start| left(*start, end)).sum();
            Backlog { records: Some(total.saturating_sub(made.load(Relaxed))), ..Backlog::default() }
        }))
    }

    fn set_batch_rows(&mut self, rows: usize) {
        self.context.batch_rows = rows;
    }

    fn drain(&mut self) {
        self.draining = true;
    }
}

#[cfg(test)]
mod tests {
    use conveyor_connector_sdk::conformance::{SourceCase, check_source};
    use conveyor_connector_sdk::settings::ConnectorSettings as _;
    use conveyor_model::predicate::Predicate;
    use conveyor_model::{Clock, PipelineId};

    use super::*;

    /// A manually advanced clock.
    #[derive(Default)]
    struct Hand(AtomicU64);

    impl Clock for Hand {
        fn wall_us(&self) -> i64 {
            self.monotonic_us() as i64
        }

        fn monotonic_us(&self) -> u64 {
            self.0.load(Relaxed)
        }
    }

    async fn subtasks(parallelism: u32, restore: &Positions, clock: &Arc<Hand>) -> Vec<Box<dyn Source>> {
        let mut all = Vec::new();
        for subtask in 0..parallelism {
            let context = SourceContext {
                pipeline: PipelineId::new("default", "p"),
                name: "in".into(),
                config: serde_json::json!({"rowsPerSecond": 2000}),
                full_schema: records::schema(),
                projection: vec!["id".into(), "ts".into()],
                predicate: Predicate::default(),
                mode: Mode::Streaming,
                ordered: true,
                subtask,
                parallelism,
                batch_rows: 1000,
                restore: restore.clone(),
                clock: clock.clone(),
                usage: Default::default(),
            };
            all.push(Generator.open(Config::from_config(&context.config).unwrap(), context).await.unwrap());
        }
        all
    }

    /// Reads all available rows; returns the event time reached by all subtasks that may have more.
    async fn catch_up(all: &mut Vec<Box<dyn Source>>) -> Option<i64> {
        let mut reached = Vec::new();
        for mut source in std::mem::take(all) {
            let last = loop {
                match source.read().await.unwrap() {
                    Read::Rows(_) => {}
                    last => break last,
                }
            };
            if matches!(last, Read::Idle) {
                reached.push(source.event_time_us());
                all.push(source);
            }
        }
        reached.into_iter().min().flatten()
    }

    #[tokio::test(start_paused = true)]
    async fn event_time_goes_on_evenly_at_any_parallelism_and_over_restarts() {
        let clock = Arc::new(Hand::default());
        let (mut restore, mut made) = (Positions::new(), 0);
        for parallelism in [1, 2, 3, LANES as u32 + 4] {
            let mut all = subtasks(parallelism, &restore, &clock).await;
            let gauges: Vec<_> = all.iter_mut().map(|source| source.backlog().unwrap()).collect();
            // Some blocks, a tenth of a second at a time.
            for _ in 0..2 * BLOCK / 200 {
                clock.0.fetch_add(100_000, Relaxed);
                made += 200;
                assert_eq!(gauges.iter().map(|gauge| gauge().records).sum::<Option<u64>>(), Some(200));
                let reached = catch_up(&mut all).await;
                assert_eq!(reached, Some(records::time_of(made - 1)), "{parallelism} subtasks");
            }
            restore = all.iter().flat_map(|source| source.positions()).collect();
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_rate_gives_one_batch_for_each_tick() {
        let clock = Arc::new(Hand::default());
        let mut source = subtasks(1, &Positions::new(), &clock).await.remove(0);
        let mut sizes = Vec::new();
        for _ in 0..100 {
            clock.0.fetch_add(1000, Relaxed);
            if let Read::Rows(rows) = source.read().await.unwrap() {
                sizes.push(rows.batch.num_rows());
            }
        }
        assert_eq!(sizes, [40; 5]);
    }

    #[test]
    fn lanes_hold_all_rows_between_them() {
        for end in [0, 1, BLOCK - 1, BLOCK, BLOCK * LANES, BLOCK * LANES + 1, BLOCK * (LANES + 3) + 17] {
            let total: u64 = (0..LANES).map(|lane| left(lane * BLOCK, end)).sum();
            assert_eq!(total, end);
        }
        assert_eq!(left(5, BLOCK), BLOCK - 5);
        assert_eq!(left(5, BLOCK * LANES + 7), BLOCK - 5 + 7);
    }

    async fn conforms(kind: &str) {
        // More than one lane.
        let config = serde_json::json!({"kind": kind, "rows": 9_000});
        check_source(&SourceCase::new(Arc::new(Generator), config).expect_rows(9_000)).await;
    }

    #[tokio::test]
    async fn records_conform() {
        conforms("records").await;
    }

    #[tokio::test]
    async fn nexmark_events_conform() {
        conforms("nexmark").await;
    }

    #[tokio::test]
    async fn nexmark_bids_conform() {
        conforms("nexmark-bid").await;
    }
}
