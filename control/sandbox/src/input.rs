//! Sources and lookups of given rows. The sources read as far as the script of the run allows.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use conveyor_model::connector::ConnectorSpec;
use conveyor_model::dead_letter::{Rejected, RowError};
use conveyor_model::lookup::{LookupConnector, LookupRequest};
use conveyor_model::origin::RowIds;
use conveyor_model::plan::Mode;
use conveyor_model::progress::Progress;
use conveyor_model::source::{
    DiscoverRequest, Discovered, Pushdown, Read, SavedRecords, Source, SourceConnector, SourceContext,
    SourceRows,
};
use conveyor_model::{Batch, Error, Origin, Position, Positions, Result, RowRef, SplitState};
use tokio::sync::watch;

use crate::{SPEC, codes};

/// Records that are read in order. A split is named after its index, with four digits, and a record's position is its index.
#[derive(Debug, Clone)]
pub struct Split {
    /// The rows.
    pub rows: RecordBatch,
    /// After them, the records that could not be parsed, with their bytes.
    pub rejected: Vec<(RowError, Vec<u8>)>,
}

impl From<RecordBatch> for Split {
    fn from(rows: RecordBatch) -> Self {
        Self { rows, rejected: Vec::new() }
    }
}

impl Split {
    pub(crate) fn records(&self) -> usize {
        self.rows.num_rows() + self.rejected.len()
    }

    fn project(&self, columns: &[String]) -> Result<RecordBatch> {
        let indices: Result<Vec<_>, _> =
            columns.iter().map(|name| self.rows.schema_ref().index_of(name)).collect();
        let rows = indices.and_then(|indices| self.rows.project(&indices));
        rows.map_err(|e| Error::bad_input(codes::TEST_INPUT, "the given rows do not fit the plan").because(e))
    }
}

type ByName = BTreeMap<String, Arc<[Split]>>;

/// All given rows. Each input has at least one split.
#[derive(Clone, Default)]
pub(crate) struct Inputs {
    pub(crate) sources: ByName,
    pub(crate) lookups: ByName,
}

impl Inputs {
    pub(crate) fn discover_source(&self, name: &str) -> Result<Discovered> {
        let schema = splits(&self.sources, name)?[0].rows.schema();
        Ok(Discovered { schema, projection: true, predicate: Pushdown::No, notes: Vec::new() })
    }
}

fn splits<'a>(all: &'a ByName, name: &str) -> Result<&'a Arc<[Split]>> {
    all.get(name)
        .ok_or_else(|| Error::bad_input(codes::TEST_INPUT, format!("no rows are given for `{name}`")))
}

#[async_trait]
impl LookupConnector for Inputs {
    fn spec(&self) -> &'static ConnectorSpec {
        &SPEC
    }

    async fn discover(&self, request: &LookupRequest) -> Result<SchemaRef> {
        Ok(splits(&self.lookups, &request.name)?[0].rows.schema())
    }

    async fn load(&self, request: &LookupRequest) -> Result<Vec<RecordBatch>> {
        let rows = |split: &Split| match request.projection.as_slice() {
            [] => Ok(split.rows.clone()),
            columns => split.project(columns),
        };
        splits(&self.lookups, &request.name)?.iter().map(rows).collect()
    }
}

/// What the script and the readers of a run tell each other.
#[derive(Default)]
pub(crate) struct Feed {
    /// How many readers were asked for rows at least once.
    pub(crate) started: u32,
    /// The source, the split, and the position to read up to. Its reader clears it on arrival.
    pub(crate) wanted: Option<(String, usize, usize)>,
    /// The input has ended.
    pub(crate) ended: bool,
}

/// The source connector of one run.
pub(crate) struct Sources {
    pub(crate) inputs: Inputs,
    pub(crate) feed: watch::Sender<Feed>,
    pub(crate) progress: watch::Receiver<Progress>,
}

#[async_trait]
impl SourceConnector for Sources {
    fn spec(&self) -> &'static ConnectorSpec {
        &SPEC
    }

    async fn discover(&self, request: &DiscoverRequest) -> Result<Discovered> {
        self.inputs.discover_source(&request.name)
    }

    async fn open(&self, context: SourceContext, _: Option<SavedRecords>) -> Result<Box<dyn Source>> {
        let splits = splits(&self.inputs.sources, &context.name)?.clone();
        let restored = |split| context.restore.get(&split_name(split))?.position.0.as_u64();
        let own = (context.subtask as usize..splits.len()).step_by(context.parallelism as usize);
        Ok(Box::new(Reader {
            next: own.map(|split| (split, restored(split).unwrap_or(0) as usize)).collect(),
            schema: splits[0].project(&context.projection)?.schema(),
            splits,
            context,
            feed: self.feed.clone(),
            progress: self.progress.clone(),
            started: false,
            idle: false,
            draining: false,
        }))
    }
}

fn split_name(index: usize) -> String {
    format!("{index:04}")
}

struct Reader {
    /// The position in each split of this subtask.
    next: BTreeMap<usize, usize>,
    schema: SchemaRef,
    splits: Arc<[Split]>,
    context: SourceContext,
    feed: watch::Sender<Feed>,
    progress: watch::Receiver<Progress>,
    started: bool,
    /// It has returned [`Read::Idle`] since its last rows.
    idle: bool,
    draining: bool,
}

impl Reader {
    /// The next batch, if the script wants one of this subtask.
    fn wanted(&mut self) -> Result<Option<SourceRows>> {
        let wanted = self.feed.borrow().wanted.clone().filter(|(source, ..)| **source == *self.context.name);
        let Some((_, index, upto)) = wanted else { return Ok(None) };
        let Some(next) = self.next.get_mut(&index) else { return Ok(None) };
        let (given, start) = (&self.splits[index], *next);
        let upto = upto.min(given.records()).max(start);
        let end = upto.min(start.saturating_add(self.context.batch_rows));
        *next = end;
        if end == upto {
            self.feed.send_modify(|feed| feed.wanted = None);
        }
        if end == start {
            return Ok(None);
        }
        let (source, split): (_, Arc<str>) = (&self.context.name, split_name(index).into());
        let parsed = given.rows.num_rows();
        let len = end.min(parsed).saturating_sub(start);
        let rows = given.project(&self.context.projection)?.slice(start.min(parsed), len);
        let origin = Origin::new(source.clone(), split.clone(), RowIds::Range { start: start as u64, len });
        let rejected = (start.max(parsed)..end).map(|position| {
            let (error, bytes) = given.rejected[position - parsed].clone();
            let row =
                RowRef { source: source.clone(), split: split.clone(), position: position as u64, sub: 0 };
            Rejected { row, error, bytes }
        });
        let rejected = rejected.collect();
        // Uncommitted bytes would start an epoch that is not in the script, so next to none are reported.
        Ok(Some(SourceRows { batch: Batch::new(rows, origin), split, rejected, pruned: 0, bytes: 1 }))
    }
}

#[async_trait]
impl Source for Reader {
    fn schema(&self) -> SchemaRef {
        self.schema.clone()
    }

    async fn read(&mut self) -> Result<Read> {
        if !std::mem::replace(&mut self.started, true) {
            self.feed.send_modify(|feed| feed.started += 1);
        }
        let mut feed = self.feed.subscribe();
        loop {
            let ended = feed.borrow_and_update().ended;
            if ended || self.draining || self.next.is_empty() && self.context.mode == Mode::Job {
                return Ok(Read::End);
            }
            if let Some(rows) = self.wanted()? {
                self.idle = false;
                return Ok(Read::Rows(rows));
            }
            if !std::mem::replace(&mut self.idle, true) {
                return Ok(Read::Idle);
            }
            // Both are cancel-safe. The task itself would notice a barrier only after a timer.
            tokio::select! {
                biased;
                Ok(()) = self.progress.changed() => return Ok(Read::Idle),
                _ = feed.changed() => {}
            }
        }
    }

    fn read_is_cancel_safe(&self) -> bool {
        true
    }

    fn positions(&self) -> Positions {
        let state = |next: usize| SplitState {
            position: Position(next.into()),
            done: false,
            event_time_max_us: None,
        };
        self.next.iter().map(|(split, next)| (split_name(*split), state(*next))).collect()
    }

    fn positions_are_whole(&self) -> bool {
        true
    }

    fn drain(&mut self) {
        self.draining = true;
    }
}
