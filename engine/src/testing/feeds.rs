//! Sources whose rows come when the test says so, in splits that appear and end.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::{ArrayRef, Int64Array, RecordBatch, TimestampMicrosecondArray};
use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use conveyor_model::connector::ConnectorSpec;
use conveyor_model::origin::RowIds;
use conveyor_model::source::{
    DiscoverRequest, Discovered, Read, SavedRecords, Source, SourceConnector, SourceContext, SourceRows,
};
use conveyor_model::{Batch, Error, Origin, Position, Positions, Result, SplitState};
use parking_lot::Mutex;

use super::schema;

static SPEC: ConnectorSpec = ConnectorSpec { name: "feed", doc: "For tests.", fields: &[] };

/// Longest wait for rows.
const IDLE: Duration = Duration::from_millis(50);

/// Everything that there is to read, by source. Outlives runs.
#[derive(Clone, Default)]
pub(crate) struct Feeds(Arc<Mutex<BTreeMap<String, Feed>>>);

#[derive(Default)]
struct Feed {
    splits: BTreeMap<String, Lines>,
    ended: bool,
}

#[derive(Default)]
struct Lines {
    /// Event times in milliseconds, which are the rows' ids too.
    times: Vec<i64>,
    closed: bool,
}

impl Feeds {
    /// Adds rows to a split, which is there from then on.
    pub(crate) fn push(&self, source: &str, split: u64, times: &[i64]) {
        let mut all = self.0.lock();
        let splits = &mut all.entry(source.to_owned()).or_default().splits;
        splits.entry(format!("s{split}")).or_default().times.extend(times);
    }

    /// Nothing follows in a split.
    pub(crate) fn close(&self, source: &str, split: u64) {
        let mut all = self.0.lock();
        let splits = &mut all.entry(source.to_owned()).or_default().splits;
        splits.entry(format!("s{split}")).or_default().closed = true;
    }

    /// Nothing follows from a source.
    pub(crate) fn end(&self, source: &str) {
        self.0.lock().entry(source.to_owned()).or_default().ended = true;
    }
}

pub(crate) struct FeedConnector(pub(crate) Feeds);

#[async_trait]
impl SourceConnector for FeedConnector {
    fn spec(&self) -> &'static ConnectorSpec {
        &SPEC
    }

    fn listen_address(&self, config: &serde_json::Value) -> Option<std::net::SocketAddr> {
        config["listen"].as_str()?.parse().ok()
    }

    async fn discover(&self, _request: &DiscoverRequest) -> Result<Discovered> {
        Err(Error::runtime("test", "tests make their plans by hand"))
    }

    async fn open(&self, context: SourceContext, _: Option<SavedRecords>) -> Result<Box<dyn Source>> {
        let restored = context.restore.iter().filter(|(split, _)| owns(&context, split));
        let positions = restored.map(|(split, state)| (split.clone(), state.clone())).collect();
        Ok(Box::new(Reader { feeds: self.0.clone(), positions, context, draining: false }))
    }
}

struct Reader {
    feeds: Feeds,
    positions: Positions,
    context: SourceContext,
    draining: bool,
}

fn owns(context: &SourceContext, split: &str) -> bool {
    let number: u32 = split[1..].parse().expect("splits are numbered");
    number % context.parallelism == context.subtask
}

impl Reader {
    /// Notes which splits there are, and gives the next rows of one of them.
    fn next(&mut self) -> Option<Read> {
        let feeds = self.feeds.clone();
        let mut all = feeds.0.lock();
        let feed = all.entry(self.context.name.to_string()).or_default();
        let mut found = None;
        for (name, lines) in feed.splits.iter().filter(|(name, _)| owns(&self.context, name)) {
            let at = self.positions.get(name).and_then(|s| s.position.0.as_u64()).unwrap_or(0) as usize;
            let to = if found.is_none() { lines.times.len().min(at + 3) } else { at };
            let done = lines.closed && to == lines.times.len();
            let state = SplitState { position: Position(to.into()), done, event_time_max_us: None };
            self.positions.insert(name.clone(), state);
            if to > at {
                found = Some((name.clone(), at, lines.times[at..to].to_vec()));
            }
        }
        match found {
            Some((split, at, times)) => Some(Read::Rows(self.rows(&split, at, &times))),
            None if feed.ended => Some(Read::End),
            None => None,
        }
    }

    fn rows(&self, split: &str, at: usize, times: &[i64]) -> SourceRows {
        let split: Arc<str> = split.into();
        let micros = TimestampMicrosecondArray::from_iter_values(times.iter().map(|t| t * 1000));
        let columns: Vec<ArrayRef> =
            vec![Arc::new(Int64Array::from(times.to_vec())), Arc::new(micros.with_timezone("UTC"))];
        let rows = RecordBatch::try_new(schema(), columns).expect("columns fit the schema");
        let ids = RowIds::Range { start: at as u64, len: times.len() };
        let batch = Batch::new(rows, Origin::new(self.context.name.clone(), split.clone(), ids));
        SourceRows { batch, split, rejected: Vec::new(), pruned: 0, bytes: 8 * times.len() as u64 }
    }
}

#[async_trait]
impl Source for Reader {
    fn schema(&self) -> SchemaRef {
        schema()
    }

    async fn read(&mut self) -> Result<Read> {
        if self.draining {
            return Ok(Read::End);
        }
        if let Some(read) = self.next() {
            return Ok(read);
        }
        tokio::time::sleep(IDLE).await;
        Ok(self.next().unwrap_or(Read::Idle))
    }

    fn positions(&self) -> Positions {
        self.positions.clone()
    }

    fn drain(&mut self) {
        self.draining = true;
    }
}
