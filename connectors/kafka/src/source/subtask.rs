//! One subtask of the source: consumes fetched records, and advances a position only as it delivers rows.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use conveyor_model::source::{BacklogGauge, Read, Source, SourceContext};
use conveyor_model::waits::Waiting;
use conveyor_model::{Epoch, Error, Positions, Result, SplitState};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::config::SourceConfig;
use super::fetcher::{Chunk, Ends, Fetcher};
use super::group::{Group, Offsets, warn_of_takeover};
use super::lag::{Lag, Places};
use super::partitions::Partitions;
use super::position::{PartitionOffset, parts, reader};
use super::rows::Rows;
use crate::codes;
use crate::retry::{Retry, retry_over_failover};
use crate::wire::Client;
use crate::wire::batch::{Record, Records};

/// How long a read waits for records.
const WAIT: Duration = Duration::from_millis(100);
/// A read stops taking records at this many bytes.
const READ_BYTES: usize = 2 << 20;

type Fetch = Result<Vec<Chunk>>;

pub(super) struct Subtask {
    name: Arc<str>,
    job: bool,
    batch_rows: usize,
    rows: Rows,
    places: Places,
    ends: Ends,
    /// The partitions whose backlog counts as a snapshot and is not read yet, each with its end once that is known.
    snapshot: BTreeMap<Arc<str>, Option<i64>>,
    lag: Lag,
    /// Restored splits of topics that are not currently read, and the patterns in use.
    others: Positions,
    /// For the fetcher, which starts with the first read.
    unstarted: Option<(Partitions, mpsc::Sender<Fetch>)>,
    tasks: JoinSet<()>,
    fetched: mpsc::Receiver<Fetch>,
    chunks: VecDeque<Chunk>,
    /// From the first chunk: the rest of its current batch, and the records to decode next.
    records: Records,
    taken: Vec<Record>,
    group: Option<Group>,
    retry: Retry,
    /// When to retry the registry after a failure.
    ask_at: Option<Instant>,
    ended: bool,
    failed: Option<Error>,
}

impl Subtask {
    pub(super) async fn open(config: &SourceConfig, context: &SourceContext) -> Result<Self> {
        let (rows, client) = (Rows::new(config, context)?, Client::new(&config.connection));
        let partitions = retry_over_failover(&client, || Partitions::open(&client, config, context)).await?;
        warn_of_takeover(&client, config, context).await;
        let unread = PartitionOffset::default().state();
        let patterns = config.patterns.iter().map(|pattern| (pattern, &unread));
        let others = context.restore.iter().chain(patterns).filter(|(split, _)| {
            reader(split, context.parallelism) == context.subtask
                && !partitions.all.contains_key(split.as_str())
        });
        let mut tasks = JoinSet::new();
        let usual = || format!("conveyor.{}.{}", context.pipeline, context.name).replace('/', ".");
        let group =
            Some(config.group.clone().unwrap_or_else(usual)).filter(|name| !name.is_empty()).map(|name| {
                let (group, task) = Group::new(client, name);
                tasks.spawn(task);
                group
            });
        let places = Places::default();
        places.lock().extend(partitions.all.iter().map(|(split, one)| (split.clone(), one.place.clone())));
        let (out, fetched) = mpsc::channel(1);
        Ok(Self {
            name: context.name.clone(),
            job: partitions.job,
            batch_rows: context.batch_rows.max(1),
            rows,
            lag: Lag::new(config, context, places.clone()),
            places,
            ends: Ends::default(),
            snapshot: partitions
                .all
                .keys()
                .filter(|_| context.usage.feeds_versions)
                .map(|split| (split.clone(), None))
                .collect(),
            others: others
                .map(|(split, state)| (split.clone(), SplitState { done: true, ..state.clone() }))
                .collect(),
            unstarted: Some((partitions, out)),
            tasks,
            fetched,
            chunks: VecDeque::new(),
            records: Records::default(),
            taken: Vec::new(),
            group,
            retry: config.connection.retry(),
            ask_at: None,
            ended: false,
            failed: None,
        })
    }

    /// The first end that a broker has reported counts, so that a busy partition finishes too.
    fn update_snapshot(&mut self) {
        self.snapshot.retain(|split, end| {
            *end = end.or_else(|| Some(self.ends.lock().get(split)?.offset));
            self.places.lock().get(split).is_some_and(|place| end.is_none_or(|end| place.offset < end))
        });
    }

    async fn next(&mut self) -> Result<Read> {
        self.update_snapshot();
        self.ended |=
            self.job && self.chunks.is_empty() && self.places.lock().values().all(PartitionOffset::is_done);
        if self.ended {
            self.fetched.close();
            return Ok(Read::End);
        }
        if let Some((partitions, out)) = self.unstarted.take() {
            self.tasks.spawn(Fetcher::new(partitions, self.ends.clone(), self.retry.clone()).run(out));
        }
        if self.chunks.is_empty() {
            let Ok(chunks) = tokio::time::timeout(WAIT, self.fetched.recv()).await else {
                return Ok(Read::Idle);
            };
            self.chunks = chunks
                .ok_or_else(|| {
                    Error::runtime(codes::KAFKA_FETCHER, "the task that fetches records has ended")
                })??
                .into();
        }
        let split = self.chunks[0].split.clone();
        let (bytes, whole) = self.take().map_err(|e| e.in_split(&split))?;
        if !self.fetch_schemas().await? {
            return Ok(Read::Idle);
        }
        let mut place = self.chunks[0].then.clone();
        let origin = place
            .generation
            .map_or_else(|| split.clone(), |generation| format!("{split}#{generation}").into());
        // Even with no records, an advanced position is worth committing.
        let mut rows = self.rows.decode(&split, &self.taken)?.delivered(&self.name, &split, &origin)?;
        rows.bytes = bytes as u64;
        match self.taken.last().filter(|_| !whole) {
            Some(last) => place.offset = last.offset + 1,
            None => drop(self.chunks.pop_front()),
        }
        self.places.lock().insert(split, place);
        self.taken.clear();
        Ok(Read::Rows(rows))
    }

    /// Takes records of the first chunk. Returns their bytes, and whether they are its last.
    fn take(&mut self) -> Result<(usize, bool)> {
        let chunk = &mut self.chunks[0];
        let wanted = self.places.lock().get(&chunk.split).map_or(0, |place| place.offset)..chunk.then.offset;
        let mut bytes = self.taken.iter().map(|record| record.content().size()).sum();
        while self.taken.len() < self.batch_rows && bytes < READ_BYTES {
            match self.records.next().transpose()? {
                Some(record) if wanted.contains(&record.offset) => {
                    bytes += record.content().size();
                    self.taken.push(record);
                }
                Some(_) => {}
                None => {
                    self.records = Records::default();
                    let Some(batch) = chunk.batches.next() else { return Ok((bytes, true)) };
                    self.records = batch.records()?;
                }
            }
        }
        Ok((bytes, false))
    }

    /// Whether the taken records' schemas are known. Barriers pass while the registry is unavailable.
    async fn fetch_schemas(&mut self) -> Result<bool> {
        if self.ask_at.is_some_and(|at| at > Instant::now()) {
            tokio::time::sleep(WAIT).await;
            return Ok(false);
        }
        self.ask_at = match self.rows.fetch_schemas(&self.chunks[0].split, &self.taken).await {
            Ok(()) => None,
            Err(error) => Some(Instant::now() + self.retry.after(error)?),
        };
        if self.ask_at.is_none() {
            self.retry.done();
        }
        Ok(self.ask_at.is_none())
    }
}

#[async_trait]
impl Source for Subtask {
    fn schema(&self) -> SchemaRef {
        self.rows.schema()
    }

    async fn read(&mut self) -> Result<Read> {
        // Fetched data may be incomplete after an error, so the subtask cannot continue.
        let error = match self.failed.take() {
            Some(error) => error,
            None => match self.next().await {
                Ok(read) => return Ok(read),
                Err(error) => error,
            },
        };
        let again = Error::new(error.kind(), error.code(), error.message());
        let again = error.cause_text().into_iter().fold(again, Error::because);
        self.failed = Some(error.help_text().into_iter().fold(again, Error::help));
        Err(error)
    }

    fn positions(&self) -> Positions {
        self.places
            .lock()
            .iter()
            .map(|(split, place)| (split.to_string(), place.state()))
            .chain(self.others.clone())
            .collect()
    }

    fn positions_are_whole(&self) -> bool {
        true
    }

    async fn committed(&mut self, _epoch: Epoch, positions: &Positions) -> Result<()> {
        let Some(group) = &mut self.group else { return Ok(()) };
        let mut offsets = Offsets::new();
        for (split, state) in positions.iter().filter(|(split, _)| !self.others.contains_key(*split)) {
            let (topic, partition) = parts(split);
            offsets
                .entry(topic.to_owned())
                .or_default()
                .push((partition, PartitionOffset::of(split, state)?.offset));
        }
        group.show(offsets, self.ended).await;
        Ok(())
    }

    fn backlog(&mut self) -> Option<BacklogGauge> {
        self.tasks.spawn(self.lag.clone().run(self.job));
        Some(self.lag.backlog.gauge())
    }

    fn is_behind(&self, split: &str) -> bool {
        let end = self.ends.lock().get(split).copied();
        self.places.lock().get(split).is_some_and(|place| end.is_none_or(|end| place.offset < end.offset))
    }

    fn unconfirmed_for(&self, split: &str) -> Duration {
        self.ends.lock().get(split).and_then(|end| end.asked_at).map_or(Duration::ZERO, |at| at.elapsed())
    }

    fn is_in_snapshot(&self) -> bool {
        !self.snapshot.is_empty()
    }

    fn unopened_event_time_us(&self) -> Option<i64> {
        self.is_in_snapshot().then_some(i64::MIN)
    }

    fn has_input(&self) -> bool {
        self.job
    }

    fn set_waiting(&mut self, waiting: Waiting) {
        if let Some((partitions, _)) = &self.unstarted {
            partitions.client.set_waiting(&waiting);
        }
        self.retry.set_waiting(waiting);
    }

    fn set_batch_rows(&mut self, rows: usize) {
        self.batch_rows = rows.max(1);
    }

    fn drain(&mut self) {
        self.ended = true;
    }
}
