//! The source without an engine, so that a test decides at which position it is interrupted.

use std::sync::Arc;

use conveyor_connectors::conformance::{TestClock, show};
use conveyor_connectors::postgres::PostgresSource;
use conveyor_model::dead_letter::Rejected;
use conveyor_model::plan::Mode;
use conveyor_model::source::{DiscoverRequest, Read, Source, SourceConnector, SourceContext};
use conveyor_model::waits::Waits;
use conveyor_model::{Epoch, PipelineId, Result};
use conveyor_tests::kill::now;
use serde_json::Value;
use tokio::runtime::Runtime;

use crate::rig::PATIENCE;

/// A runtime whose tasks keep running while the test does something else.
pub(super) fn runtime() -> Runtime {
    tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime")
}

/// A job's source. It is opened at the first read, and again after each interruption.
pub(super) struct Reading {
    pub(super) context: SourceContext,
    pub(super) rejected: Vec<Rejected>,
    pub(super) waits: Waits,
    source: Option<Box<dyn Source>>,
    runtime: Runtime,
}

impl Reading {
    /// Delivers these columns.
    pub(super) fn new(config: Value, columns: &[&str]) -> Self {
        let context = SourceContext {
            pipeline: PipelineId::new("default", "test"),
            name: "in".into(),
            config,
            full_schema: Arc::new(arrow::datatypes::Schema::empty()),
            projection: Vec::new(),
            predicate: Default::default(),
            mode: Mode::Job,
            ordered: false,
            subtask: 0,
            parallelism: 1,
            batch_rows: 1000,
            restore: Default::default(),
            clock: Arc::new(TestClock::default()),
            usage: Default::default(),
        };
        let mut reading =
            Self { context, rejected: Vec::new(), waits: Waits::default(), source: None, runtime: runtime() };
        reading.plan(columns);
        reading
    }

    /// Discovers the tables again, as a new plan does.
    pub(super) fn plan(&mut self, columns: &[&str]) {
        let request = DiscoverRequest {
            name: "in".into(),
            config: self.context.config.clone(),
            declared: Vec::new(),
            mode: Mode::Job,
            keeps_other_fields: false,
            queried_tables: Vec::new(),
        };
        self.context.full_schema =
            self.runtime.block_on(PostgresSource.discover(&request)).expect("columns").schema;
        self.context.projection = columns.iter().map(|name| (*name).to_owned()).collect();
    }

    /// The rows of one read, with `|` between their values; `None` at the end.
    pub(super) fn read(&mut self) -> Result<Option<Vec<String>>> {
        let source = self.source.get_or_insert_with(|| {
            let mut source =
                self.runtime.block_on(PostgresSource.open(self.context.clone(), None)).expect("a source");
            source.set_waiting(self.waits.place());
            source
        });
        let rows = match self.runtime.block_on(source.read()).inspect_err(|_| self.source = None)? {
            Read::Rows(rows) => rows,
            Read::Idle => return Ok(Some(Vec::new())),
            Read::End => return Ok(None),
        };
        self.rejected.extend(rows.rejected);
        let values = |row: &String| {
            row.split('|').filter_map(|cell| Some(cell.split_once('=')?.1)).collect::<Vec<_>>().join("|")
        };
        Ok(Some(show(rows.batch.rows()).iter().map(values).collect()))
    }

    /// Reads `count` rows, or to the end.
    pub(super) fn take(&mut self, count: usize) -> Result<Vec<String>> {
        let (mut all, began) = (Vec::new(), now());
        while all.len() < count {
            assert!(began.elapsed() < PATIENCE, "the source waits: {:?}", self.waits);
            let Some(rows) = self.read()? else { break };
            all.extend(rows);
        }
        Ok(all)
    }

    /// Commits what was read, and ends the source.
    pub(super) fn interrupt(&mut self) {
        let mut source = self.source.take().expect("an open source");
        self.context.restore = source.positions();
        source.drain();
        self.runtime.block_on(source.committed(Epoch(1), &self.context.restore)).expect("the slot advances");
    }

    /// Reads all that is new, and commits it.
    pub(super) fn rest(&mut self) -> Vec<String> {
        let rows = self.take(usize::MAX).expect("rows");
        self.interrupt();
        rows
    }

    /// The code of the error that reading ends with.
    pub(super) fn failure(&mut self) -> &'static str {
        self.take(usize::MAX).expect_err("an error").code()
    }

    /// The rows produced by replaying the rejected records.
    pub(super) fn replayed(&mut self) -> Vec<String> {
        let mut reader = PostgresSource.replay_decoder(&self.context, "changes").expect("a reader");
        self.rejected
            .drain(..)
            .flat_map(|one| show(&reader.reread(&one.bytes.into()).expect("a record").rows))
            .collect()
    }
}
