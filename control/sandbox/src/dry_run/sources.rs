//! Real sources that end at a limit and never learn of a commit.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use conveyor_model::cold_sort::ColdSort as _;
use conveyor_model::connector::{ConnectorSpec, Descriptor, Registry};
use conveyor_model::source::{
    DiscoverRequest, Discovered, Read, SavedRecords, Source, SourceConnector, SourceContext, SourceRows,
    Usage,
};
use conveyor_model::waits::Waiting;
use conveyor_model::{Positions, Result};
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{Ending, Sample};

/// By the name of the source.
pub(super) type Samples = Arc<Mutex<BTreeMap<String, Sample>>>;

/// The same connectors, whose sources read all that exists, as in a dry run without a limit. Only a file source may have several subtasks.
pub fn with_read_only_sources(registry: &Registry) -> Registry {
    let mut connectors = registry.clone();
    for connector in connectors.sources.values_mut() {
        let (interrupt, samples) = Default::default();
        *connector = Arc::new(Sampled {
            connector: connector.clone(),
            limit: usize::MAX,
            idle: None,
            interrupt,
            samples,
        });
    }
    connectors
}

#[derive(Clone)]
pub(super) struct Sampled {
    pub(super) connector: Arc<dyn SourceConnector>,
    pub(super) limit: usize,
    pub(super) idle: Option<Duration>,
    pub(super) interrupt: CancellationToken,
    pub(super) samples: Samples,
}

#[async_trait]
impl SourceConnector for Sampled {
    fn spec(&self) -> &'static ConnectorSpec {
        self.connector.spec()
    }

    fn descriptor(&self) -> Descriptor {
        self.connector.descriptor()
    }

    async fn discover(&self, request: &DiscoverRequest) -> Result<Discovered> {
        self.connector.discover(request).await
    }

    async fn open(&self, context: SourceContext, _: Option<SavedRecords>) -> Result<Box<dyn Source>> {
        if context.full_schema.fields().is_empty() {
            return Ok(Box::new(SkippedEffect(context.full_schema)));
        }
        let name = context.name.to_string();
        // A sample must not wait for the end of a transaction or read tables again.
        let Usage { upserts, feeds_versions, first_event_time, .. } = context.usage;
        let usage = Usage { upserts, feeds_versions, first_event_time, ..Usage::default() };
        let source = self.connector.open_read_only(SourceContext { usage, ..context }).await?;
        Ok(Box::new(Reader { source, name, of: self.clone(), records: 0, is_cut: false, idle_since: None }))
    }
}

/// Takes the place of a side effect, which is planned as a source without columns.
struct SkippedEffect(SchemaRef);

#[async_trait]
impl Source for SkippedEffect {
    fn schema(&self) -> SchemaRef {
        self.0.clone()
    }

    async fn read(&mut self) -> Result<Read> {
        Ok(Read::End)
    }

    fn positions(&self) -> Positions {
        Positions::new()
    }

    fn drain(&mut self) {}
}

/// It does not pass on [`Source::committed`], so nothing is acknowledged.
struct Reader {
    source: Box<dyn Source>,
    name: String,
    of: Sampled,
    records: usize,
    /// The source had more records than the limit.
    is_cut: bool,
    idle_since: Option<Instant>,
}

impl Reader {
    fn end(&self, ending: Ending) -> Read {
        self.of.samples.lock().insert(self.name.clone(), Sample { records: self.records, ending });
        Read::End
    }

    /// The records within the limit, whether they were parsed or not.
    fn cut(&mut self, mut read: SourceRows) -> SourceRows {
        let (room, parsed) = (self.of.limit - self.records, read.batch.num_rows());
        if parsed + read.rejected.len() > room {
            read.rejected.cold_sort_by_key(|record| record.row.position);
            let mut rows = 0;
            for taken in 0..room {
                let rejected = read.rejected.get(taken - rows).map_or(u64::MAX, |record| record.row.position);
                rows += usize::from(rows < parsed && read.batch.origin().get(rows).position <= rejected);
            }
            read.rejected.truncate(room - rows);
            (read.batch, self.is_cut) = (read.batch.slice(0, rows), true);
        }
        self.records += read.batch.num_rows() + read.rejected.len();
        self.idle_since = None;
        // Uncommitted bytes would start epochs, whose checkpoints take memory in a dry run.
        if self.of.limit == usize::MAX { read } else { SourceRows { bytes: 1, ..read } }
    }
}

#[async_trait]
impl Source for Reader {
    fn schema(&self) -> SchemaRef {
        self.source.schema()
    }

    async fn read(&mut self) -> Result<Read> {
        if self.is_cut {
            return Ok(self.end(Ending::Limit));
        }
        let since = *self.idle_since.get_or_insert_with(Instant::now);
        let idle = self.of.idle.filter(|_| !self.source.has_input());
        // No read follows one that is dropped here, so it need not be cancel-safe.
        let read = tokio::select! {
            biased;
            () = self.of.interrupt.cancelled() => Err(Ending::Interrupted),
            () = tokio::time::sleep_until(since + idle.unwrap_or_default()), if idle.is_some() => Err(Ending::Idle),
            read = self.source.read() => Ok(read?),
        };
        Ok(match read {
            Ok(Read::Rows(rows)) => Read::Rows(self.cut(rows)),
            Ok(Read::Idle) => Read::Idle,
            Ok(Read::End) => self.end(Ending::End),
            Err(ending) => self.end(ending),
        })
    }

    fn positions(&self) -> Positions {
        self.source.positions()
    }

    fn event_time_us(&self) -> Option<i64> {
        self.source.event_time_us()
    }

    fn unopened_event_time_us(&self) -> Option<i64> {
        self.source.unopened_event_time_us()
    }

    fn is_in_snapshot(&self) -> bool {
        self.source.is_in_snapshot()
    }

    fn progress(&self) -> Option<(u64, u64)> {
        self.source.progress()
    }

    fn has_input(&self) -> bool {
        self.source.has_input()
    }

    fn set_waiting(&mut self, waiting: Waiting) {
        self.source.set_waiting(waiting);
    }

    fn drain(&mut self) {
        self.source.drain();
    }
}
